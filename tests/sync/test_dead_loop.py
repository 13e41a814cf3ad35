"""No call waits for a loop that could not start or has died. Each case has a process, which keeps a dead loop."""

import subprocess
import sys
import textwrap

import pytest

PRELUDE = """
import asyncio, os, sys, threading, time
from concurrent.futures import Future
import paxoskv
from paxoskv import sync
from paxoskv.client_process import hooks as process_hooks

def error_of(call):
    try:
        call()
    except Exception as error:
        return f"{type(error).__name__}: {error}"

def begin(call):
    outcome = Future()
    threading.Thread(target=lambda: outcome.set_result(error_of(call) or "returned"), daemon=True).start()
    return outcome

def wait_for_calls(count):
    while len(thread._calls) < count:
        time.sleep(0.01)

def close_descriptor():
    os.close(thread._loop._selector.fileno())

kv = sync.connect(sys.argv[1], timeout_s=600)
"""
DEATHS = {
    "exit": "sys.exit",
    "stop": "thread._loop.stop",
    "descriptor": "close_descriptor",
}


def run(node, program, prelude=PRELUDE):
    """Return the lines that a program prints, and its log."""
    command = [sys.executable, "-c", prelude + textwrap.dedent(program), node.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines(), done.stderr


def test_a_loop_that_cannot_start_fails_the_call(node):
    program = """
        class Confused(process_hooks.GuestLoop):
            def __init__(self):
                super().__init__()
                asyncio._set_running_loop(self)

        process_hooks.GuestLoop, usual = Confused, process_hooks.GuestLoop
        print(error_of(lambda: kv.put("a", "b")))
        process_hooks.GuestLoop = usual
        print(error_of(lambda: kv.put("a", "b")))
    """
    (failure, later), log = run(node, program)
    assert failure.startswith("RuntimeError: the client cannot start its loop")
    assert (later, log) == ("None", "")


def test_a_first_call_while_python_shuts_down_fails(node):
    program = """
        class Late:
            def __del__(self, kv=kv, write=os.write):
                try:
                    kv.put("a", "b")
                except RuntimeError as error:
                    write(1, str(error).encode())

        sync.node_status  # Nothing can be imported later.
        late = Late()
    """
    assert run(node, program)[0] == ["can't create new thread at interpreter shutdown"]


def test_a_call_fails_if_gevent_cannot_give_the_thread_a_hub(node):
    pytest.importorskip("gevent")
    program = """
        import gevent.hub
        def refuse(*_, **__):
            raise OSError("too many open files")
        gevent.get_hub()
        gevent.hub.Hub.__init__ = refuse
        print(error_of(lambda: kv.put("a", "b")))
    """
    [failure], _ = run(node, program, "from gevent import monkey; monkey.patch_all()" + PRELUDE)
    assert "too many open files" in failure


@pytest.mark.parametrize("death", ["exit", "stop", pytest.param("descriptor", marks=pytest.mark.linux)])
def test_the_death_of_the_loop_ends_all_calls_and_loses_all_locks(node, death):
    program = f"""
        other = sync.connect(sys.argv[1]).open()
        held, of_other = sync.Lock(kv, "held", ttl_s=600), sync.Lock(other, "other", ttl_s=600)
        of_other.acquire()
        thread = kv._running()

        def work():
            with held:
                lost = held.lost
                waits = [begin(sync.Lock(kv, "held").acquire), begin(lambda: print(lost.wait()))]
                submitted = thread.submit(asyncio.Event().wait())
                wait_for_calls(3)
                thread._loop.call_soon_threadsafe({DEATHS[death]})
                outcomes = [one.result() for one in waits]
                print(*outcomes, repr(submitted.exception()), sep="\\n")
                print(held.is_held, of_other.is_held, held.left_s, lost.is_set(), lost.wait())
                print(error_of(held.check))

        print(error_of(work))
        print(error_of(lambda: kv.get("a")))
    """
    (told, waiter, listener, submitted, state, check, block, later), log = run(node, program)
    assert (told, listener, state) == ("True", "returned", "False False 0.0 True True")
    assert waiter.startswith("OutcomeUnknown: the thread of the client has died of")
    assert submitted.startswith("OutcomeUnknown(")
    assert check.startswith("LeaseLost")
    assert block.startswith("LeaseLost")
    assert later.startswith("ClientClosed: the thread of the client has died of")
    assert log.startswith(later.removeprefix("ClientClosed: "))
    assert "Exception ignored" not in log


def test_a_client_whose_loop_has_died_can_be_closed_and_replaced(node):
    program = """
        kv.put("a", "b")
        dropped, thread = sync.connect(sys.argv[1]).open(), kv._running()
        thread._loop.call_soon_threadsafe(sys.exit)
        thread._ended.result()
        with sync.connect(sys.argv[1]) as new:
            del dropped
            print(error_of(kv.close), error_of(sync.close_all))
        print(error_of(kv.open))
        with new:
            print(new.get("a").value)
    """
    (closing, opening, value), log = run(node, program)
    assert (closing, value) == ("None None", "b'b'")
    assert opening.endswith("Create a new client")
    assert "Exception ignored" not in log


def test_a_leader_stops_its_work_when_the_loop_dies(node):
    program = """
        def start():
            kv._running()._loop.call_soon_threadsafe(sys.exit)

        error_of(lambda: sync.Election(kv, "leader", ttl_s=600).lead(start, lambda: print("stopped")))
    """
    assert run(node, program)[0] == ["stopped"]


def test_a_running_job_is_told_when_the_loop_dies(node):
    program = """
        job = sync.PeriodicJob(kv, "job", 3600, ttl_s=600)

        def work():
            kv._running()._loop.call_soon_threadsafe(sys.exit)
            print(job.lost.wait(), job.lost.is_set(), job.is_lost)

        print(error_of(lambda: job.run(work)))
    """
    (told, failure), _ = run(node, program)
    assert told == "True True True"
    assert "has died" in failure
