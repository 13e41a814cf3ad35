"""What a node promises to all clients: on the client port, over gRPC and as JSON."""

import asyncio
import gzip
import json
import re
import zlib
from collections import Counter
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from io import BytesIO

import aiohttp
import pytest
from hypothesis import given, strategies as st

import paxoskv
from paxoskv.etcd import client, deadlines, messages as m, methods
from paxoskv.grpc import hpack, http2
from paxoskv.grpc.client import connect
from paxoskv.grpc.protobuf import encode
from paxoskv.grpc.protojson import to_json
from paxoskv.grpc.status import RpcError
from paxoskv.internal import memory_budget
from paxoskv.kv import commands, operations
from paxoskv.kv.limits import KvLimits
from paxoskv.net import protocol
from paxoskv.net.frames import frame
from paxoskv.node.api import NodeApi
from paxoskv.node.keys import failover_retries
from paxoskv.node.request_types import Caller, Refusal
from paxoskv.node.settings import parse_address
from paxoskv.web import key_edits, server
from scripts.fuzz.grpc import framed, request_headers
from tests.node.live import LiveNode
from tests.security import with_tls_in_long_runs
from tests.support import eventually
from tests.web.nodes import config_in, plain_connection, running


class Refused(Exception):
    """A request failed, on any port."""


class ClientPort:
    setting = "listen_client"

    @staticmethod
    def watch_request(key):
        messages = (protocol.MAGIC, protocol.PROTOCOL), (protocol.WATCH, 1, key, key + b"\0", 1, protocol.PREVIOUS)
        return b"".join(frame(protocol.encode(*message)) for message in messages)

    async def connect(self, stack, address, ssl=None):
        self.kv = await stack.enter_async_context(paxoskv.connect(address, timeout_s=30, ssl=ssl))

    async def put(self, key, value):
        await self.kv.put(key, value)

    async def get(self, key, revision=0):
        await self.kv.get(key, **({"revision": revision} if revision else {}))


class Etcd:
    setting = "listen_http"

    async def put(self, key, value):
        await self.call(methods.PUT, key, value)

    async def get(self, key, revision=0):
        await self.call(methods.RANGE, key, b"", 0, revision)


class Grpc(Etcd):
    @staticmethod
    def watch_request(key):
        headers = hpack.encode(request_headers(methods.WATCH.path.encode()))
        request = framed(encode(m.WatchRequest(m.WatchCreateRequest(key, start_revision=1, prev_kv=True))))
        frames = (http2.SETTINGS, 0, 0), (http2.HEADERS, http2.END_HEADERS, 1, headers), (http2.DATA, 0, 1, request)
        return http2.PREFACE + b"".join(http2.frame(*one) for one in frames)

    async def connect(self, stack, address, ssl=None):
        self.channel = await stack.enter_async_context(await connect(*parse_address(address), ssl))

    def set_header(self, name, value):
        self.channel.metadata[name.encode()] = value.encode()

    async def call(self, method, *arguments):
        try:
            return await client.call(self.channel, method, method.request(*arguments))
        except RpcError as error:
            raise Refused(f"{error.code}: {error}") from error


class Json(Etcd):
    @staticmethod
    def watch_request(key):
        request = m.WatchRequest(m.WatchCreateRequest(key, start_revision=1, prev_kv=True))
        return post(b"/v3/watch", json.dumps(to_json(request)).encode())

    async def connect(self, stack, address):
        self.session = await stack.enter_async_context(aiohttp.ClientSession(f"http://{address}"))

    def set_header(self, name, value):
        self.session.headers[name] = value

    async def call(self, method, *arguments):
        body = BytesIO(json.dumps(to_json(method.request(*arguments))).encode())
        async with self.session.post(f"/v3/{method.urls.split()[0]}", data=body) as response:
            if response.content_type != "application/json":
                raise Refused(await response.text())
            answer = await response.json()
        if "error" in answer:
            raise Refused(f"{answer['code']}: {answer['error']}")
        return answer


@pytest.fixture
def config(tmp_path, ports, security):
    return replace(config_in(tmp_path, ports), **security.settings())


@pytest.fixture
def small_budget(monkeypatch):
    """Name it first, so that it applies before the node starts."""
    monkeypatch.setattr(memory_budget, "BYTES_MAX", 2 << 20)


@pytest.fixture
async def http(config, security, caplog):
    async with running(config, ssl=security.client()) as visitor:
        yield visitor.session
    assert [record.message for record in caplog.get_records("call") if record.exc_info] == []


@pytest.fixture
async def stack(http):
    """Closes clients before the node ends."""
    async with AsyncExitStack() as opened:
        yield opened


