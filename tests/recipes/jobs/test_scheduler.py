"""Schedulers share one record of each job. They bound its attempts, stop in good order, and cost little."""

from __future__ import annotations

import asyncio
import logging
import sys
import threading
from contextlib import AsyncExitStack, nullcontext, suppress
from functools import partial
from itertools import pairwise

import pytest

from paxoskv import (
    BadRequest,
    GuardFailed,
    LeaseLost,
    OutcomeUnknown,
    PeriodicJob,
    PermissionDenied,
    Unavailable,
    aio,
    sync,
)
from paxoskv.aio import Scheduler
from paxoskv.kv.recipe_keys import jobs
from paxoskv.recipes.base import clock_periods
from paxoskv.recipes.jobs.decisions import VANISHED
from paxoskv.recipes.jobs.records import Records
from tests.support import eventually
from tests.virtual_time import in_thread

PATIENCE_S = 30.0
YEARLY = {"cron": "@yearly"}


@pytest.fixture
async def replica(node):
    """Starts a scheduler with one job and a client of its own."""
    async with AsyncExitStack() as stack:

        async def start(work, **options):
            kv = await stack.enter_async_context(aio.connect(node.endpoint))
            scheduler = Scheduler(kv, stop_timeout_s=0)
            assert scheduler.job("name", **YEARLY | options)(work) is work
            return await stack.enter_async_context(scheduler)

        yield start


@pytest.fixture
async def due(kv):
    """A job whose present period is due."""
    job = PeriodicJob(kv, "name", **YEARLY)
    await job.reset()
    return job


async def record_of(kv):
    return jobs.parse_record((await kv.get("name/.job.done/job")).value)


async def state_of(kv):
    tokens = [entry.created async for entry in kv.scan("name/.job/")]
    return (await record_of(kv)).state(min(tokens, default=None), clock_periods.now_s())


async def change(kv, transition):
    values = {entry.key: entry.value async for entry in kv.scan("name/.job.done/")}
    writes = transition(values).items()
    await kv.txn(then=[aio.ops.delete(key) if new is None else aio.ops.put(key, new) for key, new in writes])


async def test_replicas_share_three_attempts_and_their_pauses_until_a_person_asks_again(kv, replica, due, caplog):
    async def work():
        times_s.append(clock_periods.now_s())
        raise KeyError

    times_s = []
    for _ in range(5):
        await replica(work, retry_delay_s=4)
    await asyncio.sleep(60)
    assert [int(later - earlier) for earlier, later in pairwise(times_s)] == [4, 8]
    assert caplog.messages == [
        "the job 'name' failed, and is tried again in 4 s: KeyError",
        "the job 'name' failed, and is tried again in 8 s: KeyError",
        "the job 'name' failed, and has no attempt left in this period: KeyError",
    ]
    assert all(record.exc_info for record in caplog.records)
    await due.reset()
    await asyncio.sleep(60)
    assert (len(times_s), await state_of(kv)) == (6, "failed")
    assert (await due.run(list), await state_of(kv)) == (True, "waiting")


@pytest.mark.parametrize(("work_s", "locks"), [(0.01, 1), (10, 2)])
async def test_a_run_takes_few_writes_and_an_idle_job_asks_nothing(node, replica, work_s, locks):
    def counts():
        return [len(node.received(name)) for name in ("acquire", "txn", "revoke", "range")]

    for _ in range(16):
        await replica(partial(asyncio.sleep, work_s), cron="* * * * *")
    await asyncio.sleep(80 - clock_periods.now_s() % 60)
    before = counts()
    await asyncio.sleep(30)
    assert counts() == before
    await asyncio.sleep(30)
    assert [now - then for now, then in zip(counts(), before, strict=True)][:3] == [locks, 2, locks]


async def test_an_attempt_whose_runner_has_vanished_counts_as_failed(kv, replica, due, caplog):
    first = await replica(asyncio.Event().wait, max_attempts=1)
    await asyncio.sleep(1)
    assert await state_of(kv) == "running"
    await first._kv._parts.close()
    assert await state_of(kv) == "failed"
    await replica(list)
    await asyncio.sleep(10)
    assert ((await due.last_run()).error, caplog.text.count(VANISHED)) == (VANISHED, 1)


@pytest.mark.parametrize("limit_s", [9, 2])
async def test_a_stop_lets_work_end_up_to_its_limit(replica, due, limit_s):
    scheduler = await replica(partial(asyncio.sleep, 5))
    await asyncio.sleep(1)
    assert await scheduler.stop(limit_s) == (limit_s == 9)
    error = "" if limit_s == 9 else "TimeoutError: the run was cut off 2 s after its schedule stopped"
    assert ((await due.last_run()).error, await due.contenders()) == (error, [])
    await due.reset()
    await asyncio.sleep(10)
    assert not await due.is_done(due.period)
    await scheduler.start()
    await asyncio.sleep(10)
    assert await due.is_done(due.period)


