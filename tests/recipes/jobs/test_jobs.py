"""A job runs once in each period of its schedule, whatever the clock and its function do. Both clients are tested."""

from __future__ import annotations

import asyncio
import logging
import os
import socket
import threading
import time
from contextlib import closing, suppress
from datetime import UTC, datetime
from functools import partial
from types import SimpleNamespace

import pytest

from paxoskv import GuardFailed, InvalidValue, LeaseLost, NotHeld, PeriodicJob, aio, sync
from paxoskv.recipes.base import clock_periods
from tests.client.fake import hold, serve
from tests.support import Clock, eventually

PATIENCE_S = 30.0
HOUR_S = 3600
DAY_S = 24 * HOUR_S
SCHEDULES = [{"period_s": HOUR_S}, {"cron": "@hourly", "timezone": "Europe/Berlin"}]


@pytest.fixture
def clock(monkeypatch):
    """The clock of all hosts, at 00:10 UTC."""
    clock = Clock()
    clock.now_s = 20_000 * DAY_S + 600
    monkeypatch.setattr(clock_periods.time, "time", clock)
    return clock


@pytest.fixture
async def blocking(node):
    kv = await asyncio.to_thread(sync.connect(node.endpoint).open)
    yield kv
    await asyncio.to_thread(kv.close)


@pytest.fixture(params=["asyncio", "blocking"])
def run(request, kv, blocking):
    """Runs a plain function as a job, with either client."""

    def run(work, **schedule):
        if request.param == "asyncio":
            return PeriodicJob(kv, "name", **schedule).run(work)
        return asyncio.to_thread(sync.PeriodicJob(blocking, "name", **schedule).run, work)

    return run


async def nothing():
    pass


@pytest.mark.parametrize("schedule", SCHEDULES)
@pytest.mark.parametrize(("hours", "runs"), [([0, 1, 2, 3], 1), ([0, 0], 0)])
async def test_callers_behind_a_slow_run_make_up_its_periods_once(node, other, clock, run, schedule, hours, runs):
    start_s, waiting, done = clock.now_s, [], []
    async with PeriodicJob(other, "name", **schedule) as slow:
        period = slow.period
        for hour in hours:
            clock.now_s = start_s + hour * HOUR_S
            waiting.append(asyncio.ensure_future(run(partial(done.append, hour), **schedule)))
            await eventually(lambda: node.store.machine.keys > len(waiting), PATIENCE_S)
        clock.now_s = start_s + 4 * HOUR_S
        await slow.finish(period)
    assert sum(await asyncio.gather(*waiting)) == len(done) == runs
    assert await run(list, **schedule) == (not runs), "a run counts for the period in which it began"


@pytest.mark.parametrize("schedule", SCHEDULES)
async def test_a_clock_that_steps_neither_repeats_a_period_nor_stops_the_job(kv, clock, schedule):
    job, start_s, ran = PeriodicJob(kv, "name", **schedule), clock.now_s, []
    for hour in (0, 1, 2, 3, 4, 1, 2, 4, 5, 1000, 6, 1000, 6, 7):
        clock.now_s = start_s + hour * HOUR_S
        if await job.run(nothing):
            ran.append(hour)
    assert ran == [0, 1, 2, 3, 4, 5, 1000, 6, 7]


async def test_a_changed_expression_or_zone_does_not_repeat_a_run(kv, clock):
    assert await PeriodicJob(kv, "name", DAY_S).run(nothing)
    for changed in ({"cron": "5 0 * * *"}, {"cron": "@weekly"}, {"period_s": DAY_S, "timezone": "Asia/Tokyo"}):
        assert not await PeriodicJob(kv, "name", **changed).run(nothing)


async def test_a_daily_job_with_a_zone_runs_on_the_day_when_summer_time_begins(kv, clock):
    job = PeriodicJob(kv, "name", DAY_S, timezone="Europe/London")
    for start in ("27T00:30Z", "28T00:30Z", "29T00:30+01", "30T00:30+01"):
        clock.now_s = datetime.fromisoformat(f"2027-03-{start}").timestamp()
        assert [await job.run(nothing), await job.run(nothing)] == [True, False]


async def test_a_job_shares_its_period_record_with_earlier_releases(kv, clock):
    job = PeriodicJob(kv, "name", HOUR_S)
    await kv.put("name/.job.done/3600.0", str(job.period))
    assert not await job.run(nothing)
    clock.now_s += HOUR_S
    assert await job.run(nothing)
    assert (await kv.get("name/.job.done/3600.0")).value == b"%d" % job.period
    await kv.put("name/.job.done/3600.0", "soon")
    with pytest.raises(InvalidValue, match=r"name/\.job\.done/3600\.0.*delete it"):
        await job.run(nothing)


