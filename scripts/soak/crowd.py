"""An hour of slow lookups, restarts and crowds: three nodes with host names and TLS, and 1,000 clients.

A working leader must not lose its leadership, and each client must be served within its timeout. The history, including
a final read of every key, must be linearizable.
"""

from __future__ import annotations

import asyncio
import os
import time
from itertools import cycle
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import click

from paxoskv.proof.checker import judge
from scripts.soak.groups import Groups
from scripts.soak.names import NameServer
from scripts.soak.niceness import cpu_s, keep_niceness
from scripts.soak.report import MINUTE_S, Report
from scripts.soak.tls_cluster import Leadership, TlsCluster
from scripts.soak.troubles import TROUBLES, Scene

TIMEOUT_S = 15.0
"""A client must be served within this time, even if it has to wait 5 s for the lookup of a new node."""
SETTLE_S = 60.0
"""After each fault, all nodes must be healthy and follow one leader within this time."""


class Life:
    """One run. every_s: the quiet time between two faults."""

    def __init__(self, root: Path, report: Report, every_s: float, seed: int, slowness: float) -> None:
        self._report = report
        self._every_s = every_s
        self._seed = seed
        self._names = NameServer(root / "names.json")
        self._cluster = TlsCluster(root, slowness)
        self._clients = Groups(root, self._cluster, report, TIMEOUT_S * slowness)
        self._leadership: Leadership | None = None

    async def run(self, seconds: float, clients: int) -> None:
        """Run for `seconds`, then check the history."""
        telling = asyncio.create_task(self._report.tell_each_minute(self._progress))
        try:
            for node in self._cluster.nodes:
                await self._cluster.start(node)
            await self._settle(may_change=True)
            await self._clients.start(clients, self._seed)
            await self._inject_faults(time.monotonic() + seconds)
            await self._clients.leave()
            operations = await self._clients.operations()
            await self._compare()
        finally:
            telling.cancel()
            await self._clients.close()
            await self._cluster.close()
        self._report.say(f"judging {len(operations)} operations")
        if not judge(operations).acceptable:
            self._report.complain("no order explains what clients were told: see paxoskv check history.jsonl")

    async def _inject_faults(self, end_s: float) -> None:
        """Inject one fault after another, each into a healthy cluster."""
        random, scene = Random(self._seed), Scene(self._cluster, self._names, self._clients.gather)
        for trouble in cycle(TROUBLES):
            await asyncio.sleep(min(self._every_s, end_s - time.monotonic()))
            await self._settle(may_change=False)
            if time.monotonic() >= end_s or self._leadership is None:
                return
            leader = self._leadership.leader
            others = [node for node in self._cluster.nodes if node != leader]
            node = leader if trouble.strikes_leader else random.choice(others)
            self._clients.happening = f"{trouble.what} (node {node})"
            await trouble.happen(scene, node)
            await self._settle(trouble.strikes_leader)
            self._names.heal()

    async def _settle(self, may_change: bool) -> None:
        """Wait until the cluster is healthy, and check that the leadership has not changed unless it may."""
        after, before = self._clients.happening, self._leadership
        self._leadership = await self._cluster.settled(SETTLE_S)
        if self._leadership is None:
            self._report.complain(f"not well after {SETTLE_S:g} s, after this: {after}; {self._cluster.fallen()}")
        elif before not in (None, self._leadership) and not may_change:
            self._report.complain(f"the leadership went from {before} to {self._leadership}, and all that was: {after}")

    async def _compare(self) -> None:
        """Check that the nodes have the same state."""
        told = await self._cluster.statuses()
        if len({(status["applied_slot"], status["digest"]) for status in told}) != 1 or len(told) != 3:
            self._report.complain(f"the nodes differ in the end: {told}")

    def _progress(self) -> str:
        return (
            f"node {self._leadership.leader if self._leadership else '?'} leads, {self._clients.summary()}, "
            f"{cpu_s() / self._report.elapsed_s:.0%} of a core; last: {self._clients.happening}"
        )


@click.command("crowd")
@click.option("--minutes", type=click.FloatRange(0.1), default=60, show_default=True)
@click.option("--clients", type=click.IntRange(1), default=1000, show_default=True)
@click.option("--every", type=click.FloatRange(0), default=45, show_default=True, help="Seconds between two troubles.")
@click.option("--seed", type=int, default=1, show_default=True)
@click.option(
    "--slowness",
    type=click.FloatRange(1),
    default=1,
    show_default=True,
    help="Give nodes and clients so many times longer for everything, on a machine that has other work.",
)
@click.option("--dir", "directory", type=click.Path(file_okay=False, path_type=Path), help="Keep everything there.")
def crowd_command(
    minutes: float, clients: int, every: float, seed: int, slowness: float, directory: Path | None
) -> None:
    """Slow lookups, restarts and crowds, for three nodes with host names and TLS."""
    keep_niceness(os.getpid())
    report = Report()
    with TemporaryDirectory(prefix="paxoskv-soak-") as temporary:
        root = directory or Path(temporary)
        root.mkdir(parents=True, exist_ok=True)

        async def live() -> None:
            await Life(root, report, every, seed, slowness).run(minutes * MINUTE_S, clients)

        asyncio.run(live())
    report.end()
