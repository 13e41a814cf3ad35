"""A process that ends in good order lets its running job end first."""

from __future__ import annotations

import subprocess
import sys
from importlib.util import find_spec

import pytest

from paxoskv import sync
from tests.sync.greenlets import patching

PROGRAM = """
import os, signal, sys, threading, time, paxoskv

kv = paxoskv.sync.connect(sys.argv[1], timeout_s=60)
jobs = paxoskv.sync.Scheduler(kv, stop_timeout_s=60)
paxoskv.sync.work_threads.BLOCKED_S = 600  # A busy machine must not cause a warning.
begun = threading.Event()
act = begun.set

@jobs.job("name", cron="@yearly", ttl_s=60, real_thread="REAL_THREAD" in globals())
def work():
    act()
    time.sleep(0.3)
    print(kv.guarded(jobs["name"].guard).incr("runs").value)

job = jobs["name"]
"""
THREAD = "threading.Thread(target=job.run_forever, args=[work], daemon=True).start()"
SIGTERM = "act = lambda: os.kill(os.getpid(), signal.SIGTERM)"
POOL = """
from concurrent import futures
def act():
    begun.set()
    time.sleep(0.3)
    for kind in futures.ThreadPoolExecutor, futures.ProcessPoolExecutor:
        with kind(1) as pool:
            pool.submit(list).result()
"""
IN_POOL = "import concurrent.futures as f; f.ThreadPoolExecutor().submit"
TERMINATES = """
import subprocess
def act():
    with subprocess.Popen(["sleep", "60"], preexec_fn=os.setsid) as process:
        process.terminate()
    assert process.returncode == -signal.SIGTERM
    os.kill(os.getpid(), signal.SIGTERM)
"""
ENDS = {
    "exit beside run_forever": f"{THREAD}; begun.wait()",
    "exit while the work imports pools": POOL + "jobs.start(); begun.wait()",
    "a pool outlasts the main thread": f"jobs.start(); {IN_POOL}(lambda: begun.wait(60) or print('no run'))",
    "a thread outlasts the main one": "jobs.start(); threading.Thread(target=begun.wait, args=[60]).start()",
    "SIGTERM after the work has terminated a command": TERMINATES + "jobs.run_forever()",
    "close_all": "jobs.start(); begun.wait(); paxoskv.sync.close_all(); os._exit(0)",
    "the client's block": "with kv: jobs.start(); begun.wait()",
    "a handler that stops": f"{SIGTERM}; signal.signal(15, lambda *_: job.stop()); job.run_forever(work)",
    "a child that stops": f"{THREAD}; begun.wait()\nif os.fork(): os.wait()\nelse: assert job.stop(1); os._exit(0)",
    "a child": "jobs.start(); begun.wait()\nif os.fork(): os.wait()\nelse: jobs.start(); jobs.stop(); os._exit(0)",
}


def run(node, end, start=""):
    command = [sys.executable, "-u", "-W", "ignore::DeprecationWarning", "-c", start + PROGRAM + end, node.endpoint]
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


def test_asyncio_waits_for_a_thread_after_sigterm_on_uvloop(node, job):
    pytest.importorskip("uvloop")
    program = ASYNCIO.format("os.kill(os.getpid(), 15), time.sleep(0.3)", "await jobs.run_forever()")
    code, _, errors = run(node, program.replace("asyncio.run(", "uvloop.run("), start="import uvloop")
    assert (code, errors, job.is_done(job.period)) == (0, "", True)


def test_a_job_that_was_run_by_hand_has_its_guard_in_its_schedule(node, job):
    end = "job.run(work); job.reset(); begun.clear(); jobs.start(); begun.wait()"
    assert run(node, end) == (0, "1\n2\n", "")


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


DROPPED = """
def ready():
    jobs = paxoskv.sync.Scheduler(paxoskv.sync.connect(sys.argv[1], timeout_s=60))
    jobs.job("often", 0.5)(runs.release)
    jobs.start()

runs = threading.Semaphore(0)
ready()
gc.collect()
print(all(runs.acquire(timeout=20) for _ in range(6)))
"""


def test_a_scheduler_goes_on_when_no_variable_refers_to_it_or_its_client(node):
    assert run(node, DROPPED, start="import gc") == (0, "True\n", "")