@pytest.mark.parametrize("schedule", SCHEDULES)
async def test_the_last_run_can_be_read_and_its_period_run_again(kv, clock, run, schedule):
    def fail():
        raise OSError("the disk\n\x1b\udc80")

    job = PeriodicJob(kv, "name", **schedule)
    assert await job.last_run() is None
    with pytest.raises(OSError, match="the disk"):
        await run(fail, **schedule)
    failed = await job.last_run()
    assert (failed.started_s, failed.due_s, failed.pid) == (clock.now_s, clock.now_s - 600, os.getpid())
    assert failed.error == "OSError: the disk\n\\x1b\\udc80"
    assert [await run(list, **schedule), await run(list, **schedule)] == [True, False]
    assert (await job.last_run()).error == ""
    await job.reset()
    assert [await run(list, **schedule), await run(list, **schedule)] == [True, False]


async def test_the_due_time_stays_while_a_run_goes_on(kv, clock):
    job, seen = PeriodicJob(kv, "name", cron="@daily"), []

    async def slow():
        clock.now_s += DAY_S
        seen.append(job.due)

    await job.run(slow)
    assert [*seen, job.due] == [datetime(2024, 10, 4, tzinfo=UTC), datetime(2024, 10, 5, tzinfo=UTC)]


@pytest.mark.parametrize("options", [{}, {"in_thread": False}])
async def test_the_asyncio_job_runs_any_function_once(kv, options):
    threads = []

    def note():
        threads.append(threading.current_thread())

    async def note_later():
        note()

    for name, work in enumerate([note, partial(lambda: note_later()), note_later]):
        job = PeriodicJob(kv, str(name), 1e7)
        assert [await job.run(work, **options), await job.run(work, **options)] == [True, False]
    assert [thread is threading.current_thread() for thread in threads] == [bool(options), True, True]


async def test_a_plain_function_may_use_the_loop_through_a_helper(kv):
    steps = []

    async def step():
        await asyncio.sleep(0.01)
        steps.append("ended")

    def start_all():
        return asyncio.gather(step(), step())

    def work():
        steps.append("began")
        return start_all()

    job = PeriodicJob(kv, "name", 1e7)
    with pytest.raises(TypeError, match=r"ran in a thread.*`async def`.*`in_thread=False`"):
        await job.run(asyncio.get_running_loop)
    assert [await job.run(work, in_thread=False), await job.run(work)] == [True, False]
    assert steps == ["began", "ended", "ended"]


async def test_a_plain_function_that_returns_is_done_despite_a_cancellation_or_a_doubt_about_the_lock(kv):
    cancelled, doubted = PeriodicJob(kv, "cancelled", 1e7), PeriodicJob(kv, "doubted", 1e7)
    running = asyncio.create_task(cancelled.run(lambda: running.cancel(), in_thread=False))
    await asyncio.wait([running])
    assert running.cancelled()
    assert await doubted.run(lambda: doubted.lost.set(), in_thread=False)
    assert [await cancelled.run(nothing), await doubted.run(nothing)] == [False, False]


@pytest.mark.parametrize("options", [{}, {"in_thread": False}])
async def test_run_forever_uses_a_thread_unless_told_otherwise(kv, options):
    job, threads = PeriodicJob(kv, "name", 1e7), []
    await job.reset()
    running = asyncio.create_task(job.run_forever(lambda: threads.append(threading.current_thread()), **options))
    await eventually(lambda: threads, PATIENCE_S)
    running.cancel()
    await asyncio.wait([running])
    assert [thread is threading.current_thread() for thread in threads] == [bool(options)]


async def test_a_future_that_nothing_runs_leaves_the_period_open(blocking):
    job = sync.PeriodicJob(blocking, "name", 1e7)
    with closing(asyncio.SelectorEventLoop()) as idle, pytest.raises(TypeError, match="returned a future"):
        await asyncio.to_thread(job.run, idle.create_future)
    assert await asyncio.to_thread(job.run, list)


@pytest.mark.real_time
async def test_a_cancelled_run_keeps_the_lock_until_its_thread_ends_and_is_done(kv, other):
    began, go_on = threading.Event(), threading.Event()
    job, rival = PeriodicJob(kv, "name", 1e7), PeriodicJob(other, "name", 1e7)
    running = asyncio.create_task(job.run(lambda: (began.set(), go_on.wait(PATIENCE_S)), in_thread=True))
    await eventually(began.is_set, PATIENCE_S)
    for _ in range(3):
        running.cancel()
        assert not await rival.acquire(blocking=False)
    go_on.set()
    await asyncio.wait([running])
    assert running.cancelled()
    assert not await rival.run(nothing)


