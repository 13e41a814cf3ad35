"""The blocking client in a program that gevent has patched, before or after it imported paxoskv."""

from __future__ import annotations

import subprocess
import sys
from importlib.util import find_spec

import pytest

import paxoskv

PROGRAM = """
import sys
if sys.argv[2] == "preloaded":  # as with gunicorn --preload
    import paxoskv.sync
from gevent import monkey
import warnings
warnings.simplefilter("ignore", monkey.MonkeyPatchWarning)
monkey.patch_all()
import asyncio, os, time, gevent
from paxoskv import sync

def sees_a_loop():
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return False

def count_files():
    return len(os.listdir("/dev/fd"))

def add():
    with lock:
        kv.put("n", str(int(kv.get("n").value or 0) + 1))

endpoint = sys.argv[1].replace("127.0.0.1", "localhost")
files = []
for _ in range(2):
    with sync.connect(endpoint, timeout_s=60) as kv:
        assert not gevent.spawn(sees_a_loop).get()
    files.append(count_files())
assert files[1] <= files[0], "a loop leaves no file open"

kv = sync.connect(endpoint, timeout_s=60).open()
lock = sync.Lock(kv, "n")
gevent.joinall([gevent.spawn(add) for _ in range(10)], raise_error=True)
assert kv.get("n").value == b"10", "each greenlet is a holder, and waits without blocking the others"

with lock:
    waiter = gevent.spawn(lock.acquire)
    while len(lock.contenders()) < 2:
        gevent.sleep(0.01)
    waiter.kill()
    while len(lock.contenders()) > 1:
        gevent.sleep(0.01)

with kv.lease(ttl_s=3) as lease:
    left_s, pause = lease.left_s, monkey.get_original("time", "sleep")
    while (now_s := lease.left_s) <= left_s:  # no other greenlet runs until it was renewed
        assert now_s > 0, "the lease has expired"
        left_s = now_s
        pause(0.01)

gevent.get_hub().loop.install_sigchld()  # gevent misses the exit of a first child that ends before its `fork` returns.
if (child := os.fork()) == 0:
    with sync.connect(endpoint, timeout_s=60) as own:
        own.incr("n")
    os._exit(0)
assert os.waitpid(child, 0)[1] == 0
assert kv.get("n").value == b"11"
lock.acquire()  # the exit releases it
"""


@pytest.mark.parametrize("order", ["patched first", "preloaded"])
def test_greenlets_share_a_client_whose_loop_they_neither_see_nor_stop(node, kv, order):
    pytest.importorskip("gevent")
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", PROGRAM, node.endpoint, order]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    assert [entry.key for entry in kv.scan("n")] == [b"n"]


ENDED_GREENLET = """
import sys, threading, time
from paxoskv import sync
from paxoskv.client.renewal import kept_lease

kept_lease.RENEWALS_PER_TTL = 600
kv = sync.connect(sys.argv[1], timeout_s=60)

def acquired_after_a_refusal(name, run):
    lock = sync.Lock(kv, name, ttl_s=60)
    with sync.Lock(kv, name, ttl_s=60):
        assert not lock.acquire(blocking=False)
    run(lock.acquire)
    return lock

def in_thread(work):
    thread = threading.Thread(target=work)
    thread.start()
    thread.join()

def await_renewal():
    with kv.lease(ttl_s=60) as lease:
        left_s = lease.left_s
        while (now_s := lease.left_s) <= left_s:
            lease.check()
            left_s = now_s
            time.sleep(0.01)

in_greenlet(lambda: sync.Lock(kv, "forgotten", ttl_s=60).acquire())
locks = acquired_after_a_refusal("greenlet", in_greenlet), acquired_after_a_refusal("thread", in_thread)
in_greenlet(await_renewal)
print(*(lock.is_held for lock in locks), *(len(lock.contenders()) for lock in locks))
"""
GEVENT = "import gevent.monkey; gevent.monkey.patch_all(); in_greenlet = lambda work: gevent.spawn(work).get()"
EVENTLET = "import eventlet; eventlet.monkey_patch(); in_greenlet = lambda work: eventlet.spawn(work).wait()"


