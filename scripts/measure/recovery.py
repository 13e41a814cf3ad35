"""How long a writer waits for a new leader, and a program for its embedded node."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from paxoskv import connect
from scripts.cluster import PATIENCE_S, Cluster, cluster, free_base, wait_for
from scripts.measure.results import OURS, Table

ROUNDS = 3
CALM_S = 2.5
"""After this time, no node lengthens its election timeout for the stalls of a start any more."""
SERVE = """
import sys, time
began_s = time.monotonic()
import paxoskv
with paxoskv.sync.serve(sys.argv[1], listen_peer=sys.argv[2], timeout_s=60) as kv:
    kv.put("started", "yes")
    print(time.monotonic() - began_s)
    kv.put_all({f"keys/{number}": 256 * "v" for number in range(1000)})
"""


def measure(parent: Path, rounds: int) -> Table:
    """Return both times."""
    rows = {
        "from `kill -9` of the leader to the next write, s": _failovers_s(parent, rounds),
        "from `import paxoskv` to an embedded node's first write, s": _starts_s(parent, rounds),
    }
    return Table({OURS: OURS}, {name: {OURS: [{"value": one} for one in times]} for name, times in rows.items()})


def _failovers_s(parent: Path, rounds: int) -> list[float]:
    gaps_s = []
    with cluster(parent) as made:
        for _ in range(rounds):
            leader = made.leader()
            time.sleep(CALM_S)
            gaps_s.append(asyncio.run(_gap_s(made, made.pid(leader))))
            made.start(leader)
            wait_for("three healthy nodes", lambda: all(row["healthy"] for row in made.status()["nodes"]))
    return gaps_s


async def _gap_s(made: Cluster, leader_pid: int) -> float:
    async with connect(made.endpoints, timeout_s=PATIENCE_S) as kv:
        await kv.put("key", "before")
        began_s = time.monotonic()
        os.kill(leader_pid, signal.SIGKILL)
        await kv.put("key", "after")
        return time.monotonic() - began_s


def _starts_s(parent: Path, rounds: int) -> list[float]:
    with tempfile.TemporaryDirectory(prefix=".serve-", dir=parent) as directory:
        command = [sys.executable, "-c", SERVE, directory, f"127.0.0.1:{free_base(1) + 1}"]
        _first, *later = (float(subprocess.check_output(command)) for _ in range(1 + rounds))
    return later
