"""A call from an `atexit` handler works, and what the client holds is released only afterwards."""

import subprocess
import sys

import pytest

from paxoskv.kv.commands import KEEP_ALIVE, PUT, REVOKE
from paxoskv.net import protocol
from tests.backup.making import machine_of, sent
from tests.client.fake import hold, raw
from tests.sync.interrupts import await_held, await_true

PROGRAM = """
import atexit, multiprocessing, sys

def write(endpoint):
    lock.check()
    kv.guarded(lock.guard).put("early handler", "x")
    kv.backup(sys.argv[2])
    with paxoskv.sync.connect(endpoint.replace("127.0.0.1", "localhost")) as other:
        other.put("new client", "x")

def main(endpoint):
    global kv, lock, paxoskv
    atexit.register(write, endpoint)
    import paxoskv
    kv = paxoskv.sync.connect(endpoint, timeout_s=60).open()
    lock = paxoskv.sync.Lock(kv, "name", ttl_s=600)
    lock.acquire()
    atexit.register(kv.put, "late handler", "x")

if __name__ == "__main__":
"""
STARTS = {
    "program": "    main(sys.argv[1])",
    "worker": "    multiprocessing.get_context('spawn').Process(target=main, args=sys.argv[1:2]).start()",
}


@pytest.mark.parametrize("start", STARTS.values(), ids=STARTS)
def test_handlers_run_before_the_client_closes(node, tmp_path, start):
    state = sent(machine_of(1))
    node.always["backup"] = raw(protocol.OK, 1, len(state))
    node.always["part"] = lambda connection, request: connection.send(request[1], protocol.OK, state[request[3] :])
    (tmp_path / "program.py").write_text(PROGRAM + start)
    command = [sys.executable, tmp_path / "program.py", node.endpoint, tmp_path / "backup"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=100, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    assert (node.store.machine.keys, len(node.received("revoke"))) == (3, 1)
    assert (tmp_path / "backup").exists()


UPLOADS_AT_THE_EXIT = """
import sys, threading, paxoskv.client.client
paxoskv.client.client.CLOSE_S_MAX = paxoskv.client.client.SILENCE_S_MAX = 60
kv = paxoskv.sync.connect(sys.argv[1], timeout_s=60)
lock = paxoskv.sync.Lock(kv, "lock", ttl_s=3)
lock.acquire()
threading.Thread(target=kv.put, args=("page", bytes(100_000)), daemon=True).start()
input()
"""


def test_the_exit_renews_a_lock_until_a_large_write_is_answered(node, fakes):
    async def answer():
        node.release()

    node.always["put"] = hold
    with subprocess.Popen([sys.executable, "-c", UPLOADS_AT_THE_EXIT, node.endpoint], stdin=subprocess.PIPE) as process:
        await_held(node, 1)
        process.stdin.write(b"\n")
        process.stdin.flush()
        renewals = len(node.received("keep_alive"))
        await_true(lambda: len(node.received("keep_alive")) >= renewals + 2 or process.poll() is not None)
        assert not node.received("revoke")
        fakes.call(answer())
        assert process.wait(60) == 0
    assert [command[0] for command in node.store.applied if command[0] != KEEP_ALIVE][-2:] == [PUT, REVOKE]