@pytest.mark.parametrize(("module", "start"), [("gevent", GEVENT), ("eventlet", EVENTLET)], ids=["gevent", "eventlet"])
def test_locks_outlive_their_greenlets_and_do_not_pass_to_a_refused_caller(node, module, start):
    """Asking whether the thread of an ended greenlet is alive raises an error."""
    if find_spec(module) is None:
        pytest.skip(f"{module} is not installed")
    command = [sys.executable, "-W", "ignore", "-c", start + ENDED_GREENLET, node.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, done.stdout) == (0, "False False 1 1\n"), done.stderr
    assert "no longer renewed" not in done.stderr
    assert "is_alive" not in done.stderr


TLS = """
import secrets, sys
import paxoskv.sync
from gevent import monkey

def patch_if(moment):
    if sys.argv[1] == moment:
        monkey.patch_all()

secret = secrets.token_hex(32)
patch_if("imported")
context = paxoskv.tls_context(secret=secret)
own = paxoskv.sync.serve(sys.argv[2], me=sys.argv[3], members=sys.argv[3], secret=secret, timeout_s=60)
patch_if("created")
own.put("k", "v")
with paxoskv.sync.connect(own.endpoint, ssl=context, timeout_s=60) as kv:
    print(kv.get("k").value)
"""


@pytest.mark.cluster
@pytest.mark.parametrize("moment", [pytest.param("imported", marks=pytest.mark.long), "created"])
def test_tls_works_when_gevent_patches_late(tmp_path, ports, moment):
    pytest.importorskip("gevent")
    arguments = [moment, tmp_path / "data", f"127.0.0.1:{ports.base(1) + 101}"]
    command = [sys.executable, "-W", "ignore", "-c", TLS, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, done.stdout) == (0, "b'v'\n"), done.stderr


BACKUP = """
import sys
from paxoskv import sync

kv = sync.connect(sys.argv[1], timeout_s=60)
kv.put("k", "v")
sizes = []
print(kv.backup(sys.argv[2], progress=lambda *sizes_now: sizes.append(sizes_now)).keys, bool(sizes))
"""


@pytest.mark.parametrize(
    ("module", "start"),
    [pytest.param("gevent", GEVENT, marks=pytest.mark.long), ("eventlet", EVENTLET)],
    ids=["gevent", "eventlet"],
)
def test_a_patched_program_can_take_a_backup(tmp_path, module, start):
    if find_spec(module) is None:
        pytest.skip(f"{module} is not installed")
    with paxoskv.testing.node() as node:
        command = [sys.executable, "-W", "ignore", "-c", start + BACKUP, node.endpoints, tmp_path / "monday.db"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stdout) == (0, "1 True\n"), done.stderr


HANGING_LOOKUP = """
import _socket
from paxoskv import Unavailable, sync

never = gevent.monkey.get_original("_thread", "allocate_lock")()
never.acquire()
_socket.getaddrinfo = lambda *_: never.acquire()
try:
    sync.node_status("kv.test:1", timeout_s=0.3)
except Unavailable as error:
    print(error)
"""


def test_a_lookup_that_hangs_delays_neither_the_end_of_a_call_nor_the_exit():
    pytest.importorskip("gevent")
    command = [sys.executable, "-W", "ignore", "-c", GEVENT + HANGING_LOOKUP]
    done = subprocess.run(command, capture_output=True, text=True, timeout=20, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    assert "the name server is slow" in done.stdout


def test_a_hub_is_not_destroyed_while_its_lookup_hangs():
    """gevent can crash if Python exits meanwhile, but too rarely for a test."""
    pytest.importorskip("gevent")
    spy = "\ngevent.hub.Hub.destroy = lambda *_, **__: print('destroyed', flush=True)"
    command = [sys.executable, "-W", "ignore", "-c", GEVENT + spy + HANGING_LOOKUP + "gevent.sleep(0.2)"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)
    assert "the name server is slow" in done.stdout
    assert "destroyed" not in done.stdout
