"""Real programs end a blocking `Election.lead` that has a `stop_timeout_s`. None of them may wait for itself."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.sync.greenlets import patching

START = """
import os, signal, sys, threading, time
from paxoskv import sync
from paxoskv.client.renewal import leases_in_use

leases_in_use.GIVE_UP_S = 60  # A busy machine must not leave a lease to expire.
kv, leads = sync.connect(sys.argv[1], timeout_s=60).open(), threading.Event()

def lead(start, stop):
    sync.Election(kv, "name").lead(start, stop, stop_timeout_s=3600)

def lead_beside(stop):
    thread = threading.Thread(target=lead, args=(leads.set, stop), daemon=True)
    thread.start()
    leads.wait()
    return thread

def stop():
    with sync.connect(sys.argv[1], timeout_s=60) as other:
        print("held" if sync.Election(other, "name").leader() else "released")

def close_in_child():
    if not (child := os.fork()):
        kv.get("k")
        kv.close()
        os._exit(0)
    os.waitpid(child, 0)

def terminate():
    os.kill(os.getpid(), signal.SIGTERM)
"""
GEVENT = "import gevent.monkey; gevent.monkey.patch_all()"
CLOSES = "signal.signal(signal.SIGTERM, lambda *_: kv.close());"

PROGRAMS = {
    "another thread closes": ("", "thread = lead_beside(stop); kv.close(); thread.join()", "held\n"),
    "a handler closes beside it": ("", CLOSES + "thread = lead_beside(stop); terminate(); thread.join()", "held\n"),
    "close_all": ("", "thread = lead_beside(stop); sync.close_all(); thread.join()", "held\n"),
    "a handler interrupts it": ("", CLOSES + "lead(lambda: (terminate(), stop()), None)", "held\n"),
    "the work closes": ("", "lead(lambda: (kv.close(), stop()), None)", "held\n"),
    "stop closes too": (
        "",
        "thread = lead_beside(lambda: (kv.close(), stop())); kv.close(); thread.join()",
        "held\n",
    ),
    "the process exits": ("", "lead_beside(threading.Event().wait)", ""),
    "a forked child closes": ("", "lead_beside(list); close_in_child(); stop()", "held\n"),
    "another greenlet closes": (GEVENT, "thread = lead_beside(stop); kv.close(); thread.join()", "held\n"),
    "gevent's hub closes": (
        GEVENT,
        "thread = lead_beside(stop); gevent.get_hub().loop.run_callback(kv.close); thread.join()",
        "held\n",
    ),
}


@pytest.mark.parametrize("name", PROGRAMS)
def test_stopping_sees_the_leadership_held_and_its_end_releases_it(node, name: str) -> None:
    patch, program, output = PROGRAMS[name]
    if patch:
        pytest.importorskip("gevent")
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", patch + START + program, node.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (0, output, "")
    assert node.store.machine.keys == 0


TIMED_OUT = """
from contextlib import ExitStack

def campaign():
    try:
        with ExitStack() as stack:  # The timeout begins with the work, so that it cannot end the campaign instead.
            sync.Election(kv, "name").lead(lambda: (stack.enter_context(library.Timeout(0.01)), ended.wait()))
    except library.Timeout:
        print("timed out")
    finally:
        ended.set()

ended = threading.Event()
library.spawn(campaign)
ended.wait()
kv.close()
"""


@pytest.mark.parametrize("library", ["gevent", "eventlet"])
def test_a_timeout_around_lead_ends_it_in_any_greenlet(node, library):
    program = f"{patching(library)}library = {library}{START}{TIMED_OUT}"
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", program, node.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, done.stdout) == (0, "timed out\n"), done.stderr
    assert node.store.machine.keys == 0
