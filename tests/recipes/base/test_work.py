"""The function of a job or a leader counts as done only if it has run."""

from __future__ import annotations

import asyncio
import contextvars
import threading

import pytest

from paxoskv import PeriodicJob
from paxoskv.aio import Scheduler
from paxoskv.recipes.base.endings import RETURNED, failure_of
from paxoskv.recipes.base.work import call_blocking, call_from_loop, call_on_loop, check_work

pytestmark = pytest.mark.real_time

PATIENCE_S = 30.0


def steps():
    yield


async def async_steps():
    yield


async def nothing():
    pass


def throw(error):
    raise error


@pytest.mark.parametrize("generator", [steps, async_steps])
async def test_a_generator_is_refused_on_every_way(generator):
    for refuse in (check_work, call_blocking):
        with pytest.raises(TypeError, match=r"yield|generator"):
            refuse(generator)
    with pytest.raises(TypeError, match="returned a generator"):
        await call_on_loop(generator)
    for in_thread in (False, True):
        assert "returned a generator" in str((await call_from_loop(generator, in_thread)).error)


async def test_a_blocking_job_may_return_a_future_that_has_ended_or_whose_loop_runs():
    call_blocking(asyncio.get_running_loop().create_future)
    idle = asyncio.SelectorEventLoop()
    (ended := idle.create_future()).set_result(None)
    idle.close()
    call_blocking(lambda: ended)
    with pytest.raises(TypeError, match="returned a future"):
        call_blocking(lambda: asyncio.Future(loop=idle))


@pytest.mark.parametrize(("error", "text"), [(KeyError(), "KeyError"), (OSError("the disk"), "OSError: the disk")])
def test_a_failure_is_described_by_its_class_and_message(error, text):
    assert failure_of(error) == text


@pytest.mark.parametrize(
    ("error", "raised"),
    [
        (RuntimeError("There is no current event loop in thread"), TypeError),
        (RuntimeError("its own"), RuntimeError),
        (ValueError("no running event loop"), ValueError),
        (StopIteration(), RuntimeError),
    ],
)
async def test_the_error_of_a_thread_reaches_the_caller(error, raised):
    ending = await asyncio.wait_for(call_from_loop(lambda: throw(error), in_thread=True), PATIENCE_S)
    assert type(ending.error) is raised


async def test_a_thread_sees_the_context_of_its_caller():
    request, seen = contextvars.ContextVar("request"), []
    request.set(7)
    await call_from_loop(lambda: seen.append(request.get()), in_thread=True)
    assert seen == [7]


@pytest.mark.parametrize(
    ("end", "has_succeeded"),
    [(list, True), (nothing, False), (steps, False), (lambda: throw(KeyError()), False)],
    ids=["returns", "coroutine", "generator", "raises"],
)
async def test_a_cancelled_call_waits_for_its_thread_and_succeeds_only_if_that_did_the_work(end, has_succeeded):
    go_on = threading.Event()
    calling = asyncio.create_task(call_from_loop(lambda: go_on.wait(PATIENCE_S) and end(), in_thread=True))
    for _ in range(4):
        await asyncio.sleep(0)
        assert calling.cancel()
    go_on.set()
    assert (await calling == RETURNED) == has_succeeded


async def test_a_scheduler_that_was_started_twice_stops_once_and_logs_a_late_failure(kv, caplog):
    scheduler, began = Scheduler(kv), asyncio.Event()

    @scheduler.job("name", cron="@yearly")
    async def work():
        began.set()
        await scheduler._timetable.stopping.wait()
        raise KeyError

    await PeriodicJob(kv, "name", cron="@yearly").reset()
    async with scheduler:
        await began.wait()
        await scheduler.start()
    (record,) = caplog.records
    assert (" failed: " in record.message, record.exc_info[0]) == (True, KeyError)
