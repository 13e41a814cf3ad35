"""How long a writer waits for a new leader, a program for its embedded node, and an old store for its start."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from paxoskv import connect
from paxoskv.kv import commands
from paxoskv.launcher.ports import LOOPBACK, Ports
from paxoskv.node.state.checkpoint_schedule import SLOT_S, START_S_MIN
from paxoskv.paxos.ballot import Vote
from paxoskv.paxos.effects import SaveVote
from paxoskv.storage.journal import Journal
from scripts.cluster import PATIENCE_S, Cluster, cluster, paxoskv, wait_for
from scripts.measure.meters import core_share, idle_share, processor_s
from scripts.measure.results import OURS, Table

ROUNDS = 3
CALM_S = 2.5
"""After this time, no node lengthens its election timeout for the stalls of a start any more."""
WEEK_SLOTS = 362_880
"""A held lock adds a renewal and a record of the time every 3.3 s."""
QUIET_S = 2.0
QUIET_SHARE = 0.015
"""The trim has ended when, during QUIET_S, the node uses less than this share of a core more than at first."""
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
    """Return all three times."""
    rows = {
        "from `kill -9` of the leader to the next write, s": _failovers_s(parent, rounds),
        "from `import paxoskv` to an embedded node's first write, s": _starts_s(parent, rounds),
        "start after renewing a lease for a week, CPU seconds": _aged_starts_s(parent, rounds),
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
    with tempfile.TemporaryDirectory(prefix=".serve-", dir=parent) as directory, ExitStack() as stack:
        # An embedded node would take the UDP marks of `reserved_base` for a predecessor, and wait for it to stop.
        reserved = Ports()
        stack.callback(reserved.release)
        command = [sys.executable, "-c", SERVE, directory, f"{LOOPBACK}:{reserved.take()}"]
        _first, *later = (float(subprocess.check_output(command)) for _ in range(1 + rounds))
    return later


def _aged_starts_s(parent: Path, rounds: int) -> list[float]:
    """Age a cluster of one, and start it at the worst moment: just before its next checkpoint."""
    with cluster(parent, "--nodes=1") as made:

        def await_status(field: str, least: int) -> None:
            wait_for(f"{field} {least}", lambda: (made.node_status(1) or {}).get(field, -1) >= least, 10 * PATIENCE_S)

        def age(slots: int) -> None:
            made.stop(1, signal_number=signal.SIGTERM)
            asyncio.run(_append_renewals(made.data(1), name, lease, slots))
            made.start(1)

        name = made.status()["cluster"]
        lease = paxoskv("lease", "grant", "600", f"--endpoints={made.endpoints}")["lease"]
        quiet_share = idle_share([made.pid(1)]) + QUIET_SHARE
        age(WEEK_SLOTS)
        await_status("compacted_slot", WEEK_SLOTS)
        wait_for("the end of the trim", lambda: core_share([made.pid(1)], QUIET_S) < quiet_share, 10 * PATIENCE_S)
        starts_s = []
        for number in range(rounds):
            age(0 if number else round(START_S_MIN / (2 * SLOT_S)) - 500)
            await_status("leader", 1)
            starts_s.append(processor_s(made.pid(1)))
    return starts_s


async def _append_renewals(directory: Path, cluster_name: str, lease: int, slots: int) -> None:
    """Write the slots of a held lease into the journal of a stopped node, which saves waiting for them."""
    values = commands.encode_batch(2_000, []), commands.encode_batch(1_333, [commands.keep_alive([lease])])
    journal = await Journal.open(directory, cluster_name, 1)
    try:
        votes = [Vote(journal.recovered.promised, value) for value in values]
        first = journal.recovered.highest_slot + 1
        await journal.write([SaveVote(slot, votes[slot % 2], slot - 1) for slot in range(first, first + slots)])
    finally:
        await journal.close()
