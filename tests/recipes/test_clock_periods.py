"""What is limited to once, or to so many times, in a period."""

from __future__ import annotations

import asyncio

import pytest

import paxoskv
from paxoskv import aio
from paxoskv.aio import PeriodicJob, RateLimiter
from paxoskv.client import ops
from paxoskv.errors import BadRequest, LeaseLost
from paxoskv.net import protocol
from paxoskv.recipes import rate_limiter
from paxoskv.recipes.base import clock_periods
from tests.client.fake import FakeConnection, FakeNode, Request, apply_and_drop, raw, refuse, serve
from tests.support import Clock, eventually

PATIENCE_S = 30.0
HOUR_S = 3600.0


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    """The clock of this host, ten minutes after the beginning of an hour."""
    clock = Clock()
    clock.now_s = 1000 * HOUR_S + 600
    monkeypatch.setattr(clock_periods.time, "time", clock)
    return clock


class Work:
    """Counts how often it was done."""

    def __init__(self) -> None:
        self.times = 0

    async def __call__(self) -> None:
        self.times += 1


async def test_a_job_is_done_once_in_a_period_by_whoever_comes_first(
    kv: aio.Client, other: aio.Client, clock: Clock
) -> None:
    work, jobs = Work(), [PeriodicJob(one, "name", HOUR_S) for one in (kv, other, kv, other)]
    assert sum(await asyncio.gather(*(job.run(work) for job in jobs))) == work.times == 1
    clock.now_s += HOUR_S / 2
    assert not await jobs[1].run(work)
    clock.now_s += HOUR_S / 2
    assert await jobs[1].run(work)
    clock.now_s -= HOUR_S / 2
    assert not await jobs[0].run(work), "a clock that is behind does not repeat it"
    assert work.times == 2


async def test_a_job_that_failed_is_done_by_whoever_waits(kv: aio.Client, other: aio.Client) -> None:
    begun, work = asyncio.Event(), Work()

    async def fail() -> None:
        begun.set()
        await asyncio.sleep(0.01)
        raise KeyError

    failing = asyncio.create_task(PeriodicJob(kv, "name", HOUR_S).run(fail))
    await begun.wait()
    assert await asyncio.wait_for(PeriodicJob(other, "name", HOUR_S).run(work), PATIENCE_S)
    with pytest.raises(KeyError):
        await failing


async def test_a_job_that_is_lost_is_not_called_done(kv: aio.Client, other: aio.Client) -> None:
    job, begun = PeriodicJob(kv, "name", HOUR_S), asyncio.Event()

    async def stand_still() -> None:
        begun.set()
        await asyncio.Event().wait()

    running = asyncio.create_task(job.run(stand_still))
    await begun.wait()
    await other.revoke((await anext(other.scan("name/.job/"))).lease)
    with pytest.raises(LeaseLost):
        await asyncio.wait_for(running, PATIENCE_S)
    assert await PeriodicJob(other, "name", HOUR_S).run(Work())


async def test_a_paused_host_does_not_repeat_a_finished_job(
    node: FakeNode, kv: aio.Client, other: aio.Client, clock: Clock
) -> None:
    late, work = PeriodicJob(kv, "name", HOUR_S), Work()
    async with PeriodicJob(other, "name", HOUR_S) as job:
        waiting = asyncio.create_task(late.run(work))
        await eventually(lambda: node.store.machine.keys == 2, PATIENCE_S)
        clock.now_s += 2 * HOUR_S
        await job.finish(job.period)
    assert not await asyncio.wait_for(waiting, PATIENCE_S)
    assert not work.times


async def test_jobs_of_one_name_with_other_periods_are_done_once_each(kv: aio.Client) -> None:
    """As a full backup a day and a small one an hour, which exclude each other."""
    work = Work()
    jobs = [PeriodicJob(kv, "backup", period_s) for period_s in (1e7, 5e6, 1e7, 5e6)]
    assert [await job.run(work) for job in jobs] == [True, True, False, False]