@pytest.mark.parametrize(
    ("work", "is_done"),
    [("signal.raise_signal(15)", False), ("signal.raise_signal(2)", False), ("(job.stop(), sys.exit())", True)],
)
def test_a_signal_that_hits_a_greenlet_ends_the_process_and_is_no_success(node, job, work, is_done):
    pytest.importorskip("gevent")
    handlers = "signal.signal(15, lambda *_: sys.exit(0)); signal.signal(2, signal.default_int_handler)"
    end = f"{handlers}; gevent.spawn(job.run_forever, lambda: {work}).join(10); print('goes on')"
    _, output, _ = run(node, end, start="import gevent.monkey; gevent.monkey.patch_all()")
    assert (output, job.is_done(job.period)) == ("goes on\n" * is_done, is_done)


@pytest.mark.parametrize(("module", "patch"), [("gevent.monkey", "patch_all"), ("eventlet", "monkey_patch")])
def test_a_signal_that_hits_a_greenlet_of_the_scheduler_ends_the_process_and_is_no_success(node, job, module, patch):
    if find_spec(module.partition(".")[0]) is None:
        pytest.skip(f"{module} is not installed")
    handler = "signal.signal(15, lambda *_: sys.exit(7)); act = lambda: signal.raise_signal(15)"
    end = f"{handler}; jobs.start(); threading.Event().wait(60)"
    code, output, _ = run(node, end, start=f"import {module}; {module}.{patch}()")
    assert (code, output, job.is_done(job.period), job.contenders()) == (7, "", False, [])


@pytest.mark.parametrize("stop", ["jobs.stop", "kv.close", "paxoskv.sync.close_all"])
def test_a_signal_handler_that_stops_does_not_block_the_greenlet_of_the_work(node, job, stop):
    pytest.importorskip("gevent")
    handler = f"signal.signal(15, lambda *_: ({stop}(), sys.exit()))"
    act = "act = lambda: gevent.get_hub().loop.run_callback(signal.raise_signal, 15)"
    end = f"{handler}; {act}; jobs.start(); time.sleep(60)"
    assert run(node, end, start="import gevent.monkey; gevent.monkey.patch_all()") == (0, "1\n", "")
    assert (job.is_done(job.period), job.contenders()) == (True, [])


IDLE_POOL = """
from concurrent import futures
pool = futures.{}(1)
pool.submit(list).result()

def act():
    begun.set()
    while not jobs._aio._timetable.stopping.is_set():
        time.sleep(0.01)
    pool.submit(list).result()
"""


@pytest.mark.parametrize("pool", ["ThreadPoolExecutor", "ProcessPoolExecutor"])
def test_an_idle_pool_does_not_delay_the_stop(node, job, pool):
    assert run(node, IDLE_POOL.format(pool) + "jobs.start(); begun.wait()") == (0, "1\n", "")


FORK_BEFORE_THE_RUN = """
def spawn_and_fork(run, spawn=gevent.spawn):
    greenlet = spawn(run)
    if not os.fork():
        greenlet.rawlink(lambda _: os._exit(0))

gevent.spawn = spawn_and_fork
act = lambda: (print("begun"), begun.set())
jobs.start()
begun.wait(60)
"""


def test_a_forked_child_does_not_begin_a_run_of_its_parent(node, job):
    pytest.importorskip("gevent")
    start = "import gevent.monkey; gevent.monkey.patch_all()"
    assert run(node, FORK_BEFORE_THE_RUN, start) == (0, "begun\n1\n", "")


PRELOAD = """
from gunicorn import arbiter
from gunicorn.app.base import BaseApplication

class Application(BaseApplication):
    def load_config(self):
        self.cfg.set("preload_app", True)

    def load(self):
        jobs.start()

runs = []
act = lambda: (runs.append(1), time.sleep(0.3), print("goes on"))
arbiter.Arbiter(Application())
while not runs:
    time.sleep(0.01)
if not os.fork():
    time.sleep(0.5)
    os._exit(0)
"""


def test_a_run_in_the_master_of_gunicorn_does_not_continue_in_a_worker(node, job):
    if not (find_spec("gevent") and find_spec("gunicorn")):
        pytest.skip("gevent or gunicorn is not installed")
    assert run(node, PRELOAD, start="import gevent.monkey; gevent.monkey.patch_all()")[:2] == (0, "goes on\n1\n")