async def test_work_that_runs_nothing_is_refused_and_leaves_the_period_open(kv, blocking, run):
    def steps():
        yield

    for work in (steps, partial(lambda: steps())):
        with pytest.raises(TypeError, match=r"yield|generator"):
            await run(work, period_s=1e7)
    with pytest.raises(TypeError, match="returned a coroutine"):
        await asyncio.to_thread(sync.PeriodicJob(blocking, "name", 1e7).run, partial(lambda: nothing()))
    assert await run(list, period_s=1e7)


async def test_a_block_that_never_asks_raises_at_its_end_and_releases_the_job(kv, blocking, caplog):
    ran = []

    async def block():
        async with PeriodicJob(kv, "name", 1e7):
            ran.append("asyncio")

    def blocking_block():
        with sync.PeriodicJob(blocking, "name", 1e7):
            ran.append("blocking")

    for blind in (block, partial(asyncio.to_thread, blocking_block)):
        with pytest.raises(RuntimeError, match=r"the job 'name' never called `is_done` or `finish`.* to `run` instead"):
            await blind()
    assert ran == ["asyncio", "blocking"]
    assert not (await kv.range("name/")).entries
    for _ in range(2):
        async with PeriodicJob(kv, "name", 1e7) as job:
            if not await job.is_done(job.period):
                ran.append("asked")
                await job.finish(job.period)
    assert (ran[2:], caplog.text) == (["asked"], "")


async def test_a_block_that_has_lost_the_job_says_so(kv, other):
    async def block():
        async with PeriodicJob(kv, "name", 60) as job:
            await other.delete(job.key)
            await job.lost.wait()

    with pytest.raises(LeaseLost):
        await block()


async def test_a_holder_that_has_lost_the_job_unawares_records_nothing(kv, other, clock, unwatched):
    """P27."""
    job = PeriodicJob(kv, "name", HOUR_S)
    await job.acquire()
    await other.delete(job.key)
    with pytest.raises(GuardFailed):
        await job.finish(job.period)
    with pytest.raises(LeaseLost):
        await job.release()

    async def fail():
        await other.delete(job.key)
        raise KeyError

    with pytest.raises(KeyError):
        await job.run(fail)
    assert (await job.last_run(), await job.is_done(job.period)) == (None, False)


class Replicas:
    """Programs that each keep one job running. runs: the hour at which each run was due."""

    def __init__(self, node, cron):
        self.runs, self.failures = [], 0
        self._node, self._cron, self._clients, self._tasks = node, cron, [], []

    async def start(self, count=3):
        for _ in range(count):
            self._clients.append(await aio.connect(self._node.endpoint).open())
            job = PeriodicJob(self._clients[-1], "name", cron=self._cron)
            self._tasks.append(asyncio.create_task(job.run_forever(partial(self._work, job))))
        await self.settle()

    async def settle(self):
        await asyncio.sleep(6)

    async def stop(self):
        while self._clients:
            await self._clients.pop().close()
        await asyncio.wait_for(asyncio.gather(*self._tasks), PATIENCE_S)

    async def _work(self, job):
        if self.failures:
            self.failures -= 1
            raise KeyError
        self.runs.append(job.due.hour)


async def test_a_schedule_waits_for_its_first_time_and_makes_up_an_outage_once(node, kv, clock):
    replicas = Replicas(node, "@hourly")
    await replicas.start()
    await replicas.stop()
    assert replicas.runs == []
    clock.now_s += 3 * HOUR_S
    await replicas.start()
    assert replicas.runs == [3]
    clock.now_s += HOUR_S
    await replicas.settle()
    await PeriodicJob(kv, "name", cron="@hourly").reset()
    await replicas.settle()
    await replicas.stop()
    assert replicas.runs == [3, 4, 4]
    clock.now_s += 600
    changed = Replicas(node, "15 * * * *")
    await changed.start()
    await changed.stop()
    assert changed.runs == [], "a time from before the change was not missed"


async def test_a_schedule_tries_a_failed_run_again_with_growing_pauses(node, clock, caplog):
    replicas = Replicas(node, "@hourly")
    await replicas.start(1)
    replicas.failures = 4
    clock.now_s += HOUR_S
    await asyncio.sleep(14)
    assert (replicas.failures, replicas.runs) == (0, [])
    await asyncio.sleep(3)
    await replicas.stop()
    assert replicas.runs == [1]
    assert [record.args[1] for record in caplog.records if record.levelno == logging.ERROR] == [1, 2, 4, 8]


async def test_a_schedule_outlasts_an_outage_of_the_cluster(node, clock, caplog):
    replicas = Replicas(node, "@hourly")
    await replicas.start(2)
    await node.stop()
    clock.now_s += 2 * HOUR_S
    await asyncio.sleep(30)
    await node.start()
    await replicas.settle()
    await replicas.stop()
    assert replicas.runs == [2]
    assert caplog.text.count("cannot run until the store can be read") == 2


