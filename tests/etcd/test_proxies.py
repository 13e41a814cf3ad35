"""What proxies and clients without gRPC need: gRPC over HTTP/1.1, WebSocket, and readable refusals."""

import asyncio
import json

import aiohttp
import pytest

from paxoskv.etcd import messages as m, methods
from paxoskv.grpc.http2 import MESSAGE_HEAD
from paxoskv.grpc.protobuf import decode, encode
from tests.support import eventually

GRPC = {"Content-Type": "application/grpc"}
CREATE = {"create_request": {"key": "aw=="}}


def chunk(request):
    data = MESSAGE_HEAD.pack(0, len(encode(request))) + encode(request)
    return b"%x\r\n%b\r\n" % (len(data), data)


async def test_grpc_streams_in_both_directions_over_http1_and_ends_with_trailers(etcd, config):
    lease = await etcd.grant()
    reader, writer = await asyncio.open_connection(*config.http_address.split(":"))
    headers = "Host: any.example\r\nContent-Type: application/grpc\r\nTransfer-Encoding: chunked\r\n\r\n"
    for last, status in (b"0\r\n\r\n", b"grpc-status: 0\r\n"), (b"5\r\n\1\0\0\0\0\r\n", b"grpc-status: 12\r\n"):
        writer.write(f"POST {methods.KEEP_ALIVE.path} HTTP/1.1\r\n{headers}".encode() + chunk(m.LeaseId(lease)))
        assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200")
        for then in chunk(m.LeaseId(lease)), last:
            data = await reader.readexactly(int(await reader.readline(), 16) + 2)
            assert decode(m.LeaseResponse, data[5:-2]).TTL == 600
            writer.write(then)
        assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"0\r\n" + status)
    writer.close()
    await writer.wait_closed()


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize("path", ["/v3/kv/put", "/page/key", methods.PUT.path])
async def test_a_malformed_chunk_gets_400_and_no_traceback(etcd, config, path, is_late):
    """The fixture `http` fails on a traceback in the log. is_late: the handler already waits for the body."""
    reader, writer = await asyncio.open_connection(*config.http_address.split(":"))
    kind = "grpc" if path == methods.PUT.path else "json"
    head = f"POST {path} HTTP/1.1\r\nHost: {config.http_address}\r\nOrigin: http://{config.http_address}\r\n"
    head += f"Content-Type: application/{kind}\r\nTransfer-Encoding: chunked\r\n"
    if is_late:
        writer.write(f"{head}Expect: 100-continue\r\n\r\n".encode())
        assert b" 100 " in await reader.readuntil(b"\r\n\r\n")
        writer.write(b"zz\r\n")
    else:
        writer.write(f"{head}\r\nzz\r\n".encode())
    assert (await reader.read()).split()[1] == b"400"
    writer.close()
    await writer.wait_closed()


async def test_grpc_calls_over_http1_are_answered_or_refused(http, etcd):
    async def call(path, body, **headers):
        async with http.post(path, data=body, headers=GRPC | headers) as answer:
            return answer.status, answer.headers.get("grpc-status"), await answer.read()

    await etcd.put(b"k", bytes(700_000))
    request = b"\0\0\0\0\3" + encode(m.RangeRequest(b"k"))
    assert decode(m.RangeResponse, (await call(methods.RANGE.path, request))[2][5:]).kvs[0].value == bytes(700_000)
    for body, code in (b"", "13"), (request[:-1], "13"), (bytes(5), "3"), (b"\0\xff\0\0\0", "8"):
        assert await call(methods.RANGE.path, body) == (200, code, b"")
    assert await call("/etcdserverpb.KV/None", request) == (200, "12", b"")
    rebound = {"Host": "site.example", "Origin": "http://site.example"}
    assert (await call(methods.RANGE.path, request, **rebound))[0] == 403
    assert (await call("/v3/kv/range", b"{}", Host="site.example"))[0] == 403


async def test_watches_are_added_and_cancelled_over_websocket(http, etcd, kv, config):
    async def watches():
        return (await kv.status(config.listen_client))["watches"]

    async def has_no_watch():
        return not await watches()

    async with http.ws_connect("/v3/watch") as socket:
        for request in CREATE, CREATE, {"cancel_request": {"watch_id": 0}}:
            await socket.send_json(request)
            assert (await socket.receive_json())["result"].keys() & {"created", "canceled"}
        await etcd.put(b"k")
        assert (await socket.receive_json())["result"]["watch_id"] == "1"
        assert await watches() == 1
    await eventually(has_no_watch, 30)
    async with http.ws_connect("/v3/watch") as socket:
        await socket.send_str("{")
        assert (await socket.receive_json())["error"]["grpc_code"] == 3
        assert (await socket.receive()).type == aiohttp.WSMsgType.CLOSE


async def test_a_stream_with_one_request_works_over_websocket(http, etcd):
    await etcd(methods.CAMPAIGN, b"k", 0, b"v")
    async with http.ws_connect("/v3/election/observe") as socket:
        await socket.send_json({"name": "aw=="})
        assert (await socket.receive_json())["result"]["kv"]["value"] == "dg=="


@pytest.mark.parametrize(
    ("path", "origin", "status"), [("/v3/watch", "https://site.example", 403), ("/v3/kv/put", None, 405)]
)
async def test_websocket_is_refused_to_other_sites_and_for_methods_without_a_stream(http, path, origin, status):
    with pytest.raises(aiohttp.WSServerHandshakeError) as caught:
        await http.ws_connect(path, origin=origin)
    assert caught.value.status == status


async def test_a_watch_asks_nginx_not_to_buffer(http):
    async with http.post("/v3/watch", json=CREATE) as answer:
        assert answer.headers["X-Accel-Buffering"] == "no"


async def test_a_refused_host_name_is_explained_to_the_client_and_in_the_log(http, caplog):
    for ask, path in (http.post, "/v3/kv/range"), (http.get, "/version"):
        async with ask(path, headers={"Host": "etcd:2379"}) as answer:
            error = json.loads(await answer.text())
        assert (answer.status, error["code"]) == (403, 7)
        assert "http_hosts" in error["error"]
    reason = next(record.reason for record in caplog.records if record.message == "request refused")
    assert "etcd:2379" in reason
    assert "http_hosts" in reason
