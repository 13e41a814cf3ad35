"""The process of a node, before it is one."""

from __future__ import annotations

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from paxoskv.node.config import NodeConfig
from paxoskv.node.process.main import _fitted
from paxoskv.node.runtime.exits import USAGE
from tests.support import PortLease


def test_no_node_runs_without_its_invariants(tmp_path: Path) -> None:
    """P45: python -O removes the assertions that stop a node before it says something wrong."""
    command = [sys.executable, "-O", "-m", "paxoskv", "node", "--node", "1", "--cluster", "1=127.0.0.1:1"]
    done = subprocess.run([*command, "--dir", tmp_path], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == USAGE
    assert "does not run under python -O" in done.stderr
    assert not list(tmp_path.iterdir())


def test_the_first_process_of_a_container_ends_at_sigterm(tmp_path: Path, ports: PortLease) -> None:
    """R36: the kernel spares it every signal for which it has no handler, and a node that waits to join had none."""
    absent, own = ports.take(2)
    waiting = ["node", f"--join=127.0.0.1:{absent}", f"--listen-peer=127.0.0.1:{own}", f"--dir={tmp_path}"]
    script = (
        f"import os, sys; os.getpid = lambda: 1; sys.argv[1:] = {waiting}; from paxoskv.__main__ import main; main()"
    )
    with subprocess.Popen([sys.executable, "-c", script], stderr=subprocess.PIPE, text=True) as process:
        assert process.stderr is not None
        assert "waiting to join" in process.stderr.readline()
        process.terminate()
        assert process.wait(60) == 128 + signal.SIGTERM


def test_standard_streams_that_are_closed_are_replaced() -> None:
    """R36: what a program opens next would get their numbers; an event loop aborts when it closes such a one."""
    script = "from paxoskv import __main__ as it; it._open_missing_streams(); import os; print(os.open('/', 0))"
    command = ["sh", "-c", 'exec "$@" 2>&- <&-', "sh", sys.executable, "-c", script]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)
    assert int(done.stdout) > 2


@pytest.mark.parametrize(("quota_mib", "in_flight_mib", "queue_mib"), [(1, 8, 16), (256, 16, 32), (4096, 40, 50)])
def test_the_buffers_follow_the_quota_between_a_minimum_and_their_settings(quota_mib, in_flight_mib, queue_mib):
    limits = {"quota_bytes": quota_mib << 20, "bytes_in_flight_max": 40 << 20, "peer_queue_bytes_max": 50 << 20}
    fitted = _fitted(NodeConfig(node=1, directory=Path("/nowhere"), cluster={1: "127.0.0.1:1"}, **limits))
    assert (fitted.bytes_in_flight_max, fitted.peer_queue_bytes_max) == (in_flight_mib << 20, queue_mib << 20)
