"""A real node keeps within its memory and sends whole answers, on every port, with and without TLS (H5, H7)."""

import asyncio
import json
import random
import re
import resource
import signal
import socket
import sys
import time
from base64 import b64decode
from contextlib import ExitStack, asynccontextmanager, suppress
from http.client import HTTPResponse
from pathlib import Path

import pytest

import paxoskv
from paxoskv.client.arguments import parse_endpoint
from paxoskv.client.transport import reply_validation
from paxoskv.client.transport.connection import dial
from paxoskv.client.transport.login import Security
from paxoskv.client.transport.request_multiplexer import Channel
from paxoskv.etcd import messages as m, methods
from paxoskv.grpc import hpack, http2
from paxoskv.grpc.protobuf import encode
from paxoskv.grpc.protojson import to_json
from paxoskv.kv import commands
from paxoskv.launcher.ports import HTTP_PORT_OFFSET
from paxoskv.launcher.process import THIS
from paxoskv.net import protocol
from paxoskv.net.frames import frame
from paxoskv.node.runtime.exits import OUT_OF_MEMORY
from paxoskv.node.runtime.memory import sizes
from paxoskv.node.runtime.tls_memory_admission import SPARE_PLACES
from paxoskv.web.entry_encoding import to_id
from scripts.fuzz.grpc import framed, request_headers
from tests.certificates import Certificates
from tests.cluster.clusters import Node
from tests.support import LOOPBACK, eventually

pytestmark = [pytest.mark.cluster, pytest.mark.linux]

VALUE = random.Random(1).randbytes(1_000_000)
BASE64_BYTES = len(VALUE) * 4 // 3
PATIENCE_S = 60
SHED = "disconnects its TLS clients"
HELLO = frame(protocol.encode(protocol.MAGIC, protocol.PROTOCOL))


def http(line, body=b"", *headers):
    lines = [f"{line} HTTP/1.1", f"Host: {LOOPBACK}", f"Content-Length: {len(body)}", *headers, "", ""]
    return "\r\n".join(lines).encode() + body


def own(key):
    return HELLO + frame(protocol.encode(protocol.GET, 1, protocol.LINEARIZABLE, key))


def grpc(key):
    window = (1 << 30).to_bytes(4)
    frames = [
        (http2.SETTINGS, 0, 0, http2.INITIAL_WINDOW_SIZE.to_bytes(2) + window),
        (http2.WINDOW_UPDATE, 0, 0, window),
        (http2.HEADERS, http2.END_HEADERS, 1, hpack.encode(request_headers(methods.RANGE.path.encode()))),
        (http2.DATA, http2.END_STREAM, 1, framed(encode(m.RangeRequest(key)))),
    ]
    return http2.PREFACE + b"".join(http2.frame(*one) for one in frames)


def grpc_over_http1(key, *headers):
    body = framed(encode(m.RangeRequest(key)))
    return http(f"POST {methods.RANGE.path}", body, "Content-Type: application/grpc", *headers)


def gateway(key, *headers):
    return http("POST /v3/kv/range", json.dumps(to_json(m.RangeRequest(key))).encode(), *headers)


def websocket(key):
    text = json.dumps(to_json(m.WatchRequest(m.WatchCreateRequest(key, start_revision=1)))).encode()
    headers = (
        "Connection: Upgrade",
        "Upgrade: websocket",
        "Sec-WebSocket-Version: 13",
        f"Sec-WebSocket-Key: {'A' * 22}==",
    )
    return http("GET /v3/watch", b"", *headers) + bytes([0x81, 0x80 | len(text), 0, 0, 0, 0]) + text


def page(key, *headers):
    return http(f"GET /page/value?id={to_id(key)}", b"", *headers)


WAYS = [own, grpc, grpc_over_http1, gateway, websocket, page]