async def test_a_scheduler_in_the_foreground_lets_work_end_when_it_is_cancelled(kv, due):
    cleaned = []
    scheduler = Scheduler(kv, after_run=lambda: cleaned.append(1) or 1 / 0)
    scheduler.job("name", **YEARLY)(partial(asyncio.sleep, 5))
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(scheduler.run_forever(), 1)
    assert (await due.is_done(due.period), cleaned) == (True, [1])


async def test_closing_the_client_lets_work_end(other, due):
    scheduler = Scheduler(other)
    scheduler.job("name", **YEARLY)(partial(asyncio.sleep, 5))
    await scheduler.start()
    await asyncio.sleep(1)
    await other.close()
    assert await due.is_done(due.period)


async def test_a_success_that_cannot_be_recorded_is_logged(node, replica, due, caplog):
    scheduler = await replica(node.stop)
    await asyncio.sleep(1)
    await scheduler._kv.close()
    await eventually(lambda: "has succeeded, but runs again" in caplog.text, PATIENCE_S)


async def test_a_job_that_hangs_or_cannot_run_leaves_the_others_alone(kv, caplog):
    runs = []
    scheduler = Scheduler(kv, stop_timeout_s=0)
    scheduler.job("hangs", 10)(asyncio.Event().wait)
    scheduler.job("unusable", 10)(lambda: (run for run in runs))
    scheduler.job("good", 10)(lambda: runs.append(scheduler["good"].due))
    async with scheduler:
        await asyncio.sleep(35)
    assert [(later - earlier).seconds for earlier, later in pairwise(runs)] == [10, 10]
    assert caplog.text.count("the job 'unusable' failed, and has no attempt left") == len(runs)


async def test_a_coroutine_that_hides_its_cancellation_at_the_time_limit_has_failed(replica, due):
    async def work():
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(100)

    await replica(work, time_limit_s=3)
    await asyncio.sleep(4)
    assert (await due.last_run()).error == "TimeoutError: the run has reached its time limit of 3 s"


async def test_a_log_filter_that_raises_ends_neither_the_time_limit_nor_the_schedule(replica, due, caplog, capsys):
    """A filter that adds the ID of the present web request fails in the background."""
    callers, runs = [], []

    def needs_a_request(record):
        callers.append(record.funcName)
        raise LookupError("outside a request")

    async def work():
        runs.append(1)
        await asyncio.sleep(100)

    with caplog.filtering(needs_a_request):
        await replica(work, time_limit_s=3, max_attempts=2)
        await asyncio.sleep(30)
    assert (len(runs), callers[0]) == (2, "tell")
    assert (await due.last_run()).error == "TimeoutError: the run has reached its time limit of 3 s"
    assert "outside a request" in capsys.readouterr().err


async def test_a_thread_beyond_its_time_limit_is_hung_and_keeps_the_job(node, kv, replica, due):
    beside = []
    blocking = await asyncio.to_thread(sync.connect(node.endpoint).open)
    scheduler = sync.Scheduler(blocking)
    scheduler.job("name", **YEARLY, time_limit_s=2)(lambda: blocking._running().call(asyncio.sleep(20)))
    await asyncio.to_thread(scheduler.start)
    await asyncio.sleep(1)
    await replica(lambda: beside.append(1))
    await asyncio.sleep(10)
    assert await state_of(kv) == "hung"
    await asyncio.to_thread(blocking.close)
    await asyncio.sleep(10)
    assert (await state_of(kv), beside) == ("waiting", [])


def check_quietly(job):
    with suppress(LeaseLost):
        job.check()


LOOKS = {
    "nothing": (lambda job: None, None),
    "the event, unread": (lambda job: job.lost, None),
    "is_set": (lambda job: job.lost.is_set(), LeaseLost),
    "wait": (lambda job: job.lost.wait(5), LeaseLost),
    "is_lost": (lambda job: job.is_lost, LeaseLost),
    "is_held": (lambda job: job.is_held, LeaseLost),
    "left_s": (lambda job: job.left_s, LeaseLost),
    "check": (check_quietly, LeaseLost),
    "guard": (lambda job: job.guard, GuardFailed),
}


@pytest.mark.parametrize(("look", "error"), LOOKS.values(), ids=LOOKS)
@in_thread
def test_work_that_outlasts_its_lock_is_done_unless_it_may_have_stopped_early(node, look, error, caplog):
    def work():
        assert not job.is_lost
        assert not job.lost.wait(1)
        kv.delete(job.key)
        kv._running().call(asyncio.sleep(2))
        look(job)

    with sync.connect(node.endpoint) as kv:
        job = sync.PeriodicJob(kv, "name", **YEARLY)
        with pytest.raises(error) if error else nullcontext():
            assert job.run(work)
        assert job.is_done(job.period) == (error is None)
    assert ("has outlasted its lock" in caplog.text) == (error is not LeaseLost)


