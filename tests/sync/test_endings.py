"""The manual's table of endings holds for jobs, the scheduler, `lead` and a queue's worker, in both clients.

The first call of the work ends as a row says, and any later call returns. So work that is done was called once.
"""

import asyncio
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from paxoskv import aio, sync
from paxoskv.recipes import election_retry

PATIENCE_S = 60
JOB = {"cron": "@yearly", "ttl_s": 60, "retry_delay_s": 0.01}
RUNNERS = ["job", "scheduler", "lead", "worker"]
DONE, FAILED = 1, 2


class UnprintableError(BaseException):
    def __str__(self):
        raise ValueError


def throw(error, _):
    raise error


def until_lost(run):
    while not run.is_lost:
        time.sleep(0.01)


RETURNS = "returns"
RAISES = "raises an exception, or turns out to be unusable, as by returning a generator"
EXITS = "calls `sys.exit` off the main thread"
INTERRUPTED = "is hit by `sys.exit` or Ctrl-C on the main thread"
OBEYS = "is told to stop, and is cancelled or has seen `lost`"
OUTLASTS = "is told to stop, but returns without having seen `lost`"

ENDINGS = {
    "return": (RETURNS, id, DONE),
    "error": (RAISES, partial(throw, KeyError), FAILED),
    "unprintable": (RAISES, partial(throw, UnprintableError), FAILED),
    "cancellation": (RAISES, partial(throw, asyncio.CancelledError), FAILED),
    "generator": (RAISES, lambda _: (step for step in ()), FAILED),
    "needs a loop": (RAISES, lambda _: asyncio.get_running_loop(), FAILED),
    "exit 0": (EXITS, lambda _: sys.exit(0), DONE),
    "exit 3": (EXITS, lambda _: sys.exit(3), FAILED),
}


@pytest.fixture(params=[aio, sync], ids=["asyncio", "blocking"])
def library(request):
    return request.param


@pytest.fixture
def scene(node, kv, fakes, library, monkeypatch):
    async def age():
        """An item's retry waits for the node's time."""
        while True:
            await asyncio.sleep(0.01)
            node.store.pass_time(0.01)

    monkeypatch.setattr(election_retry, "FIRST_S", 0.01)
    ageing = fakes.submit(age())
    yield Scene(node.endpoint, kv, library)
    ageing.cancel()


class Scene:
    """Runs one period, term or item until it is done. calls: the thread of each call of the work."""

    def __init__(self, endpoint, kv, library):
        self.calls = []
        self._endpoint, self._library = endpoint, library
        self._job, self._queue = sync.PeriodicJob(kv, "name", **JOB), sync.Queue(kv, "name")

    def play(self, runner, ending, time_limit_s=None, *, is_on_main_thread=False):
        def work(run):
            self.calls.append(threading.current_thread())
            return ending(run) if len(self.calls) == 1 else None

        self._job.reset()
        self._queue.put("v")
        prepare = partial(self._prepare, runner, work, time_limit_s)
        is_done = partial(self._is_done, runner)
        if self._library is aio:
            asyncio.run(self._play_on_loop(prepare, is_done))
        else:
            self._play_blocking(prepare, is_done, is_on_main_thread)
        return len(self.calls)

    def _prepare(self, runner, work, time_limit_s, kv):
        """Return the function that runs until the client closes."""
        library = self._library
        if runner == "job":
            job = library.PeriodicJob(kv, "name", time_limit_s=time_limit_s, **JOB)
            return partial(job.run_forever, lambda: work(job))
        if runner == "scheduler":
            jobs = library.Scheduler(kv)
            jobs.job("name", time_limit_s=time_limit_s, **JOB)(lambda: work(jobs["name"]))
            return jobs.run_forever
        if runner == "lead":
            election = library.Election(kv, "name", ttl_s=60)
            return partial(election.lead, lambda: work(election))
        queue = library.Queue(kv, "name", ttl_s=60, retry_delay_s=0.01)
        return partial(queue.run_forever, work, time_limit_s=time_limit_s)

    def _is_done(self, runner):
        """`lead` shows that its work is done by returning."""
        return not self._queue.size() if runner == "worker" else self._job.is_done(self._job.period)

    async def _play_on_loop(self, prepare, is_done):
        async with asyncio.timeout(PATIENCE_S), aio.connect(self._endpoint, timeout_s=PATIENCE_S) as kv:
            running = asyncio.create_task(prepare(kv)())
            while not running.done() and not await asyncio.to_thread(is_done):
                await asyncio.wait([running], timeout=0.01)
        await running

    def _play_blocking(self, prepare, is_done, is_on_main_thread):
        with ThreadPoolExecutor() as pool, sync.connect(self._endpoint, timeout_s=PATIENCE_S) as kv:
            if is_on_main_thread:
                return prepare(kv)()
            running, until_s = pool.submit(prepare(kv)), time.monotonic() + PATIENCE_S
            while not wait([running], timeout=0.01).done and not is_done():
                assert time.monotonic() < until_s
        return running.result()


