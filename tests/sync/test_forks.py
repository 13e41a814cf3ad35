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
    try:
        kv.get("k")
    except RuntimeError as error:
        assert "that forked this one" in str(error), error
        assert not hasattr(error, "__notes__"), "nothing was sent, so nothing may have been applied"
    else:
        raise AssertionError("the parent's client works in the child")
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
        warnings.simplefilter("ignore", DeprecationWarning)  # of a fork beside threads, from Python 3.12 on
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
    assert len(node.received("close")) == 2, "the parent's client and the child's own, each once"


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
