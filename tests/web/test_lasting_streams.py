"""Uploads end no watch and no stream of renewals. One that has to end gets a code after which clients resume (P77)."""

import asyncio
import json

import pytest

from paxoskv.etcd import messages as m, methods
from paxoskv.grpc.protobuf import encode
from paxoskv.grpc.protojson import to_json
from paxoskv.grpc.server import RESERVED_BYTES
from paxoskv.grpc.status import Code
from paxoskv.node.keys.failover_retries import TIMEOUT_S
from scripts.fuzz.grpc import framed
from tests.etcd.direct import create, ready
from tests.grpc.peers import OPEN, Client
from tests.virtual_time import on_virtual_time
from tests.web.raw_requests import PUT, UPGRADE, head, post
from tests.web.served import port

STREAMS = {"watch": (methods.WATCH, create(b"k")), "renewals": (methods.KEEP_ALIVE, m.LeaseId(7))}


async def full_of_uploads():
    """Return a node whose limit is used up, and a client whose own uploads exceed its reserve."""
    node = await ready()
    client = Client(server := node.etcd.grpc)
    await client.upload(2 * RESERVED_BYTES)
    await Client(server).upload(2 * RESERVED_BYTES)
    return node, client


@pytest.mark.parametrize("is_new", [False, True], ids=["open", "new"])
@pytest.mark.parametrize("name", STREAMS)
@on_virtual_time
async def test_a_stream_is_served_while_uploads_take_all_the_room(name, is_new):
    (method, request), (node, client) = STREAMS[name], await full_of_uploads()
    stream = None if is_new else await client.begin(method)
    node.etcd.grpc.request_bytes_max = node.etcd.grpc.request_bytes
    stream = stream or await client.begin(method)
    await client.send(stream, 500 * framed(encode(request)))
    assert (client.status(stream), bool(client.data[stream])) == (OPEN, True)
    assert client.status(await client.upload(10_000)) == Code.RESOURCE_EXHAUSTED
    await node.etcd.close()
    assert (client.connection.lasting_bytes, client.connection.streamed_bytes, node.etcd.grpc.data_bytes) == (0, 0, 0)


@pytest.mark.parametrize("method", [methods.WATCH, methods.KEEP_ALIVE, methods.OBSERVE], ids=lambda one: one.urls)
@on_virtual_time
async def test_a_stream_that_uploads_much_itself_ends_so_that_its_client_resumes_it(method):
    node, client = await full_of_uploads()
    node.etcd.grpc.request_bytes_max = node.etcd.grpc.request_bytes
    assert client.status(await client.begin(method, framed(bytes(RESERVED_BYTES))[:-1])) == Code.UNAVAILABLE
    await node.etcd.close()


@pytest.mark.parametrize(("limit_bytes", "is_closed"), [(4 << 20, False), (2 << 20, True)])
@on_virtual_time
async def test_a_refused_upload_disconnects_a_client_with_many_watches_only_if_those_fill_the_node(
    limit_bytes, is_closed
):
    node = await ready()
    watcher, server = Client(node.etcd.grpc), node.etcd.grpc
    await watcher.exchange()
    for _ in range(400):
        watcher.open(methods.WATCH.path.encode())
    await watcher.exchange()
    server.request_bytes_max = limit_bytes
    for _ in range(12):
        stream = await (uploader := Client(server)).upload(RESERVED_BYTES + 10_000)
        if uploader.status(stream) != OPEN:
            break
    assert (uploader.status(stream), watcher.pipe.is_closing()) == (Code.RESOURCE_EXHAUSTED, is_closed)
    await node.etcd.close()


@on_virtual_time
async def test_renewals_that_an_overloaded_node_refuses_end_so_that_their_client_resumes_them():
    node = await ready()
    node.service.proposals.bytes_in_flight = 2 * node.api.config.bytes_in_flight_max
    call = node.dispatch(methods.KEEP_ALIVE)
    await call.request(m.LeaseId(7))
    await asyncio.sleep(TIMEOUT_S + 1)
    assert call.outcome == "UNAVAILABLE too many requests"


@pytest.mark.parametrize(("padding_bytes", "status"), [(0, b" 200 "), (10_000, b" 503 ")])
@pytest.mark.parametrize("name", STREAMS)
@on_virtual_time
async def test_the_gateway_begins_a_stream_without_room_unless_its_request_is_large(name, padding_bytes, status):
    method, request = STREAMS[name]
    async with port() as served:
        served.node.etcd.grpc.request_bytes_max = 0
        reader, _ = await served.send(
            post(f"/v3/{method.urls}", json.dumps(to_json(request)).encode() + b" " * padding_bytes)
        )
        assert status in await reader.readline()


@on_virtual_time
async def test_an_upload_gives_way_to_the_message_of_a_websocket():
    async with port() as served:
        served.node.api.uploads.bytes_max = len(PUT) + 5000
        await served.send(post("/v3/kv/put")[:-1])
        reader, writer = await served.send(head("GET /v3/watch", *UPGRADE))
        await reader.readuntil(b"\r\n\r\n")
        text = json.dumps(to_json(create(b"k"))).encode().ljust(10_000)
        writer.write(b"\x81\xfe" + len(text).to_bytes(2) + bytes(4) + text)
        assert b"created" in await reader.read(1000)
