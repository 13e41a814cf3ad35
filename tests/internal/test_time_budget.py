"""The time budget of the event loop: long work takes turns, and leaves time for heartbeats and writes (P42)."""

import asyncio
import itertools
import time

import pytest

from paxoskv.internal.time_budget import PAGE_SLICE_S, REST_S_MAX, SLICE_S, TURN_S, LoopScheduler
from tests.node.lab import Lab


class Work:
    """Steps that spend from a budget of a lab. done: how many have run."""

    def __init__(self, lab, budget, step_s):
        self.lab, self.budget, self.step_s, self.done = lab, budget, step_s, 0

    def defer(self, steps=1):
        for _ in range(steps):
            self.budget.defer(self._step)

    def _step(self):
        self.done += 1
        self.lab.now_s += self.step_s
        self.budget.spend(self.step_s)


@pytest.fixture
def lab():
    return Lab()


def test_a_turn_ends_with_the_step_that_uses_up_the_share(lab):
    scans = Work(lab, lab.scheduler.scans, 0.4 * SLICE_S)
    scans.defer(7)
    for done in (0, 3, 6, 7):
        assert scans.done == done
        lab.end_turn()


def test_work_deferred_by_a_step_waits_for_the_next_turn(lab):
    scans = Work(lab, lab.scheduler.scans, 0)
    lab.scheduler.scans.defer(scans.defer)
    lab.end_turn()
    assert scans.done == 0
    lab.end_turn()
    assert scans.done == 1


def test_a_share_waits_while_other_work_has_used_up_the_turn(lab):
    watches, scans = Work(lab, lab.scheduler.watches, TURN_S), Work(lab, lab.scheduler.scans, SLICE_S)
    watches.defer()
    scans.defer()
    lab.end_turn()
    assert (watches.done, scans.done, lab.scheduler.has_time) == (1, 0, False)
    lab.end_turn()
    assert scans.done == 1


@pytest.mark.parametrize("share", ["scans", "watches", "page", "checkpoints"])
def test_a_share_does_not_wait_behind_all_other_work(lab, share):
    requests, shared = Work(lab, lab.scheduler, TURN_S), Work(lab, getattr(lab.scheduler, share), SLICE_S)
    requests.defer(100)
    shared.defer()
    for _ in range(2):
        lab.end_turn()
    assert shared.done == 1


async def test_an_urgent_checkpoint_takes_turns_with_all_busy_connections_together(lab):
    requests, share = Work(lab, lab.scheduler, TURN_S), lab.scheduler.urgent_checkpoints
    requests.defer(100)

    async def checkpoint():
        for _ in range(5):
            share.spend(TURN_S)
            await share.reserve(0)

    saving = asyncio.create_task(checkpoint())
    while not saving.done():
        lab.end_turn()
        await asyncio.sleep(0)
    assert 5 <= requests.done <= 20


def test_scans_that_use_up_whole_turns_take_turns_with_other_work(lab):
    scans, requests = Work(lab, lab.scheduler.scans, TURN_S), Work(lab, lab.scheduler, TURN_S)
    scans.defer(100)
    requests.defer(3)
    for _ in range(7):
        lab.end_turn()
    assert requests.done == 3


@pytest.mark.parametrize(("step_s", "rest_s"), [(0.010, 0.010), (3600, REST_S_MAX)], ids=["busy", "suspended"])
def test_watches_rest_as_long_as_they_took_up_to_a_limit(lab, step_s, rest_s):
    watches = Work(lab, lab.scheduler.watches, step_s)
    watches.defer()
    lab.end_turn()
    watches.defer()
    lab.settle()
    lab.let_pass(0.9 * rest_s)
    assert watches.done == 1
    lab.let_pass(0.2 * rest_s)
    assert watches.done == 2


async def test_the_reads_of_all_visitors_of_the_page_take_a_tenth_of_the_time(lab, monkeypatch):
    worked_s = [0.0]

    def work(result):
        for _ in range(20):
            worked_s[0] += PAGE_SLICE_S / 4
            lab.now_s += PAGE_SLICE_S / 4
            yield
        return result

    monkeypatch.setattr("paxoskv.internal.time_budget.thread_time", lambda: worked_s[0])
    began_s, reads = lab.now_s, asyncio.gather(*(lab.scheduler.page.run(work(number)) for number in range(3)))
    while not reads.done():
        before_s = worked_s[0]
        lab.end_turn()
        lab.let_pass(PAGE_SLICE_S / 10)
        assert worked_s[0] - before_s < 2 * PAGE_SLICE_S
        await asyncio.sleep(0)
    assert reads.result() == [0, 1, 2]
    assert 0.09 < worked_s[0] / (lab.now_s - began_s) < 0.12


async def test_work_that_fails_or_is_cancelled_stops_no_other():
    def work(steps, error=None):
        for _ in steps:
            yield
        if error:
            raise error
        return 1

    budget = LoopScheduler(asyncio.get_running_loop(), time.monotonic).scans
    endless = asyncio.create_task(budget.run(work(itertools.count())))
    await asyncio.sleep(0)
    endless.cancel()
    runs = endless, budget.run(work([1], LookupError())), budget.run(work([1]))
    results = await asyncio.gather(*runs, return_exceptions=True)
    assert [type(result) for result in results] == [asyncio.CancelledError, LookupError, int]
    assert not budget._waiting


async def test_cancelled_work_takes_no_further_step():
    taken = []

    def work(name):
        yield taken.append(name)

    budget = LoopScheduler(asyncio.get_running_loop(), time.monotonic).scans
    cancelled = asyncio.create_task(budget.run(work("cancelled")))
    await asyncio.sleep(0)
    cancelled.cancel()
    await asyncio.wait_for(budget.run(work("other")), 10)
    assert taken == ["other"]


async def test_a_share_reserves_nothing_while_the_whole_is_used_up(lab):
    lab.scheduler.spend(TURN_S)
    reserving = asyncio.create_task(lab.scheduler.scans.reserve(SLICE_S))
    await asyncio.sleep(0)
    assert not reserving.done()
    lab.settle()
    await reserving
