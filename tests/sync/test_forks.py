"""A forked child has clients of its own, and leaves its parent's alone."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.client.fake import FakeNode
from tests.sync.conftest import complaints

PROGRAM = """
import os, sys, warnings
from paxoskv import sync

def child():
    assert kv.get("k").value == b"parent"
    try:
        next(scan)
    except RuntimeError as error:
        assert "that forked this one" in str(error), error
    looks = lambda: lock.is_held, lambda: lock.is_lost, lock.check, lambda: lock.guard, lost.is_set, lambda: cache["k"]
    for look in looks:
        try:
            look()
        except RuntimeError as error:
            assert "that forked this one" in str(error), error
        else:
            raise AssertionError("the child cannot know")
    with sync.connect(sys.argv[1]) as own:
        assert own.get("k").value == b"parent"
        own.put("k", "child")

with sync.connect(sys.argv[1]) as kv:
    kv.put("k", "parent")
    kv.put("k2", "parent")
    scan = kv.scan("k")
    next(scan)
    lock, cache = sync.Lock(kv, "name"), sync.Cache(kv, "k")
    cache.__enter__()
    lock.acquire()
    lost = lock.lost
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # of a fork beside threads
        pid = os.fork()
    if pid == 0:
        child()
    else:
        assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 0
        assert kv.get("k").value == b"child"
        cache.__exit__(None, None, None)
        assert [entry.key for entry in scan] == [b"k2"]
print(os.getpid() if pid else "child")
"""


@pytest.mark.parametrize("flags", [[], ["-X", "dev"]], ids=["plain", "dev"])
def test_a_child_uses_clients_of_its_own_and_its_parent_goes_on(node: FakeNode, flags: list[str]) -> None:
    """Both leave the `with` block of the parent's client, and both end in order: nothing is reported at their end."""
    command = [sys.executable, *flags, "-W", "ignore::ResourceWarning", "-c", PROGRAM, node.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, complaints(done.stderr)) == (0, "")
    assert done.stdout.splitlines()[0] == "child"
    assert len(node.received("close")) == 2, "the two clients that have written, each once"


AT_IMPORT = """
import dataclasses, gc, os, sys, threading, time
import paxoskv
from paxoskv import sync

@dataclasses.dataclass
class Config:
    rate: int = 1

kv = sync.connect(sys.argv[1], timeout_s=60).scoped("app/")
settings, lock, queue = sync.Settings(kv, "config/", Config), sync.Lock(kv, "lock"), sync.Queue(kv, "queue")
limiter = sync.RateLimiter(kv, "limiter", 100, 3600)

def refuses(call, *arguments, error=RuntimeError):
    try:
        call(*arguments)
    except error:
        return
    raise AssertionError(call)

assert settings.current == Config(1) and limiter.hit("k")
queue.put("item")
parts = [kv.lease(60), queue.claim(), sync.Registration(kv, "web", "me"), sync.Barrier(kv, "b", 1), kv.watch("x")]
parts += [sync.Partitioner(kv, "p", ["a"]), sync.Cache(kv, "x")]
for part in (lock, *parts):
    part.__enter__()
before = [entry for entry in kv.scan() if entry.lease]
waiting = threading.Thread(target=queue.get)
waiting.start()
kv.sync(), kv.sync()
if (pid := os.fork()) == 0:
    assert settings.update(rate=2) == settings.current == Config(2)
    kv.put("config/rate", "3")
    assert settings.refreshed() == Config(3)
    for part in parts:
        refuses(part.__exit__, None, None, None)
    refuses(parts[0].check)
    refuses(parts[2].update, "child")
    refuses(parts[5].extend)
    refuses(lambda: parts[1].guard)
    refuses(lambda: kv.put("k", "v", lease=parts[0]))
    refuses(lock.release, error=paxoskv.NotHeld)
    assert (lock.acquire(blocking=False), lock.is_held) == (False, False)
    queue.put("for one"), queue.put("for the other")
    assert queue.get(timeout_s=60) and limiter.hit("k", cost=0)
    sync.Lock(kv, "of the child").acquire()
    gc.collect()
    sys.exit()
assert os.waitpid(pid, 0)[1] == 0
waiting.join()
assert [entry for entry in kv.scan() if entry.lease] == before
assert settings.refreshed() == Config(3)
for part in (lock, *parts):
    part.__exit__(None, None, None)
"""


def test_a_child_uses_inherited_recipes_and_cannot_release_what_its_parent_holds(node: FakeNode) -> None:
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", AT_IMPORT, node.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, done.stderr) == (0, "")


IMPORTS = """
import sys, threading
from paxoskv import sync

def note(event, arguments):
    if event == "import" and threading.current_thread() is not threading.main_thread():
        print(arguments[0])

sys.addaudithook(note)
with sync.connect(sys.argv[1].replace("127.0.0.1", "localhost"), wait=False, timeout_s=60) as kv:
    with sync.Lock(kv, "name"), sync.Cache(kv, "k") as cache:
        kv.typed(int).put("k", 1)
        cache.refreshed()
"""


def test_background_threads_import_nothing(node: FakeNode) -> None:
    """A child that is forked during an import inherits half a module, and a lock that nobody releases."""
    command = [sys.executable, "-c", IMPORTS, node.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