async def test_a_runner_keeps_a_lease_that_has_outlasted_an_outage(node, due):
    blocking = await asyncio.to_thread(sync.connect(node.endpoint).open)
    job = sync.PeriodicJob(blocking, "name", **YEARLY)
    running = asyncio.create_task(asyncio.to_thread(job.run, lambda: blocking._running().call(asyncio.sleep(60))))
    await asyncio.sleep(1)
    await node.stop()
    await asyncio.sleep(15)
    await node.start()
    for _ in range(30):
        await asyncio.sleep(1)
        node.store.pass_time(1)
    assert (len(await due.contenders()), await running) == (1, True)
    await asyncio.to_thread(blocking.close)


@in_thread
def test_run_forever_calls_the_work_in_its_own_thread_and_outlasts_an_exit(node):
    def work():
        threads.append(threading.current_thread())
        if len(threads) == 5:
            assert not job.stop()
        sys.exit(len(threads) < 5)

    threads = []
    with sync.connect(node.endpoint) as kv:
        job = sync.PeriodicJob(kv, "name", **YEARLY)
        for _ in range(2):
            job.reset()
            job.run_forever(work)
        assert (threads, job.last_run().error) == ([threading.current_thread()] * 5, "")


async def test_an_exit_on_the_main_thread_ends_the_schedule_and_is_logged(kv, due, caplog):
    with pytest.raises(SystemExit):
        await due.run_forever(sys.exit, in_thread=False)
    assert caplog.record_tuples[0][1:] == (
        logging.ERROR,
        "the job 'name' is no longer scheduled in this process: interrupted by SystemExit",
    )
    assert (await state_of(kv), await due.contenders()) == ("failed", [])


async def test_a_paused_job_makes_up_one_run_and_a_forgotten_one_is_new(kv, replica, caplog):
    runs = []
    for _ in range(2):
        scheduler = await replica(lambda: runs.append(1), cron="* * * * *")
    await asyncio.sleep(1)
    await change(kv, partial(jobs.set_paused, is_paused=True))
    await asyncio.sleep(180)
    assert (runs, await scheduler["name"].run(list), await state_of(kv)) == ([], False, "paused")
    assert caplog.messages == ["the job 'name' does not run, because it is paused"]
    await change(kv, partial(jobs.set_paused, is_paused=False))
    await eventually(lambda: runs, PATIENCE_S)
    await asyncio.sleep(1)
    await change(kv, jobs.forget)
    await asyncio.sleep(5)
    assert (runs, (await record_of(kv)).last_success, await state_of(kv)) == ([1], None, "waiting")


async def test_the_newest_schedule_is_shown_until_its_replica_misses_a_run(node, kv, replica):
    runs = []
    await replica(lambda: runs.append("old"))
    await asyncio.sleep(1)
    new = await replica(lambda: runs.append("new"), cron="* * * * *")
    await asyncio.sleep(120)
    assert ((await record_of(kv)).schedule, len(node.received("txn"))) == ("* * * * * UTC", 6)
    await new.stop()
    await asyncio.sleep(120)
    assert ((await record_of(kv)).schedule, await state_of(kv), runs) == ("0 0 1 1 * UTC", "waiting", ["new"] * 2)


@pytest.mark.parametrize("wrong", [0, -1, float("nan"), float("inf"), "3"])
@pytest.mark.parametrize("option", ["max_attempts", "retry_delay_s", "time_limit_s"])
async def test_a_wrong_limit_is_refused(kv, option, wrong):
    with pytest.raises((BadRequest, TypeError), match="must be"):
        Scheduler(kv).job("name", 60, **{option: wrong})


async def test_a_job_that_would_never_run_is_refused(kv):
    scheduler = Scheduler(kv)
    scheduler.job("name", 60)(list)
    with pytest.raises(TypeError, match="needs a name and a schedule"):
        scheduler.job(list)
    with pytest.raises(BadRequest, match="time to live"):
        scheduler.job("brief", 60, ttl_s=-1)
    with pytest.raises(BadRequest, match="already has a job"):
        scheduler.job("name", 30)(list)
    async with scheduler:
        with pytest.raises(RuntimeError, match="before `start`"):
            scheduler.job("late", 60)(list)


async def test_a_job_is_refused_after_a_start_without_jobs(kv):
    async with Scheduler(kv) as scheduler:
        await asyncio.sleep(1)
        with pytest.raises(RuntimeError, match="before `start`"):
            scheduler.job("late", 60)(list)


async def test_a_block_may_number_its_periods_beyond_the_calendar(kv):
    job = PeriodicJob(kv, "name", 86400)
    for day in (20260301, 20260302):
        async with job:
            assert not await job.is_done(day)
            await job.finish(day)
            assert await job.is_done(day)


