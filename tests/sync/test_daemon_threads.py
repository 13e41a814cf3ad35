"""The exit of a program closes its clients, and wakes only the daemon threads that wait for a loss."""

import subprocess
import sys
from importlib.util import find_spec
from subprocess import PIPE

import pytest

from paxoskv import sync
from tests.client.fake import FakeNode

START = """
import asyncio, atexit, dataclasses, os, sys, threading, time
from paxoskv import Unavailable, sync
from paxoskv.client_process import hooks as host
from paxoskv.sync import daemon_thread_exit as parking, facade

parking.OVERDUE_S = 600  # A busy machine must not end the parking.

def connect():
    return sync.connect(sys.argv[1], timeout_s=60).open()

def say(text):
    os.write(1, f"{text}\\n".encode())

def start(work, *, daemon=True):
    def run():
        try:
            work()
        finally:
            say(f"{work.__name__} has ended")
    thread = threading.Thread(target=run, daemon=daemon)
    thread.start()
    return thread

def until_in_requests(holders):
    while len(parking.LISTENERS.holders()) < holders:
        time.sleep(0.001)

def slow_request(held):
    '''Make a request that succeeds after the exit has begun.'''
    facade.blocking(asyncio.Event.wait)(held.lost)

def linger():
    '''Give threads that the closing has woken the time to show it. This hook runs after that of an open client.'''
    host.after_exit_handlers(lambda: time.sleep(0.2))
"""

WAITS = """
@dataclasses.dataclass
class Config:
    size: int = 1

kv, other = connect(), connect()
sync.Lock(other, "taken").acquire()
sync.Election(other, "led").campaign()
ready = threading.Semaphore(0)

def forever(call):
    ready.release()
    while True:
        call()
        time.sleep(0.001)

def wait(call, *args):
    ready.release()
    call(*args)

def watch(): wait(list, kv.watch("k"))
def batches(): wait(list, kv.watch("k").batches())
def typed_watch(): wait(list, kv.typed(int).watch("k"))
def observe(): wait(list, kv.observe("k"))
def observe_range(): wait(list, kv.observe_range("k"))
def get(): forever(lambda: kv.get("k"))
def scan(): forever(lambda: list(kv.scan("taken")))
def lock(): wait(sync.Lock(kv, "taken").acquire)
def barrier(): wait(sync.Barrier(kv, "barrier", 2).enter)
def queue(): wait(sync.Queue(kv, "queue").get)
def claim(): wait(sync.Queue(kv, "queue").claim().__enter__)
def leaders(): wait(list, sync.Election(kv, "led").observe())
def settings_change(): wait(sync.Settings(kv, "config/", Config).open().changed)
def settings_read():
    settings = sync.Settings(kv, "config/", Config).open()
    forever(lambda: settings.current)
def lost_lease():
    with kv.lease(600) as lease: wait(lease.lost.wait)
def checked_lock():
    with sync.Lock(kv, "free") as held: forever(held.check)
def cache_changes():
    with sync.Cache(kv, "k") as cache: wait(list, cache.changes())
def cache_get():
    with sync.Cache(kv, "k") as cache: forever(lambda: cache.get("k"))
def cache_contains():
    with sync.Cache(kv, "k") as cache: forever(lambda: "k" in cache)
def partitioner():
    with sync.Partitioner(kv, "parts", ["a"]) as member:
        member.share()
        wait(member.changed)

works = [
    watch, batches, typed_watch, observe, observe_range, get, scan, lock, barrier, queue, claim, leaders,
    settings_change, settings_read, lost_lease, checked_lock, cache_changes, cache_get, cache_contains, partitioner,
]
for work in works:
    start(work)
for work in works:
    assert ready.acquire(timeout=60)
linger()
sys.exit(7)
"""

EVENTLET = """
import contextlib, io
with contextlib.redirect_stderr(io.StringIO()):  # eventlet prints complaints of its own while it patches.
    import eventlet
    eventlet.monkey_patch()
"""
PATCHES = {
    "threads": "",
    "gevent": "from gevent import monkey; monkey.patch_all()",
    "eventlet": EVENTLET,
}


def run(node: FakeNode, program: str, patch: str = "") -> tuple[int, str, str]:
    """Return the exit code, the output and the errors of a program."""
    command = [sys.executable, "-c", patch + START + program, node.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=100, check=False)
    return done.returncode, done.stdout, done.stderr


