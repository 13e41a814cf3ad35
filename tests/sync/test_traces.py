"""OpenTelemetry's traces of the blocking client, with the real SDK."""

from __future__ import annotations

import gc
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from unittest.mock import Mock

import pytest
from opentelemetry.sdk.trace.export import BatchSpanProcessor

import paxoskv
from paxoskv import sync
from tests.client.traces import Hook, Traces, break_provider
from tests.sync.interrupts import PATIENCE_S, await_true

PERIOD_S = 10**6


@dataclass
class Options:
    workers: int = 1


@pytest.fixture
def traces():
    """Spans, none of which may begin or end on the loop's thread."""
    traces, threads = Traces(), set()

    def note(span):
        threads.add(threading.current_thread().name)

    traces.provider.add_span_processor(Hook(note, note))
    yield traces
    assert threads
    assert "paxoskv client" not in threads


@pytest.fixture
def traced(node, traces):
    with sync.connect(node.endpoint, timeout_s=60, tracer_provider=traces.provider) as kv:
        assert "paxoskv client" in [thread.name for thread in threading.enumerate()]
        yield kv


def test_each_call_is_one_span(node, traced, traces):
    traced.scoped("app/").put("k", "v", ttl_s=60)
    assert traces.spans[0].attributes["paxoskv.key"] == "app/k"
    assert traces.spans[0].attributes["server.port"] == node.port
    traced.ttl("app/k")
    traced.put_all((f"k{number}", "v") for number in range(250))
    assert len(list(traced.scan("k", page_size=100))) == 250
    traced.typed(int).update("n", lambda before: 1)
    assert list(traced.typed(int).scan("n")) == [(b"n", 1)]
    traced.transact(lambda transaction: transaction.put("b", transaction.get("n")))
    traced.typed(int).transact(lambda transaction: transaction.put("b", transaction.get("n")))
    with traced.lease():
        assert next(traced.observe("n")).value == b"1"
    expected = "put ttl put_all scan update scan transact transact lease.grant lease.end"
    assert traces.take() == expected.split()


def test_each_call_of_a_recipe_is_one_span(traced, traces):
    queue, election, lock = sync.Queue(traced, "q"), sync.Election(traced, "e"), sync.Lock(traced, "l")
    for value in "ab":
        queue.put(value)
    queue.get()
    with queue.claim():
        pass
    assert traces.take() == ["queue.put", "queue.put", "queue.get", "queue.claim", "queue.release"]
    election.campaign()
    election.resign()
    election.lead(lambda: traced.get("k"))
    assert traces.take() == ["election.acquire", "election.release", "election.acquire", "get", "election.release"]
    assert lock.acquire(blocking=False)
    with lock:
        assert not sync.Lock(traced, "l").acquire(blocking=False)
    assert [span.attributes.get("paxoskv.acquired") for span in traces.spans] == [True, False, None]
    assert traces.take() == ["lock.acquire", "lock.acquire", "lock.release"]
    with sync.Cache(traced, "k"), sync.Settings(traced, "options/", Options) as settings:
        settings.update(workers=2)
        assert sync.Registration.members(traced, "web") == []
    assert traces.take() == ["cache.open", "settings.open", "settings.update", "registration.members"]


def test_each_thread_is_the_parent_of_its_own_calls(traced, traces):
    def request(name):
        with traces.tracer.start_as_current_span(name), sync.Lock(traced, name):
            traced.put(name, "v")

    with ThreadPoolExecutor(16) as pool:
        list(pool.map(request, [f"r{number}" for number in range(48)]))
    calls = [span for span in traces.spans if span.instrumentation_scope.name == "paxoskv"]
    assert len(calls) == 3 * 48
    assert all(traces.parent_of(span) == span.attributes["paxoskv.key"] for span in calls)


def test_a_lock_is_renewed_while_the_exporter_hangs(node, traced, traces):
    def hang(span):
        before = len(node.received("keep_alive"))
        await_true(lambda: span.name != "put" or len(node.received("keep_alive")) >= before + 2)

    traces.provider.add_span_processor(Hook(at_end=hang))
    with sync.Lock(traced, "l", ttl_s=3) as lock:
        traced.put("k", "v")
        assert len(node.received("keep_alive")) >= 2
        assert lock.is_held
    assert traces.take() == ["lock.acquire", "put", "lock.release"]