class Served:
    """A node with the keys `large` and `small`. kv: a client that was there first."""

    def __init__(self, node, context, kv, stack):
        self.node, self.context, self.kv, self._stack = node, context, kv, stack

    @property
    def data_bytes(self):
        """The memory that the node has allocated. How much of it is resident depends on the heap's past."""
        return sizes(Path(f"/proc/{self.node.running.pid}/status"))["VmData"]

    @property
    def queued_bytes(self):
        """The answers that have left the node for the kernel's send queues, whose size the kernel chooses."""
        ends = tuple(f":{self.node.client_port + offset:04X}" for offset in (0, HTTP_PORT_OFFSET))
        sockets = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
        return sum(int(queues[:8], 16) for _, local, _, _, queues, *_ in sockets if local.endswith(ends))

    def ask(self, way, *arguments):
        """Send a request on a new connection, whose segments and buffers are those of a real link."""
        sock = self._stack.enter_context(socket.socket())
        sock.settimeout(PATIENCE_S)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 << 10)
        sock.connect((LOOPBACK, self.node.client_port + HTTP_PORT_OFFSET * (way is not own)))
        if self.context is not None:
            sock = self._stack.enter_context(self.context.wrap_socket(sock, server_hostname=LOOPBACK))
        sock.sendall(way(*arguments))
        return sock

    def read(self, way, key):
        """Read an answer, apart from a few last bytes that the kernel holds, and stay connected."""
        sock = self.ask(way, key)
        left_bytes = 1 if key == b"small" else BASE64_BYTES if way in (gateway, websocket) else len(VALUE)
        while left_bytes > 0:
            if not (data := sock.recv(1 << 20)):
                raise ConnectionResetError
            left_bytes -= len(data)

    def metric(self, name):
        with HTTPResponse(sock := self.ask(http, "GET /metrics")) as response, sock:
            response.begin()
            return float(re.search(rf"^paxoskv_{name} (\S+)", response.read().decode(), re.MULTILINE)[1])


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    return Certificates(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(params=["plain", "TLS"])
def serving(request, tmp_path, ports, certificates):
    @asynccontextmanager
    async def serve(limit_mib=None, through=()):
        node, context = Node(1, tmp_path / "node", ports.base(1), ""), None
        node.members = f"1={LOOPBACK}:{node.peer_port}"
        node.flags += ["--listen-http", f"{LOOPBACK}:{node.client_port + HTTP_PORT_OFFSET}", "--etcd-api", "on"]
        if request.param == "TLS":
            node.flags += [f"--{name.replace('_', '-')}={file}" for name, file in certificates.settings(1).items()]
            context = certificates.client()
        if limit_mib is not None:
            node.through = ["/bin/sh", "-c", f'ulimit -d {limit_mib << 10} && exec "$@"', "sh", *through]
        with ExitStack() as stack:
            node.start("--bootstrap")
            try:
                async with paxoskv.connect(node.endpoint, ssl=context, timeout_s=PATIENCE_S) as kv:
                    await kv.put_all({"large": VALUE, "small": "v"})
                    yield Served(node, context, kv, stack)
            finally:
                assert node.clean_up() is None, node.tail()

    return serve


@pytest.fixture
def many_files():
    before = soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if 0 <= hard < 2048:
        pytest.skip("needs 2,048 open files")
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 2048), hard))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, before)


