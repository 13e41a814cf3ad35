"""Our server with grpcio's client, and our client with both servers, over sockets."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from random import Random

import grpc
import pytest

from paxoskv.grpc.client import connect
from paxoskv.grpc.server import MESSAGE_BYTES_MAX, ServerConnection
from paxoskv.grpc.status import Code, RpcError

MESSAGES = [Random(size).randbytes(size) for size in (0, 1, 16_379, 16_380, 65_536, *[MESSAGE_BYTES_MAX] * 3)]
TEXT = "100% größer\n%41"


@pytest.fixture
async def our_port(server):
    listener = await asyncio.get_running_loop().create_server(lambda: ServerConnection(server), "127.0.0.1", 0)
    yield listener.sockets[0].getsockname()[1]
    listener.close()


@pytest.fixture
def their_port():
    handlers = {
        "echo": grpc.unary_unary_rpc_method_handler(lambda request, call: request),
        "fail": grpc.unary_unary_rpc_method_handler(lambda text, call: call.abort(grpc.StatusCode.NOT_FOUND, text)),
        "stream": grpc.stream_stream_rpc_method_handler(lambda requests, call: requests),
    }
    with ThreadPoolExecutor(2) as threads:
        server = grpc.server(threads, [grpc.method_handlers_generic_handler("t", handlers)])
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        yield port
        server.stop(None).wait()


@pytest.fixture(params=["our_port", "their_port"])
def port(request):
    return request.getfixturevalue(request.param)


async def test_grpcio_calls_our_server(server, our_port):
    def use():
        with grpc.insecure_channel(f"127.0.0.1:{our_port}", [("grpc.enable_http_proxy", 0)]) as channel:
            calls = [channel.unary_unary("/t/echo").future(one, 60, [("token", "secret")]) for one in MESSAGES]
            assert [call.result() for call in calls] == MESSAGES
            assert list(channel.stream_stream("/t/stream")(iter(MESSAGES), 60)) == MESSAGES
            too_large = channel.unary_unary("/t/echo").future(bytes(3 * MESSAGE_BYTES_MAX), 60)
            assert too_large.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
            failed = channel.unary_unary("/t/fail").future(TEXT.encode(), 60)
            assert (failed.code(), failed.details()) == (grpc.StatusCode.NOT_FOUND, TEXT)

    await asyncio.to_thread(use)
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