@pytest.fixture(params=[ClientPort, Grpc, Json])
async def port(request, config, stack):
    one = request.param()
    await one.connect(stack, getattr(config, one.setting))
    return one


async def opened(stack, address, request, ssl=None):
    """Send bytes on a new connection, and return its reader."""
    reader, writer = await plain_connection(stack, address, ssl)
    writer.write(request)
    return reader


def post(path, body, more=b""):
    return b"POST %b HTTP/1.1\r\nHost: localhost\r\n%bContent-Length: %d\r\n\r\n%b" % (path, more, len(body), body)


# Compressed requests


@pytest.mark.parametrize(("path", "status"), [(b"/livez", b"405"), (b"/v3/kv/put", b"400")])
async def test_a_compressed_body_is_not_inflated_beyond_the_limit(config, stack, path, status):
    """P42. The end of the body is damaged. A server that gets there closes the connection."""
    body = gzip.compress(bytes(16 << 20))[:-8] + bytes(8)
    requests = post(path, body, b"Content-Encoding: gzip\r\n") + post(b"/v3/kv/range", b"{}", b"Connection: close\r\n")
    answers = await (await opened(stack, config.http_address, requests)).read()
    assert answers.split()[1] == status
    assert b"damaged" not in answers
    assert b"key is not provided" in answers


@pytest.mark.parametrize(
    ("encoding", "compress", "answer"),
    [
        ("gzip", gzip.compress, "revision"),
        ("deflate", zlib.compress, "revision"),
        ("gzip", bytes, "is damaged"),
        ("br", bytes, "use gzip"),
    ],
)
async def test_a_compressed_json_request_is_served_or_refused_with_a_reason(http, encoding, compress, answer):
    async with http.post(
        "/v3/kv/put", data=compress(b'{"key": "YQ=="}'), headers={"Content-Encoding": encoding}
    ) as put:
        assert answer in await put.text()


# The wrong port


@pytest.mark.parametrize("kind", [Grpc, Json])
async def test_a_client_of_etcd_on_the_client_port_is_sent_to_the_http_port(config, stack, caplog, kind):
    lost = kind()
    await lost.connect(stack, config.listen_client)
    with pytest.raises(Refused) as caught:
        await lost.put(b"k", b"v")
    assert "use the HTTP port" in str(caught.value)
    assert any("HTTP port" in getattr(record, "reason", "") for record in caplog.records)


async def test_our_client_on_the_http_port_is_sent_to_the_client_port(config, stack):
    with pytest.raises(paxoskv.ProtocolMismatch, match="this is an HTTP port; the client port is listen_client"):
        await ClientPort().connect(stack, config.http_address)


# Too many connections


@pytest.mark.parametrize("limit", ["CONNECTIONS_MAX", "PROBE_FILES"])
async def test_json_watches_do_not_shut_out_probes_and_other_clients(config, stack, monkeypatch, caplog, limit):
    """H7."""
    watch = post(b"/v3/watch", b'{"create_request": {"key": "aw=="}}')
    watchers = [await opened(stack, config.http_address, watch) for _ in range(2)]
    for watcher in watchers:
        await watcher.readuntil(b"created")
    monkeypatch.setattr(server, limit, 2 if limit == "CONNECTIONS_MAX" else 1 << 40)

    refusal = await (await opened(stack, config.http_address, watch)).read()
    assert (refusal.split()[1], b"too many HTTP/1 connections" in refusal) == (b"503", True)
    assert b"Connection: close" in refusal
    assert "connection refused" in caplog.messages
    for path in (b"/livez", b"/readyz", b"/metrics"):
        probe = await opened(stack, config.http_address, b"GET %b HTTP/1.1\r\nHost: localhost\r\n\r\n" % path)
        assert (await probe.read()).split()[1] == b"200"
    for other in (ClientPort(), Grpc()):
        await other.connect(stack, getattr(config, other.setting))
        await other.put(b"k", b"v")
        await watchers[0].readuntil(b"events")


# Counting


async def counted(http):
    """Return the numbers of requests by kind and outcome, without those of the status."""
    async with http.get("/metrics") as response:
        rows = re.findall(r'client_requests_total\{kind="(\w+)".*outcome="(\w+)".*\} (\S+)', await response.text())
    return Counter({(kind, outcome): float(count) for kind, outcome, count in rows if kind != "status"})


@pytest.mark.usefixtures("unrepeated")
async def test_every_request_is_counted_once_with_its_outcome(http, port):
    await port.put(b"k", b"the first write opens a session")
    before = await counted(http)
    await port.put(b"k", b"v")
    await port.get(b"k")
    assert await counted(http) - before == {("write", "ok"): 1, ("get", "ok"): 1}
    before = await counted(http)
    with pytest.raises((Refused, paxoskv.PaxoskvError)):
        await port.get(b"k", revision=1000)
    assert {outcome for _, outcome in await counted(http) - before} == {"future_revision"}


