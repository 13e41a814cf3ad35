"""`run_forever` makes each attempt through the `run` of a subclass, which may decline it or catch its error."""

import asyncio
import operator
import subprocess
import sys
from functools import partial

import pytest

import paxoskv
from paxoskv import sync
from paxoskv.recipes.base.work import through_run
from paxoskv.recipes.jobs import periodic_job

OPTIONS = {"cron": "@yearly", "ttl_s": 60, "retry_delay_s": 0.01}
NO_LOCK = "ended without taking the job's lock"


def test_the_blocking_job_calls_the_run_of_a_subclass(kv):
    seen = []

    class Job(sync.PeriodicJob):
        def run(self, work):
            try:
                seen.append(bool(seen) and super().run(work))
            except ZeroDivisionError:
                seen.append("failed")

    job = Job(kv, "name", **OPTIONS)
    job.reset()
    job.run_forever(lambda: (1 / (len(seen) - 1), job.stop()))
    assert (seen, job.is_done(job.period)) == ([False, "failed", True], True)


async def test_the_asyncio_job_calls_the_run_of_a_subclass_and_can_be_cancelled_in_it(node, caplog):
    seen, waits = [], asyncio.Event()

    class Job(paxoskv.PeriodicJob):
        async def run(self, work, *, in_thread=False):
            seen.append(in_thread)
            if len(seen) == 2:
                waits.set()
                await asyncio.Event().wait()
            return await super().run(work, in_thread=in_thread)

    async with paxoskv.connect(node.endpoint, timeout_s=60) as kv, asyncio.timeout(60), asyncio.TaskGroup() as tasks:
        job = Job(kv, "name", **OPTIONS)
        await job.reset()
        running = tasks.create_task(job.run_forever(lambda: 1 / 0, in_thread=True))
        await waits.wait()
        running.cancel()
    assert seen == [True, True]
    assert "is tried again in 0.01 s: ZeroDivisionError" in caplog.text


def test_a_run_that_takes_no_work_is_not_called(kv):
    class Job(sync.PeriodicJob):
        def run(self):
            self.run_forever(self.stop)

    job = Job(kv, "name", **OPTIONS)
    job.reset()
    job.run()
    assert job.is_done(job.period)


@pytest.mark.parametrize("wrap", [lambda run: run, partial], ids=["method", "partial"])
def test_a_run_that_is_the_work_holds_the_lock(kv, wrap):
    seen = []

    class Job(sync.PeriodicJob):
        def run(self, verbose=False):
            seen.append((verbose, self.is_held))
            self.stop()

    job = Job(kv, "name", **OPTIONS)
    job.reset()
    job.run_forever(wrap(job.run))
    assert (seen, job.is_done(job.period)) == ([(False, True)], True)


class ThroughSuper(sync.PeriodicJob):
    def run(self, _=None):
        return super().run(self.work)


class ThroughName(sync.PeriodicJob):
    def run(self, _=None):
        return sync.PeriodicJob.run(self, self.work)


class ThroughMethod(sync.PeriodicJob):
    def run(self, _=None):
        return self.once()

    def once(self):
        return super().run(self.work)


class InBlock(sync.PeriodicJob):
    def run(self, _=None):
        with self:
            if not self.is_done(self.period):
                self.work()
                self.finish(self.period)


class InLambda(sync.PeriodicJob):
    def run(self, _=None):
        return operator.call(lambda: sync.PeriodicJob.run(self, self.work))


def decorated(method):
    return lambda self, _=None: method(self)


class UnderDecorator(sync.PeriodicJob):
    @decorated
    def run(self):
        return super().run(self.work)


def run_once(job):
    return sync.PeriodicJob.run(job, job.work)


class ByAcquire(sync.PeriodicJob):
    def run(self, _=None):
        self.acquire()
        if not self.is_done(self.period):
            self.work()
            self.finish(self.period)
        self.release()


class ThroughHelper(sync.PeriodicJob):
    def run(self, _=None):
        return run_once(self)


@pytest.mark.parametrize(
    "kind", [ThroughSuper, ThroughName, ThroughMethod, InBlock, InLambda, UnderDecorator, ByAcquire, ThroughHelper]
)
def test_a_run_that_is_the_work_may_take_the_lock_itself(kv, kind, caplog):
    seen = []

    class Job(kind):
        def work(self):
            seen.append(self.is_held)
            self.stop()

    job = Job(kv, "name", **OPTIONS)
    assert through_run(job, sync.PeriodicJob, job.run), "it would wait for its own lock"
    job.reset()
    job.run_forever(job.run)
    assert (seen, job.is_done(job.period)) == ([True], True)
    assert NO_LOCK not in caplog.text


@pytest.fixture
def no_pause(monkeypatch):
    monkeypatch.setattr(periodic_job, "AGAIN_S", 0.0)


@pytest.mark.usefixtures("no_pause")
def test_a_run_that_is_mistaken_for_one_that_takes_the_lock_gets_one_warning(kv, caplog):
    seen = []

    class Script(sync.PeriodicJob):
        def command(self):
            return [sys.executable, "-S", "-c"]

    class Job(Script):
        def command(self):
            return [*super().command(), "pass"]

        def run(self, verbose=False):
            subprocess.run(self.command(), check=True)
            seen.append(caplog.text.count(NO_LOCK))
            if len(seen) == 3:
                self.stop()

    job = Job(kv, "name", **OPTIONS)
    job.reset()
    job.run_forever(job.run)
    assert seen == [0, 1, 1]
    assert "give the method another name" in caplog.text


@pytest.mark.usefixtures("no_pause")
def test_a_run_that_returns_early_on_some_days_is_called_until_it_calls_its_base(kv):
    is_holiday, seen = [True, True, False], []

    class Job(sync.PeriodicJob):
        def run(self, _=None):
            seen.append(self.is_done(self.period))
            if is_holiday.pop(0):
                return False
            return super().run(lambda: (seen.append(self.is_held), self.stop()))

    job = Job(kv, "name", **OPTIONS)
    job.reset()
    job.run_forever(job.run)
    assert (seen, job.is_done(job.period)) == ([False, False, False, True], True)


@pytest.mark.usefixtures("no_pause")
def test_a_run_whose_base_finds_the_period_done_gets_no_warning(kv, caplog):
    seen = []

    class Job(sync.PeriodicJob):
        def run(self, work):
            if seen:
                return super().run(work)
            sync.PeriodicJob(kv, "name", **OPTIONS).run(list)  # Another replica was faster.
            seen.append(super().run(work))
            return self.reset()

    job = Job(kv, "name", **OPTIONS)
    job.reset()
    job.run_forever(job.stop)
    assert (seen, NO_LOCK in caplog.text) == ([False], False)


@pytest.mark.usefixtures("no_pause")
async def test_an_asyncio_run_that_calls_the_work_itself_gets_a_warning(node, caplog):
    calls, is_repeated = [], asyncio.Event()

    class Job(paxoskv.PeriodicJob):
        async def run(self, work, *, in_thread=False):
            work()
            if len(calls) == 3:
                is_repeated.set()
            raise ValueError("the work has failed")

    async with paxoskv.connect(node.endpoint, timeout_s=60) as kv, asyncio.timeout(60), asyncio.TaskGroup() as tasks:
        job = Job(kv, "name", **OPTIONS)
        await job.reset()
        running = tasks.create_task(job.run_forever(lambda: calls.append(job.is_held)))
        await is_repeated.wait()
        running.cancel()
    assert (any(calls), caplog.text.count(NO_LOCK)) == (False, 1)
