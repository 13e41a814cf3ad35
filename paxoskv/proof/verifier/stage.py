"""The target of faults: the cluster, its leader, and a record of anything that a correct node would not do."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from random import Random

from paxoskv.launcher.process import NodeProcess
from paxoskv.proof.testbed.cluster import Cluster
from paxoskv.proof.testbed.links.disturbance import CLIENTS
from paxoskv.proof.testbed.links.network import Direction
from paxoskv.proof.verifier.observer import Observer
from paxoskv.proof.verifier.recipes import RecipeWorkers

ANSWER_TIMEOUT_S = 120.0
"""A node must answer within this time after its start, however busy the machine is."""

CATCH_UP_TIMEOUT_S = 120.0
END_TIMEOUT_S = 60.0
"""A node that is required to exit must do so within this time."""


class Stage:
    """A running cluster. surprises: messages about unexpected behaviour. Any of them fails the run."""

    def __init__(self, cluster: Cluster, observer: Observer, workers: RecipeWorkers | None = None) -> None:
        self.cluster = cluster
        self.observer = observer
        self.workers = workers
        self.surprises: list[str] = []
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
