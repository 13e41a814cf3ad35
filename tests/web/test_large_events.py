"""Large events on every port: they share their encoding, and wait for room in the node's budget (H5, P33)."""

import asyncio
import gc
import json
import tracemalloc
import weakref
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest
from hypothesis import given, strategies as st

import paxoskv
from paxoskv.etcd import (
    client,
    messages as m,
    methods,
    watch as watches_of_etcd,
    watch_event_encoding,
    watch_send_queue,
)
from paxoskv.grpc.protobuf import encode
from paxoskv.grpc.protojson import from_json, to_json, transcode
from paxoskv.internal import memory_budget
from paxoskv.kv.history.recent_changes import Event
from paxoskv.node.api import Events
from paxoskv.node.watches import groups
from paxoskv.web.entry_encoding import to_id
from tests.etcd.conftest import dial
from tests.security import with_tls_in_long_runs
from tests.support import eventually
from tests.web.nodes import config_in, running

BUDGET_BYTES = 2 << 20
VALUES = {b"d/%02d" % number: bytes([number]) * 100_000 for number in range(30)}

numbers = st.integers(1, (1 << 63) - 1)
records = st.none() | st.tuples(st.binary(max_size=5), numbers, numbers, numbers, st.integers(0, (1 << 64) - 1))


@given(st.lists(st.builds(Event, st.binary(min_size=1), records, records), min_size=1), numbers, st.booleans())
def test_json_events_are_the_transcoded_ones_of_protobuf(some, revision, has_previous):
    events = Events(revision, [(revision, some)], has_previous)
    fields = encode(m.WatchResponse(m.ResponseHeader(revision=revision), 7, fragment=True))
    expected = b"".join(transcode(m.WatchResponse, fields + watch_event_encoding.PROTOBUF.all_of(events)))
    assert (
        watch_event_encoding.JSON.all_of(events).join(watch_event_encoding.JSON.around(fields))
        == b'{"result":%b}' % expected
    )


class Node:
    """A node with a small budget. Each method begins a watch, and returns a function that waits for `count` events."""

    def __init__(self, config, http, stack, kv, security):
        self.config, self.http, self.stack, self.kv, self.security = config, http, stack, kv, security

    async def channel(self):
        return await self.stack.enter_async_context(await dial(self.config.http_address, self.security.client()))

    async def own(self, start, first=0):
        kv = await self.stack.enter_async_context(
            paxoskv.connect(self.config.listen_client, timeout_s=60, ssl=self.security.client())
        )
        watch = await self.stack.enter_async_context(kv.watch(start=start, end=b"e", previous=True))

        changes = aiter(watch)

        async def receive(count):
            events = [await anext(changes) for _ in range(count)]
            return [(one.key, one.previous and one.previous.value) for one in events]

        return receive

    async def grpc(self, start, first=0):
        channel = await self.channel()
        stream = self.stack.enter_context(client.stream(channel, methods.WATCH))
        stream.send(_request(start, first))
        return await _one_response(stream.receive)

    async def json(self, start, first=0):
        request = self.http.post("/v3/watch", json=to_json(_request(start, first)), read_bufsize=8 << 20)
        response = await self.stack.enter_async_context(request)

        async def receive():
            return _parsed(await response.content.readline())

        return await _one_response(receive)

    async def stalled_grpc(self):
        channel = await self.channel()
        self.stack.enter_context(client.stream(channel, methods.WATCH)).send(_request(b"d/", 1))
        channel.transport.pause_reading()
        self.stack.callback(channel.transport.abort)

    async def stalled_json(self):
        await self.stack.enter_async_context(self.http.post("/v3/watch", json=to_json(_request(b"d/", 1))))

    async def websocket(self, start, first=0):
        socket = await self.stack.enter_async_context(self.http.ws_connect("/v3/watch", max_msg_size=0))
        await socket.send_json(to_json(_request(start, first)))

        async def receive():
            return _parsed(await socket.receive_str())

        return await _one_response(receive)


def _request(start, first):
    return m.WatchRequest(m.WatchCreateRequest(start, b"e", first, prev_kv=True))


def _parsed(text):
    return from_json(m.WatchResponse, json.loads(text)["result"])


