"""Work that outlasts its client, with real threads and exits. `tests/recipes` has the rules for each recipe."""

from __future__ import annotations

import gc
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from paxoskv import LeaseLost, Unavailable, sync
from paxoskv.client.renewal import leases_in_use
from tests.support import wait_for


@pytest.mark.parametrize("kind", ["block", "run"])
def test_the_thread_of_the_last_client_stays_until_the_work_has_released_its_lock(node, monkeypatch, kind):
    monkeypatch.setattr(leases_in_use, "GIVE_UP_S", 60)  # A busy machine must not leave the lease to expire.
    works, may_end, before = threading.Event(), threading.Event(), set(threading.enumerate())

    def work() -> None:
        works.set()
        may_end.wait()

    def block() -> None:
        with sync.Lock(kv, "name", ttl_s=600):
            work()

    with ThreadPoolExecutor() as pool:
        with sync.connect(node.endpoint, timeout_s=60) as kv:
            job = sync.PeriodicJob(kv, "name", cron="@yearly", ttl_s=600)
            working = pool.submit(block) if kind == "block" else pool.submit(job.run, work)
            works.wait(60)
        leases = node.store.machine.leases
        may_end.set()
    assert (leases, node.store.machine.leases) == (1, 0)
    assert type(working.exception()) is (LeaseLost if kind == "block" else Unavailable)
    wait_for(lambda: set(threading.enumerate()) <= before)


def test_the_thread_does_not_stay_for_a_block_that_can_never_end(node):
    before = set(threading.enumerate())
    with sync.connect(node.endpoint, timeout_s=60) as kv:
        lock = sync.Lock(kv, "name", ttl_s=600).__enter__()
    assert set(threading.enumerate()) - before
    del lock
    gc.collect()
    wait_for(lambda: set(threading.enumerate()) <= before)


START = """
import asyncio, os, sys, threading
import paxoskv
from paxoskv import sync
from paxoskv.client.renewal import leases_in_use

leases_in_use.GIVE_UP_S = 60  # A busy machine must not leave a lease to expire.
endpoint, works = sys.argv[1].replace("127.0.0.1", "localhost"), threading.Event()

def hang():
    works.set()
    threading.Event().wait()

def lead_beside():
    kv = sync.connect(endpoint, timeout_s=60)
    election = sync.Election(kv, "name", ttl_s=600)
    threading.Thread(target=election.lead, args=(hang,), daemon=True).start()
    works.wait()
    return kv, election

async def schedule():
    async with paxoskv.connect(endpoint, timeout_s=60) as kv:
        jobs = paxoskv.Scheduler(kv, stop_timeout_s=0)
        jobs.job("name", cron="@yearly", ttl_s=600)(hang)
        await jobs["name"].reset()
        await jobs.start()
        await asyncio.to_thread(works.wait)

async def leave_a_task():
    async def work():
        works.set()
        await asyncio.Event().wait()
    async with paxoskv.connect(endpoint, timeout_s=60) as kv:
        async def block():
            async with paxoskv.Lock(kv, "name", ttl_s=600):
                await work()
        task = asyncio.create_task(block())
        await asyncio.to_thread(works.wait)
    report()

def fork():
    if not (child := os.fork()):
        sys.exit()
    os.waitpid(child, 0)

def report():
    def count():
        with sync.connect(endpoint, timeout_s=60) as other:
            print(len(list(other.leases())))
    (thread := threading.Thread(target=count)).start()
    thread.join()
"""
GEVENT = "import gevent.monkey; gevent.monkey.patch_all()"

PROGRAMS = {
    "a daemon thread leads after the close": ("", "lead_beside()[0].close(); report()"),
    "a daemon thread leads after close_all": ("", "lead_beside(); sync.close_all(); report()"),
    "a daemon thread leads after resigning": ("", "lead_beside()[1].resign(); report()"),
    "a forked child exits first": ("", "lead_beside()[0].close(); fork(); report()"),
    "a greenlet leads after the close": (GEVENT, "lead_beside()[0].close(); report()"),
    "the thread of a job outlasts its event loop": ("", "asyncio.run(schedule()); report()"),
    "the event loop cancels a block": ("", "asyncio.run(leave_a_task())"),
}


@pytest.mark.parametrize("name", PROGRAMS)
def test_the_exit_frees_what_was_left_to_work(node, name: str) -> None:
    patch, program = PROGRAMS[name]
    if patch:
        pytest.importorskip("gevent")
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", patch + START + program, node.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    complaints = [line for line in done.stderr.splitlines() if "is told to stop" not in line]
    assert (done.returncode, done.stdout, complaints, node.store.machine.leases) == (0, "1\n", [], 0)