async def test_threads_do_a_job_once(node: FakeNode) -> None:
    calls: list[int] = []
    kv = await asyncio.to_thread(paxoskv.sync.connect(node.endpoint).open)
    jobs = [paxoskv.sync.PeriodicJob(kv, "name", HOUR_S) for _ in range(4)]
    runs = await asyncio.gather(*(asyncio.to_thread(job.run, lambda: calls.append(1)) for job in jobs))
    assert sum(runs) == len(calls) == 1
    limiter = paxoskv.sync.RateLimiter(kv, "name", 3, HOUR_S)
    hits = await asyncio.gather(*(asyncio.to_thread(limiter.hit, "ana") for _ in range(10)))
    assert sum(map(bool, hits)) == 3
    await asyncio.to_thread(limiter.reset, "ana")
    assert (await asyncio.to_thread(limiter.hit, "ana")).left == 2
    await asyncio.to_thread(kv.close)


async def test_no_more_than_the_limit_may_come_in_a_period(
    node: FakeNode, kv: aio.Client, other: aio.Client, clock: Clock
) -> None:
    one, two = RateLimiter(kv, "name", 5, HOUR_S), RateLimiter(other, "name", 5, HOUR_S)
    assert await RateLimiter(kv, "another", 1, HOUR_S).hit()
    hits = await asyncio.gather(*(limiter.hit("ana") for limiter in (one, two) for _ in range(5)))
    assert sorted(hit.left for hit in hits if hit) == [0, 1, 2, 3, 4]
    assert await one.hit("ana") == (False, 0, HOUR_S - 600)
    assert await one.hit("ben") == (True, 4, HOUR_S - 600)
    assert (await two.hit()).allowed
    assert node.store.machine.leases == 0
    clock.now_s += HOUR_S
    assert await one.hit("ana") == (True, 4, HOUR_S - 600)
    node.store.pass_time(2 * HOUR_S + 1)
    await eventually(lambda: node.store.machine.keys == 0, PATIENCE_S)
    assert (await one.hit("ana")).allowed


async def test_a_hit_of_a_paused_host_counts_in_the_current_period(
    node: FakeNode, kv: aio.Client, clock: Clock
) -> None:
    limiter = RateLimiter(kv, "name", 1, HOUR_S)

    def stand_still(connection: FakeConnection, request: Request) -> None:
        clock.now_s += 2 * HOUR_S
        serve(connection, request)

    node.plan["txn"].append(stand_still)
    assert await limiter.hit("ana")
    assert not await limiter.hit("ana")


async def test_a_key_at_its_limit_costs_the_store_one_read_now_and_then(node, frozen) -> None:
    kv, clock = frozen
    limiter = RateLimiter(kv, "name", 1, 1e7)
    assert await limiter.hit("ana")
    assert not await limiter.hit("ana")
    asked = len(node.payloads)
    assert not await limiter.hit("ana")
    assert len(node.payloads) == asked
    clock.now_s += rate_limiter.REMEMBERED_S
    assert not any([await limiter.hit("ana") for _ in range(3)])
    assert [name for name, _ in node.payloads[asked:]] == ["get"]


async def test_an_outage_does_not_lift_a_limit(node, frozen) -> None:
    kv, clock = frozen
    limiter = RateLimiter(kv, "name", 1, 1e7)
    assert [bool(await limiter.hit("ana")) for _ in range(2)] == [True, False]
    clock.now_s += rate_limiter.REMEMBERED_S
    node.always["get"] = node.always["txn"] = refuse(protocol.UNAVAILABLE)
    assert not await limiter.hit("ana")


@pytest.mark.parametrize("ahead_s", [-HOUR_S, 0, HOUR_S])
async def test_after_a_reset_the_next_hit_is_allowed_on_every_host(kv, other, clock, ahead_s) -> None:
    here, there = RateLimiter(kv, "name", 2, HOUR_S), RateLimiter(other, "name", 2, HOUR_S)
    for user in ("anabel", "ana"):
        assert [bool(await here.hit(user)) for _ in range(3)] == [True, True, False]
    clock.now_s += ahead_s  # the other host may be in another period
    await there.reset("ana")
    clock.now_s -= ahead_s
    assert [bool(await here.hit(user)) for user in ("ana", "ana", "ana", "anabel")] == [True, True, False, False]