@pytest.mark.parametrize("step", ["start", "end"])
def test_a_failing_provider_fails_no_call(traced, traces, capsys, monkeypatch, step):
    traced.put("k", "old")
    break_provider(traces.provider, step, monkeypatch)
    with sync.Lock(traced, "l"):
        assert sync.PeriodicJob(traced, "j", PERIOD_S).run(lambda: traced.put("k", "v"))
    assert traced.get("k").value == b"v"
    assert "the collector is down" in capsys.readouterr().err


def test_an_exporter_may_use_the_client(traced, traces):
    traces.provider.add_span_processor(Hook(at_end=lambda span: traced.incr("spans")))
    traced.put("k", "v")
    assert traced.get("spans").value == b"1"
    assert traces.take() == ["put", "get"]


def test_the_calls_of_an_exporter_of_batches_make_no_further_spans(traced, traces):
    exporter = Mock(export=lambda spans: spans[0].name == "put" and traced.incr("batches"))
    traces.provider.add_span_processor(BatchSpanProcessor(exporter))
    traced.put("k", "v")
    traces.provider.force_flush()
    names = traces.take()
    traces.provider.shutdown()
    assert names == ["put"]
    assert traced.get("batches").value == b"1"


@pytest.mark.parametrize(
    "take",
    [
        lambda kv: sync.Lock(kv, "l").acquire(),
        lambda kv: sync.Lock(kv, "l").__enter__(),
        lambda kv: sync.Election(kv, "e").campaign(),
        lambda kv: sync.PeriodicJob(kv, "j", PERIOD_S).__enter__(),
        lambda kv: sync.Registration(kv, "web", "here").__enter__(),
        lambda kv: kv.lease().__enter__(),
        lambda kv: sync.Queue(kv, "q").get(),
    ],
)
def test_ctrl_c_in_the_exporter_gives_back_what_the_call_has_acquired(kv, traced, traces, take):
    def interrupt(span):
        raise KeyboardInterrupt

    sync.Queue(kv, "q").put("item")
    traces.provider.add_span_processor(Hook(at_end=interrupt))
    with pytest.raises(KeyboardInterrupt):
        take(traced)
    assert list(kv.leases()) == []
    assert sync.Queue(kv, "q").size() == 1


@pytest.mark.parametrize(
    "block",
    [
        lambda kv: sync.Lock(kv, "l"),
        lambda kv: sync.PeriodicJob(kv, "j", PERIOD_S),
        lambda kv: sync.Queue(kv, "q").claim(),
        lambda kv: kv.lease(),
    ],
)
def test_ctrl_c_at_the_start_of_a_span_still_ends_the_block(kv, traced, traces, block):
    def interrupt(span):
        raise KeyboardInterrupt

    sync.Queue(kv, "q").put("item")
    with pytest.raises(KeyboardInterrupt), block(traced):
        traces.provider.add_span_processor(Hook(at_start=interrupt))
    assert list(kv.leases()) == []
    assert sync.Queue(kv, "q").size() == 1


def test_an_attempt_is_the_parent_of_the_calls_in_its_work(traced, traces):
    with traces.tracer.start_as_current_span("request"):
        assert sync.PeriodicJob(traced, "j", PERIOD_S).run(lambda: traced.put("k", "v"))
    assert traces.tree() == [
        ("put", "job.attempt"),
        ("job.attempt", "job.run"),
        ("job.run", "request"),
        ("request", None),
    ]


@pytest.mark.parametrize(("code", "error"), [(0, None), (3, "SystemExit")])
def test_an_attempt_that_exits_fails_only_with_an_exit_code(traced, traces, code, error):
    with ThreadPoolExecutor(1) as pool:
        pool.submit(sync.PeriodicJob(traced, "j", PERIOD_S).run, lambda: sys.exit(code)).exception()
    assert (traces.spans[0].name, traces.spans[0].attributes.get("error.type")) == ("job.attempt", error)


def test_an_attempt_that_stops_at_its_time_limit_has_failed(traced, traces):
    job = sync.PeriodicJob(traced, "j", PERIOD_S, time_limit_s=0.01)
    with pytest.raises(TimeoutError):
        job.run(lambda: job.lost.wait(PATIENCE_S))
    assert [span.attributes["error.type"] for span in traces.spans] == ["TimeoutError"] * 2


@pytest.mark.parametrize("by_scheduler", [False, True])
def test_a_schedule_makes_a_span_for_each_attempt_and_no_other(traced, traces, by_scheduler):
    jobs = sync.Scheduler(traced) if by_scheduler else sync.PeriodicJob(traced, "j", 1)

    def work():
        traced.put("k", "v")
        jobs.stop()

    if by_scheduler:
        jobs.job("j", 1)(work)
        jobs.run_forever()
    else:
        jobs.run_forever(work)
    assert traces.tree() == [("put", "job.attempt"), ("job.attempt", None)]


