"""The client of etcd's API, against a server that misbehaves."""

from contextlib import nullcontext
from unittest.mock import AsyncMock, Mock

from paxoskv.etcd import client, messages as m, methods
from paxoskv.grpc.protobuf import encode
from tests.etcd.conftest import error_of


async def test_a_login_does_not_send_the_token_that_it_replaces():
    async def unary(path, request):
        assert channel.metadata == {}
        return encode(m.AuthenticateResponse(token="new"))

    channel = Mock(metadata={b"token": b"old"}, unary=unary)
    await client.log_in(channel, "ana", "secret")
    assert channel.metadata == {b"token": b"new"}


async def test_a_malformed_response_and_the_end_of_a_stream_are_errors_of_the_call():
    call = Mock(receive=AsyncMock(side_effect=[b"\x0a\x05", None]))
    with client.stream(Mock(open=lambda path: nullcontext(call)), methods.WATCH) as stream:
        assert (await error_of(stream.receive())).startswith(f"INTERNAL the response of {methods.WATCH.path}")
        assert await error_of(stream.receive()) == f"UNAVAILABLE the server has ended {methods.WATCH.path}"
