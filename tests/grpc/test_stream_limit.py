"""The client obeys the server's limit on streams."""

import asyncio

from paxoskv.grpc.client import connect
from paxoskv.grpc.server import ServerConnection
from paxoskv.grpc.status import RpcError
from tests.support import LOOPBACK, eventually


async def test_calls_beyond_the_limit_wait_for_their_turn_or_the_end_of_the_connection(server, monkeypatch):
    monkeypatch.setattr("paxoskv.grpc.server.STREAMS_MAX", 3)
    listener = await asyncio.get_running_loop().create_server(lambda: ServerConnection(server), LOOPBACK, 0)
    async with listener, await connect(*listener.sockets[0].getsockname()) as channel:
        await channel.unary("/t/echo", b"")
        requests = [b"%d" % number for number in range(50)]
        assert await asyncio.gather(*(channel.unary("/t/echo", request) for request in requests)) == requests
        unanswered = asyncio.gather(*(channel.unary("/t/none", b"") for _ in range(6)), return_exceptions=True)
        await eventually(lambda: len(server.calls) == 54, 30)
        server.close("the end")
        assert [type(error) for error in await unanswered] == [RpcError] * 6
