"""Real threads can log beside the greenlets of gevent and eventlet."""

from __future__ import annotations

import subprocess
import sys

import pytest

from paxoskv import sync
from tests.sync.greenlets import patching

pytestmark = pytest.mark.parametrize("library", ["gevent", "eventlet"])

PROGRAM = """
import logging.config, os, sys, threading, time, paxoskv
from paxoskv.client_process.safe_logging import _shared, share_log_locks
from paxoskv.client_process.safe_logging import Log
from paxoskv.client_process.native_threads import start_real_thread

green = sys.modules[sys.argv[2]]
halves = []
time.sleep(0.001)  # This creates the hub. Two threads that import its modules at once can deadlock.

class Slow(logging.Handler):
    '''Lets others run in the middle of a record, as a handler with a slow socket does.'''

    def emit(self, record):
        halves.append(record.msg)
        time.sleep(0.001)
        with self.lock:  # as in the `flush` of a `StreamHandler`
            halves.append(record.msg)

def until(condition):
    while not condition():
        time.sleep(0.001)

def in_real_thread(function):
    ended = []
    start_real_thread(lambda: ended.append(function()))
    return lambda: until(lambda: ended)

def logger_with_handler():
    log = logging.getLogger("app")
    log.addHandler(Slow())
    return log

def in_greenlets(log, who, records):
    def write(number):
        for record in range(records):
            log.warning((who, number, record))
        ended.append(number)

    ended = []
    for number in range(4):
        green.spawn(write, number)
    return lambda: until(lambda: len(ended) == 4)

def report():
    print(len(set(halves)), "whole" if halves[::2] == halves[1::2] else "mixed")
"""


def run(library, program, endpoint=""):
    command = [sys.executable, "-c", patching(library) + PROGRAM + program, endpoint, library]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


JOB = """
jobs = paxoskv.sync.Scheduler(paxoskv.sync.connect(sys.argv[1], timeout_s=60), stop_timeout_s=60)
log = logger_with_handler()
steps = []

def write_in_both_threads(step):
    steps.append(step)
    in_greenlets(log, ("job", step), 10)()
    until(lambda: ("served", step) in steps)

@jobs.job("name", cron="@yearly", ttl_s=60, real_thread=True)
def work():
    write_in_both_threads("old handler")
    log.handlers = [Slow()]
    write_in_both_threads("new handler")
    steps.append("the module's lock")
    while "exit" not in steps:
        logging.getLogger("app")

jobs.start()
for step in "old handler", "new handler":
    until(lambda: step in steps)
    in_greenlets(log, ("request", step), 10)()
    steps.append(("served", step))
until(lambda: "the module's lock" in steps)
sys.setswitchinterval(1e-5)
for _ in range(5000):
    logging.getLogger("app")
steps.append("exit")
assert jobs.stop()
report()
"""


def test_a_job_with_a_real_thread_and_requests_take_turns_at_a_handler(node, kv, library):
    job = sync.PeriodicJob(kv, "name", cron="@yearly")
    job.reset()
    assert (run(library, JOB, node.endpoint), job.is_done(job.period)) == ("160 whole\n", True)


