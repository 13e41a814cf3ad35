"""What the blocking client adds to its process, and when it can be used for the first time."""

import asyncio
import dataclasses
import os
import shutil
import subprocess
import sys
from contextlib import closing
from importlib.util import find_spec
from pathlib import Path
from types import ModuleType, SimpleNamespace

import pytest

from paxoskv import Unavailable, sync
from paxoskv.client_process import hooks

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
LATE_GEVENT = """
with paxoskv.sync.connect(sys.argv[1], timeout_s=60):
    use()
    import gevent.monkey
    gevent.monkey.patch_all()
    use()
"""
GLOBAL_CHANGES = """
import socket, time
time.time = lambda: 2e9  # time-machine stops the wall clock.
socket.setdefaulttimeout(0.001)
use()
"""
PROGRAMS = {
    "leaves no trace": TRACES,
    "after the main thread": "threading.Thread(target=lambda: (threading.main_thread().join(), use())).start()",
    "in an exit handler": "atexit.register(use)",
    "under a mock that ends": MOCK,
    "in several greenlets": EVENTLET,
    "before and after gevent patches": LATE_GEVENT,
    "after global changes to Python": GLOBAL_CHANGES,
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
    for module in "gevent", "eventlet":
        if f"import {module}" in program and find_spec(module) is None:
            pytest.skip(f"{module} is not installed")
    command = [sys.executable, "-c", HEAD + program, node.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, kv.get("done").value) == (0, b"x"), done.stderr


IDLE_AFTER_CALLS = """
with paxoskv.sync.connect(sys.argv[1], timeout_s=60) as kv:
    for _ in range(20):
        kv.incr("calls")
    selector, turns = kv._running()._loop._selector, []
    selector.select = lambda timeout, select=selector.select: turns.append(1) or select(timeout)
    kv.get("calls")
    threading.Event().wait(0.05)  # No event shows that the loop is idle, so it gets time to spin.
    assert len(turns) < 50
"""


@pytest.mark.parametrize("name", ["_write_to_self", "_read_from_self", "_ssock"])
def test_calls_work_if_asyncio_renames_a_private_name(node, tmp_path, name):
    shutil.copytree(Path(asyncio.__file__).parent, tmp_path / "asyncio")
    for path in (tmp_path / "asyncio").glob("*.py"):
        if name in (source := path.read_text(encoding="utf-8")):
            path.write_text(source.replace(name, "_renamed"), encoding="utf-8")
    start = f"import sys; sys.path.insert(0, {str(tmp_path)!r})"
    subprocess.run([sys.executable, "-c", start + HEAD + IDLE_AFTER_CALLS, node.endpoint], timeout=60, check=True)


def test_a_forked_child_does_not_wake_the_loop_of_its_parent():
    with closing(hooks.GuestLoop()) as loop:
        loop.pid += 1
        loop.call_soon_threadsafe(list)
        with pytest.raises(BlockingIOError):
            loop._ssock.recv(1)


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
