"""The rules of reads hold on every port: the past, expired keys, and the memory of answers (P29, P42, H5)."""

import asyncio
import json
import re
import tracemalloc
from contextlib import AsyncExitStack, closing
from dataclasses import replace

import pytest

import paxoskv
from paxoskv.etcd import messages as m, methods
from paxoskv.grpc.protobuf import decode, encode
from paxoskv.grpc.protojson import from_json, to_json
from paxoskv.grpc.status import RpcError
from paxoskv.internal import memory_budget
from paxoskv.kv.state.store import Store
from paxoskv.net.protocol import prefix_end
from paxoskv.node.reads import executor, view
from paxoskv.node.settings import parse_address
from paxoskv.web.entry_encoding import to_id
from scripts.fuzz.grpc import framed
from tests.etcd.conftest import Etcd, dial
from tests.security import with_tls_in_long_runs
from tests.support import eventually
from tests.web.nodes import config_in, plain_connection, running

BUDGET_BYTES = 4 << 20
LARGE = bytes(200_000)


class Refused(Exception):
    """A read failed, on any port."""


class ClientPort:
    def __init__(self, kv, etcd, http):
        self.kv, self.etcd, self.http = kv, etcd, http

    async def get(self, key, revision=0):
        try:
            return (await self.kv.get(key, revision=revision or None)).value
        except paxoskv.PaxoskvError as error:
            raise Refused(str(error)) from None

    async def range(self, prefix, revision=0):
        try:
            return {one.key: one.value async for one in self.kv.scan(prefix, revision=revision or None, page_size=7)}
        except paxoskv.PaxoskvError as error:
            raise Refused(str(error)) from None


class Grpc(ClientPort):
    async def call(self, method, *arguments, **named):
        try:
            return await self.etcd(method, *arguments, **named)
        except RpcError as error:
            raise Refused(error.message) from None

    async def get(self, key, revision=0):
        return (await self.call(methods.RANGE, key, revision=revision)).kvs[0].value

    async def range(self, prefix, revision=0):
        found = await self.call(methods.RANGE, prefix, prefix_end(prefix), revision=revision)
        return {one.key: one.value for one in found.kvs}


class Json(Grpc):
    async def call(self, method, *arguments, **named):
        request = to_json(method.request(*arguments, **named))
        async with self.http.post(f"/v3/{method.urls.split()[0]}", json=request) as response:
            answer = await response.json()
        if "error" in answer:
            raise Refused(answer["error"])
        return from_json(method.response, answer)


class GrpcOverHttp1(Grpc):
    async def call(self, method, *arguments, **named):
        body = framed(encode(method.request(*arguments, **named)))
        async with self.http.post(method.path, data=body, headers={"Content-Type": "application/grpc"}) as response:
            if "grpc-message" in response.headers:
                raise Refused(response.headers["grpc-message"])
            answer = await response.read()
        assert int.from_bytes(answer[:5]) == len(answer) - 5
        return decode(method.response, answer[5:])


class Page(ClientPort):
    async def get(self, key, revision=0):
        async with self.http.get("/page/value", params={"id": to_id(key), "revision": revision}) as response:
            if response.status != 200:
                raise Refused(await response.text())
            return await response.read()


ETCD = [Grpc, Json, GrpcOverHttp1]
of_ranges = pytest.mark.parametrize("port", [ClientPort, *ETCD], indirect=True)
of_etcd = pytest.mark.parametrize("port", ETCD, indirect=True)


@pytest.fixture
def config(tmp_path, ports, security):
    return replace(config_in(tmp_path, ports), history_events_max=32, **security.settings())


@pytest.fixture
async def source(config, security, monkeypatch, caplog):
    """The reads of a node with a small budget. They must leave nothing behind."""
    made, make = [], executor.Reader.__init__
    monkeypatch.setattr(executor.Reader, "__init__", lambda *given: made.append(given[2]) or make(*given))
    monkeypatch.setattr(memory_budget, "BYTES_MAX", BUDGET_BYTES)
    async with running(config, ssl=security.client()) as visitor:
        yield made[0], visitor.session
        await eventually(lambda: not made[0].backlog.used_bytes and not made[0].machine.store.history.holds, 20)
    assert [record.message for record in caplog.get_records("call") if record.exc_info] == []


@pytest.fixture
def budget(source):
    return source[0].backlog


@pytest.fixture(params=[ClientPort, *ETCD, Page])
async def port(request, config, security, source):
    async with (
        paxoskv.connect(config.listen_client, timeout_s=30, ssl=security.client()) as kv,
        await dial(config.http_address, security.client()) as channel,
    ):
        yield request.param(kv, Etcd(channel), source[1])


async def forget(kv):
    """Write other keys until all earlier revisions have left the history."""
    for _ in range(4):
        await kv.put_many({f"other/{number}": "" for number in range(40)})