async def _one_response(receive):
    assert (await receive()).created

    async def events(count):
        return [(one.kv.key, one.prev_kv and one.prev_kv.value) for one in (await receive()).events]

    return events


@pytest.fixture
async def node(tmp_path, ports, security, monkeypatch, caplog):
    monkeypatch.setattr(memory_budget, "BYTES_MAX", BUDGET_BYTES)
    config = replace(config_in(tmp_path, ports), **security.settings())
    take, add = memory_budget.Reservation.take, watch_event_encoding.Encoding._append

    def measured_take(self, more_bytes):
        take(self, more_bytes)
        one.backlog = self._backlog
        one.peak_bytes = max(one.peak_bytes, self._backlog.used_bytes)

    def counted_add(self, event):
        one.encoded += 1
        add(self, event)

    async with running(config, ssl=security.client()) as visitor, AsyncExitStack() as stack:
        kv = await stack.enter_async_context(paxoskv.connect(config.listen_client, timeout_s=60, ssl=security.client()))
        one = Node(config, visitor.session, stack, kv, security)
        one.peak_bytes = one.encoded = 0
        monkeypatch.setattr(memory_budget.Reservation, "take", measured_take)
        monkeypatch.setattr(watch_event_encoding.Encoding, "_append", counted_add)
        yield one
        await eventually(lambda: one.backlog.reserved_bytes == 0, 30, "that all reservations are released")
    assert [record.message for record in caplog.get_records("call") if record.exc_info] == []


async def fill(node):
    await asyncio.gather(*(node.kv.put(key, value) for key, value in VALUES.items()))


@pytest.mark.parametrize("port", ["grpc", "json", "websocket"])
@with_tls_in_long_runs
async def test_watchers_share_the_encoding_of_a_put_and_of_a_large_delete(node, port):
    await fill(node)
    watchers = [await getattr(node, port)(b"d/") for _ in range(6)]
    await node.kv.put(b"d/00", bytes(500_000))
    assert await asyncio.gather(*(watcher(1) for watcher in watchers)) == [[(b"d/00", VALUES[b"d/00"])]] * 6
    await node.kv.delete_range(b"d/")
    deleted = list((VALUES | {b"d/00": bytes(500_000)}).items())
    assert await asyncio.gather(*(watcher(30) for watcher in watchers)) == [deleted] * 6
    assert node.encoded == 1 + len(VALUES)


@pytest.mark.parametrize("port", ["grpc", "json", "websocket"])
@with_tls_in_long_runs
async def test_an_idle_watcher_does_not_keep_its_last_events_in_memory(node, port, monkeypatch):
    """The budget no longer counts them, so a few idle watchers could end the node."""
    alive, finish = weakref.WeakSet(), watch_event_encoding.Encoding.finish
    monkeypatch.setattr(watch_event_encoding.Encoding, "finish", lambda self: alive.add(self) or finish(self))
    await fill(node)
    watcher = await getattr(node, port)(b"d/")
    await node.kv.delete_range(b"d/")
    assert await watcher(30) == list(VALUES.items())
    await eventually(lambda: not alive, 10, "that the encoding is freed")


@pytest.mark.parametrize("measured_max", [50_000, 3], ids=["of known size", "of unknown size"])
@with_tls_in_long_runs
async def test_watchers_of_different_ranges_take_turns_at_a_delete_beyond_the_budget(node, monkeypatch, measured_max):
    monkeypatch.setattr(groups, "MEASURED_EVENTS_MAX", measured_max)
    await fill(node)
    starts = list(VALUES)[:8]
    ports = [node.own, node.grpc, node.json, node.websocket] * 2
    watchers = [await port(start) for port, start in zip(ports, starts, strict=True)]
    await node.kv.delete_range(b"d/")
    told = await asyncio.gather(*(watcher(30 - at) for at, watcher in enumerate(watchers)))
    assert told == [list(VALUES.items())[at:] for at in range(8)]
    assert node.peak_bytes < 4_000_000 + 2 * BUDGET_BYTES, "one revision in JSON, and what waits in connections"