@pytest.mark.parametrize("kind", [Grpc, Json])
async def test_requests_of_etcd_that_are_refused_early_are_counted(config, http, stack, kind):
    port = kind()
    await port.connect(stack, config.http_address)
    for key, size_bytes in ((b"", 1), (b"k", 1_600_000), (b"k", 2_400_000)):
        with pytest.raises(Refused):
            await port.put(key, bytes(size_bytes))
    failed = await counted(http)
    assert (failed.total(), failed["write", "ok"]) == (3, 0)


async def connected(stack, config, kind):
    port = kind()
    await port.connect(stack, getattr(config, port.setting))
    return port


@pytest.mark.parametrize("kind", [ClientPort, Grpc, Json])
@pytest.mark.parametrize("limit", ["sessions_max", "leases_max"])
async def test_a_write_that_a_limit_refuses_counts_as_overloaded(tmp_path, ports, kind, limit):
    config = replace(config_in(tmp_path, ports), **{limit: 1})
    async with running(config) as visitor, AsyncExitStack() as stack:
        first = await connected(stack, config, ClientPort)
        await first.kv.grant(600)
        port = await connected(stack, config, kind)
        if kind is ClientPort:
            port.kv = port.kv.with_timeout(1)
        with pytest.raises((Refused, paxoskv.PaxoskvError), match=r"session|lease"):
            await (port.kv.grant(600) if kind is ClientPort else port.call(methods.GRANT, 600))
        assert (await counted(visitor.session))["write", "overloaded"] >= 1


async def test_an_edit_from_the_page_without_room_for_a_session_counts_as_overloaded():
    node = LiveNode(KvLimits(sessions_max=1))
    await node.put(b"k")
    with pytest.raises(Refusal):
        await key_edits.write(node.api, Caller("", "another user"), operations.put(b"k", b"v"))
    assert node.api.counts.answered == {(protocol.WRITE, protocol.OVERLOADED): 1}


async def test_a_burst_that_waits_for_room_among_its_own_replies_counts_as_no_failure(tmp_path, ports):
    config, count, value = config_in(tmp_path, ports), 24, bytes(1 << 20)
    assert count * len(value) > config.kv_limits.session_reply_bytes_max
    async with running(config) as visitor, AsyncExitStack() as stack:
        kv = (await connected(stack, config, ClientPort)).kv
        await kv.put("k", value)
        await asyncio.gather(*(kv.put("k", "", if_absent=True, previous=True) for _ in range(count)))
        assert not (await counted(visitor.session))["write", "overloaded"]


async def test_a_write_that_meets_an_expired_session_is_counted_apart_and_as_no_failure(tmp_path, ports):
    config = config_in(tmp_path, ports)
    async with running(config) as visitor, AsyncExitStack() as stack:
        _, writer = await plain_connection(stack, config.listen_client)
        writer.write(frame(protocol.encode(protocol.MAGIC, protocol.PROTOCOL)))
        writer.write(frame(protocol.encode(protocol.WRITE, 1, commands.put(999, 1, 0, b"k", b"v"))))

        async def is_counted():
            return "\npaxoskv_server_expired_session_writes_total 1.0" in (await visitor.get("/metrics"))[1]

        await eventually(is_counted)
        assert +await counted(visitor.session) == {("write", "ok"): 1}


async def test_an_expired_session_is_counted_also_if_the_node_repeats_the_write_itself():
    node = LiveNode()
    await node.put(b"k")
    node.api._retries.sessions["root"].id = 999
    await node.put(b"k")
    assert node.api.counts.expired_writes == 1


@pytest.mark.parametrize(("kind", "node_timeout_s"), [(ClientPort, 0), (Grpc, 0), (Json, 0), (Grpc, 60), (Json, 60)])
async def test_requests_that_fail_without_a_quorum_are_counted(tmp_path, ports, monkeypatch, kind, node_timeout_s):
    """With the long timeout, the client gives up before the node does."""
    monkeypatch.setattr(failover_retries, "TIMEOUT_S", node_timeout_s)
    monkeypatch.setattr(NodeApi, "has_been_current", True)  # it has lost its quorum later
    config, port = config_in(tmp_path, ports, members=3), kind()
    async with running(config, is_ready=False) as visitor, AsyncExitStack() as stack:
        await port.connect(stack, getattr(config, port.setting))

        async def is_counted():
            with pytest.raises((Refused, TimeoutError)):
                await asyncio.wait_for(port.get(b"k"), 0.3)
            return any(outcome == "unavailable" for _, outcome in await counted(visitor.session))

        await eventually(is_counted, 30)


