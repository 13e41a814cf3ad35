"""The target of faults: the cluster, its leader, and a record of anything that a correct node would not do."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Mapping, Sequence
from random import Random
from typing import Any, NamedTuple

from paxoskv.launcher.process import NodeProcess
from paxoskv.verification.testbed.cluster import Cluster
from paxoskv.verification.testbed.links.link_faults import CLIENTS
from paxoskv.verification.testbed.links.network import Direction
from paxoskv.verification.verifier.expiry_checks import Skew
from paxoskv.verification.verifier.recipe_workload import RecipeWorkers
from paxoskv.verification.verifier.watch_lag_estimate import WriteVolume

ANSWER_TIMEOUT_S = 120.0
"""A node must answer within this time after its start, however busy the machine is."""

CATCH_UP_TIMEOUT_S = 120.0
END_TIMEOUT_S = 60.0
"""A node that is required to exit must do so within this time."""

INTERVAL_S = 0.1
DIGESTS_KEPT = 20_000

Status = Mapping[str, Any] | None
"""The status of a node, or None if it did not answer."""


class ClusterUnderTest:
    """A running cluster.

    surprises: messages about unexpected behaviour. Any of them fails the run. skews: when clocks ran at a wrong speed.
    """

    def __init__(self, cluster: Cluster, observer: Observer, workers: RecipeWorkers | None = None) -> None:
        self.cluster = cluster
        self.observer = observer
        self.workers = workers
        self.surprises: list[str] = []
        self.skews: list[Skew] = []
        self.churn = WriteVolume()
        cluster.on_end = self._on_end

    def surprise(self, what: str) -> None:
        """Record unexpected behaviour."""
        self.surprises.append(what)

    # Choosing

    def victim(self, random: Random, among: Sequence[int] = ()) -> int:
        """Return a random node, of all unless some are named. In half of the cases, return the leader if it is one."""
        leader, among = self.observer.leader, among or self.cluster.nodes
        if leader is not None and leader in among and random.random() < 0.5:
            return leader
        return random.choice(among)

    def founder(self, random: Random) -> int:
        """Return a victim that did not join later. Only its number and its cluster are in its configuration."""
        return self.victim(random, self.cluster.founders)

    def leader_or_any(self, random: Random) -> int:
        """Return the leader; any node if none is known."""
        leader = self.observer.leader
        return leader if leader is not None and leader in self.cluster.nodes else random.choice(self.cluster.nodes)

    def others(self, *nodes: int) -> list[int]:
        """Return all nodes but these."""
        return [node for node in self.cluster.nodes if node not in nodes]

    def between(self, some: Iterable[int], others: Iterable[int]) -> list[Direction]:
        """Return the directions between two groups of nodes, both ways."""
        pairs = [(one, other) for one in some for other in others if one != other]
        return [*pairs, *((other, one) for one, other in pairs)]

    def all_directions(self, *, with_clients: bool = False) -> list[Direction]:
        """Return every direction between nodes, and between them and the clients if wanted."""
        nodes = self.cluster.nodes
        directions: list[Direction] = [(one, other) for one in nodes for other in nodes if one != other]
        if with_clients:
            directions += [end for node in nodes for end in ((CLIENTS, node), (node, CLIENTS))]
        return directions

    # Processes

    async def bring_back(self, node: int) -> None:
        """Start a node unless it is running, and wait until it answers. A timeout is a surprise."""
        if not self.cluster.member(node).runs:
            await self.cluster.start(node)
        if not await self.cluster.wait_until_it_answers(node, ANSWER_TIMEOUT_S) and self.cluster.member(node).runs:
            self.surprise(f"node {node} does not answer {ANSWER_TIMEOUT_S:g} s after its start")

    async def bring_back_all(self, nodes: Sequence[int]) -> None:
        """Start nodes at the same time."""
        await asyncio.gather(*(self.bring_back(node) for node in nodes))

    async def bring_up_to_date(self, node: int) -> None:
        """Wait until a node has caught up with the others. A timeout is a surprise."""
        if not await self.cluster.wait_until_caught_up(node, CATCH_UP_TIMEOUT_S) and self.cluster.member(node).runs:
            self.surprise(f"node {node} runs but has not caught up after {CATCH_UP_TIMEOUT_S:g} s")

    async def ends(self, node: int, process: NodeProcess, code: int, why: str) -> bool:
        """Return whether a process exited in time because of a fault. An exit code other than `code` is a surprise."""
        try:
            found = await process.wait(END_TIMEOUT_S)
        except TimeoutError:
            return False
        if found != code:
            self.surprise(f"node {node} ended with exit code {found}, not {code}, when {why}: {process.last_words()}")
        return True

    def _on_end(self, node: int, code: int, words: str) -> None:
        self.surprise(f"node {node} ended by itself with exit code {code}: {words}")


# Polls all nodes during a run: which one leads, how far each is, and whether their digests agree


class Sample(NamedTuple):
    """One poll of one node. state: `leader`, `follower`, `candidate`, `sick` (unhealthy) or `silent`."""

    time_ns: int
    node: int
    state: str
    ballot: tuple[int, int]


class Observer:
    """Polls the status of every node.

    samples: the polls at which a node's state or ballot had changed. disagreements: a message for each pair of nodes
    that reported different digests for the same slot (I5).
    """

    def __init__(self, cluster: Cluster) -> None:
        self.samples: list[Sample] = []
        self.disagreements: list[str] = []
        self.latest: dict[int, Status] = dict.fromkeys(cluster.nodes)
        self._cluster = cluster
        self._digests: dict[int, tuple[str, int]] = {}
        self._last: dict[int, tuple[str, tuple[int, int]]] = {}

    @property
    def leader(self) -> int | None:
        """The node whose latest status says that it leads. Of several, the one with the highest ballot."""
        leading = {node: told for node, told in self.latest.items() if told and told["role"] == "leader"}
        return max(leading, key=lambda node: tuple(leading[node]["ballot"])) if leading else None

    async def run(self) -> None:
        """Poll until cancelled. Each node has its own task, so that a paused node delays no other."""
        async with asyncio.TaskGroup() as group:
            watched: set[int] = set()
            while True:
                for node in self._cluster.nodes:
                    if node not in watched:
                        watched.add(node)
                        group.create_task(self._watch(node))
                await asyncio.sleep(INTERVAL_S)

    def take(self, node: int, told: Status, time_ns: int) -> None:
        """Record a node's status."""
        self.latest[node] = told
        state = "silent" if told is None else told["role"] if told["healthy"] else "sick"
        ballot = (0, 0) if told is None else (told["ballot"][0], told["ballot"][1])
        if self._last.get(node) != (state, ballot):
            self._last[node] = (state, ballot)
            self.samples.append(Sample(time_ns, node, state, ballot))
        if told is not None:
            self._compare(node, told["applied_slot"], told["digest"])

    async def _watch(self, node: int) -> None:
        while node in self._cluster.nodes:
            self.take(node, await self._cluster.status(node), time.monotonic_ns())
            await asyncio.sleep(INTERVAL_S)
        self.take(node, None, time.monotonic_ns())

    def _compare(self, node: int, slot: int, digest: str) -> None:
        known, by = self._digests.setdefault(slot, (digest, node))
        if known != digest:
            self.disagreements.append(f"slot {slot}: digest {known} on node {by}, {digest} on node {node}")
        while len(self._digests) > DIGESTS_KEPT:
            del self._digests[next(iter(self._digests))]