CHILDREN = """
def act():
    for _ in range(10):
        if not (child := os.fork()):
            time.sleep(5)
            os._exit(0)
        os.kill(child, signal.SIGTERM)
        assert os.waitpid(child, 0)[1] == signal.SIGTERM
    os.kill(os.getpid(), signal.SIGTERM)
"""


@pytest.mark.parametrize(
    "end", ["jobs.run_forever()", ASYNCIO.format("act()", "await jobs.run_forever()")], ids=["blocking", "asyncio"]
)
def test_a_forked_child_does_not_inherit_the_handler_of_sigterm(node, job, end):
    code, _, errors = run(node, f"{CHILDREN}{end}\nassert signal.getsignal(15) is signal.SIG_DFL")
    assert (code, errors, job.is_done(job.period)) == (0, "", True)


FORK_DURING_THE_RUN = """
import multiprocessing, select, selectors, socket, subprocess
from concurrent import futures

parent, ready = os.getpid(), threading.Event()
reader, writer = socket.socketpair()
pipe = os.pipe()
bystander = gevent.spawn(ready.wait)

def selected(kind):
    with kind() as selector:
        selector.register(reader, selectors.EVENT_READ)
        selector.select()

def sleep():  # A timer and a timeout are two of the waits from which a child must not wake.
    while not ready.is_set():
        time.sleep(0.01)

def time_out():
    while not ready.is_set():
        with gevent.Timeout(0.01, False):
            time.sleep(60)

WAITS = [
    sleep,
    time_out,
    ready.wait,
    lambda: reader.recv(1),
    lambda: gevent.socket.wait_read(reader.fileno()),
    lambda: select.select([reader], [], []),
    lambda: selected(selectors.PollSelector),
    lambda: selected(selectors.DefaultSelector),
    lambda: subprocess.run(["head", "-c1"], stdin=pipe[0], capture_output=True, check=True),
]

def watched(wait):
    try:
        wait()
    finally:
        if os.getpid() != parent:
            print("the child continued wait", WAITS.index(wait))

def act():
    with futures.ThreadPoolExecutor(1) as pool:
        in_pool = pool.submit(watched, sleep)
        helpers = [gevent.spawn(watched, wait) for wait in WAITS]
        gevent.idle()
        in_run()
        begun.set()
        watched(ready.wait)
        gevent.joinall(helpers, raise_error=True)
        in_pool.result()

def child():
    ready.set()
    writer.shutdown(socket.SHUT_WR)
    os.write(pipe[1], b"x")
    bystander.join()
    for _ in range(5):  # No event shows that nothing woke, so the inherited timers get time to fire.
        time.sleep(0.02)
    loop = gevent.get_hub().loop
    turns = loop.iteration
    gevent.spawn(time.sleep, 0.1).get()
    print("idle" if loop.iteration - turns < 20 else "spinning", kv.incr("children").value)

def process():
    one = multiprocessing.get_context("fork").Process(target=child)
    one.start()
    one.join()

def fork():
    os.waitpid(os.fork() or sys.exit(child()), 0)

gevent.get_hub().loop.install_sigchld()  # gevent misses the exit of a first child that ends before its `fork` returns.
in_view = in_run = list
{}
jobs.start()
begun.wait(60)
in_view()
ready.set()
"""


@pytest.mark.parametrize("fork", ["in_view = process", "in_view = fork", "in_run = process"])
def test_a_child_runs_nothing_of_its_parents_run_and_stays_idle(node, job, fork):
    pytest.importorskip("gevent")
    start = "import gevent.monkey; gevent.monkey.patch_all()"
    assert run(node, FORK_DURING_THE_RUN.format(fork), start) == (0, "idle 1\n1\n", "")
    assert (job.is_done(job.period), job.contenders()) == (True, [])


CLOSE_IN_A_GREENLET = """
from gevent.hub import Hub
destroy, ending = Hub.destroy, []

def destroy_slowly(hub, **options):
    ending.append(hub)
    time.sleep(0.3)  # An exit that did not wait would come first.
    destroy(hub, **options)
    print("ended")

kv.get("key")
Hub.destroy = destroy_slowly
gevent.spawn(kv.close)
while not ending:
    gevent.idle()
"""


def test_an_exit_waits_for_the_thread_that_another_greenlet_is_stopping(node):
    pytest.importorskip("gevent")
    assert run(node, CLOSE_IN_A_GREENLET, start="import gevent.monkey; gevent.monkey.patch_all()") == (0, "ended\n", "")


