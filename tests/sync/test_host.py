"""What the blocking client adds to its process, and when it can be used for the first time."""

import dataclasses
import os
import subprocess
import sys
from importlib.util import find_spec
from types import ModuleType, SimpleNamespace

import pytest

from paxoskv import Unavailable, sync

TRACES = """
import asyncio, random, signal

def traces():
    handlers = [signal.getsignal(number) for number in signal.valid_signals()]
    return threading.enumerate(), os.listdir("/dev/fd"), handlers, signal.set_wakeup_fd(-1), "uvloop" in sys.modules

before, hooks = traces(), []
os.register_at_fork = atexit.register = threading._register_atexit = lambda *given, **named: hooks.append(given)
paxoskv.sync.Scheduler(paxoskv.sync.connect(sys.argv[1]))
assert (traces(), hooks) == (before, []), hooks
use()
count = len(hooks)
use()
assert (traces(), len(hooks)) == (before, count)
"""
MOCK = """
from unittest import mock
with mock.patch("time.monotonic", return_value=1.0) as clock:
    use()
clock.side_effect = AssertionError
use()
"""
EVENTLET = """
import eventlet
eventlet.monkey_patch()
import paxoskv.sync
for greenlet in [eventlet.spawn(use) for _ in range(3)]:
    greenlet.wait()
"""
PROGRAMS = {
    "leaves no trace": TRACES,
    "after the main thread": "threading.Thread(target=lambda: (threading.main_thread().join(), use())).start()",
    "in an exit handler": "atexit.register(use)",
    "under a mock that ends": MOCK,
    "in several greenlets": EVENTLET,
}
HEAD = """
import atexit, os, sys, threading, paxoskv

def use():
    with paxoskv.sync.connect(sys.argv[1], timeout_s=60) as kv:
        assert paxoskv.sync.PeriodicJob(kv, str(kv.incr("uses").value), cron="@yearly").run(list)
        kv.put("done", "x")
"""


@pytest.mark.parametrize("program", PROGRAMS.values(), ids=PROGRAMS)
def test_the_first_use_works(node, kv, program):
    if program is EVENTLET and find_spec("eventlet") is None:
        pytest.skip("eventlet is not installed")
    command = [sys.executable, "-c", HEAD + program, node.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, kv.get("done").value) == (0, b"x"), done.stderr


def test_settings_of_a_closed_client_raise_an_error_of_both_classes(kv):
    settings = sync.Settings(kv, "config/", dataclasses.make_dataclass("Config", [])).open()
    kv.close()
    for use in (lambda: settings.current, settings.changed, settings.changes, settings.refreshed):
        with pytest.raises(Unavailable, match="the client is closed") as raised:
            use()
        assert isinstance(raised.value, RuntimeError)


def test_a_scheduler_in_the_master_of_uwsgi_starts_after_the_earlier_hook_unless_it_is_stopped(kv, monkeypatch):
    started, stopped, seen = sync.Scheduler(kv), sync.Scheduler(kv), []
    uwsgi = ModuleType("uwsgi")
    vars(uwsgi).update(worker_id=int, masterpid=os.getpid, post_fork_hook=lambda: seen.append(started._is_kept()))
    monkeypatch.setitem(sys.modules, "uwsgi", uwsgi)
    started.start()
    stopped.start()
    stopped.stop()
    vars(uwsgi)["post_fork_hook"]()
    assert (seen, started._is_kept(), stopped._is_kept()) == ([False], True, False)


def test_a_client_that_connects_in_the_master_of_uwsgi_logs_the_remedy(node, monkeypatch, caplog):
    monkeypatch.setitem(sys.modules, "uwsgi", SimpleNamespace(worker_id=int, masterpid=os.getpid))
    with sync.connect(node.endpoint, timeout_s=60):
        assert "--lazy-apps" in caplog.text
