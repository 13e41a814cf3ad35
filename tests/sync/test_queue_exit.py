"""A process that ends in good order lets the running items of its workers end first."""

import subprocess
import sys

import pytest

from paxoskv import sync
from paxoskv.kv.queues.tallies import Tally
from tests.sync.greenlets import patching

PROGRAM = """
import asyncio, os, signal, sys, threading, time, paxoskv

kv = paxoskv.sync.connect(sys.argv[1], timeout_s=60)
queue, other = (paxoskv.sync.Queue(kv, name, ttl_s=60) for name in ("name", "other"))
paxoskv.sync.work_threads.BLOCKED_S = 600  # A busy machine must not cause a warning.
begun = threading.Event()
act = begun.set

def work(item):
    act()
    while not all(worker.stopping.is_set() for worker in getattr(queue, "_aio", queue)._workers):
        time.sleep(0.01)
    item.then.append(paxoskv.ops.incr("done"))
"""
THREAD = "threading.Thread(target=queue.run_forever, args=[work], daemon=True).start(); begun.wait()"
START = "queue.start(work); begun.wait(); assert not paxoskv.client_process.hooks._AWAITING_SIGTERM"
CHILD = f"""
other.start(print)
if os.fork(): os.wait()
else: other.start(id); {START}
"""
SIGTERM = "act = lambda: os.kill(os.getpid(), signal.SIGTERM)\n"
TOGETHER = """
async def main():
    global queue
    async with paxoskv.connect(sys.argv[1], timeout_s=60) as kv:
        queue, other = (paxoskv.Queue(kv, name, ttl_s=60) for name in ("name", "other"))
        await asyncio.gather(paxoskv.Scheduler(kv).run_forever(), other.run_forever(work), queue.run_forever(work))

asyncio.run(main())
"""
BESIDE = """
threading.Thread(target=other.run_forever, args=[work]).start()
while not paxoskv.client_process.hooks._AWAITING_SIGTERM:
    time.sleep(0.01)
queue.run_forever(work)
"""
ENDS = {
    "SIGTERM": SIGTERM + "queue.run_forever(work)",
    "SIGTERM for two threads": SIGTERM + BESIDE,
    "SIGTERM for three tasks": SIGTERM + TOGETHER,
    "Ctrl-C": "act = lambda: os.kill(os.getpid(), signal.SIGINT); queue.run_forever(work)",
    "a handler that stops": SIGTERM + "signal.signal(15, lambda *_: queue.stop()); queue.run_forever(work)",
    "a handler that closes": SIGTERM + "signal.signal(15, lambda *_: kv.close()); queue.run_forever(work)",
    "a handler that exits": SIGTERM + "signal.signal(15, lambda *_: sys.exit()); queue.run_forever(work)",
    "work that stops": "act = queue.stop; queue.run_forever(work)",
    "the exit": THREAD,
    "the exit after start": START,
    "a stop after start": f"{START}; assert queue.stop()",
    "a handler that exits after start": f"signal.signal(15, lambda *_: sys.exit()); {START}; signal.raise_signal(15)",
    "a child that starts": CHILD,
    "the client's block": f"with kv: {THREAD}",
    "a child that stops": f"{THREAD}\nif os.fork(): os.wait()\nelse: assert queue.stop(1); os._exit(0)",
}


@pytest.mark.parametrize(
    ("end", "library"), [*((end, None) for end in ENDS), ("SIGTERM", "gevent"), ("SIGTERM", "eventlet")]
)
def test_the_running_item_is_finished_and_the_next_one_is_untouched(node, kv, end, library):
    queue = sync.Queue(kv, "name")
    queue.put("running")
    queue.put("next")
    program = (patching(library) if library else "") + PROGRAM + ENDS[end]
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", program, node.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=100, check=False)
    errors = "" if library == "eventlet" else done.stderr  # Its patching prints a traceback on some Pythons.
    assert (done.returncode, errors, kv.get("done").value) == (0, "", b"1")
    with queue.claim(0) as item:
        assert (item.value, item.attempts) == (b"next", 1)


@pytest.mark.parametrize("end", ["SIGTERM", "SIGTERM for three tasks", "the exit after start"])
def test_a_thread_that_outlasts_the_stop_and_its_process_costs_its_item_nothing(node, kv, end):
    queue = sync.Queue(kv, "name")
    queue.put("running")
    hanging = """
def work(item):
    act()
    time.sleep(600)
"""
    command = [
        sys.executable,
        "-c",
        PROGRAM + hanging + ENDS[end].replace("(work)", "(work, stop_timeout_s=0)"),
        node.endpoint,
    ]
    subprocess.run(command, capture_output=True, timeout=100, check=True)
    with (claim := queue.claim(0)) as item:
        assert (item.attempts, claim._aio._taken.tally) == (2, Tally(stopped=1))


@pytest.mark.parametrize("library", ["gevent", "eventlet"])
def test_an_item_whose_greenlet_is_hit_by_a_signal_counts_as_expired(node, kv, library):
    queue = sync.Queue(kv, "name")
    queue.put("running")
    end = """
signal.signal(15, lambda *_: sys.exit(7))
paxoskv.sync.Queue(kv, "name", ttl_s=60, retry_delay_s=600).start(lambda _: signal.raise_signal(15))
time.sleep(90)
"""
    command = [sys.executable, "-c", patching(library) + PROGRAM + end, node.endpoint]
    assert subprocess.run(command, capture_output=True, timeout=100, check=False).returncode == 7
    with pytest.raises(TimeoutError):
        queue.get(0)
    node.store.pass_time(601)
    with (claim := queue.claim(60)):
        assert claim._aio._taken.tally == Tally(expired=1)
