"""The nodes of a simulated cluster, and the operator who starts them again."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from random import Random

from paxoskv.node.config import NodeConfig
from paxoskv.node.peers.roster import Joined
from paxoskv.node.runtime.exits import BUG, JOURNAL_FAILED, NOT_YET, OK, QUARANTINED
from paxoskv.storage.identity import Identity
from paxoskv.verification.simulator.machines.disk import Disk, Image
from paxoskv.verification.simulator.machines.network import Network
from paxoskv.verification.simulator.machines.node import SimulatedNode, Watcher
from paxoskv.verification.simulator.tracing.rare_events import Marks
from paxoskv.verification.simulator.world import World

CLIENT_PORT = 7300
PEER_PORT = 3400
"""A node's number is added to both, so they are far apart."""


class Cluster:
    """nodes: the existing ones, by number. gone: those whose machines are gone. disks: of both.

    on_node: called for every node that is added later, before it starts.
    """

    def __init__(
        self,
        world: World,
        network: Network,
        configs: list[NodeConfig],
        watcher: Watcher,
        marks: Marks,
        turn_s: float,
    ) -> None:
        self.world = world
        self.network = network
        self.nodes: dict[int, SimulatedNode] = {}
        self.gone: list[SimulatedNode] = []
        self.disks: dict[int, Disk] = {}
        self.on_node: Callable[[SimulatedNode], None] = lambda node: None
        self._exchanged: list[tuple[SimulatedNode, SimulatedNode]] = []
        self._marks = marks
        self._rng: Random = world.rng("operator")
        self._watcher = watcher
        self._turn_s = turn_s
        for config in configs:
            self._add(config)

    def _add(self, config: NodeConfig, incarnation: str = "") -> SimulatedNode:
        number = config.node
        if number in self.disks:
            self.world.fail("P62", f"the number {number} is given out a second time")
        identity = Identity(config.cluster_id, number, incarnation or f"incarnation-{number}-1")
        disk = Disk(self.world, identity, self._marks)
        node = SimulatedNode(self.world, self.network, config, disk, self._watcher, self._turn_s)
        node.on_exit = self._on_exit
        self.nodes[number], self.disks[number] = node, disk
        self.network.hosts[CLIENT_PORT + number] = self.network.hosts[PEER_PORT + number] = number
        return node

    @property
    def ids(self) -> list[int]:
        """The node numbers."""
        return list(self.nodes)

    def slowest_slot(self) -> int:
        """Return the lowest slot that a running node has applied."""
        return min((node.machine.applied_slot for node in self.nodes.values() if node.machine is not None), default=0)

    def start(self) -> None:
        """Start every node."""
        for node in self.nodes.values():
            node.start()

    def close(self) -> None:
        """End every process and close every disk."""
        for node in (*self.nodes.values(), *self.gone):
            node.kill()
            node.disk.close()

    # The operator

    def start_again(self, node: SimulatedNode) -> None:
        """Start a node, unless it is running or retired."""
        if node.disk.rolled_back:
            node.disk.rolled_back = False
            self._weigh(node)
        if not node.is_up and not node.retired:
            node.start()

    def let_in(self, address: str = "", joined: Joined | None = None) -> SimulatedNode:
        """Start a node with an empty disk, which waits until it is added to the cluster.

        address: where peers reach it, if it takes over the machine of another node. Clients then also reach it where
        they reached that node. joined: the cluster's answer, if the node has it already.
        """
        some, number = next(iter(self.nodes.values())), max(self.disks) + 1 if joined is None else joined.node
        join = ",".join(f"127.0.0.1:{PEER_PORT + node}" for node in self.nodes)
        address = address or f"127.0.0.1:{PEER_PORT + number}"
        endpoint = f"127.0.0.1:{CLIENT_PORT + number}"
        if before := [one.node for one in (*self.gone, *self.nodes.values()) if one.config.listen_peer == address]:
            self.network.aliases[CLIENT_PORT + number] = self.network.resolve(CLIENT_PORT + before[0])
        config = replace(
            some.config, node=number, join=join, listen_peer=address, listen_client=endpoint, advertise_client=""
        )
        named = () if joined is None else joined.roster.members
        node = self._add(config, next((incarnation for node, _, _, incarnation in named if node == number), ""))
        node.joined = None if joined is None else joined.roster
        self.on_node(node)
        node.start()
        return node

    def vanish(self, node: SimulatedNode) -> None:
        """Remove a machine and its disk for good, without notice to the other nodes."""
        node.kill(reset=False)
        self.network.off.add(node.node)
        node.retired = node.disk.ruined = "its machine is gone for good"
        del self.nodes[node.node]
        self.gone.append(node)
        self._marks.hit("node gone for good")

    def lose_power_and_restart(self, node: SimulatedNode) -> None:
        """A machine loses power, and comes back at once."""
        node.kill(reset=False)
        self.world.after(0.05, lambda: self.start_again(node))

    def restart_on(self, node: SimulatedNode, image: Image) -> None:
        """Start a node on a copy of its directory that was made earlier."""
        if node.disk.foreign:
            return
        node.kill()
        if node.disk.image()[0] != image[0]:  # older checkpoints are harmless if the journal is the same
            node.disk.restore(image)
            node.disk.ruined, node.disk.rolled_back = "an older copy of the directory was put back", True
        self.start_again(node)

    def is_known_to_all(self, node: SimulatedNode) -> bool:
        """Whether every other node has recorded this node's incarnation, and has an intact disk."""
        others = [other for other in self.nodes.values() if other is not node]
        return not any(other.disk.ruined for other in others) and all(other.disk.knows(node.node) for other in others)

    def exchange(self, a: SimulatedNode, b: SimulatedNode) -> bool:
        """Start two nodes on each other's directories; return whether they could be exchanged."""
        if any(node.retired or node.disk.foreign for node in (a, b)):
            return False
        self._exchange(a, b, foreign=True)
        self._exchanged.append((a, b))
        return True

    def exchange_back(self, a: SimulatedNode, b: SimulatedNode) -> None:
        """Undo an exchange of directories."""
        if (a, b) in self._exchanged:
            self._exchanged.remove((a, b))
            self._exchange(a, b, foreign=False)

    def exchange_all_back(self) -> None:
        """Undo every exchange of directories."""
        for a, b in list(self._exchanged):
            self.exchange_back(a, b)

    def _exchange(self, a: SimulatedNode, b: SimulatedNode, foreign: bool) -> None:
        for node in (a, b):
            node.kill()
            node.disk.foreign = foreign
        a.disk.exchange(b.disk)
        for node in (a, b):
            self.start_again(node)

    def _weigh(self, node: SimulatedNode) -> None:
        """Retire a node whose disk holds less than it once acknowledged, unless enough other nodes can detect that.

        Peers record how far a node has come, but with a delay (P4). A quorum of peers without that record would let the
        node vote again, so an operator must not start it then.
        """
        quorums = node.config.quorums
        smallest = min(quorums.phase1, quorums.phase2)
        others = [other for other in self.nodes.values() if other is not node and not other.disk.ruined]
        witnesses = sum(other.disk.seq_of(node.node) > node.disk.seq() for other in others)
        if witnesses <= len(self.nodes) - smallest:
            node.retired = node.retired or node.disk.ruined

    def _on_exit(self, node: SimulatedNode) -> None:
        """A process has ended by itself: look at its exit code, as an operator would."""
        match node.exit_code:
            case code if code == OK and "was removed" in node.exit_reason:
                node.retired = node.exit_reason
                self._marks.hit("removed node ends")
            case code if code == OK:
                self._restart_later(node)
            case code if code == JOURNAL_FAILED:
                self._marks.hit("write error")
                self._restart_later(node)
            case code if code == QUARANTINED:
                self._on_quarantine(node)
            case code if code == NOT_YET and node.disk.full:
                self._restart_later(node)
            case code if code != BUG:
                self.world.fail("bug", f"node {node.node} ended with code {code}: {node.exit_reason}")

    def _on_quarantine(self, node: SimulatedNode) -> None:
        """A node refuses to serve. Check that it has a reason."""
        if node.disk.foreign:
            self._marks.hit("directory of another node")
            return
        if "it was removed" in node.exit_reason:
            node.retired = node.exit_reason
            return
        if not node.disk.ruined:
            self.world.fail(
                "quarantine", f"node {node.node} is quarantined although its disk is intact: {node.exit_reason}"
            )
        found_out = "emptied" if "another incarnation" in node.exit_reason else "rolled back"
        announced = "announced" in node.exit_reason or found_out == "emptied"
        self._marks.hit(f"{found_out} node found out" if announced else "quarantine")
        node.retired = node.exit_reason

    def _restart_later(self, node: SimulatedNode) -> None:
        self.world.after(self._rng.choice((0.02, 0.3, 1.0)), lambda: self.start_again(node))
