"""A program that never closes its client ends in order, and says nothing about it."""

from __future__ import annotations

import gc
import os
import subprocess
import sys
import threading

import pytest

from paxoskv import sync
from paxoskv.sync.client import OpenClients
from tests.client.fake import FakeNode
from tests.sync.conftest import complaints
from tests.sync.interrupts import await_true

BLOCKING = """
import sys
from paxoskv import sync

kv = sync.connect(sys.argv[1]).open()
kv.put("k", "v")
events = iter(kv.watch("k"))
"""
ASYNCIO = """
import asyncio, sys
import paxoskv.aio  # now, since asyncio tells when something takes long in its loop

async def main():
    global kv
    kv = await paxoskv.connect(sys.argv[1]).open()
    await kv.put("k", "v")

asyncio.run(main())
"""
OWN_LOOP = ASYNCIO.replace("asyncio.run(main())", "asyncio.new_event_loop().run_until_complete(main())")

UNENDED = ["-W", "ignore:coroutine method 'aclose':RuntimeWarning"]
"""asyncio itself tells that a loop was left without `shutdown_asyncgens`."""


@pytest.mark.parametrize(
    ("program", "flags"),
    [(BLOCKING, ["-X", "dev"]), (ASYNCIO, ["-X", "dev"]), (OWN_LOOP, UNENDED)],
    ids=["blocking", "asyncio", "loop"],
)
def test_the_end_of_the_program_is_quiet(node: FakeNode, program: str, flags: list[str]) -> None:
    command = [sys.executable, *flags, "-c", program, node.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, done.stdout, complaints(done.stderr)) == (0, "", "")
    assert node.received("put")


HOLDING = """
import sys
from paxoskv import sync

def hold():
    kv = sync.connect(sys.argv[1]).open()
    sync.Election(kv, "name").campaign()
    globals()["kept"] = kv
"""
ENDS = {
    "program": "hold()",
    "failure": "hold(); 1 / 0",
    "fork": """
import os
kv = sync.connect(sys.argv[1]).open()  # of the parent, whose child has one of its own
if child := os.fork():
    os.waitpid(child, 0)
    assert sync.Election(kv, "name").leader() is None
else:
    hold()
""",
    "multiprocessing": """
from multiprocessing import get_context
child = get_context("fork").Process(target=hold)
child.start()
child.join()
""",
    "hook": """
import os
hold()
sync.close_all()
os._exit(0)
""",
}


@pytest.mark.parametrize("end", ENDS.values(), ids=ENDS)
def test_held_leases_are_revoked_at_process_exit(node: FakeNode, end: str) -> None:
    """Nobody else leads meanwhile, and the store would keep the lease for its whole time."""
    command = [sys.executable, "-c", HOLDING + end, node.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert done.stderr.count("Error") == ("1 / 0" in end), done.stderr
    assert (node.store.machine.keys, len(node.received("revoke"))) == (0, 1)


def test_clients_that_threads_open_at_once_are_all_remembered(monkeypatch: pytest.MonkeyPatch) -> None:
    clients, (one, other) = OpenClients(), (sync.connect("127.0.0.1:1") for _ in range(2))

    def overtaken() -> int:
        monkeypatch.undo()
        clients.add(one)
        return os.getpid()

    monkeypatch.setattr(os, "getpid", overtaken)
    clients.add(other)
    assert set(clients._clients) == {one, other}


def test_a_dropped_client_gives_its_connection_and_the_loop_back(node: FakeNode) -> None:
    before = set(threading.enumerate())
    kv = sync.connect(node.endpoint).open()
    kv.put("k", "v")
    lock = sync.Lock(kv, "name")
    del kv
    gc.collect()
    assert lock.holder() is None, "what was made with the client keeps it open"
    del lock
    gc.collect()
    await_true(lambda: set(threading.enumerate()) <= before and not node.connections)
    assert len(set(node.received("close"))) == 1  # A long collection can delay the answer until the client retries.