def test_these_tests_have_the_rows_of_the_manual():
    page = (Path(__file__).parents[2] / "docs/jobs.md").read_text()
    table = page.partition("| The work |")[2].partition("\n\n")[0]
    rows = [line.split("|")[1].strip() for line in table.splitlines()[2:]]
    assert rows == [*dict.fromkeys(row for row, *_ in ENDINGS.values()), INTERRUPTED, OBEYS, OUTLASTS]


@pytest.mark.parametrize("runner", RUNNERS)
@pytest.mark.parametrize("name", ENDINGS)
def test_an_ending_concerns_only_its_own_run(scene, runner, name):
    _, ending, expected = ENDINGS[name]
    assert scene.play(runner, ending) == expected
    assert threading.main_thread() not in scene.calls


@pytest.mark.parametrize("error", [SystemExit, KeyboardInterrupt])
@pytest.mark.parametrize(
    ("library", "runner"),
    # The blocking scheduler and worker never run work on the main thread.
    [*((aio, runner) for runner in RUNNERS), (sync, "job"), (sync, "lead")],
    indirect=["library"],
)
def test_an_interrupt_on_the_main_thread_stops_the_program(scene, library, runner, error):
    async def on_loop(_):
        raise error

    with pytest.raises(error):
        scene.play(runner, on_loop if library is aio else partial(throw, error), is_on_main_thread=True)
    assert len(scene.calls) == 1


@pytest.mark.parametrize("runner", RUNNERS)
@pytest.mark.parametrize("is_coroutine", [False, True], ids=["plain", "coroutine"])
def test_work_that_obeys_is_not_done(scene, kv, library, runner, is_coroutine):
    def obey(run):
        if runner == "lead":  # It has no time limit.
            kv.delete(run.key)
        if not is_coroutine:
            return until_lost(run)
        return asyncio.Event().wait() if library is aio else run.lost.wait()

    assert scene.play(runner, obey, time_limit_s=0.05) == FAILED


@pytest.mark.parametrize("runner", ["job", "scheduler", "worker"])
def test_a_thread_that_outlasts_its_limit_is_reported_and_is_done(scene, runner, monkeypatch, caplog):
    def outlast(_):
        while "still runs after its time limit" not in caplog.text:
            time.sleep(0.01)

    monkeypatch.setattr("paxoskv.recipes.base.running.LAST_WORDS_S", 0.05)
    assert scene.play(runner, outlast, time_limit_s=0.05) == DONE


@pytest.mark.parametrize("runner", RUNNERS)
def test_only_a_thread_that_was_started_for_the_run_closes_the_connections_of_django(
    scene, library, runner, monkeypatch
):
    closed = []
    connection = Mock(allow_thread_sharing=False, close=lambda: closed.append(threading.current_thread()))
    monkeypatch.setitem(sys.modules, "django.db", Mock(connections=Mock(all=Mock(return_value=[connection]))))
    monkeypatch.setitem(sys.modules, "django.conf", SimpleNamespace(settings=SimpleNamespace(configured=True)))
    assert scene.play(runner, partial(throw, KeyError)) == FAILED
    assert closed == ([] if library is sync and runner in ("job", "lead") else scene.calls)


async def test_a_cancelled_lead_tells_its_thread_to_stop_and_waits_for_it(node):
    began, steps = threading.Event(), []

    def work():
        began.set()
        until_lost(election)
        steps.append("ended")

    async with aio.connect(node.endpoint, timeout_s=PATIENCE_S) as kv, asyncio.timeout(PATIENCE_S):
        election = aio.Election(kv, "name", ttl_s=600)
        leading = asyncio.create_task(election.lead(work))
        await asyncio.to_thread(began.wait, PATIENCE_S)
        leading.cancel()
        with suppress(asyncio.CancelledError):
            await leading
        assert (leading.cancelled(), steps, await election.leader()) == (True, ["ended"], None)


def test_after_run_follows_each_item_in_its_thread(node, kv):
    steps, queue = [], sync.Queue(kv, "name")

    def after_run():
        steps.append(threading.current_thread())
        queue.stop()

    queue.put("v")
    queue.run_forever(lambda _: steps.append(threading.current_thread()), after_run=after_run)
    assert (len(steps), len(set(steps)), queue.size()) == (2, 1, 0)


@pytest.mark.parametrize("runner", ["job", "scheduler", "worker"])
async def test_after_run_follows_a_coroutine_that_a_plain_function_has_returned(node, runner):
    steps = asyncio.Queue()

    def decorated(*_):
        return steps.put("work")

    after_run = partial(steps.put_nowait, "after")
    async with asyncio.timeout(PATIENCE_S), aio.connect(node.endpoint, timeout_s=PATIENCE_S) as kv:
        job, queue, jobs = (
            aio.PeriodicJob(kv, "name", **JOB),
            aio.Queue(kv, "name"),
            aio.Scheduler(kv, after_run=after_run),
        )
        jobs.job("name", **JOB)(decorated)
        await job.reset()
        await queue.put("v")
        run_forever = partial((job if runner == "job" else queue).run_forever, decorated, after_run=after_run)
        running = asyncio.create_task(jobs.run_forever() if runner == "scheduler" else run_forever())
        assert [await steps.get(), await steps.get()] == ["work", "after"]
    await running
    assert steps.empty()
