"""A call from an `atexit` handler works, and what the client holds is released only afterwards."""

import subprocess
import sys

import pytest

from paxoskv.net import protocol
from tests.backup.making import machine_of, sent
from tests.client.fake import raw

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