# Headers


@pytest.mark.parametrize("kind", [Grpc, Json])
async def test_a_call_ends_at_its_deadline_and_leaves_the_queue_of_its_lock(config, stack, kind):
    port, other = kind(), Grpc()
    await port.connect(stack, config.http_address)
    await other.connect(stack, config.http_address)
    await port.call(methods.LOCK, b"name")
    port.set_header("grpc-timeout", "300m")
    began_s = asyncio.get_running_loop().time()
    with pytest.raises(Refused, match="4: context deadline exceeded"):
        await port.call(methods.LOCK, b"name")
    assert asyncio.get_running_loop().time() - began_s >= 0.299

    async def has_left():
        return (await other.call(methods.RANGE, b"name/", b"name0")).count == 1

    await eventually(has_left, 30)


@pytest.mark.parametrize(("header", "seconds"), [(b"2H", 7200), (b"2M", 120), (b"5000000u", 5), (b"5s", float("inf"))])
def test_a_timeout_has_a_unit(header, seconds):
    assert deadlines.timeout_s(header) == pytest.approx(seconds)


@given(st.binary(max_size=12) | st.from_regex(rb"-?\d{0,10}[HMSmun]?", fullmatch=True))
def test_any_timeout_is_parsed(header):
    assert deadlines.timeout_s(header) >= 0


async def test_large_headers_fail_only_their_call(config, stack):
    port = Grpc()
    await port.connect(stack, config.http_address)
    with client.stream(port.channel, methods.WATCH) as watch:
        watch.send(m.WatchRequest(m.WatchCreateRequest(b"k")))
        await watch.receive()
        port.set_header("large", "x" * 100_000)
        with pytest.raises(Refused, match="send less metadata"):
            await port.get(b"k")
        port.channel.metadata.clear()
        await port.put(b"k", b"v")
        assert (await watch.receive()).events


# Answers that wait


@pytest.mark.parametrize(
    "kinds",
    [[ClientPort] * 3, [Grpc] * 3, [Json] * 3, [ClientPort, Grpc, Json]],
    ids=["client port", "gRPC", "JSON", "all"],
)
@with_tls_in_long_runs
async def test_watchers_that_do_not_read_share_one_budget(
    small_budget, config, security, stack, monkeypatch, caplog, kinds
):
    """H5. All but the one with the largest backlog are disconnected."""
    writer = ClientPort()
    await writer.connect(stack, config.listen_client, security.client())
    keys = {b"k%d" % number: kind for number, kind in enumerate(kinds)}  # watchers of one key would share their events
    for key in [*keys] * 5:  # more than the kernel takes
        await writer.put(key, bytes(1_400_000))
    monkeypatch.setattr(memory_budget, "STALLED_CHECKS", 2)
    watchers = [
        await opened(stack, getattr(config, one.setting), one.watch_request(key), security.client())
        for key, one in keys.items()
    ]
    await eventually(
        lambda: caplog.messages.count("client disconnected: too many answers wait to be read") >= len(watchers) - 1, 30
    )
    await writer.put(b"k", b"others are served")


async def test_a_json_event_that_is_written_in_pieces_is_one_chunk(http, port):
    await port.put(b"k", bytes(1_000_000))
    async with http.post("/v3/watch", json={"create_request": {"key": "aw==", "start_revision": 1}}) as response:
        chunks = [b""]
        async for data, is_end in response.content.iter_chunks():
            chunks[-1] += data
            if is_end:
                chunks.append(b"")
                if len(chunks) == 3:
                    await port.put(b"k", b"small")
                if len(chunks) == 4:
                    break
    values = [json.loads(chunk)["result"]["events"][0]["kv"]["value"] for chunk in chunks[1:3]]
    assert list(map(len, values)) == [1_333_336, 8]


@with_tls_in_long_runs
async def test_renewals_go_on_while_their_responses_wait_behind_a_large_read(security, config, http, stack):
    port = Grpc()
    await port.connect(stack, config.http_address, security.client())
    for number in range(16):
        await port.put(b"%d" % number, bytes(1 << 20))
    await port.call(methods.GRANT, 600, 7)
    with (
        client.stream(port.channel, methods.KEEP_ALIVE) as renewals,
        client.stream(port.channel, methods.RANGE) as read,
    ):
        port.channel.transport.pause_reading()  # the slowest link of all
        read.send(m.RangeRequest(b"\0", b"\0"))

        async def has(kind, count):
            return (await counted(http))[kind, "ok"] >= count

        await eventually(partial(has, "range", 1), 30)
        for count in range(18, 22):
            renewals.send(m.LeaseId(7))
            await eventually(partial(has, "write", count), 30)
