"""A write of an etcd client is applied at most once, whatever becomes of its attempts (P25)."""

import asyncio
from types import SimpleNamespace

import pytest

from paxoskv.etcd import writes
from paxoskv.kv.commands import PUT, encode_batch
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.machine import Machine
from paxoskv.kv.replies import APPLIED
from paxoskv.net import protocol

EXPIRY_MS = KvLimits().session_idle_ms + 1
TIMED_OUT = "etcdserver: request timed out"


class Cluster:
    """A state machine. The test decides what becomes of each attempt."""

    def __init__(self):
        self.machine = Machine(KvLimits())
        self.attempts = asyncio.Queue()
        self.writes = writes.Writes(lambda *attempt: self.attempts.put_nowait(attempt), writes.Write.end)
        self.outcomes = []

    def put(self, call=None):
        self.writes.submit(writes.Write(self.writes, (PUT, b"k", b"v", 0), None, "", call, self.outcomes.append))

    async def apply(self, after_ms=0, is_answered=True):
        command, write = await asyncio.wait_for(self.attempts.get(), 20)
        [reply] = self.machine.apply(self.machine.applied_slot + 1, encode_batch(after_ms, [command]))
        write.answer(1, *((protocol.OK, (1, 1), reply) if is_answered else (protocol.OUTCOME_UNKNOWN, "lost", 0)))

    async def refuse(self, status):
        (await asyncio.wait_for(self.attempts.get(), 20))[1].answer(1, status, "refused", 0)


@pytest.fixture
async def cluster():
    """Its session is open, and one put is on its way."""
    cluster = Cluster()
    cluster.put()
    await cluster.apply()
    return cluster


async def test_a_write_whose_answer_was_lost_gets_its_first_reply(cluster):
    await cluster.apply(is_answered=False)
    await cluster.refuse(protocol.UNAVAILABLE)
    await cluster.apply()
    assert (cluster.outcomes, cluster.machine.revision) == ([(APPLIED, 1, 2)], 1)


async def test_an_expired_session_is_replaced(cluster):
    for after_ms in EXPIRY_MS, 0, 0:
        await cluster.apply(after_ms)
    assert (cluster.outcomes, cluster.writes.is_idle) == ([(APPLIED, 1, 4)], True)


async def test_a_write_that_may_have_run_never_moves_to_another_session(cluster):
    await cluster.apply(is_answered=False)
    await cluster.apply(EXPIRY_MS)
    assert (list(map(str, cluster.outcomes)), cluster.attempts.empty()) == ([TIMED_OUT], True)


async def test_a_write_that_may_have_run_is_never_reported_as_refused(cluster):
    await cluster.apply(is_answered=False)
    await cluster.refuse(protocol.DISK_FULL)
    assert list(map(str, cluster.outcomes)) == [TIMED_OUT]


async def test_a_write_gives_up_in_time(cluster, monkeypatch):
    monkeypatch.setattr(writes, "TIMEOUT_S", 0)
    await cluster.refuse(protocol.UNAVAILABLE)
    assert (list(map(str, cluster.outcomes)), cluster.writes.is_idle) == ([TIMED_OUT], True)


async def test_writes_beyond_the_window_wait_and_cancelled_ones_are_dropped(cluster, monkeypatch):
    monkeypatch.setattr(writes, "WINDOW", 2)
    for is_open in True, False, True:
        cluster.put(SimpleNamespace(is_open=is_open))
    assert cluster.attempts.qsize() == 2
    for _ in range(3):
        await cluster.apply()
    assert (len(cluster.outcomes), cluster.machine.revision, cluster.writes.is_idle) == (4, 3, True)
