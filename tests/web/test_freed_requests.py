"""A request's memory is free once it has ended, on every port, and without the garbage collector (P79)."""

import asyncio
import gc
import gzip
import json
import socket
import tracemalloc
from contextlib import asynccontextmanager

import pytest

from paxoskv.etcd import messages as m, methods
from paxoskv.grpc import hpack, http2
from paxoskv.grpc.http2 import DATA, END_HEADERS, END_STREAM, HEADERS, RST_STREAM
from paxoskv.grpc.protobuf import encode
from paxoskv.grpc.protojson import to_json
from paxoskv.grpc.server import ServerConnection
from paxoskv.kv import commands
from paxoskv.net import protocol
from paxoskv.net.frames import frame
from paxoskv.node.client_port.clients import Clients, ClientStream
from paxoskv.node.keys.failover_retries import TIMEOUT_S
from paxoskv.web.etcd_json_gateway import BODY_S
from scripts.fuzz.grpc import framed, request_headers
from tests.etcd.direct import create, put
from tests.node.live import idle
from tests.virtual_time import on_virtual_time
from tests.web.raw_requests import GRPC, UPGRADE, head, post
from tests.web.served import port

VALUE = b"v" * 60_000
"""It arrives in one read, so all of it is in the node even if no handler asks for it."""
LARGE = b"v" * 400_000
HTTP2_HELLO = http2.PREFACE + http2.frame(http2.SETTINGS, 0, 0)


