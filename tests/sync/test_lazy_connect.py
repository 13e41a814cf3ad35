"""A client and its settings open at their first use, and a block closes only what a block has opened."""

from __future__ import annotations

import pickle
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass

import pytest

from paxoskv import Unavailable, sync
from paxoskv.sync import lazy_connect
from tests.sync.interrupts import await_true, interrupt_when


@dataclass
class Config:
    rate: int = 1


@pytest.fixture
def new(node):
    with closing(sync.connect(node.endpoint, timeout_s=60)) as kv:
        yield kv


STORIES = {
    "": True,
    "use enter exit": True,
    "open enter exit": True,
    "open open": True,
    "enter enter exit": True,
    "enter enter enter exit exit": True,
    "enter open exit": True,
    "close open": True,
    "enter exit enter": True,
    "close": False,
    "use close": False,
    "enter use exit": False,
    "enter enter exit exit": False,
    "open close enter exit": False,
    "enter close open exit": False,
    "open exit": False,
}


@pytest.mark.parametrize(("story", "is_usable"), STORIES.items())
@pytest.mark.parametrize("kind", ["client", "settings"])
def test_only_close_or_the_block_that_opened_it_closes_it(new, kind, story, is_usable):
    one = new if kind == "client" else sync.Settings(new, "config/", Config)
    use = (lambda: new.count("k").key_count + 1) if kind == "client" else lambda: one.current.rate
    steps = {"use": use, "open": one.open, "close": one.close, "enter": one.__enter__}
    steps["exit"] = lambda: one.__exit__(None, None, None)
    for step in story.split():
        steps[step]()
    if is_usable:
        assert use() == 1
    else:
        with pytest.raises(RuntimeError, match="is closed"):
            use()


def test_threads_that_begin_together_share_one_connection_and_one_watch(node, new):
    settings, start = sync.Settings(new.scoped("app/"), "config/", Config), threading.Barrier(16)
    assert (node.accepted, settings.revision, settings.error) == (0, 0, None)

    def use(_):
        start.wait()
        return new.incr("n").value * settings.refreshed().rate

    with ThreadPoolExecutor(16) as threads:
        assert sorted(threads.map(use, range(16))) == list(range(1, 17))
    assert (node.accepted, len(node.received("watch"))) == (1, 1)


def test_the_first_call_has_its_own_timeout(node):
    node.greeting = b""
    with closing(sync.connect(node.endpoint, timeout_s=3600)) as kv, pytest.raises(Unavailable, match="not applied"):
        kv.with_timeout(0.05).get("k")


def test_settings_follow_a_client_that_is_opened_again(new):
    settings = sync.Settings(new, "config/", Config)
    for rate in (2, 3):
        with new:
            new.put("config/rate", str(rate))
            assert settings.current == Config(rate)
    with pytest.raises(RuntimeError, match="closed"):
        settings.refreshed()


def test_callers_that_wait_for_an_opening_share_its_failure(new, monkeypatch):
    waiting, attempts, wait_for = [], [], lazy_connect.wait_for

    def fail(may_wait):
        attempts.append(may_wait)
        await_true(lambda: len(waiting) >= 3)
        raise Unavailable("no node answered")

    with monkeypatch.context() as patch, ThreadPoolExecutor(4) as threads:
        patch.setattr(lazy_connect, "wait_for", lambda *given: (waiting.append(given), wait_for(*given)))
        patch.setattr(new, "_connect", fail)
        calls = [threads.submit(new.open) for _ in range(4)]
    assert ([str(call.exception()) for call in calls], attempts) == (["no node answered"] * 4, [True])
    assert new.incr("n").value == 1


def test_a_signal_handler_does_not_wait_for_the_opening_that_it_interrupts(node, new):
    node.greeting = b""
    signal.signal(signal.SIGINT, lambda *_: (new.close(), new.get("k")))
    pressing = interrupt_when(lambda: await_true(lambda: node.accepted > 0))
    with pytest.raises(RuntimeError, match="is being opened or closed"):
        new.open()
    pressing.join()


def test_an_unused_client_can_be_sent_to_another_process(new):
    with closing(pickle.loads(pickle.dumps(new))) as copy:  # noqa: S301 - our own bytes
        assert copy.incr("n").value == 1


@pytest.mark.parametrize("end", [sync.Client.close, lambda kv: kv.__exit__(None, None, None)], ids=["close", "exit"])
def test_a_job_can_enter_the_client_whose_closing_waits_for_it(new, end):
    jobs, began, counts = sync.Scheduler(new.__enter__()), threading.Event(), []

    @jobs.job("often", period_s=1)
    def work():
        began.set()
        await_true(jobs._aio._timetable.stopping.is_set)
        with new:
            counts.append(new.incr("n").value)

    jobs.start()
    assert began.wait(60)
    end(new)
    assert counts == [1]
    with pytest.raises(RuntimeError, match="is closed"):
        new.get("n")
