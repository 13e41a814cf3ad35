"""Large values on links of limited speed: their throughput, and whether small writes still get through.

Each direction between two nodes has one budget and one short queue, whatever the number of connections.
"""

from __future__ import annotations

import asyncio
import os
import tempfile
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from paxoskv import PaxoskvError, connect
from paxoskv.kv import commands
from paxoskv.paxos.ballot import Ballot, Vote
from paxoskv.paxos.effects import SaveVote
from paxoskv.proof.testbed.cluster import Cluster
from paxoskv.proof.testbed.links.disturbance import Disturbance
from paxoskv.proof.testbed.shim.compiled import Shim
from paxoskv.storage.journal import Journal
from paxoskv.storage.lockfile import DirectoryLock
from scripts.measure.clusters import resident_mb

NODES = 3
SMALL = b"small"
SMALL_PAUSE_S = 0.05
"""Between two puts of the small writer."""

WRITER_TIMEOUT_S = 30.0
NEXT_PUT_TIMEOUT_S = 5.0
PATIENCE_S = 120.0
"""For a leader, and for the first small put after the load."""

AMID_S = 2.0
"""How long a node is paused or cut off in the middle of a load."""


@dataclass(frozen=True, slots=True)
class Case:
    """One load.

    slower: the relative speed of the last follower's links. is_once: every writer puts once.
    open_votes: slots that no node knows to be chosen when the cluster starts; `voters` nodes have voted in them.
    """

    bytes_per_s: int
    value_bytes: int = 1 << 20
    writers: int = 16
    slower: float = 1.0
    is_once: bool = False
    open_votes: int = 0
    voters: int = NODES


CASES = {
    "16-writers": Case(12_500_000),
    "four-puts": Case(12_500_000, writers=4, is_once=True),
    "64-writers-of-64-kb": Case(12_500_000, value_bytes=64 << 10, writers=64),
    "25-mb": Case(25_000_000, writers=8),
    "125-mb": Case(125_000_000),
    "1-mb": Case(1_000_000),
    "slow-third": Case(12_500_000, slower=0.1),
    "open-votes": Case(1_000_000, value_bytes=100_000, writers=0, open_votes=16),
    "open-votes-of-two": Case(1_000_000, value_bytes=100_000, writers=0, open_votes=16, voters=2),
}


@dataclass(slots=True)
class Seen:
    """What writers saw. small_ms: latencies of the small writer, failures included."""

    puts: int = 0
    errors: Counter[str] = field(default_factory=Counter)
    small_ms: list[float] = field(default_factory=list)


async def run(parent: Path, case: Case, seconds: float, amid: str | None) -> dict[str, Any]:
    """Run one case on a fresh cluster below `parent` and return its figures."""
    with tempfile.TemporaryDirectory(prefix=".links-", dir=parent) as directory:
        root = Path(directory)
        cluster = await Cluster.found(root, NODES, Shim(root, "not needed here"), seed=0)
        try:
            return await _run(cluster, case, seconds, amid)
        finally:
            await cluster.close()


async def _run(cluster: Cluster, case: Case, seconds: float, amid: str | None) -> dict[str, Any]:
    if case.open_votes:
        await _leave_open(cluster, case)
    speed = {(one, other): case.bytes_per_s for one in cluster.nodes for other in cluster.nodes if one != other}
    await _limit(cluster, speed)
    began_s = time.monotonic()
    for node in cluster.nodes:
        await cluster.start(node)
    leader = await cluster.wait_for_leader(PATIENCE_S)
    figures: dict[str, Any] = {"leader_after_s": round(time.monotonic() - began_s, 3) if leader else None}
    if not case.writers or leader is None:
        return {**figures, "first_put_after_s": await _next_put_s(cluster, began_s)}
    slow = next(node for node in reversed(cluster.nodes) if node != leader)
    if case.slower != 1:
        speed = {ends: round(whole * (case.slower if slow in ends else 1)) for ends, whole in speed.items()}
        await _limit(cluster, speed)
    await _next_put_s(cluster, began_s)
    before = await _rounds(cluster)
    seen = Seen()
    began_s = time.monotonic()
    disturbing = asyncio.create_task(_disturb(cluster, leader if amid == "kill" else slow, speed, seconds / 3, amid))
    took_s = await _load(cluster, case, seconds, seen)
    next_s = await _next_put_s(cluster, time.monotonic())
    await disturbing
    after = await _rounds(cluster)
    rate = seen.puts * case.value_bytes / took_s
    return {
        **figures,
        "puts": seen.puts,
        "seconds": round(took_s, 3),
        "puts_per_s": round(seen.puts / took_s, 2),
        "bytes_per_s": round(rate),
        "share": round(rate / case.bytes_per_s, 3),
        "elections": after - before,
        "next_put_after_s": next_s,
        "small_ms": _quantiles(seen.small_ms),
        "errors": seen.errors,
        "peak_rss_mb": {node: resident_mb(process.pid, "VmHWM") for node, process in _processes(cluster).items()},
    }