LOCKS = """
log = logger_with_handler()
(handler,) = log.handlers
green_lock = handler.lock
logging.config.dictConfig({"version": 1, "disable_existing_loggers": False})  # as Django does

# The lock is replaced while one greenlet holds it and others wait.
handler.acquire()
earlier = in_greenlets(log, "earlier", 3)
time.sleep(0.001)
in_real_thread(lambda: Log("paxoskv").warning("the loop's thread warns"))()
assert handler.lock is not green_lock
later = in_greenlets(log, "later", 3)
time.sleep(0.001)
assert not halves
handler.release()
earlier(), later()

shared = handler.lock
in_real_thread(share_log_locks)()
assert handler.lock is shared, "it is replaced only once"

steps = []

def hold():
    with handler.lock:
        steps.append("held")
        until(lambda: "let go" in steps)

released = in_real_thread(hold)
until(lambda: steps)
assert not handler.lock.acquire(blocking=False)
assert not handler.lock.acquire(timeout=0.01)
with green.Timeout(0.01, False):  # Its timer can fire only if the hub runs during the wait.
    log.warning("never written")

if green.__name__ == "gevent":  # It misses the exit of a first child that ends before its `fork` returns.
    green.get_hub().loop.install_sigchld()
if (child := os.fork()) == 0:
    log.warning("a child does not wait for its parent's thread")
    os._exit(0)
assert os.waitpid(child, 0)[1] == 0

def on_signal(*_):
    steps.append("let go")
    with handler.lock:
        steps.append("entered in the hub")

waiting = in_greenlets(log, "waiting", 1)
time.sleep(0.001)
if green.__name__ == "gevent":  # A signal handler runs in the hub if all greenlets wait.
    green.get_hub().loop.run_callback(on_signal)
else:
    green.hubs.get_hub().schedule_call_global(0, on_signal)
released(), waiting()
assert "entered in the hub" in steps
in_greenlets(log, "last", 1)()

# A lock that nobody contends for skips the green one. That makes up for the time that the real one takes.
with (unused := Slow()).lock:
    assert not unused.lock._green._is_owned()

# The lock is replaced between a release and the turn of the next waiter.
log.handlers = [handler := Slow()]
handler.lock = threading.RLock()
with handler.lock:
    earlier = in_greenlets(log, "between", 1)
    time.sleep(0.001)
handler.lock = _shared(handler.lock)
log.warning("after the waiters")
earlier()
report()
"""


def test_a_lock_outlasts_its_replacement_a_timeout_a_fork_and_a_signal(library):
    assert run(library, LOCKS) == "37 whole\n"


UNUSUAL = """
import gc

class Notifying(logging.Handler):
    def __init__(self):
        super().__init__()
        self.records, self.arrived = [], threading.Condition(self.lock)

    def emit(self, record):
        self.records.append(record.msg)
        self.arrived.notify_all()

    def take(self):
        with self.lock, self.arrived:
            self.arrived.wait_for(lambda: self.records)
            taken.append(self.records.pop())

class ReadOnly(Slow):
    lock = property(lambda self, lock=threading.RLock(): lock)
    def createLock(self): pass

class OfGevent(Slow):
    def createLock(self):
        self.lock = green.lock.RLock() if green.__name__ == "gevent" else threading.Semaphore(2)

class Elsewhere(Notifying):
    def __init__(self):
        super().__init__()
        Elsewhere.arrived = vars(self).pop("arrived")

frozen = Notifying()
gc.freeze()
unusual = [frozen, Notifying(), Elsewhere(), ReadOnly(), OfGevent()]
locks, usual, taken = [handler.lock for handler in unusual], Slow(), []
green_lock = usual.lock
sys.stderr = sys.stdout
for _ in range(2):
    in_real_thread(share_log_locks)()
sys.stderr = sys.__stderr__
assert [handler.lock for handler in unusual] == locks
assert usual.lock is not green_lock

log = logging.getLogger("app")
log.handlers = [Notifying(), *unusual]
for handler in log.handlers[:4]:
    green.spawn(handler.take)
time.sleep(0.001)
log.warning("record")
until(lambda: len(taken) == 4)
print(len(halves))
"""


def test_handlers_with_a_condition_or_a_lock_of_their_own_go_on_working(library):
    assert run(library, UNUSUAL) == "4\n"


FAILING = """
import asyncio
from paxoskv.client_process.native_threads import in_thread

def work():
    Log("app").warning("record")
    report()

async def main():
    await in_thread(work, lambda run: in_real_thread(run)())

logger_with_handler()
del logging._at_fork_reinit_lock_weakset
asyncio.run(main())
"""


def test_work_runs_and_logs_although_the_locks_cannot_be_found(library):
    assert run(library, FAILING) == "1 whole\n"