async def test_a_job_that_is_done_takes_no_lock_and_one_that_is_held_times_out(node, kv, other, clock):
    assert await PeriodicJob(kv, "name", HOUR_S).run(nothing)
    job = PeriodicJob(kv, "name", HOUR_S, timeout_s=1)
    async with PeriodicJob(other, "name", DAY_S, value="host7") as daily:
        assert not await daily.is_done(daily.period)
        assert (await job.run(nothing), len(node.received("acquire"))) == (False, 2)
        assert [one.value for one in await job.contenders()] == [b"host7"]
        clock.now_s += HOUR_S
        with pytest.raises(TimeoutError, match="held by somebody else"):
            await job.run(nothing)


async def test_a_lock_that_is_lost_after_the_record_does_not_fail_the_run(node, kv):
    def revoke_first(connection, request):
        node.store.pass_time(11)
        serve(connection, request)

    node.plan["revoke"].append(revoke_first)
    assert await PeriodicJob(kv, "name", 1e7).run(nothing)


async def test_a_cancelled_coroutine_is_neither_done_nor_failed(kv):
    async def work():
        running.cancel()
        await asyncio.sleep(1)

    running = asyncio.create_task((job := PeriodicJob(kv, "name", 1e7)).run(work))
    await asyncio.wait([running])
    assert (running.cancelled(), await job.last_run(), await job.run(nothing)) == (True, None, True)


@pytest.mark.parametrize("is_cancelled", [True, False])
async def test_a_cancelled_or_failed_run_does_not_wait_for_its_record(node, kv, is_cancelled):
    def work():
        node.always["txn"] = hold
        return running.cancel() if is_cancelled else 1 / 0

    running = asyncio.create_task(PeriodicJob(kv, "name", 1e7).run(work))
    assert (await asyncio.wait([running], timeout=3))[0]
    assert running.cancelled() if is_cancelled else isinstance(running.exception(), ZeroDivisionError)


async def test_the_record_of_a_run_has_its_start_duration_and_host_and_a_short_error(kv, clock, monkeypatch):
    async def fail():
        clock.now_s += DAY_S
        steady.now_s += 2.5
        raise ValueError("x" * 10**4)

    job, steady = PeriodicJob(kv, "name", cron="@daily", timezone="Asia/Tokyo"), Clock()
    steady.now_s, started_s, due = time.monotonic(), clock.now_s, job.due
    monkeypatch.setattr("paxoskv.recipes.jobs.periodic_job.time", SimpleNamespace(monotonic=steady))
    with pytest.raises(ValueError, match="x"):
        await job.run(fail)
    run = await job.last_run()
    assert (run.started_s, run.due_s, due.isoformat()) == (started_s, due.timestamp(), "2024-10-04T00:00:00+09:00")
    assert (run.host, run.schedule, len(run.error)) == (socket.gethostname(), "0 0 * * * Asia/Tokyo", 200)
    assert 2.5 - PATIENCE_S < run.duration_s <= 2.5


@pytest.mark.parametrize("end", ["is_done", "finish", "release", "raise"])
async def test_a_block_that_asks_finishes_or_fails_gets_no_warning(kv, caplog, end):
    with suppress(KeyError, NotHeld):
        async with PeriodicJob(kv, "name", 1e7) as job:
            if end == "raise":
                raise KeyError
            await (job.release() if end == "release" else getattr(job, end)(job.period))
    assert caplog.messages == []


async def test_finishing_in_a_block_keeps_the_starts_of_earlier_runs(kv, clock):
    job = PeriodicJob(kv, "name", cron="@hourly")
    first = job.period
    assert await job.run(nothing)
    clock.now_s += 9 * HOUR_S
    async with job:
        await job.finish(job.period)
    clock.now_s -= 9 * HOUR_S
    assert await job.is_done(first)


async def test_a_schedule_refuses_unusable_work_and_a_client_that_is_not_open(node, kv):
    with pytest.raises(TypeError, match="must be a function"):
        await asyncio.wait_for(PeriodicJob(kv, "name", 1e7).run_forever(None), 1)
    with pytest.raises(RuntimeError, match="not entered"):
        await asyncio.wait_for(PeriodicJob(aio.connect(node.endpoint), "name", 1e7).run_forever(nothing), 1)


async def test_a_schedule_outlasts_a_cancelled_task_and_a_request_ends_its_pause(kv):
    async def work():
        calls.append(task := asyncio.Future())
        task.cancel()
        await task

    job, calls = PeriodicJob(kv, "name", 1e7, retry_delay_s=HOUR_S), []
    running = asyncio.create_task(job.run_forever(work))
    for requests in (1, 2):
        await job.reset()
        await asyncio.sleep(11)
        assert len(calls) == requests
    assert running.cancel()
    await asyncio.wait([running])
