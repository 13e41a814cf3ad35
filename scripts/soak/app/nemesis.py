"""Injects faults into the nodes and the workers."""

from __future__ import annotations

import asyncio
import os
import signal
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from random import Random

from paxoskv.testing.faces import AsyncCluster
from scripts.soak.app.observer import Troubles
from scripts.soak.app.service import TTL_S

MEND_S = 300.0


class Nemesis:
    """Injects and heals one fault after another. counts: how often each was injected."""

    def __init__(self, cluster: AsyncCluster, server: int, troubles: Troubles, seed: int) -> None:
        self.counts: Counter[str] = Counter()
        self._cluster = cluster
        self._server = server
        self._troubles = troubles
        self._random = Random(seed)

    async def nodes(self, pause_s: float) -> None:
        """Break nodes, a minority at a time, and now and then all of them."""
        ways = {
            self._kill: 4,
            self._stop_for_a_while: 4,
            self._cut_off: 2,
            self._kill_all: 1,
        }
        while True:
            await asyncio.sleep(self._random.uniform(0.5, 1.5) * pause_s)
            leader = await self.mended()
            victim = leader if self._random.random() < 0.7 else self._random.choice(self._cluster.nodes)
            await self._random.choices([*ways], [*ways.values()])[0](victim, self._random.uniform(1, 10))
            await self.mended()

    async def workers(self, pause_s: float) -> None:
        """Kill workers, pause them for longer than the TTL of their locks, and reload all of them."""
        while True:
            await asyncio.sleep(self._random.uniform(0.5, 1.5) * pause_s)
            way = self._random.choice(["kill a worker", "pause a worker", "reload the workers"])
            self.counts[way] += 1
            if way == "reload the workers":
                os.kill(self._server, signal.SIGHUP)
                continue
            worker = self._random.choice(sorted(workers_of(self._server)))
            if way == "kill a worker":
                os.kill(worker, signal.SIGKILL)
                continue
            began_s = time.monotonic()
            self._troubles.workers[str(worker)] = began_s, float("inf")
            os.kill(worker, signal.SIGSTOP)
            try:
                await asyncio.sleep(self._random.uniform(0.5, 2) * TTL_S)
            finally:
                with suppress(ProcessLookupError):
                    os.kill(worker, signal.SIGCONT)
            self._troubles.workers[str(worker)] = began_s, time.monotonic()

    async def mended(self) -> int:
        """Heal all nodes, and return the leader. Raises: TimeoutError if there is none after `MEND_S`."""
        async with asyncio.timeout(MEND_S):
            try:
                await self._cluster.restore()
            except TimeoutError:  # a busy machine loads a long journal for more than a minute
                while None in [await self._cluster.status(node) for node in self._cluster.nodes]:  # noqa: ASYNC110
                    await asyncio.sleep(1)
            return await self._cluster.leader()

    async def note_workers(self, has_begun: Callable[[int], bool]) -> None:
        """Record when a worker exits, and when none is serving. has_begun: whether a worker serves."""
        known: set[int] = set()
        served_s = time.monotonic()
        while True:
            present = workers_of(self._server)
            if any(map(has_begun, present)):
                if time.monotonic() - served_s > 1.0:
                    self._troubles.deserted.append((served_s, time.monotonic()))
                served_s = time.monotonic()
            for worker in known - present:
                self._troubles.workers[str(worker)] = time.monotonic(), float("inf")
            known = present
            await asyncio.sleep(0.5)

    async def _kill(self, node: int, seconds: float) -> None:
        self.counts["kill a node"] += 1
        await self._cluster.kill(node)
        await asyncio.sleep(seconds)

    async def _stop_for_a_while(self, node: int, seconds: float) -> None:
        self.counts["pause a node"] += 1
        await self._cluster.pause(node)
        await asyncio.sleep(seconds)

    async def _cut_off(self, node: int, seconds: float) -> None:
        self.counts["cut a node off"] += 1
        await self._cluster.partition([node])
        await asyncio.sleep(seconds)

    async def _kill_all(self, node: int, seconds: float) -> None:
        self.counts["kill all nodes"] += 1
        await asyncio.gather(*(self._cluster.kill(one) for one in self._cluster.nodes))


def workers_of(server: int) -> set[int]:
    """Return the worker processes of uvicorn: its children, except the resource tracker."""
    children = set()
    for task in Path(f"/proc/{server}/task").iterdir():
        children |= {int(child) for child in (task / "children").read_text().split()}
    return {child for child in children if b"spawn_main" in _command(child)}


def _command(process: int) -> bytes:
    with suppress(OSError):
        return Path(f"/proc/{process}/cmdline").read_bytes()
    return b""