async def refusal_of(read):
    with pytest.raises(Refused) as caught:
        await read
    return str(caught.value)


# The past


async def test_a_key_is_read_at_a_forgotten_revision_only_if_it_has_not_changed(port):
    revision = (await port.kv.put_many({"same": "old", "changed": "old"})).revision
    await port.kv.put("changed", "new")
    assert await port.get(b"changed", revision) == b"old"
    assert "future" in await refusal_of(port.get(b"same", revision + 100))
    await forget(port.kv)
    await port.kv.put("same", "new")
    assert await port.get(b"same", revision) == b"old"
    assert "compacted" in await refusal_of(port.get(b"changed", revision))
    await port.kv.compact(revision + 1)
    if isinstance(port, Page):  # It asks for the version that a revision wrote, and the history begins with that one.
        assert await port.get(b"same", revision) == b"old"
        await port.kv.compact((await port.kv.put("same", "newer")).revision)
    assert "compacted" in await refusal_of(port.get(b"same", revision))


@of_ranges
async def test_a_range_is_read_at_a_forgotten_revision_only_if_it_has_not_changed(port, monkeypatch):
    monkeypatch.setattr("paxoskv.kv.history.watch_skippable_revisions.STEP_KEYS_MAX", 3)
    same = {b"same/%02d" % number: b"old" for number in range(20)}
    revision = (await port.kv.put_many({**same, "fewer/1": "", "more/1": ""})).revision
    await port.kv.delete("fewer/1")
    await port.kv.put("more/2", "")
    await forget(port.kv)
    await port.kv.put("same/19", "new")
    assert await port.range(b"same/", revision) == same
    for prefix in (b"fewer/", b"more/"):
        assert "compacted" in await refusal_of(port.range(prefix, revision))


@of_etcd
@pytest.mark.parametrize("is_txn", [False, True], ids=["delete", "txn"])
async def test_a_large_delete_returns_its_values_although_the_history_moves_on(port, monkeypatch, is_txn):
    kv, select, are_waiting = port.kv, view.select, []
    values = {b"k%02d" % number: LARGE for number in range(12)}
    await kv.put_all(values)

    def slow(*query):
        are_waiting.append(True)
        while are_waiting:
            yield None
        yield from select(*query)

    monkeypatch.setattr(view, "select", slow)
    request = m.DeleteRangeRequest(b"k", b"l", prev_kv=True)
    in_txn = methods.TXN, [], [m.RequestOp(request_delete_range=request)]
    delete = asyncio.ensure_future(port.call(*in_txn if is_txn else (methods.DELETE_RANGE, b"k", b"l", True)))
    await eventually(lambda: are_waiting, 20)
    await forget(kv)
    await kv.compact((await kv.put("other", "")).revision)
    are_waiting.clear()
    answer = (await delete).responses[0].response_delete_range if is_txn else await delete
    assert {one.key: one.value for one in answer.prev_kvs} == values


# Expired keys


@of_ranges
async def test_a_range_is_answered_only_when_many_expired_keys_have_been_removed(port, monkeypatch):
    await port.kv.put("a", "1")
    asked = []
    monkeypatch.setattr(Store, "has_many_overdue", lambda _, *bounds: asked.append(bounds) or len(asked) < 3)
    assert (await port.range(b"a"), asked) == ({b"a": b"1"}, [(b"a", b"b")] * 3)


# Memory


@with_tls_in_long_runs
async def test_ordinary_reads_pass_a_huge_answer_and_another_that_waits_for_it(port, budget):
    revision = (await port.kv.put("large", LARGE)).revision
    with await budget.reserve(3 * BUDGET_BYTES):
        budget.hold(BUDGET_BYTES, lambda: None)
        assert [await port.get(b"large", at) for at in (0, revision)] == [LARGE] * 2
        assert await port.range(b"l") == {b"large": LARGE}
        async with port.http.get("/metrics") as response:
            found = dict(re.findall(r"^paxoskv_server_(answer\w+) (.+)", await response.text(), re.MULTILINE))
        assert float(found["answer_bytes"]) >= 3 * BUDGET_BYTES
        assert (float(found["answer_budget_bytes"]), float(found["answers_waiting"])) == (BUDGET_BYTES, 1)


@with_tls_in_long_runs
async def test_a_wait_for_memory_ends_when_its_caller_has_given_up(port, budget):
    budget.spare_bytes = 0
    await port.kv.put("large", LARGE)
    with await budget.reserve(BUDGET_BYTES):
        read = asyncio.ensure_future(port.get(b"large"))
        await eventually(lambda: budget.is_awaited, 20)
        read.cancel()
        await eventually(lambda: not budget.is_awaited, 20)