@pytest.mark.parametrize("port", ["own", "grpc", "json", "websocket"])
@with_tls_in_long_runs
async def test_an_ordinary_event_arrives_while_a_huge_answer_keeps_the_budget(node, port):
    await node.kv.put(b"d/k", bytes(100_000))
    async with node.http.get("/page/value", params={"id": to_id(b"d/k")}):  # it makes the backlog known
        watcher = await getattr(node, port)(b"d/")
    with await node.backlog.reserve(3 * BUDGET_BYTES):
        await node.kv.delete(b"d/k")
        assert await asyncio.wait_for(watcher(1), 30) == [(b"d/k", bytes(100_000))]


@with_tls_in_long_runs
async def test_a_watch_that_is_cancelled_within_a_revision_gives_its_memory_back(node, monkeypatch):
    def cancelling(stream, events, watches):
        on_events(stream, events, watches)
        assert events.unfinished
        asyncio.get_running_loop().call_soon(stream.cancel, 0)

    await fill(node)
    revision, on_events = (await node.kv.delete_range(b"d/")).revision, watches_of_etcd._Stream.on_events
    monkeypatch.setattr(watches_of_etcd._Stream, "on_events", cancelling)
    channel = await node.channel()
    with client.stream(channel, methods.WATCH) as stream:
        stream.send(_request(b"d/", revision))
        assert [(await stream.receive()).canceled for _ in range(2)] == [False, True]
        assert (node.peak_bytes > 0, node.backlog.reserved_bytes) == (True, 0)


@with_tls_in_long_runs
async def test_a_watch_that_falls_behind_within_a_revision_gets_all_of_it_once(node, monkeypatch):
    """Its call is busy with the other watch, which ends in the middle of the revision."""
    await fill(node)
    channel = await node.channel()
    revision = (await node.kv.delete_range(b"d/")).revision
    await node.kv.put(b"d/later", b"v")
    with client.stream(channel, methods.WATCH) as stream:
        for start in (b"d/", b"d/", b"d/29"):
            stream.send(_request(start, revision))
        keys = {0: [], 1: [], 2: []}
        while any(told[-1:] != [b"d/later"] for told in keys.values()):
            response = await stream.receive()
            keys[response.watch_id] += [one.kv.key for one in response.events]
    assert list(keys.values()) == [[*VALUES, b"d/later"]] * 2 + [[b"d/29", b"d/later"]]


@pytest.mark.parametrize("port", ["grpc", "json"])
@with_tls_in_long_runs
async def test_a_watcher_that_does_not_read_gives_up_its_memory_when_another_waits(node, monkeypatch, caplog, port):
    monkeypatch.setattr(watch_send_queue, "CHECK_S", 0.02)
    monkeypatch.setattr(groups, "PAGE_BYTES_MAX", 64 << 20)  # one response, larger than the kernel's buffers
    for _ in range(5):
        await node.kv.put(b"d/k", bytes(1_400_000))
    await getattr(node, f"stalled_{port}")()
    await eventually(lambda: node.peak_bytes > BUDGET_BYTES, 30)
    assert len((await node.kv.get(b"d/k")).value) == 1_400_000
    watcher = await node.own(b"d/")
    await node.kv.put(b"d/k", b"v")
    assert await watcher(1) == [(b"d/k", bytes(1_400_000))]
    assert "client disconnected: too many answers wait to be read" in caplog.messages


@pytest.mark.parametrize("port", ["grpc", "json"])
@with_tls_in_long_runs
async def test_a_watcher_that_leaves_within_a_response_frees_it_without_the_garbage_collector(node, monkeypatch, port):
    """The budget gives its room to the next response at once."""
    monkeypatch.setattr(groups, "PAGE_BYTES_MAX", 64 << 20)
    for _ in range(8):
        await node.kv.put(b"d/k", bytes(1_400_000))
    gc.disable()
    node.stack.callback(gc.enable)
    tracemalloc.start()
    node.stack.callback(tracemalloc.stop)
    async with AsyncExitStack() as node.stack:
        await getattr(node, f"stalled_{port}")()
        await eventually(lambda: node.peak_bytes > BUDGET_BYTES and node.backlog.size_bytes, 30)
    await eventually(lambda: tracemalloc.get_traced_memory()[0] < 5_000_000, 20, "that the response is freed")