SLOW_STOP_IN_A_HANDLER = """
stop = jobs.stop
jobs.stop = lambda timeout_s: (stop(), time.sleep(0.3), print("stopped"))  # An exit that did not wait would come first.
signal.signal(15, lambda *_: (stop(), sys.exit()))
act = lambda: gevent.get_hub().loop.run_callback(signal.raise_signal, 15)
jobs.start()
begun.wait(60)
"""


def test_an_exit_waits_for_the_stop_that_a_signal_handler_has_begun(node, job):
    pytest.importorskip("gevent")
    start = "import gevent.monkey; gevent.monkey.patch_all()"
    assert run(node, SLOW_STOP_IN_A_HANDLER, start) == (0, "1\nstopped\n", "")


def test_a_signal_handler_of_gevent_waits_for_a_run_that_computes(node, job):
    pytest.importorskip("gevent")
    handler = "gevent.signal_handler(15, lambda: (print(jobs.stop()), sys.exit()))"
    end = f"{handler}; {SIGTERM}; jobs.start(); time.sleep(60)"  # The handler ends this sleep.
    assert run(node, end, start="import gevent.monkey; gevent.monkey.patch_all()") == (0, "1\nTrue\n", "")


def test_a_signal_handler_that_exits_lets_a_waiting_greenlet_end(node, job):
    act = "act = lambda: gevent.get_hub().loop.run_callback(signal.raise_signal, 15)"
    end = f"signal.signal(15, lambda *_: sys.exit()); {act}; jobs.start(); time.sleep(60)"
    assert (run(node, end, patching("gevent")), job.is_done(job.period)) == ((0, "1\n", ""), True)


QUERY_IN_C = """
import ctypes
paxoskv.sync.work_threads.BLOCKED_S = {blocked_s}
steps = []

def act():
    steps.append("query")
    for _ in range({tenths}):
        if "view" not in steps:
            ctypes.CDLL(None).usleep(100_000)
    steps.append("result")

jobs.start()
while not steps:
    time.sleep(0.01)
steps.append("view")
print(jobs.stop(), *steps)
"""


@pytest.mark.parametrize("library", ["gevent", "eventlet"])
def test_greenlets_go_on_beside_a_job_with_a_real_thread(node, job, library):
    start = patching(library) + "REAL_THREAD = True"
    code, output, errors = run(node, QUERY_IN_C.format(blocked_s=0, tenths=600), start)
    assert (code, output, job.is_done(job.period)) == (0, "1\nTrue query view result\n", True), errors
    assert "real_thread" not in errors


@pytest.mark.parametrize("library", ["gevent", "eventlet"])
def test_a_run_that_blocks_the_other_greenlets_names_the_option(node, job, library):
    code, output, errors = run(node, QUERY_IN_C.format(blocked_s=0.1, tenths=3), patching(library))
    assert (code, output) == (0, "1\nTrue query result view\n"), errors
    assert errors.count("the job 'name' may have blocked all other greenlets") == errors.count("real_thread=True") == 1


THREADS_OF_A_JOB = """
lock = paxoskv.sync.Lock(kv, "lock", ttl_s=60)
steps = []

def wait_for_lock():
    with lock:
        steps.append("waiter")

def act():
    with lock:
        (waiter := threading.Thread(target=wait_for_lock)).start()
        while len(lock.contenders()) < 2:
            time.sleep(0.01)
        steps.append("holder")
    waiter.join()

jobs.start()
while not steps:
    time.sleep(0.01)
print(jobs.stop(), *steps)
"""


@pytest.mark.parametrize("library", [pytest.param("gevent", marks=pytest.mark.long), "eventlet"])
def test_a_waiting_call_lets_the_other_greenlets_of_a_real_thread_run(node, job, library):
    code, output, errors = run(node, THREADS_OF_A_JOB, patching(library) + "REAL_THREAD = True")
    assert (code, output) == (0, "1\nTrue holder waiter\n"), errors


def test_a_signal_handler_waits_for_a_job_with_a_real_thread(node, job):
    handler = "signal.signal(15, lambda *_: (print(jobs.stop()), sys.exit()))"
    act = "act = lambda loop=gevent.get_hub().loop: loop.run_callback_threadsafe(signal.raise_signal, 15)"
    end = f"{handler}; {act}; jobs.start(); time.sleep(60)"
    assert run(node, end, patching("gevent") + "REAL_THREAD = True") == (0, "1\nTrue\n", "")