@pytest.mark.parametrize("kind", ["threads", "gevent", pytest.param("eventlet", marks=pytest.mark.long)])
def test_no_call_returns_to_a_daemon_thread(node, kind):
    if kind != "threads" and find_spec(kind) is None:
        pytest.skip(f"{kind} is not installed")
    assert run(node, WAITS, PATCHES[kind]) == (7, "", "")
    assert node.received("revoke"), "the exit has closed the clients"


FOLLOWING = """
def main(daemon=True):
    global kv, thread
    kv = connect()
    events = iter(kv.watch("k"))
    def follow():
        try:
            list(events)
        except (Unavailable, RuntimeError):  # The second is for a call that begins after the closing.
            say("woken")
    thread = start(follow, daemon=daemon)
"""
WAKING = {
    "close in an exit handler": "main(); atexit.register(lambda: (kv.close(), thread.join()))",
    "close_all": "main(); sync.close_all(); thread.join()",
}


@pytest.mark.parametrize("ending", WAKING.values(), ids=WAKING)
def test_an_explicit_close_raises_in_a_daemon_thread(node, ending):
    assert run(node, FOLLOWING + ending) == (0, "woken\nfollow has ended\n", "")


def test_the_exit_wakes_a_thread_that_python_has_yet_to_join(node):
    """A host that runs the exit handlers itself may have this order."""
    ending = "main(daemon=False); atexit._run_exitfuncs()"
    assert run(node, FOLLOWING + ending) == (0, "woken\nfollow has ended\n", "")


def test_a_host_that_waits_for_a_daemon_thread_after_the_closing_ends(node):
    ending = "parking.OVERDUE_S = 0.01; main(); atexit._run_exitfuncs(); thread.join()"
    assert run(node, FOLLOWING + ending) == (0, "woken\nfollow has ended\n", "")


LEADING = """
kv, leads, closed, stopped = connect(), threading.Event(), threading.Event(), threading.Event()
def stop():
    closed.wait()
    say("stopped")
    stopped.set()
    kv.delete("leader")
def lead():
    sync.Election(kv, "name").lead(leads.set, stop)
start(lead)
leads.wait()
host.after_exit_handlers(lambda: (closed.set(), stopped.wait(60), time.sleep(0.2)))
"""


def test_the_exit_ends_the_term_of_a_leader_in_a_daemon_thread_in_silence(node):
    assert run(node, LEADING) == (0, "stopped\n", "")


OVERRUNNING = """
kv, began = connect(), threading.Event()
jobs = sync.Scheduler(kv, stop_timeout_s=0.01)

@jobs.job("name", period_s=1)
def work():
    try:
        began.set()
        list(kv.watch("k"))
    finally:
        say("cleaned up")
        ended.set()

ended = threading.Event()
jobs.start()
began.wait()
host.after_exit_handlers(lambda: ended.wait(60))
"""


def test_the_exit_wakes_a_job_that_has_overrun_its_stop(node):
    code, output, errors = run(node, OVERRUNNING)
    assert (code, output) == (0, "cleaned up\n")
    assert "Traceback" not in errors


HOLDING = """
parking.GRACE_S = 600
kv, other = connect(), connect()
sync.Queue(kv, "queue").put("item")
ready, told, checked = threading.Semaphore(0), threading.Semaphore(0), threading.Event()

def hold(wait):
    assert not wait(0)
    ready.release()
    assert wait()
    told.release()
    checked.wait()

def lock():
    with sync.Lock(other, "lock", ttl_s=600) as held: hold(held.lost.wait)
def semaphore():
    with sync.Semaphore(kv, "semaphore", 2, ttl_s=600) as held: hold(held.lost.wait)
def reader():
    with sync.RWLock(kv, "rwlock", ttl_s=600).read() as held: hold(held.lost.wait)
def leader():
    election = sync.Election(kv, "election", ttl_s=600)
    election.lead(lambda: hold(election.lost.wait))
def job():
    periodic = sync.PeriodicJob(kv, "job", cron="@yearly", ttl_s=600)
    periodic.run(lambda: hold(periodic.lost.wait))
def claim():
    claimed = sync.Queue(kv, "queue", ttl_s=600).claim()
    with claimed: hold(claimed.lost.wait)
def partitioner():
    with sync.Partitioner(kv, "parts", ["a"], ttl_s=600) as member:
        member.share()
        hold(member.changed)
def writer():
    with kv.lease(600) as lease:
        hold(lease.lost.wait)
        kv.put("late", "x")
def repeater():
    with kv.lease(600) as lease:
        hold(lease.lost.wait)
        say(lease.lost.wait())
def poller():
    def wait(timeout_s=None):
        if timeout_s is None:  # The exit begins between two waits.
            slow_request(lease)
        return lease.lost.wait(0)
    with kv.lease(600) as lease: hold(wait)
def watchdog():
    hold(of_main.lost.wait)

def report():
    for work in works:
        told.acquire()
    time.sleep(0.2)  # An exit that does not wait gets the time to show it.
    say("told")
    input()
    checked.set()

of_main = sync.Lock(kv, "main", ttl_s=600)
of_main.acquire()
works = [lock, semaphore, reader, leader, job, claim, partitioner, writer, repeater, poller, watchdog]
for work in works:
    start(work)
for work in works:
    assert ready.acquire(timeout=60)
until_in_requests(len(works))
threading.Thread(target=report, daemon=True).start()
linger()
"""


