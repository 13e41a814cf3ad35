"""A process that ends in good order lets its running job end first."""

from __future__ import annotations

import subprocess
import sys

import pytest

from paxoskv import sync

PROGRAM = """
import os, signal, sys, threading, time, paxoskv

kv = paxoskv.sync.connect(sys.argv[1], timeout_s=60)
jobs = paxoskv.sync.Scheduler(kv, stop_timeout_s=60)
begun = threading.Event()
act = begun.set

@jobs.job("name", cron="@yearly", ttl_s=60)
def work():
    act()
    time.sleep(0.3)
    print(kv.guarded(jobs["name"].guard).incr("runs").value)

job = jobs["name"]
"""
THREAD = "threading.Thread(target=job.run_forever, args=[work], daemon=True).start()"
SIGTERM = "act = lambda: os.kill(os.getpid(), signal.SIGTERM)"
ENDS = {
    "exit": "jobs.start(); begun.wait()",
    "exit beside run_forever": f"{THREAD}; begun.wait()",
    "close_all": "jobs.start(); begun.wait(); paxoskv.sync.close_all(); os._exit(0)",
    "the client's block": "with kv: jobs.start(); begun.wait()",
    "SIGTERM in the foreground": f"{SIGTERM}; jobs.run_forever()",
    "a handler that stops": f"{SIGTERM}; signal.signal(15, lambda *_: job.stop()); job.run_forever(work)",
    "a child": "jobs.start(); begun.wait()\nif os.fork(): os.wait()\nelse: jobs.start(); jobs.stop(); os._exit(0)",
}


def run(node, end):
    command = [sys.executable, "-u", "-W", "ignore::DeprecationWarning", "-c", PROGRAM + end, node.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    return done.returncode, done.stdout, done.stderr


@pytest.fixture
def job(kv):
    job = sync.PeriodicJob(kv, "name", cron="@yearly")
    job.reset()
    return job


@pytest.mark.parametrize("end", ENDS.values(), ids=ENDS)
def test_a_running_job_ends_and_is_recorded(node, job, end):
    assert run(node, end) == (0, "1\n", "")
    assert (job.is_done(job.period), job.contenders()) == (True, [])


ASYNCIO = """
import asyncio

async def main():
    jobs = paxoskv.Scheduler(await paxoskv.connect(sys.argv[1], timeout_s=60).open())
    jobs.job("name", cron="@yearly", ttl_s=60)(lambda: (begun.set(), {}))
    {}

asyncio.run(main())
"""


@pytest.mark.parametrize(
    ("work", "end", "is_done"),
    [
        ("os.kill(os.getpid(), 15), time.sleep(0.3)", "await jobs.run_forever()", True),
        ("time.sleep(999)", "await jobs.start(); await asyncio.to_thread(begun.wait)", False),
    ],
)
def test_asyncio_waits_for_a_thread_after_sigterm_but_not_at_the_end_of_its_loop(node, job, work, end, is_done):
    assert (run(node, ASYNCIO.format(work, end))[0], job.is_done(job.period)) == (0, is_done)


def test_a_hung_job_is_logged_and_does_not_keep_its_process(node, job):
    end = "act = lambda: (begun.set(), time.sleep(999)); jobs.start(); begun.wait(); print(jobs.stop(0))"
    logged = "the job 'name' is told to stop: the run was cut off 0 s after its schedule stopped\n"
    assert run(node, end) == (0, "False\n", logged)
    assert (job.is_done(job.period), job.contenders()) == (False, [])


@pytest.mark.parametrize("call", ["run", "run_forever"])
@pytest.mark.parametrize("interrupt", [KeyboardInterrupt, SystemExit])
def test_an_interrupt_of_the_main_thread_leaves_the_period_open(job, call, interrupt):
    def work():
        raise interrupt

    with pytest.raises(interrupt):
        getattr(job, call)(work)
    assert (job.contenders(), job.run(list)) == ([], True)