@with_tls_in_long_runs
async def test_a_large_value_waits_for_memory_and_a_small_one_does_not(port, budget):
    budget.spare_bytes = 0
    revision = (await port.kv.put_many({"large": LARGE, "small": "1"})).revision
    await port.kv.put("other", "")
    for at in (0, revision):
        with await budget.reserve(BUDGET_BYTES):
            large = asyncio.ensure_future(port.get(b"large", at))
            await eventually(lambda: budget.is_awaited, 20)
            assert (await port.get(b"small", at), large.done()) == (b"1", False)
        assert await large == LARGE


@of_ranges
@with_tls_in_long_runs
async def test_a_range_that_has_waited_for_memory_shows_one_revision(port, budget):
    budget.spare_bytes = 0
    await port.kv.put_many({"k1": LARGE, "k2": "old"})
    with await budget.reserve(BUDGET_BYTES):
        read = asyncio.ensure_future(port.range(b"k"))
        await eventually(lambda: budget.is_awaited, 20)
        await port.kv.put_many({"k1": "new", "k2": "new"})
        await forget(port.kv)
    # Our own client reads its page when there is room. etcd's response has the revision at which it began.
    old, new = {b"k1": LARGE, b"k2": b"old"}, {b"k1": b"new", b"k2": b"new"}
    assert await read == (new if type(port) is ClientPort else old)


@of_etcd
@with_tls_in_long_runs
async def test_a_read_without_memory_is_refused_in_the_end_and_a_delete_changes_nothing(port, budget, monkeypatch):
    monkeypatch.setattr(executor, "ROOM_S", 0.01)
    await port.kv.put_all({b"k%02d" % number: LARGE for number in range(12)})
    with await budget.reserve(BUDGET_BYTES):
        assert "too many requests" in await refusal_of(port.range(b"k"))
        assert "too many requests" in await refusal_of(port.call(methods.DELETE_RANGE, b"k", b"l", True))
    assert (await port.kv.count("k")).keys == 12


@of_etcd
@with_tls_in_long_runs
async def test_a_transaction_whose_ranges_exceed_the_budget_is_refused(port):
    await port.kv.put_all({b"k%02d" % number: LARGE for number in range(12)})
    whole = m.RequestOp(request_range=m.RangeRequest(b"k", b"l"))
    assert [len(one.response_range.kvs) for one in (await port.call(methods.TXN, [], [whole] * 2)).responses] == [
        12
    ] * 2
    assert "read them one by one" in await refusal_of(port.call(methods.TXN, [], [whole] * 100))


@of_etcd
async def test_the_keys_of_a_lease_are_sent_in_parts(port, monkeypatch):
    monkeypatch.setattr("paxoskv.etcd.ranges.ENCODED_BYTES_MAX", 100)
    lease, keys = await port.etcd.grant(), [b"%0100d" % number for number in range(400)]
    for at in range(0, len(keys), 100):
        puts = [m.RequestOp(request_put=m.PutRequest(key, b"", lease)) for key in keys[at : at + 100]]
        await port.etcd(methods.TXN, [], puts)
    assert sorted((await port.call(methods.TIME_TO_LIVE, lease, True)).keys) == keys


def json_range(prefix):
    body = json.dumps(to_json(m.RangeRequest(prefix, prefix_end(prefix))))
    return f"POST /v3/kv/range HTTP/1.0\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


@pytest.mark.parametrize("port", [Grpc], indirect=True)
@with_tls_in_long_runs
async def test_many_large_lists_at_once_stay_near_the_budget(security, port, config):
    await port.kv.put_all({b"k%02d" % number: LARGE for number in range(30)})

    async def size_of_list():
        stream, writer = await asyncio.open_connection(*parse_address(config.http_address), ssl=security.client())
        with closing(writer):
            writer.write(json_range(b"k"))
            size_bytes = 0
            while chunk := await stream.read(1 << 16):
                size_bytes += len(chunk)
        return size_bytes

    tracemalloc.start()
    try:
        sizes = await asyncio.gather(*(size_of_list() for _ in range(8)))
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert min(sizes) > 30 * len(LARGE) * 4 / 3
    assert peak_bytes < 4 * BUDGET_BYTES


@of_ranges
@with_tls_in_long_runs
async def test_clients_that_stop_reading_do_not_keep_others_from_their_answers(
    security, port, config, budget, monkeypatch
):
    monkeypatch.setattr(memory_budget, "STALLED_CHECKS", 2)
    values = {b"k%02d" % number: LARGE for number in range(60)}  # more than the kernel takes
    await port.kv.put_all(values)
    async with AsyncExitStack() as stack:
        for _ in range(3):
            _, writer = await plain_connection(stack, config.http_address, security.client())
            writer.write(json_range(b"k"))
        await eventually(lambda: budget.is_awaited, 20)
        assert await port.range(b"k0") == {key: value for key, value in values.items() if key < b"k1"}
