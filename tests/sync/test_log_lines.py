"""The blocking client's lines about locks come from other threads than its loop's, so a handler may use the client."""

import logging
import subprocess
import sys
import threading
from contextlib import suppress
from importlib.util import find_spec

import pytest

from paxoskv import LeaseLost, sync


class StoringHandler(logging.Handler):
    def __init__(self, kv):
        super().__init__()
        self.kv, self.lines, self.has_lines = kv, [], threading.Semaphore(0)

    def emit(self, record):
        self.kv.append("log", record.getMessage())
        self.lines.append((record.getMessage(), threading.current_thread()))
        self.has_lines.release()


@pytest.fixture
def handler(kv):
    logger, handler = logging.getLogger("paxoskv"), StoringHandler(kv)
    logger.addHandler(handler)
    yield handler
    logger.removeHandler(handler)


@pytest.mark.core
def test_the_callers_thread_writes_the_debug_lines(kv, handler, caplog):
    caplog.set_level(logging.DEBUG, "paxoskv")
    with sync.Lock(kv, "name"):
        assert len(handler.lines) == 1
    election = sync.Election(kv, "name")
    election.campaign()
    election.resign()
    assert sync.PeriodicJob(kv, "name", 3600).run(lambda: None)
    sync.Queue(kv, "name").put("item")
    with sync.Queue(kv, "name").claim():
        pass
    assert [line.partition(" is ")[2].split()[0] for line, _ in handler.lines] == ["acquired", "released"] * 4
    assert {thread for _, thread in handler.lines} == {threading.current_thread()}


@pytest.mark.core
def test_a_handler_can_store_the_warnings(kv, handler):
    lock = sync.Lock(kv, "name", timeout_s=0)
    with suppress(LeaseLost), sync.Lock(kv, "name") as first:
        waiting = threading.Thread(target=lambda: (lock.acquire(), lock.release()))
        waiting.start()
        assert handler.has_lines.acquire(timeout=60)
        kv.delete(first.key)
        assert handler.has_lines.acquire(timeout=60)
        assert first.lost.is_set()
    waiting.join()
    assert b"timeout_s=0" in kv.get("log").value
    assert b"the lock 'name' was lost" in kv.get("log").value


def run(node, program):
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", program, node.endpoint]
    return subprocess.run(command, capture_output=True, text=True, timeout=120, check=True)


MANY_LOSSES = """
import sys, paxoskv
kv = paxoskv.sync.connect(sys.argv[1], timeout_s=60)
locks = [paxoskv.sync.Lock(kv, f"locks/{number}", ttl_s=600) for number in range(100)]
for lock in [*locks, kept := paxoskv.sync.Lock(kv, "kept", ttl_s=600)]:
    lock.acquire()
kv.delete_range("locks/", with_locks=True)
assert all(lock.lost.wait(60) for lock in locks)
"""


@pytest.mark.core
def test_a_program_that_exits_at_a_loss_still_logs_it_and_the_exit_is_no_loss(node):
    lines = run(node, MANY_LOSSES).stderr.splitlines()
    assert sorted(line.split("'")[1] for line in lines) == sorted(f"locks/{number}" for number in range(100))


FORK = """
import os, sys, paxoskv
from paxoskv.recipes import locks
locks.SELF_WAIT_S = 0.01
kv = paxoskv.sync.connect(sys.argv[1], timeout_s=60)
with paxoskv.sync.Lock(kv, "name", ttl_s=600):
    if not os.fork():
        try:
            paxoskv.sync.Lock(kv, "name").acquire(timeout_s=0.5)
        except TimeoutError:
            print("waited", flush=True)
        os._exit(0)
    os.wait()
"""


@pytest.mark.core
def test_a_forked_child_is_not_told_that_it_holds_the_lock_of_its_parent(node):
    ran = run(node, FORK)
    assert (ran.stdout, ran.stderr) == ("waited\n", "")


STORING = """
import faulthandler, logging, sys, threading, time, paxoskv
faulthandler.dump_traceback_later(60, exit=True)
kv = paxoskv.sync.connect(sys.argv[1], timeout_s=60)
is_writing = threading.Event()

class Storing(logging.Handler):
    def emit(self, record):
        is_writing.set()
        wait()
        kv.append("log", record.getMessage())

logging.getLogger("paxoskv").addHandler(Storing())
(lock := paxoskv.sync.Lock(kv, "name", ttl_s=600)).acquire()
"""

BESIDE_A_JOB = """
job = paxoskv.sync.PeriodicJob(kv, "name", 3600, ttl_s=600)
has_stopped = threading.Event()
wait = has_stopped.wait

def work():
    kv.delete(lock.key)
    is_writing.wait()
    kv.delete(job.key)
    job.lost.wait()
    has_stopped.set()

try:
    job.run(work)
except paxoskv.LeaseLost:
    pass
"""

AT_THE_EXIT = """
logging._handlerList.clear()  # Otherwise `logging` itself waits for a handler that has begun.

def wait():
    while not kv._aio._state.keeper.is_closed:
        time.sleep(0.01)

kv.delete(lock.key)
lock.lost.wait()
"""


@pytest.mark.core
def test_the_loop_does_not_wait_for_a_handler_that_is_storing_a_warning(node, kv):
    assert run(node, STORING + BESIDE_A_JOB).stderr == ""
    assert b"the lock 'name' was lost" in kv.get("log").value
    assert b"the job 'name' is told to stop" in kv.get("log").value


@pytest.mark.core
def test_a_handler_can_store_a_warning_during_the_exit(node, kv):
    assert run(node, STORING + AT_THE_EXIT).stderr == ""
    assert b"the lock 'name' was lost" in kv.get("log").value


EVENTLET = """
import asyncio, eventlet
eventlet.monkey_patch()
import logging, sys, paxoskv
handler = logging.Handler()
handler.emit = lambda record: print(asyncio._get_running_loop())
logging.getLogger("paxoskv").addHandler(handler)
with paxoskv.sync.connect(sys.argv[1], timeout_s=60) as kv:
    (lock := paxoskv.sync.Lock(kv, "name", ttl_s=600)).acquire()
    kv.delete(lock.key)
    lock.lost.wait()
"""


def test_under_eventlet_a_handler_does_not_see_the_loop_for_which_django_would_refuse_it(node):
    if find_spec("eventlet") is None:  # Importing it here would make every later fork of this process warn.
        pytest.skip("eventlet is not installed")
    assert run(node, EVENTLET).stdout == "None\n"


class LockingHandler(logging.Handler):
    def __init__(self, kv):
        super().__init__()
        self.kv, self.lines = kv, []

    def emit(self, record):
        with sync.Lock(self.kv, "log file", timeout_s=0):
            self.lines.append(record.getMessage())

    def flush(self):
        with sync.Lock(self.kv, "log file", timeout_s=0):
            self.lines.append("flushed")


@pytest.mark.core
def test_the_lock_of_a_handler_gets_no_debug_lines(kv, caplog):
    caplog.set_level(logging.DEBUG)
    handler = LockingHandler(kv)
    logging.getLogger().addHandler(handler)
    try:
        with sync.Lock(kv, "name"):
            handler.flush()
    finally:
        logging.getLogger().removeHandler(handler)
        handler.flush = list  # `logging` would call it at the exit, with a closed client.
    assert [line.split(" after")[0] for line in handler.lines] == [
        "the lock 'name' is acquired",
        "flushed",
        "the lock 'name' is released",
    ]