async def _load(cluster: Cluster, case: Case, seconds: float, seen: Seen) -> float:
    """Put large values, and small ones beside them; return how long it took."""
    began_s = time.monotonic()
    async with asyncio.TaskGroup() as group:
        small = group.create_task(_write_small(cluster, seen))
        writers = [group.create_task(_write(cluster, case, number, seen)) for number in range(case.writers)]
        _, pending = await asyncio.wait(writers, timeout=PATIENCE_S if case.is_once else seconds)
        took_s = time.monotonic() - began_s
        for task in (small, *pending):
            task.cancel()
    return took_s


async def _write(cluster: Cluster, case: Case, number: int, seen: Seen) -> None:
    """Put large values one after the other, each with different bytes."""
    noise = os.urandom(case.value_bytes)
    async with connect(cluster.endpoints, timeout_s=WRITER_TIMEOUT_S) as kv:
        while True:
            noise = noise[8:] + os.urandom(8)
            try:
                await kv.put(f"large/{number}", noise)
                seen.puts += 1
            except PaxoskvError as error:
                seen.errors[type(error).__name__] += 1
            if case.is_once:
                return


async def _write_small(cluster: Cluster, seen: Seen) -> None:
    async with connect(cluster.endpoints, timeout_s=WRITER_TIMEOUT_S) as kv:
        while True:
            began_s = time.monotonic()
            try:
                await kv.put("small", SMALL)
            except PaxoskvError as error:
                seen.errors[f"small: {type(error).__name__}"] += 1
            except asyncio.CancelledError:
                seen.small_ms.append((time.monotonic() - began_s) * 1000)  # it waited at least this long
                raise
            seen.small_ms.append((time.monotonic() - began_s) * 1000)
            await asyncio.sleep(SMALL_PAUSE_S)


async def _next_put_s(cluster: Cluster, since_s: float) -> float | None:
    """Return how long after `since_s` a small put of a new client succeeds, None if it takes too long."""
    while time.monotonic() < since_s + PATIENCE_S:
        with suppress(PaxoskvError):
            async with connect(cluster.endpoints, timeout_s=NEXT_PUT_TIMEOUT_S) as kv:
                await kv.put("small", SMALL)
                return round(time.monotonic() - since_s, 3)
    return None


async def _disturb(
    cluster: Cluster, node: int, speed: Mapping[tuple[int, int], int], after_s: float, amid: str | None
) -> None:
    """Pause, cut off or kill a node in the middle of the load, and then undo that."""
    if amid is None:
        return
    await asyncio.sleep(after_s)
    if amid == "pause":
        cluster.pause(node)
        await asyncio.sleep(AMID_S)
        cluster.resume(node)
    elif amid == "kill":
        await cluster.kill(node)
        await asyncio.sleep(AMID_S)
        await cluster.start(node)
    else:
        await cluster.network.disturb([ends for ends in speed if node in ends], Disturbance(cut=True))
        await asyncio.sleep(AMID_S)
        await _limit(cluster, speed)


async def _limit(cluster: Cluster, speed: Mapping[tuple[int, int], int]) -> None:
    for ends, bytes_per_s in speed.items():
        await cluster.network.disturb([ends], Disturbance(bytes_per_s=bytes_per_s))


async def _leave_open(cluster: Cluster, case: Case) -> None:
    """Write votes that are not known to be chosen into the journals, as a leader leaves them if it dies under load."""
    ballot = Ballot(1, 1)
    puts = [commands.put(1, seq, 0, b"open", os.urandom(case.value_bytes)) for seq in range(1, case.open_votes + 1)]
    votes = [
        SaveVote(slot, Vote(ballot, commands.encode_batch(0, [put])), commit_slot=0) for slot, put in enumerate(puts, 1)
    ]
    for node in cluster.nodes[: case.voters]:
        config = cluster.config(node)
        with DirectoryLock(config.directory):
            journal = await Journal.open(config.directory, config.cluster_id, node)
            await journal.write(votes)
            await journal.close()


async def _rounds(cluster: Cluster) -> int:
    """Return the highest round of a ballot that any node has promised."""
    told = await cluster.statuses()
    return max((answer["promised"][0] for answer in told.values() if answer is not None), default=0)


def _processes(cluster: Cluster) -> dict[int, Any]:
    return {node: cluster.member(node).process for node in cluster.nodes if cluster.member(node).runs}


def _quantiles(numbers: Sequence[float]) -> dict[str, float]:
    ordered = sorted(numbers)
    at = {"p50": 0.5, "p99": 0.99, "max": 1.0}
    return {name: round(ordered[min(len(ordered) - 1, int(part * len(ordered)))], 1) for name, part in at.items()}