@pytest.mark.parametrize("kind", ["threads", "gevent", pytest.param("eventlet", marks=pytest.mark.long)])
def test_the_exit_tells_every_holder_before_it_releases_anything(node, kv, kind):
    if kind != "threads" and find_spec(kind) is None:
        pytest.skip(f"{kind} is not installed")
    command = [sys.executable, "-c", PATCHES[kind] + START + HOLDING, node.endpoint]
    with subprocess.Popen(command, stdin=PIPE, stdout=PIPE, stderr=PIPE, text=True) as program:
        try:
            assert program.stdout.readline() == "told\n"
            assert len(list(kv.leases())) == 11
            assert program.communicate("\n", timeout=60) == ("watchdog has ended\n", "")
        finally:
            program.kill()
    assert (program.returncode, list(kv.leases())) == (0, [])
    job = sync.PeriodicJob(kv, "job", cron="@yearly")
    assert (sync.Queue(kv, "queue").size(), kv.get("late").entry, job.is_done(job.period)) == (1, None, False)


SLEEPING = """
kv, ready = connect(), threading.Event()
def hold():
    with kv.lease(600) as released:
        released.lost.wait(0)
    with kv.lease(600) as lease:
        lease.lost.wait(0)
        ready.set()
        if listens:
            lease.lost.wait()
        time.sleep(600)
start(hold)
ready.wait()
until_in_requests(int(listens))
of_main = sync.Lock(kv, "main")
of_main.acquire()
of_main.lost.wait(0)
"""


def test_the_exit_gives_up_on_a_holder_that_does_not_stop(node, kv):
    assert (run(node, "listens = True" + SLEEPING), list(kv.leases())) == ((0, "", ""), [])


def test_the_exit_does_not_wait_for_a_holder_that_sleeps_between_its_polls(node, kv):
    assert (run(node, "listens, parking.GRACE_S = False, 600" + SLEEPING), list(kv.leases())) == ((0, "", ""), [])


AWAITING_NEWS = """
parking.GRACE_S = 600
kv, ready = connect(), threading.Semaphore(0)
settings = sync.Settings(kv, "config/", dataclasses.make_dataclass("Config", [("size", int, 1)])).open()

def hold(wait):
    with kv.lease(600) as lease:
        lease.lost.wait(0)
        ready.release()
        wait()

for wait in kv.watch("k").next, iter(kv.watch("k")).__next__, kv.typed(int).watch("k").next, settings.changed:
    start(lambda: hold(wait))
    assert ready.acquire(timeout=60)
time.sleep(0.1)  # The last holder begins to wait.
"""


def test_the_exit_does_not_wait_for_a_holder_that_awaits_news_between_its_polls(node, kv):
    assert (run(node, AWAITING_NEWS), list(kv.leases())) == ((0, "", ""), [])


BETWEEN_WAITS = """
parking.GRACE_S = 600
kv, ready = connect(), threading.Semaphore(0)
sync.Queue(kv, "queue").put("item")

def until_exit(held):
    held.lost.wait(0)
    ready.release()
    slow_request(held)

def reporter():
    with sync.Lock(kv, "lock", ttl_s=600) as lock:
        until_exit(lock)
        kv.put("state", "running")
def checker():
    with kv.lease(600) as lease:
        until_exit(lease)
        try: lease.check()
        finally: say("failed")
def caller():
    with kv.lease(600) as lease:
        until_exit(lease)
        say(lease.lost.wait())
def refused():
    with kv.lease(600) as lease:
        until_exit(lease)
        sync.Lock(kv, "another").acquire()
def claim():
    claimed = sync.Queue(kv, "queue", ttl_s=600).claim()
    with claimed: until_exit(claimed)
def job():
    periodic = sync.PeriodicJob(kv, "job", cron="@yearly", ttl_s=600)
    periodic.run(lambda: until_exit(periodic))

atexit.register(kv.put, "state", "stopped")
for work in reporter, checker, caller, refused, claim, job:
    start(work)
    assert ready.acquire(timeout=60)
until_in_requests(6)
linger()
"""


