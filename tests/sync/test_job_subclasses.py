"""`run_forever` calls its work with the job's lock held, whatever a subclass has overridden."""

import asyncio
from functools import partial

import pytest

import paxoskv
from paxoskv import sync
from tests.support import wait_for

OPTIONS = {"cron": "@yearly", "ttl_s": 60, "max_attempts": 1}
REMEDY = "would wait for itself: pass the work itself"
asking_again = pytest.mark.parametrize(
    "again", [lambda job: job.run(list), lambda job: job.__enter__()], ids=["run", "block"]
)


@pytest.mark.parametrize("wrap", [lambda run: run, partial], ids=["method", "partial"])
def test_a_method_named_run_holds_the_lock_whatever_names_its_code_has(kv, wrap):
    seen = []

    class Job(sync.PeriodicJob):
        def run(self, verbose=False):
            seen.append((self.is_held, callable(super().run)))
            self.stop()

    job = Job(kv, "name", **OPTIONS)
    job.reset()
    job.run_forever(wrap(job.run))
    assert (seen, job.is_done(job.period)) == ([(True, True)], True)


def test_an_overridden_run_is_not_called_and_after_run_follows_the_work(kv):
    seen = []

    class Job(sync.PeriodicJob):
        def run(self, work):
            seen.append("run")

    job = Job(kv, "name", **OPTIONS)
    job.reset()
    job.run_forever(lambda: (seen.append("work"), job.stop()), after_run=partial(seen.append, "after"))
    assert seen == ["work", "after"]


@asking_again
def test_blocking_work_that_asks_for_its_own_job_fails_with_the_remedy(kv, again):
    job = sync.PeriodicJob(kv, "name", **OPTIONS)
    job.reset()
    job.run_forever(lambda: again(job), after_run=job.stop)
    assert "already runs with the job's lock" in job.last_run().error


@asking_again
def test_the_work_of_a_scheduler_that_asks_for_its_own_job_fails_with_the_remedy(kv, again):
    jobs = sync.Scheduler(kv)
    jobs.job("name", **OPTIONS)(lambda: again(jobs["name"]))
    jobs["name"].reset()
    with jobs:
        assert "already runs with the job's lock" in wait_for(jobs["name"].last_run).error


async def test_a_coroutine_that_asks_for_its_own_job_fails_with_the_remedy(node):
    async with paxoskv.connect(node.endpoint, timeout_s=60) as kv, asyncio.timeout(60):
        job = paxoskv.PeriodicJob(kv, "name", **OPTIONS)
        with pytest.raises(RuntimeError, match=REMEDY):
            await job.run(partial(job.run, list))
