"""Unfinished requests over HTTP/1 share the node's budget (P76)."""

import gzip
import re

import pytest

from paxoskv.etcd import methods
from paxoskv.grpc import hpack, http2
from paxoskv.grpc.server import ServerConnection
from paxoskv.internal.upload_budget import SLOW_CHECKS
from scripts.fuzz.grpc import Pipe, request_headers
from tests.node.live import idle
from tests.security import also_with_tls
from tests.virtual_time import on_virtual_time
from tests.web.raw_requests import GRPC, PUT, UPGRADE, head, post
from tests.web.served import port

ROOM_BYTES = 300_000
"""One request with the body PUT fits."""
BODIES = {
    "gateway": post("/v3/kv/put"),
    "chunks": head("POST /v3/kv/put", "Transfer-Encoding: chunked") + b"%x\r\n%b\r\n0\r\n\r\n" % (len(PUT), PUT),
    "page": post("/page/login"),
    "gRPC": post(methods.PUT.path, PUT, GRPC),
}
OTHERS = {
    "headers": head("GET /livez", *(f"X{number}: {'x' * 8000}" for number in range(25))),
    "WebSocket": head("GET /v3/watch", *UPGRADE) + b"\x82\xff" + len(PUT).to_bytes(8) + bytes(4) + PUT,
    "gRPC stream": post(methods.WATCH.path, len(PUT).to_bytes(5) + PUT, GRPC),
    "pipeline": post("/v3/watch", b'{"create_request": {"key": "aw=="}}') + 2 * post("/v3/kv/put", PUT[:100_000]),
}


async def displaced(served, request):
    """Let a request stall before its end, until a put needs its room. Return its connection."""
    uploads = served.node.api.uploads
    uploads.bytes_max = ROOM_BYTES
    connection = await served.send(request[:-10])
    await idle()
    for _ in range(SLOW_CHECKS + 1):
        uploads.check()
    assert uploads.size_bytes > ROOM_BYTES / 2
    assert (await served.request("POST", "/v3/kv/put", data=PUT)).status == 200
    assert uploads.size_bytes == 0
    return connection


@also_with_tls
@pytest.mark.parametrize("name", BODIES)
@on_virtual_time
async def test_a_body_that_stalls_in_the_way_is_refused_and_its_connection_serves_the_next_request(name, security):
    async with port(security=security) as served:
        reader, writer = await displaced(served, BODIES[name])
        writer.write(BODIES[name][-10:] + post("/v3/kv/put", PUT, "Connection: close"))
        assert re.search(rb'(?s)( 429 |grpc-status: 8).* 200 OK.*"revision"', await reader.read())


@pytest.mark.parametrize("name", OTHERS)
@on_virtual_time
async def test_anything_else_that_stalls_in_the_way_is_disconnected(name):
    async with port() as served:
        reader, _ = await displaced(served, OTHERS[name])
        await idle()
        await reader.read(1 << 20)
        assert reader.at_eof()


@on_virtual_time
async def test_a_request_with_a_token_displaces_an_older_one_with_a_wrong_token():
    async with port() as served:
        node = served.node
        await node.enforce()
        node.api.uploads.bytes_max = ROOM_BYTES
        token = node.api.logins._signed("root", node.machine.rights.epoch_of("root"), 1 << 34)
        await served.send(post("/v3/kv/put", PUT, "Authorization: wröng")[:-10])
        await idle()
        assert (await served.request("POST", "/v3/kv/put", data=PUT, headers={"Authorization": token})).status == 200


@on_virtual_time
async def test_a_user_of_the_page_is_no_stranger():
    async with port() as served:
        await served.node.enforce()
        served.node.api.uploads.bytes_max = ROOM_BYTES
        served.log_in("root")
        await served.send(post("/page/login", PUT, f"Cookie: {served.site.view.logins.cookie}=wröng")[:-10])
        await idle()
        assert (await served.request("POST", "/page/login", data=PUT)).status != 429


@on_virtual_time
async def test_a_node_finds_the_grpc_uploads_of_strangers():
    async with port() as served:
        node, server = served.node, served.node.etcd.grpc
        await node.enforce()
        token = node.api.logins._signed("root", node.machine.rights.epoch_of("root"), 1 << 34)
        pipe = Pipe(connection := ServerConnection(server))
        connection.data_received(http2.PREFACE + http2.frame(http2.SETTINGS, 0, 0))
        for stream, sent in ((1, token.encode()), (3, b"wrong")):
            headers = hpack.encode(request_headers(methods.PUT.path.encode()) | {b"token": sent})
            connection.data_received(http2.frame(http2.HEADERS, http2.END_HEADERS, stream, headers))
            await idle()
        server.request_bytes_max = server.request_bytes
        node.api.check_uploads()
        assert [call.id for call in server.stalls.in_the_way] == [3]
        pipe.abort()


@on_virtual_time
async def test_finished_requests_and_pings_do_not_add_up():
    async with port() as served, served.http.ws_connect("/v3/watch", autoping=False) as socket:
        served.node.api.uploads.bytes_max = 0
        for _ in range(50):
            await socket.ping(bytes(120))
            assert (await socket.receive()).data == bytes(120)
            assert (await served.post("/v3/kv/range", key="aw==")).status == 200


@on_virtual_time
async def test_the_body_of_a_request_that_is_answered_early_takes_no_room():
    async with port() as served:
        reader, _ = await served.send(post("/v3/none", 10 * PUT)[:-10])
        assert b" 404 " in await reader.readline()
        await idle()
        assert served.node.api.uploads.size_bytes == 0


COOKIE = f"Cookie: other={'x' * 6000}"
COMPLETE = {
    "probe": head("GET /livez", COOKIE),
    "long address": head(f"GET /livez?{'x' * 6000}"),
    "watch": post("/v3/watch", b'{"create_request": {"key": "aw=="}}', COOKIE),
    "WebSocket": head("GET /v3/watch", *UPGRADE, COOKIE),
    "gRPC stream": head(f"POST {methods.WATCH.path}", "Transfer-Encoding: chunked", GRPC, COOKIE),
    "pipeline": 150 * head("GET /livez"),
}


@pytest.mark.parametrize("name", COMPLETE)
@on_virtual_time
async def test_complete_headers_do_not_count_as_a_stalled_upload(name):
    async with port() as served:
        await served.send(COMPLETE[name])
        await idle()
        assert served.node.api.uploads.size_bytes == 0


@on_virtual_time
async def test_a_websocket_with_its_token_in_the_subprotocol_is_no_stranger():
    async with port() as served:
        node = served.node
        await node.enforce()
        token = node.api.logins._signed("root", node.machine.rights.epoch_of("root"), 1 << 34)
        assert not served.site.is_stranger({"Sec-WebSocket-Protocol": f"Bearer, {token}"})
        assert served.site.is_stranger({"Sec-WebSocket-Protocol": "Bearer, wrong"})


@on_virtual_time
async def test_a_compressed_body_takes_no_more_room_than_a_plain_one():
    async with port() as served:
        sent = {"data": gzip.compress(PUT), "headers": {"Content-Encoding": "gzip"}}
        for room_bytes, status in 2 * ((len(PUT), 200), (len(PUT) - 1, 429)):
            served.node.etcd.grpc.request_bytes_max = room_bytes
            assert (await served.request("POST", "/v3/kv/put", **sent)).status == status