def test_the_exit_lets_a_polling_holder_finish_its_request_but_begin_no_other(node, kv):
    assert run(node, BETWEEN_WAITS) == (0, "True\n", "")
    assert kv.get("state").value == b"stopped"
    job = sync.PeriodicJob(kv, "job", cron="@yearly")
    assert (sync.Queue(kv, "queue").size(), job.is_done(job.period), list(kv.leases())) == (1, False, [])


TIMING_OUT = """
from paxoskv.sync import client, loop_thread, store
parking.GRACE_S = loop_thread.GRACE_S = 600
kv, began, wait, tell = connect(), asyncio.Event(), store._wait, client._tell_holders

async def time_out_at_exit(lost, timeout_s):
    await began.wait()
    return await wait(lost, timeout_s)
async def tell_late(*args):
    began.set()
    await asyncio.sleep(0.1)  # The first wait gets the time to end.
    await tell(*args)
store._wait, client._tell_holders = time_out_at_exit, tell_late

def hold():
    with kv.lease(600) as lease:
        say(lease.lost.wait(0))
start(hold)
until_in_requests(1)
"""


def test_a_wait_that_times_out_just_as_the_exit_begins_reports_the_loss(node):
    assert run(node, TIMING_OUT) == (0, "True\n", "")


SIGNALLING = """
import signal
parking.GRACE_S = 600
ready = threading.Event()
def stop(*_):
    raise %s
signal.signal(signal.SIGTERM, stop)
kv = connect()
lock = sync.Lock(kv, "lock", ttl_s=600)
lock.acquire()
def watchdog():
    lock.lost.wait(0)
    ready.set()
    lock.lost.wait()
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(0.3)  # An exit that no longer waits gets the time to show it.
start(watchdog)
ready.wait()
until_in_requests(1)
"""


@pytest.mark.parametrize("error", ["SystemExit", "KeyboardInterrupt"])
def test_the_exit_releases_the_lock_of_a_holder_that_answers_with_a_signal(node, kv, error):
    assert (run(node, SIGNALLING % error), list(kv.leases())) == ((0, "watchdog has ended\n", ""), [])


UNHASHABLE = """
import gevent
kv, ready = connect(), threading.Event()
class Actor(gevent.Greenlet):
    __hash__ = None
    def _run(self):
        with kv.lease(600) as lease:
            ready.set()
            say(lease.lost.wait())
Actor.spawn()
ready.wait()
"""


@pytest.mark.skipif(find_spec("gevent") is None, reason="gevent is not installed")
def test_a_greenlet_without_a_hash_can_wait_for_a_loss(node):
    assert run(node, UNHASHABLE, PATCHES["gevent"]) == (0, "True\n", "")


CONSUMING = """
parking.GRACE_S = 600
kv, ready = connect(), threading.Event()
queue = sync.Queue(kv, "queue")
def hold():
    with kv.lease(600) as lease:
        lease.lost.wait(0)
        ready.set()
        say(lease.lost.wait())
        input()
        time.sleep(0.3)  # A consumer that takes the item gets the time to show it.
start(hold)
start(%s)
ready.wait()
until_in_requests(1)
time.sleep(0.3)  # The consumer begins to wait.
"""


@pytest.mark.parametrize("consumer", ["queue.get", "queue.claim().__enter__"])
def test_a_waiting_consumer_takes_no_item_while_the_exit_waits_for_a_holder(node, kv, consumer):
    queue = sync.Queue(kv, "queue")
    command = [sys.executable, "-c", START + CONSUMING % consumer, node.endpoint]
    with subprocess.Popen(command, stdin=PIPE, stdout=PIPE, stderr=PIPE, text=True) as program:
        try:
            assert program.stdout.readline() == "True\n"
            queue.put("item")
            assert program.communicate("\n", timeout=60) == ("", "")
        finally:
            program.kill()
    with queue.claim(0) as item:
        assert (item.value, item.attempts) == (b"item", 1)


CLOSING = """
kv, began = connect(), threading.Event()
job = sync.PeriodicJob(kv, "job", cron="@yearly")
start(lambda: job.run(lambda: (began.set(), time.sleep(600))))
began.wait()
kv.close()
"""


def test_an_explicit_close_logs_that_a_running_job_is_told_to_stop(node):
    assert "the job 'job' is told to stop" in run(node, CLOSING)[2]