def large_blocks():
    """Return where the live blocks of memory were allocated that are large enough to hold a part of a value."""
    traces = tracemalloc.take_snapshot().traces
    return sorted(f"{one.size} bytes from {one.traceback}" for one in traces if one.size >= len(VALUE) // 2)


@asynccontextmanager
async def leaving_no_body():
    """Fail if the block leaves a large piece of memory. What was allocated before it does not count."""
    gc.disable()
    tracemalloc.start()
    try:
        yield
        left = large_blocks()
    finally:
        tracemalloc.stop()
        gc.enable()
    assert not left, "\n".join(left)


class Client:
    """A bare socket, which makes no copy of what it sends."""

    def __init__(self, sock):
        self._sock = sock
        sock.setblocking(False)

    async def send(self, data, waits=True):
        await asyncio.get_running_loop().sock_sendall(self._sock, data)
        if waits:
            await idle()

    def received(self):
        try:
            return self._sock.recv(10_000)
        except BlockingIOError:
            return b""

    async def close(self):
        self._sock.close()
        await idle()


async def socket_to(node_side):
    near, far = socket.socketpair()
    await asyncio.get_running_loop().connect_accepted_socket(lambda: node_side, far)
    return near


@asynccontextmanager
async def connected(served, kind):
    """Yield a client that has said its hello."""
    if kind == "HTTP/1":
        sock, hello = await served.open_socket(), b""
    elif kind == "HTTP/2":
        sock, hello = await socket_to(ServerConnection(served.node.etcd.grpc)), HTTP2_HELLO
    else:
        clients = Clients(served.node.api)
        clients._leader = lambda: (1, "")
        sock, hello = await socket_to(ClientStream(clients)), frame(protocol.encode(protocol.MAGIC, protocol.PROTOCOL))
    client = Client(sock)
    try:
        await client.send(hello)
        client.received()
        yield client
    finally:
        await client.close()


# The forms of a request. Each returns the kind of its connection, and its bytes.


def over_http2(method, message, payload=None, **metadata):
    headers = request_headers(method.path.encode()) | {name.encode(): text.encode() for name, text in metadata.items()}
    data, step = framed(payload or encode(message)), http2.FRAME_BYTES_MAX
    frames = [http2.frame(HEADERS, END_HEADERS, 1, hpack.encode(headers))]
    for at in range(0, len(data), step):
        frames.append(http2.frame(DATA, END_STREAM * (at + step >= len(data)), 1, data[at : at + step]))
    return "HTTP/2", b"".join(frames)


def lines(metadata):
    return [f"{name}: {text}" for name, text in metadata.items()]


def over_http1(method, message, payload=None, **metadata):
    return "HTTP/1", post(method.path, framed(payload or encode(message)), GRPC, *lines(metadata))


def text_of(message, payload):
    return payload or json.dumps(to_json(message)).encode()


def as_json(method, message, payload=None, **metadata):
    return "HTTP/1", post(f"/v3/{method.urls.split()[0]}", text_of(message, payload), *lines(metadata))


def as_gzip(method, message, payload=None, **metadata):
    body = gzip.compress(text_of(message, payload))
    return "HTTP/1", post(f"/v3/{method.urls.split()[0]}", body, "Content-Encoding: gzip", *lines(metadata))


def over_websocket(method, message, payload=None):
    text = text_of(message, payload)
    return "HTTP/1", head(f"GET /v3/{method.urls}", *UPGRADE) + b"\x82\xff" + len(text).to_bytes(8) + bytes(4) + text


FORMS = [over_http2, over_http1, as_json, as_gzip]
WRITES = {
    "put": (methods.PUT, m.PutRequest(b"k", LARGE)),
    "txn": (methods.TXN, m.TxnRequest([], [put(b"k", LARGE)])),
    "campaign": (methods.CAMPAIGN, m.CampaignRequest(b"e", 7, LARGE)),
}


# The states in which a node refuses a write, or keeps it waiting


async def full_disks(node):
    node.service.proposals.full_disks = "the disks are full"


async def no_login(node):
    await node.enforce()


async def overloaded(node):
    node.service.proposals.bytes_in_flight = node.api.config.bytes_in_flight_max


async def no_room(node):
    node.api.uploads.bytes_max = 100_000
    node.etcd.grpc.request_bytes_max = 100_000


async def healthy(node):
    pass


async def check(state, request, answer, wait_s=0.0):
    """Send a request. Its memory must be free when the answer has come, although its connection stays open."""
    async with port() as served:
        await state(served.node)
        async with connected(served, request[0]) as client, leaving_no_body():
            await client.send(request[1])
            await asyncio.sleep(wait_s)
            assert answer in client.received().replace(b"%20", b" ")


@pytest.mark.parametrize(
    ("state", "answer"),
    [(full_disks, b"space exceeded"), (no_login, b"name is empty"), (overloaded, b"too many"), (no_room, b"too many")],
)
@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("form", FORMS)
@on_virtual_time
async def test_a_write_that_the_node_refuses_is_freed(form, write, state, answer):
    await check(state, form(*WRITES[write]), answer, TIMEOUT_S + 1)


INVALID = {
    "no key": (methods.PUT, m.PutRequest(b"", LARGE), None, b"key is not provided"),
    "same key twice": (methods.TXN, m.TxnRequest([], 2 * [put(b"k", VALUE)]), None, b"duplicate key"),
    "long key": (methods.PUT, m.PutRequest(VALUE, LARGE), None, b"key"),
    "large request": (methods.PUT, m.PutRequest(b"k", 4 * LARGE), None, b"too large"),
    "huge request": (methods.PUT, m.PutRequest(b"k", 8 * LARGE), None, b"large"),
    "garbage": (methods.PUT, None, b"\xff" + LARGE, b"request"),
    "future revision": (methods.RANGE, m.RangeRequest(b"k", VALUE, revision=99), None, b"future revision"),
}


@pytest.mark.parametrize("name", INVALID)
@pytest.mark.parametrize("form", FORMS)
@on_virtual_time
async def test_an_invalid_request_is_freed(form, name):
    *request, answer = INVALID[name]
    await check(healthy, form(*request), answer)


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("form", FORMS)
@on_virtual_time
async def test_a_write_whose_deadline_passes_is_freed(form, write):
    await check(overloaded, form(*WRITES[write], **{"grpc-timeout": "1S"}), b"deadline exceeded", 2)


@pytest.mark.parametrize("form", [*FORMS, over_websocket])
@on_virtual_time
async def test_the_invalid_request_of_a_stream_is_freed(form):
    await check(healthy, form(methods.WATCH, None, b"\xff" + VALUE), b"request")


@on_virtual_time
async def test_a_text_on_a_websocket_that_is_not_utf8_is_freed():
    kind, request = over_websocket(methods.WATCH, None, b"\xff" + VALUE)
    await check(healthy, (kind, request.replace(b"\x82\xff", b"\x81\xff")), b"\x88\x02" + (1007).to_bytes(2))


JSON = "Content-Type: application/json"
EDIT = json.dumps({"id": "aw", "modified": 0, "value": VALUE.decode()}).encode()
OTHER_REFUSALS = {
    "unknown path": (post("/none", VALUE), b" 40"),
    "unknown method of etcd": (post("/v3/none", VALUE), b" 404 "),
    "unknown method of gRPC": (post("/no.Such/Method", VALUE, GRPC), b"unknown method"),
    "wrong type": (post(methods.PUT.path, VALUE), b" 415 "),
    "unknown expectation": (post("/v3/kv/put", VALUE, "Expect: more"), b" 417 "),
    "wrong host": (post("/v3/kv/put", VALUE).replace(b"localhost", b"elsewhere"), b" 403 "),
    "unknown encoding": (post("/v3/kv/put", VALUE, "Content-Encoding: br"), b" 400 "),
    "damaged gzip": (post("/v3/kv/put", VALUE, "Content-Encoding: gzip"), b" 400 "),
    "damaged chunk": (
        head("POST /v3/kv/put", "Transfer-Encoding: chunked") + b"%x\r\n%b\r\nz\r\n" % (len(LARGE), LARGE),
        b" 400 ",
    ),
    "stalled body": (post("/v3/kv/put", LARGE)[:-1], b" 503 "),
    "page without JSON": (post("/page/login", VALUE, JSON), b" 400 "),
    "page without a password": (post("/page/login", EDIT, JSON), b" 400 "),
    "page without a login": (post("/page/key", EDIT, JSON), b" 401 "),
}


@pytest.mark.parametrize("name", OTHER_REFUSALS)
@on_virtual_time
async def test_any_other_body_that_is_refused_over_http1_is_freed(name):
    request, answer = OTHER_REFUSALS[name]
    await check(healthy, ("HTTP/1", request), answer, BODY_S + 1)


@pytest.mark.parametrize("state", [full_disks, overloaded])
@on_virtual_time
async def test_an_edit_from_the_page_that_the_node_refuses_is_freed(state):
    async with port() as served:
        await served.node.enforce()
        await served.node.put(b"other")
        logins = served.site.view.logins
        cookie = logins.begin("root", served.node.machine.rights.epoch_of("root"), 0, 0)
        request = post("/page/key", EDIT, JSON, f"Cookie: {logins.cookie}={cookie}")
        await state(served.node)
        async with connected(served, "HTTP/1") as client, leaving_no_body():
            await client.send(request)
            await asyncio.sleep(TIMEOUT_S + 1)
            assert b"nothing was changed" in client.received()


def on_client_port(value=LARGE):
    return "client port", frame(protocol.encode(protocol.WRITE, 1, commands.put(1, 1, 0, b"k", value)))


@pytest.mark.parametrize(
    ("state", "sent", "answer"),
    [
        (full_disks, on_client_port(), b"disks are full"),
        (no_login, on_client_port(), b"not logged in"),
        (overloaded, on_client_port(), b"too many"),
        (no_room, on_client_port(), b"too many"),
        (healthy, on_client_port(5 * LARGE), b"bytes"),
        (healthy, ("client port", on_client_port()[1][:-1] + b"?"), b"checksum"),
        (healthy, ("client port", frame(b"\xc1" + LARGE)), b""),
    ],
    ids=["full disks", "no login", "overloaded", "no room", "large value", "damaged", "garbage"],
)
@on_virtual_time
async def test_a_write_that_the_client_port_refuses_is_freed(state, sent, answer):
    await check(state, sent, answer, 2)


ABANDONED = {
    **{f"{write} {form.__name__}": form(*WRITES[write]) for write in WRITES for form in FORMS},
    **{f"watch {form.__name__}": form(methods.WATCH, create(VALUE)) for form in (*FORMS, over_websocket)},
    "pipeline": ("HTTP/1", as_json(methods.WATCH, create(b"k"))[1] + 2 * post("/v3/kv/put", VALUE)),
    "client port": on_client_port(),
}


@pytest.mark.parametrize("waits", [True, False], ids=["later", "at once"])
@pytest.mark.parametrize("missing_bytes", [0, 10], ids=["complete", "incomplete"])
@pytest.mark.parametrize("name", ABANDONED)
@on_virtual_time
async def test_a_request_whose_client_leaves_is_freed(name, missing_bytes, waits):
    kind, request = ABANDONED[name]
    request = request[: len(request) - missing_bytes]
    async with port() as served:
        await overloaded(served.node)
        async with connected(served, kind) as client, leaving_no_body():
            await client.send(request, waits)
            await client.close()
            await asyncio.sleep(2)  # a refused write waits this long for its next attempt


@pytest.mark.parametrize("name", ["put over_http2", "txn over_http2", "watch over_http2"])
@on_virtual_time
async def test_a_call_that_its_client_cancels_is_freed(name):
    async with port() as served:
        await overloaded(served.node)
        async with connected(served, "HTTP/2") as client, leaving_no_body():
            await client.send(ABANDONED[name][1])
            await client.send(http2.frame(RST_STREAM, 0, 1, (8).to_bytes(4)))
            await asyncio.sleep(2)