async def test_hits_of_released_clients_count_too(kv, clock) -> None:
    limiter, counter = RateLimiter(kv, "name", 3, HOUR_S), "name/.rate/1000/ana"
    assert (await limiter.hit("ana")).left == 2
    await kv.txn(then=[ops.put(counter, "", lease=await kv.grant(2 * HOUR_S))])
    assert (await limiter.hit("ana")).left == 0
    assert (await kv.get(counter)).entry.version == 3


async def test_a_hit_that_is_sent_again_counts_once(node: FakeNode, kv: aio.Client) -> None:
    limiter = RateLimiter(kv, "name", 3, 1e7)
    await limiter.hit("ana")
    node.plan["txn"].append(apply_and_drop)
    assert (await limiter.hit("ana")).left == 1


async def test_limits_and_periods_that_cannot_be_are_refused(kv: aio.Client) -> None:
    with pytest.raises(BadRequest, match="at least 1"):
        RateLimiter(kv, "name", 0, 60)
    for make in (lambda: RateLimiter(kv, "name", 1, 0), lambda: PeriodicJob(kv, "name", float("nan"))):
        with pytest.raises(BadRequest, match="period"):
            make()


NO_TTL = raw(protocol.BAD_REQUEST, "node 2 does not understand expiring keys", 0)


@pytest.mark.parametrize(("period_s", "lasts_s"), [(HOUR_S, 2 * HOUR_S - 601), (1.0, 9)])
async def test_a_counter_outlives_the_next_period_and_a_short_pause(node, kv, clock, period_s, lasts_s) -> None:
    await RateLimiter(kv, "name", 1, period_s).hit()
    for passed_s, keys in (lasts_s, 1), (602, 0):
        node.store.pass_time(passed_s)
        assert node.store.machine.keys == keys


async def test_another_refusal_is_not_taken_for_a_lack_of_ttls(node, kv) -> None:
    node.plan["txn"].append(refuse(protocol.BAD_REQUEST))
    with pytest.raises(BadRequest, match="scripted"):
        await RateLimiter(kv, "name", 1, HOUR_S).hit()


async def test_a_refusal_is_remembered_only_for_its_view_limit_and_period(node, frozen, clock) -> None:
    kv, _ = frozen
    full = RateLimiter(kv, "name", 1, HOUR_S)
    assert [bool(await full.hit()) for _ in range(2)] == [True, False]
    sent = len(node.payloads)
    assert (bool(await RateLimiter(kv, "name", 1, HOUR_S).hit()), len(node.payloads)) == (False, sent)
    assert await RateLimiter(kv.scoped("view/"), "name", 1, HOUR_S).hit()
    assert await RateLimiter(kv, "name", 2, HOUR_S).hit()
    assert await RateLimiter(kv, "name", 1, 60).hit()
    assert len(full._window.full) == 1
    clock.now_s += HOUR_S
    assert (bool(await full.hit()), full._window.full) == (True, {})


async def test_a_lowered_limit_leaves_nothing_and_a_full_key_is_refused_soon_in_an_outage(node, frozen, clock) -> None:
    kv, steady = frozen
    await RateLimiter(kv, "name", 9, HOUR_S).hit(cost=5)
    limiter = RateLimiter(kv.with_timeout(600), "name", 2, HOUR_S)
    assert (await limiter.hit())[:2] == (False, 0)
    steady.now_s += 1
    node.always["get"] = refuse(protocol.UNAVAILABLE)
    assert not await asyncio.wait_for(limiter.hit(), 5)


@pytest.mark.parametrize(("cost", "waits"), [(2, False), (3, True)])
async def test_a_reset_waits_only_if_a_host_may_remember_a_refusal(kv, clock, cost, waits) -> None:
    limiter, now_s = RateLimiter(kv, "name", 3, HOUR_S), asyncio.get_running_loop().time
    await limiter.hit(cost=cost)
    began_s = now_s()
    await limiter.reset()
    assert (now_s() - began_s > rate_limiter.REMEMBERED_S) == waits