async def test_a_vanished_attempt_does_not_hide_the_later_run_of_an_earlier_release(kv, replica, due):
    first = await replica(asyncio.Event().wait)
    await asyncio.sleep(1)
    await first._kv._parts.close()
    later = (await record_of(kv)).attempt.run._replace(started_s=clock_periods.now_s())
    await kv.txn(then=(await due._read()).success(due._schedule, due._schedule.numbered(due.period), later))
    await replica(list)
    await asyncio.sleep(10)
    assert (await due.last_run(), await state_of(kv)) == (later, "waiting")


async def test_a_record_that_is_damaged_during_a_run_does_not_repeat_it(kv, due):
    assert await due.run(partial(kv.put, "name/.job.done/job", "?"))
    assert (await due.run(list), await state_of(kv)) == (False, "waiting")


async def test_a_job_whose_lock_is_refused_warns_once_for_each_kind_of_error(replica, due, caplog, monkeypatch):
    async def refuse(*_):
        raise next(outage, PermissionDenied("no"))

    outage = iter([Unavailable("down")] * 3)
    monkeypatch.setattr(PeriodicJob, "_acquire", refuse)
    await replica(list)
    await asyncio.sleep(30)
    start = "the job 'name' cannot run until the store can be read and written"
    assert caplog.messages == [f"{start}: down", f"{start}: no"]


async def test_work_that_has_not_begun_has_no_unknown_outcome(due, monkeypatch):
    async def lose_the_answer(*_):
        raise OutcomeUnknown("no answer")

    monkeypatch.setattr(Records, "store", lose_the_answer)
    with pytest.raises(Unavailable):
        await due.run(pytest.fail)


async def test_each_length_of_one_name_has_its_own_record(kv, caplog):
    for period_s in (60, 3600):
        assert await PeriodicJob(kv, "name", period_s).run(list)
    keys = [entry.key async for entry in kv.scan("name/.job.done/job")]
    assert (keys, caplog.messages) == ([b"name/.job.done/job 3600.0", b"name/.job.done/job 60.0"], [])


async def test_finishing_an_earlier_period_does_not_take_back_a_later_one(kv):
    async with PeriodicJob(kv, "name", 3600) as job:
        period = job.period
        await job.finish(period)
        await job.finish(period - 1)
        assert int((await kv.get("name/.job.done/3600.0")).value) == period


async def test_work_can_ask_whether_it_has_reached_its_time_limit(kv):
    async def work():
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(100)
        with pytest.raises(TimeoutError):
            job.check()
        answers.append(job.is_lost)

    answers = []
    job = PeriodicJob(kv, "name", **YEARLY, time_limit_s=3)
    with pytest.raises(TimeoutError):
        await job.run(work)
    assert answers == [True]


async def test_the_error_of_the_work_is_not_hidden_by_the_loss_of_its_lock(kv, due, unwatched):
    async def work():
        await kv.delete(due.key)
        raise KeyError

    with pytest.raises(KeyError):
        await due.run(work)


async def test_a_failure_is_recorded_although_the_record_was_deleted_during_the_run(kv, due):
    async def work():
        await change(kv, jobs.forget)
        raise KeyError

    with pytest.raises(KeyError):
        await due.run(work)
    assert (await due.last_run()).error == "KeyError"


async def test_a_failure_during_an_outage_is_recorded_afterwards(node, replica, due):
    async def work():
        await node.stop()
        raise KeyError

    await replica(work, max_attempts=1, ttl_s=600)
    await asyncio.sleep(20)
    await node.start()
    await asyncio.sleep(20)
    assert (await due.last_run()).error == "KeyError"


async def test_a_pause_after_a_failure_ends_although_the_wall_clock_stands_still(replica, due, monkeypatch):
    runs = []
    monkeypatch.setattr(clock_periods, "now_s", partial(float, clock_periods.now_s()))
    await replica(lambda: runs.append(1) or 1 / 0, retry_delay_s=10)
    await asyncio.sleep(15)
    assert len(runs) == 2


async def test_no_work_begins_after_a_stop_that_comes_while_its_record_is_written(replica, due, monkeypatch):
    async def lose_the_race(*_):
        monkeypatch.setattr(Records, "store", store)
        await asyncio.sleep(2)
        return False

    runs, store = [], Records.store
    monkeypatch.setattr(Records, "store", lose_the_race)
    scheduler = await replica(lambda: runs.append(1))
    await asyncio.sleep(1)
    assert (await scheduler.stop(9), runs) == (True, [])


async def test_work_that_stops_its_own_schedule_does_not_wait_for_itself(due):
    await asyncio.wait_for(due.run_forever(due.stop), 5)
    assert await due.is_done(due.period)