def test_each_attempt_at_an_item_is_the_parent_of_the_calls_in_its_work(kv, traced, traces):
    queue = sync.Queue(traced, "q", max_attempts=1)

    def work(item):
        if item.value == b"bad":
            raise KeyError
        traced.put("k", "v")
        queue.stop()

    sync.Queue(kv, "q").put_all(["bad", "good"])
    queue.run_forever(work)
    assert traces.tree() == [("queue.attempt", None), ("put", "queue.attempt"), ("queue.attempt", None)]
    assert [span.attributes.get("error.type") for span in traces.spans] == ["KeyError", None, None]


async def test_an_attempt_of_an_asyncio_worker_has_a_span_too(node, kv, traces):
    async def work(item):
        if item.value == b"bad":
            raise KeyError
        await traced.put("k", "v")
        await queue.stop()

    sync.Queue(kv, "q").put_all(["bad", "good"])
    async with paxoskv.connect(node.endpoint, timeout_s=60, tracer_provider=traces.provider) as traced:
        queue = paxoskv.Queue(traced, "q", max_attempts=1)
        await queue.run_forever(work)
    assert traces.tree() == [("queue.attempt", None), ("put", "queue.attempt"), ("queue.attempt", None)]
    assert [span.attributes.get("error.type") for span in traces.spans] == ["KeyError", None, None]


def test_a_block_of_a_job_that_never_asks_still_raises(traced, traces):
    with pytest.raises(RuntimeError, match="never called `is_done`"), sync.PeriodicJob(traced, "j", PERIOD_S):
        pass
    assert traces.take() == ["job.acquire", "job.release"]


def test_a_scan_that_is_collected_on_the_loop_thread_reaches_no_exporter_there(traced, traces):
    async def drop():
        scans.clear()

    traced.put("k", "v")
    scans = [traced.scan()]
    next(scans[0])
    traced._running().call(drop())
    assert traces.take() == ["put"]


def test_a_dropped_client_is_still_closed(node, traces):
    kv = sync.connect(node.endpoint, timeout_s=60, tracer_provider=traces.provider)
    with sync.Lock(kv, "l"), pytest.raises(paxoskv.LeaseNotFound):
        kv.revoke(12345)
    del kv
    gc.collect()
    await_true(lambda: not node.connections)


GREENLETS = """
from gevent import monkey
monkey.patch_all()
import os, sys, gevent
from paxoskv import sync
from tests.client.traces import Traces

traces = Traces()
kv = sync.connect(sys.argv[1], timeout_s=60, tracer_provider=traces.provider)

def request(name):
    with traces.tracer.start_as_current_span(name), sync.Lock(kv, "shared"):
        kv.put(name, "v")

gevent.joinall([gevent.spawn(request, f"r{number}") for number in range(10)], raise_error=True)
puts = [span for span in traces.spans if span.name == "put"]
assert [traces.parent_of(span) for span in puts] == [span.attributes["paxoskv.key"] for span in puts]
assert len(traces.take()) == 40
gevent.get_hub().loop.install_sigchld()  # gevent misses the exit of a first child that ends before its `fork` returns.
if not (child := os.fork()):
    kv.get("k")
    os._exit(traces.take() != ["get"])
assert os.waitpid(child, 0)[1] == 0
"""


def test_greenlets_and_a_forked_child_have_their_own_spans(node, request):
    pytest.importorskip("gevent")
    command = [sys.executable, "-c", GREENLETS, node.endpoint]
    done = subprocess.run(command, cwd=request.config.rootpath, capture_output=True, text=True, timeout=100)
    assert done.returncode == 0, done.stderr


FORK = """
import os, sys
from paxoskv import sync
from tests.client.traces import Traces

traces = Traces()
slots = sync.Semaphore(sync.connect(sys.argv[1], timeout_s=60, tracer_provider=traces.provider), "slots", 2)
slots.acquire()
traces.take()
if not (child := os.fork()):
    with slots:
        os._exit(traces.take() != ["semaphore.acquire"])
assert os.waitpid(child, 0)[1] == 0
"""


def test_the_wait_of_a_forked_child_has_a_span_although_its_parent_has_acquired(node, request):
    command = [sys.executable, "-c", FORK, node.endpoint]
    done = subprocess.run(command, cwd=request.config.rootpath, capture_output=True, text=True, timeout=100)
    assert done.returncode == 0, done.stderr
