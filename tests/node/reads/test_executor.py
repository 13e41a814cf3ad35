"""What a read waits for, and what it holds at each moment: a turn, a revision and memory (H5, P42)."""

import asyncio
from contextlib import ExitStack

import pytest

from paxoskv.internal.memory_budget import SMALL_BYTES
from paxoskv.kv import commands, operations as ops
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.state.range_queries import Query, Total
from paxoskv.net import protocol
from paxoskv.node.reads.executor import LARGE_KEYS, READINGS_MAX, WINDOW_BYTES, Reading
from paxoskv.node.reads.view import Unchanged
from paxoskv.node.request_types import Refusal
from tests.node.lab import OPEN, Answers, Lab, do, serve

pytestmark = pytest.mark.core

MIB = 1 << 20
BUDGET_BYTES = 8 * MIB


class Node:
    """The reader of a lab's only node. client: makes all calls."""

    def __init__(self, stack):
        self._lab, self._stack, self._seq, self.client = Lab(), stack, 0, Answers()
        self._service = serve(self._lab, KvLimits(), lambda *_: False)
        self._lab.elect()
        self._send(OPEN)
        self.api, self.backlog = self._service.api, self._service.backlog
        self.backlog.bytes_max, self.holds = BUDGET_BYTES, self.api.state.store.history.holds
        self.backlog.spare_bytes = 0  # so that a test can make ordinary answers wait

    def _send(self, command):
        do(self._service.requests.parse((protocol.WRITE, 1, command), Answers()))
        self._lab.settle()

    def write(self, operation):
        self._seq += 1
        self._send(commands.write(1, self._seq, self._seq - 1, operation))

    def ask(self, kind, *fields):
        do(self._service.requests.parse((kind, 1, *fields), self.client))
        self._lab.settle()

    def reading(self):
        return self._stack.enter_context(Reading(self.api.reader, self.client.caller, self.client))

    async def start(self, work):
        """Return a task for some work, once that has ended or waits."""
        task = asyncio.ensure_future(work)
        self._stack.callback(task.cancel)
        await self.turns()
        return task

    async def turns(self):
        for _ in range(10):
            self._lab.settle()
            await asyncio.sleep(0)

    async def ends(self, task):
        await self.turns()
        return task.done()

    async def begun(self, keys=1):
        reading = self.reading()
        (await self.start(reading.begin(keys))).result()
        return reading


@pytest.fixture
async def node():
    with ExitStack() as stack:
        yield (node := Node(stack))
    await asyncio.sleep(0)
    assert (node.backlog.used_bytes, list(node.holds)) == (0, [])


@pytest.mark.parametrize(("keys", "other_keys"), [(LARGE_KEYS + 1, LARGE_KEYS), (LARGE_KEYS, LARGE_KEYS + 1)])
async def test_large_and_small_readings_take_turns_apart(node, keys, other_keys):
    first, *_ = [await node.begun(keys) for _ in range(READINGS_MAX)]
    waiting, last = [await node.start(node.reading().begin(keys)) for _ in range(2)]
    await node.begun(other_keys)
    assert not waiting.done()
    first.close()
    first.close()
    assert (await node.ends(waiting), last.done()) == (True, False)


async def test_readings_that_wait_for_memory_keep_no_turn_and_no_memory(node):
    readings = [await node.begun() for _ in range(READINGS_MAX)]
    await readings[0].reserve(MIB)
    with await node.backlog.reserve(BUDGET_BYTES - MIB):
        waiting = [await node.start(reading.reserve(2 * MIB)) for reading in readings]
        assert node.backlog.used_bytes == BUDGET_BYTES - MIB
        await node.begun()
    await asyncio.gather(*waiting)
    assert node.backlog.used_bytes == READINGS_MAX * 2 * MIB


async def test_the_memory_of_the_ranges_of_one_reading_adds_up(node):
    for key in (b"a", b"b"):
        node.write(ops.put(key, bytes(MIB)))
    reading, used = await node.begun(), []
    for _ in range(3):
        (await node.start(reading.select(Query(b"a", b"c"), 2))).result()
        used.append(node.backlog.used_bytes)
    assert used[2] - used[1] == used[1] - used[0] > 0


async def test_a_client_that_does_not_read_takes_no_turn_from_others(node):
    slow = node.client
    running = [await node.begun() for _ in range(READINGS_MAX)]
    queued = [await node.start(node.reading().begin(1)) for _ in range(READINGS_MAX)]
    slow.is_writable = False
    queued.append(await node.start(node.reading().begin(1)))
    for reading in running:
        reading.close()
    node.client = Answers()
    (await node.begun()).close()
    assert not any(task.done() for task in queued)
    slow.make_room()
    assert sum([await node.ends(task) for task in queued]) == READINGS_MAX