@pytest.mark.long
@pytest.mark.parametrize("way", WAYS)
async def test_a_client_that_has_read_a_large_value_keeps_little_memory(serving, way):
    count = 80

    def growth_bytes(key):
        for _ in range(count // 2):  # this loads the code, and uses up the heap's free memory
            served.read(way, key)
        before = served.data_bytes
        for _ in range(count):
            served.read(way, key)
        return (served.data_bytes - before) / count

    async with serving() as served:
        idle_bytes = await asyncio.to_thread(growth_bytes, b"small")
        assert await asyncio.to_thread(growth_bytes, b"large") - idle_bytes <= 150_000


@pytest.mark.parametrize("way", [own, *(pytest.param(way, marks=pytest.mark.long) for way in WAYS[1:])])
async def test_the_budget_counts_what_waits_for_clients_that_do_not_read(serving, way):
    count = 30
    async with serving() as served:
        assert served.metric("server_answer_bytes") == 0
        await asyncio.to_thread(served.read, way, b"large")
        before = served.data_bytes
        for _ in range(count):
            await asyncio.to_thread(served.ask, way, b"large")
        await served.kv.get("small")
        copies = 1 if way is websocket else count / 2  # watchers share an event
        await eventually(
            lambda: served.metric("server_answer_bytes") > copies * (len(VALUE) - served.queued_bytes / count),
            PATIENCE_S,
        )
        # What has gone to the kernel leaves a gap in the heap, which is still allocated.
        uncounted_bytes = served.data_bytes - before - served.metric("server_answer_bytes") - served.queued_bytes
        assert uncounted_bytes < count * 0.8 * len(VALUE)  # a TLS connection itself takes half of that


@pytest.mark.long
@pytest.mark.parametrize("way", WAYS)
async def test_hundreds_of_clients_that_do_not_read_end_no_node(serving, way):
    async with serving(limit_mib=300) as served:
        for _ in range(400):
            with suppress(ConnectionError):  # the node may refuse it
                await asyncio.to_thread(served.ask, way, b"large")
        await asyncio.sleep(2)
        assert (await served.kv.get("small")).value == b"v"
        assert await served.node.stop() == 0


@pytest.mark.long
@pytest.mark.parametrize("way", [own, page])
async def test_hundreds_of_clients_that_close_their_side_and_do_not_read_end_no_node(serving, way):
    def ask_and_close():
        sock = served.ask(way, b"large")
        time.sleep(0.01)  # a node builds no answer for a client that has closed its side already
        sock.shutdown(socket.SHUT_WR)

    async with serving(limit_mib=300) as served:
        await asyncio.to_thread(served.read, way, b"small")
        for _ in range(400):
            with suppress(OSError):  # the node may refuse it
                await asyncio.to_thread(ask_and_close)
        assert await served.node.stop() == 0
        assert "short of memory" not in served.node.said()


UNFINISHED = {
    own: frame(protocol.encode(protocol.WRITE, 2, VALUE))[:-1],
    gateway: http("POST /v3/kv/put", VALUE)[:-1],
    websocket: b"\x82\xff" + (250_000).to_bytes(8) + bytes(250_000),
}


@pytest.mark.parametrize("way", [own, *(pytest.param(way, marks=pytest.mark.long) for way in (gateway, websocket))])
async def test_hundreds_of_unfinished_uploads_leave_memory_and_room_for_a_large_put(serving, way):
    """P76."""

    def upload():
        socks = []
        for _ in range(350):
            socks.append(served.ask(way, b"small"))
            assert socks[-1].recv(1)
        for sock in socks:
            with suppress(OSError):  # the node may close a stream
                sock.sendall(UNFINISHED[way])

    async with serving(limit_mib=300) as served:
        await asyncio.to_thread(upload)
        await served.kv.put("beside", VALUE)
        assert "short of memory" not in served.node.said()


@pytest.mark.long
async def test_a_steady_reader_gets_its_whole_answer_before_the_connection_closes(serving):
    def read_slowly(way):
        with HTTPResponse(served.ask(way, b"large", "Connection: close")) as response:
            response.begin()
            body = b""
            while data := response.read(8192):
                body += data
                time.sleep(len(data) / (50_000 if len(body) > 0.8 * len(VALUE) else 1e6))
            return body

    async with serving() as served:
        ways = page, grpc_over_http1, gateway
        file, message, text = await asyncio.gather(*(asyncio.to_thread(read_slowly, way) for way in ways))
    assert file == b64decode(json.loads(text)["kvs"][0]["value"]) == VALUE
    assert VALUE in message


@pytest.mark.long
async def test_idle_clients_leave_memory_for_writes_and_room_for_newcomers(many_files, serving):
    async with serving(limit_mib=300) as served:
        admitted = 0
        for _ in range(1200):
            with suppress(OSError):
                await asyncio.to_thread(served.read, own, b"small")
                admitted += 1
        assert admitted > (1199 if served.context is None else 400)
        for _ in range(SPARE_PLACES - 1):
            await asyncio.to_thread(served.read, gateway, b"small")
        assert served.metric("server_answer_bytes") == 0
        await asyncio.sleep(1)  # the node measures its memory at least this often
        await served.kv.put("beside", "idle clients")
        async with paxoskv.connect(served.node.endpoint, ssl=served.context, timeout_s=PATIENCE_S) as newcomer:
            await newcomer.put("by", "a newcomer")
        assert "short of memory" not in served.node.said()


@pytest.mark.long
async def test_clients_that_were_admitted_while_idle_can_all_read_a_large_value(many_files, serving):
    def connect_and_then_read():
        socks = []
        with suppress(OSError):  # the node refuses one in the end
            while len(socks) < 700 and (sock := served.ask(own, b"small")).recv(1 << 20):
                socks.append(sock)
        for sock in socks:
            sock.sendall(own(b"large").removeprefix(HELLO))
            with sock.makefile("rb") as file:
                assert len(file.read(200_000)) == 200_000

    async with serving(limit_mib=300) as served:
        await served.kv.put("large", VALUE[:200_000])
        await asyncio.to_thread(connect_and_then_read)
        assert "short of memory" not in served.node.said()


def grpc_put():
    data, step = framed(encode(m.PutRequest(b"large", VALUE))), http2.FRAME_BYTES_MAX
    headers = http2.frame(http2.HEADERS, http2.END_HEADERS, 3, hpack.encode(request_headers(methods.PUT.path.encode())))
    return headers + b"".join(http2.frame(http2.DATA, 0, 3, data[at : at + step]) for at in range(0, len(data), step))


UPLOADS = {
    own: frame(protocol.encode(protocol.WRITE, 2, commands.put(1, 2, 0, b"large", VALUE))),
    grpc: grpc_put(),
    gateway: http("POST /v3/kv/put", json.dumps(to_json(m.PutRequest(b"large", VALUE))).encode()),
}


@pytest.mark.long
@pytest.mark.parametrize("serving", ["TLS"], indirect=True)
@pytest.mark.parametrize("way", UPLOADS)
async def test_clients_that_were_admitted_while_idle_can_all_upload_at_once(many_files, serving, way):
    """P76."""

    def connect_and_then_upload():
        socks, step = [], 200_000
        while "no memory for more TLS" not in served.node.said():
            with suppress(OSError):
                for _ in range(10):
                    if (sock := served.ask(way, b"small")).recv(1 << 20):
                        socks.append(sock)
        assert len(socks) > 400
        for at in range(0, len(UPLOADS[way]), step):
            for sock in socks:
                with suppress(OSError):  # the node may have given a spare place to another client
                    sock.sendall(UPLOADS[way][at : at + step])

    async with serving(limit_mib=300) as served:
        served.metric("server_answer_bytes")  # this waits for aiohttp, for which the node has kept room so far
        await asyncio.to_thread(connect_and_then_upload)
        assert (await served.kv.get("small")).value == b"v"
        assert await served.node.stop() == 0
        assert SHED not in served.node.said()
        assert "short of memory" not in served.node.said()


GROWING = f"""
import mmap, pathlib, runpy, signal, sys
from paxoskv.node.runtime.memory import sizes

def grow(mib):
    more_bytes = (mib << 20) - sizes(pathlib.Path("/proc/self/status"))["VmData"]
    taken.append(mmap.mmap(-1, more_bytes, mmap.MAP_PRIVATE))

taken, sys.argv = [], sys.argv[{len(THIS)}:]
signal.signal(signal.SIGUSR1, lambda *_: grow(151))
signal.signal(signal.SIGUSR2, lambda *_: grow(290))
runpy.run_module("paxoskv", run_name="__main__")
"""
"""Runs a node that a signal makes use half of 300 MiB, or nearly all."""


@pytest.mark.parametrize("serving", ["TLS"], indirect=True)
@pytest.mark.parametrize("way", [own, *(pytest.param(way, marks=pytest.mark.long) for way in (grpc, gateway))])
async def test_a_node_disconnects_its_tls_clients_instead_of_exiting_if_that_frees_enough(serving, way):
    def connect():
        for _ in range(200):
            served.read(way, b"small")

    async def takes_data():
        with suppress(paxoskv.QuotaExceeded):  # the store counts as full until the next measurement
            return await served.kv.put("after", "the shortage")

    async with serving(limit_mib=300, through=[sys.executable, "-c", GROWING]) as served:
        served.metric("server_answer_bytes")  # this waits for aiohttp, for which the node has kept room so far
        served.node.send(signal.SIGUSR1)
        await asyncio.to_thread(connect)
        served.node.send(signal.SIGUSR2)
        await served.node.speaks(SHED)
        await eventually(takes_data, PATIENCE_S)
        served.node.send(signal.SIGUSR2)
        assert await served.node.ended() == OUT_OF_MEMORY
        assert served.node.said().count(SHED) == 1


@pytest.mark.long
async def test_a_value_arrives_although_a_tls_record_takes_longer_than_the_longest_silence(serving):
    dialled = []

    async def carry(reader, writer, byte_s):
        with suppress(ConnectionError):
            while data := await reader.read(1000):
                await asyncio.sleep(len(data) * byte_s)
                writer.write(data)
        writer.close()

    async def relay(reader, writer):
        dialled.append(asyncio.current_task())
        node_reader, node_writer = await asyncio.open_connection(LOOPBACK, served.node.client_port)
        await asyncio.gather(carry(reader, node_writer, 0), carry(node_reader, writer, 1e-4))

    async with serving() as served, await asyncio.start_server(relay, LOOPBACK) as link:
        await served.kv.put("k", VALUE[:33_000])
        endpoint = f"{LOOPBACK}:{link.sockets[0].getsockname()[1]}"
        connection = await dial(
            parse_endpoint(endpoint), channel := Channel(1, 1, random.Random()), 20, Security(served.context)
        )
        channel.adopt(connection)
        deadline_s = asyncio.get_running_loop().time() + 20
        request = channel.request(
            reply_validation.get_answer, deadline_s, False, protocol.GET, protocol.LINEARIZABLE, b"k"
        )
        try:
            assert VALUE[:33_000] in (await channel.perform(request))[-1]
        finally:
            channel.leave("the test is over")
            await asyncio.wait(dialled)


def test_the_idle_threads_of_libuv_leave_a_resource_limit_to_the_clients(cluster):
    """Each has a stack of 8 MiB. They start when a node first dials a peer."""
    threads = [Path(f"/proc/{node.running.pid}/task").glob("*/comm") for node in cluster]
    assert max(sum(name.read_text() == "libuv-worker\n" for name in names) for names in threads) <= 1
