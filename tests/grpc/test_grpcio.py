"""Our server with grpcio's client, and our client with both servers, over sockets."""

import asyncio
import subprocess
import sys

import pytest

from paxoskv.grpc.client import connect
from paxoskv.grpc.server import ServerConnection
from paxoskv.grpc.status import Code, RpcError
from tests.grpc import their_side
from tests.grpc.their_side import MESSAGES, TEXT

THEIR_SIDE = [sys.executable, their_side.__file__]


@pytest.fixture
async def our_port(server):
    listener = await asyncio.get_running_loop().create_server(lambda: ServerConnection(server), "127.0.0.1", 0)
    yield listener.sockets[0].getsockname()[1]
    listener.close()


@pytest.fixture
def their_port():
    with subprocess.Popen(THEIR_SIDE, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        yield int(process.stdout.readline())


@pytest.fixture(params=["our_port", "their_port"])
def port(request):
    return request.getfixturevalue(request.param)


async def test_grpcio_calls_our_server(server, our_port):
    await asyncio.to_thread(subprocess.run, [*THEIR_SIDE, str(our_port)], check=True)
    assert server.calls[0].metadata[b"token"] == b"secret"


async def test_our_client_calls_a_server(port):
    async with await connect("127.0.0.1", port) as channel:
        assert await asyncio.gather(*(channel.unary("/t/echo", one) for one in MESSAGES)) == MESSAGES
        with channel.open("/t/stream") as call:
            for message in MESSAGES:
                call.send(message)
            call.end()
            assert [await call.receive() for _ in range(len(MESSAGES) + 1)] == [*MESSAGES, None]
        with pytest.raises(RpcError) as failed:
            await channel.unary("/t/fail", TEXT.encode())
        assert (failed.value.code, failed.value.message, channel.streams) == (Code.NOT_FOUND, TEXT, {})


async def test_a_call_that_is_left_is_cancelled_and_a_lost_connection_fails_all_calls(server, our_port):
    async with await connect("127.0.0.1", our_port) as channel:
        with channel.open("/t/unread"):
            waiting = channel.open("/t/unread")
        await channel.unary("/t/echo", b"")
        assert server.cancelled == server.calls[:1]
        server.calls[0].peer.transport.abort()
        for call in (waiting.receive(), channel.unary("/t/echo", b"")):
            with pytest.raises(RpcError) as failed:
                await call
            assert failed.value.code == Code.UNAVAILABLE