async def test_a_reading_holds_each_revision_that_it_reads(node):
    for value in (b"1", b"2", b"3"):
        node.write(ops.put(b"k", value))
    reading = await node.begun()
    assert (reading.revision, set(node.holds)) == (3, {3})
    await node.start(reading.select(Query(b"k", b"l", revision=1), 1))
    assert set(node.holds) == {1, 3}


async def test_the_records_of_a_delete_wait_for_everything_before_it_and_for_nothing_after_it(node):
    for number in range(30):
        node.write(ops.put(b"k%d" % number, bytes(MIB)))
    reading, node.client.is_writable = node.reading(), False
    prepared = await node.start(reading.before_delete([(b"k", b"l")]))
    with await node.backlog.reserve(BUDGET_BYTES):
        node.client.make_room()
        assert not await node.ends(prepared)
    assert await node.ends(prepared)
    assert (node.backlog.used_bytes > WINDOW_BYTES, set(node.holds)) == (True, {30})
    node.client.is_writable = False
    with await node.backlog.reserve(BUDGET_BYTES - node.backlog.used_bytes):
        assert (await node.start(reading.begin(1))).done()
        assert len((await node.start(reading.select(Query(b"k", b"l"), 30))).result().matches) == 30


async def test_later_ranges_may_exceed_the_budget_by_half_and_never_wait(node):
    reading = await node.begun()
    assert reading.keep(MIB)
    with await node.backlog.reserve(BUDGET_BYTES - MIB):
        await reading.reserve(4 * MIB)
        for more_bytes, status in ((5 * MIB, protocol.OVERLOADED), (12 * MIB, protocol.TOO_LARGE)):
            with pytest.raises(Refusal) as refused:
                (await node.start(reading.reserve(more_bytes))).result()
            assert refused.value.status == status


async def test_encoded_parts_stay_only_in_memory_that_nobody_needs(node):
    reading = await node.begun()
    assert [reading.keep(MIB) for _ in range(5)] == [True] * 4 + [False]
    reading.close()
    with await node.backlog.reserve(MIB), await node.backlog.reserve(MIB), await node.backlog.reserve(MIB):
        node.backlog.hold(BUDGET_BYTES, lambda: None)
        with node.reading() as other:
            assert [other.keep(SMALL_BYTES) for _ in range(2)] == [True, False]


@pytest.mark.parametrize(
    "request_fields",
    [
        (protocol.GET, protocol.STALE, b"k"),
        (protocol.GET, protocol.STALE, b"k", 1),
        (protocol.RANGE, protocol.STALE, b"k", b"l", 0, 0),
        (protocol.RANGE, protocol.STALE, b"k", b"l", 0, 0, 1),
        (protocol.RANGE, protocol.STALE, b"n/", b"n0", 0, ops.KEYS_ONLY),
        (protocol.HISTORY, protocol.STALE, b"k", 0, 9),
        (protocol.LS, protocol.STALE, b"n/", b"", 99),
        (protocol.LEASE, protocol.STALE, 1, b"", 99),
        (protocol.HOLDERS, b"n/", b"", 0),
    ],
)
async def test_every_large_answer_waits_for_memory_and_then_for_its_client(node, request_fields):
    node.write(ops.put(b"k", bytes(2 * SMALL_BYTES)))
    node.write((commands.GRANT, 60_000))
    node.write(ops.txn([], [ops.put(b"n/%04000d/.lock/1" % number, b"", 1) for number in range(20)]))
    with await node.backlog.reserve(BUDGET_BYTES):
        node.ask(*request_fields)
        assert (node.client.got, node.backlog.is_awaited) == ({}, True)
        node.client.is_writable = False
    await node.turns()
    assert (node.client.got, node.backlog.is_awaited) == ({}, False)
    node.client.make_room()
    await node.turns()
    assert node.client.statuses == {1: protocol.OK}


async def test_a_node_forgets_the_counts_and_gaps_of_a_state_that_was_replaced(node):
    source = node.api.reader.source
    source.totals.append(Total(1, b"a", b"b", 7))
    source.unchanged.append(Unchanged((b"a", b"b"), 1, 2))
    for forget in node.api.on_state_replaced:
        forget("it was wrong")
    assert (list(source.totals), list(source.unchanged)) == ([], [])
