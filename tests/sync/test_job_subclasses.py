"""`run_forever` makes each attempt through the `run` of a subclass, which may decline it or catch its error."""

import asyncio
import operator
from functools import partial

import pytest

import paxoskv
from paxoskv import sync
from paxoskv.client.recipes.work import through_run

OPTIONS = {"cron": "@yearly", "ttl_s": 60, "retry_delay_s": 0.01}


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


class ThroughHelper(sync.PeriodicJob):
    def run(self, _=None):
        return run_once(self)


@pytest.mark.parametrize(
    "kind", [ThroughSuper, ThroughName, ThroughMethod, InBlock, InLambda, UnderDecorator, ThroughHelper]
)
def test_a_run_that_is_the_work_may_take_the_lock_itself(kv, kind):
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
