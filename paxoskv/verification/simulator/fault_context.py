"""The parts of a run that faults can act on. After the fault phase, no fault begins or ends any more."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from random import Random

from paxoskv.paxos.replica import Role
from paxoskv.verification.simulator.checks.client_replies import Judge
from paxoskv.verification.simulator.machines.cluster import Cluster
from paxoskv.verification.simulator.machines.disk import Disk
from paxoskv.verification.simulator.machines.links import Link
from paxoskv.verification.simulator.machines.network import Network
from paxoskv.verification.simulator.machines.node import SimulatedNode
from paxoskv.verification.simulator.machines.process import Process
from paxoskv.verification.simulator.workloads.client import Program
from paxoskv.verification.simulator.workloads.duplicating_client import DuplicatingClient
from paxoskv.verification.simulator.workloads.member_replacement import Rejoins, Replacement
from paxoskv.verification.simulator.world import Act, World

DEMANDING_HOST = 90


class FaultTargets:
    """What a fault can reach.

    sync_s: how long a sync takes on a healthy disk.
    anything_goes: true during the fault phase. Afterwards, the scheduled steps of faults are dropped.
    demanding: the clients that demand progress during a fault. The fault phase lasts until they end.
    """

    def __init__(
        self, world: World, network: Network, cluster: Cluster, programs: list[Program], judge: Judge, sync_s: float
    ) -> None:
        self.world = world
        self.network = network
        self.cluster = cluster
        self.programs = programs
        self.judge = judge
        self.sync_s = sync_s
        self.anything_goes = True
        self.demanding: list[Process] = []
        self.rejoins = Rejoins(cluster, judge.model)
        self._rude = 0
        self._replacement: Replacement | None = None

    @property
    def ids(self) -> list[int]:
        """The node numbers."""
        return self.cluster.ids

    def later(self, delay_s: float, act: Act) -> None:
        """Do something after a delay, unless the fault phase has ended by then."""
        self.world.after(delay_s, lambda: act() if self.anything_goes else None)

    def leader(self) -> SimulatedNode | None:
        """Return a node that leads, or believes that it does."""
        leading = (n for n in self.cluster.nodes.values() if n.replica is not None and n.replica.role is Role.LEADER)
        return next(leading, None)

    def victim(self, rng: Random) -> SimulatedNode:
        """Choose a node. The leader is chosen more often, because most of the work happens there."""
        leader = self.leader()
        if leader is not None and rng.random() < 0.4:
            return leader
        return rng.choice(list(self.cluster.nodes.values()))

    def process(self, rng: Random) -> Process | None:
        """Choose a node's process, None if the chosen node is down."""
        return self.victim(rng).process

    def disk(self, rng: Random) -> Disk:
        """Choose a disk."""
        return self.victim(rng).disk

    def some_links(self, rng: Random, peers: bool = False) -> list[Link]:
        """Choose links: one, all of one node, all among nodes, or, unless `peers` is set, those of a client."""
        ids = self.ids
        match rng.randrange(5):
            case 2 if peers:
                return self.network.links(ids)
            case 0:
                a, b = rng.sample(ids, 2)
                return [self.network.link(a, b)]
            case 1:
                node = rng.choice(ids)
                return [link for link in self.network.links(ids) if node in (link.frm, link.to)]
            case 2:
                host, node = rng.choice(self.programs).host, rng.choice(ids)
                return [self.network.link(host, node), self.network.link(node, host)]
            case _:
                return self.network.links(ids)

    def cut(self, links: list[Link], how: str) -> None:
        """Cut links: as `Link.cut` describes, or by a reset that also breaks the connections.

        Frames are dropped only between nodes. TCP loses nothing on an open connection, and clients rely on that.
        """
        for link in links:
            among_nodes = link.frm in self.ids and link.to in self.ids
            link.cut = how if how == "drop" and among_nodes else "hold"
            if how == "reset":
                for transport in self.network.between(link.frm, link.to):
                    transport.cut()

    def restore(self, links: list[Link]) -> None:
        """Let links work again."""
        for link in links:
            self.network.restore(link)

    def while_it_lasts(self, links: list[Link], seconds: float, change: Callable[[Link], None]) -> None:
        """Change the mood of links for a while."""

        def calm() -> None:
            for link in links:
                link.calm()

        for link in links:
            change(link)
        self.later(seconds, calm)

    def may_ruin(self, node: SimulatedNode, rng: Random) -> bool:
        """Whether one more disk may lose data. It rarely allows so many losses that no quorum is left."""
        if node.disk.foreign:
            return False
        quorums = node.config.quorums
        spare = len(quorums.members) - quorums.larger
        lost = sum(bool(other.disk.ruined) for other in self.cluster.nodes.values() if other is not node)
        return lost < spare or rng.random() < 0.05

    def demand(self, program: Coroutine[object, object, None], host: int = DEMANDING_HOST) -> Process:
        """Start a client that demands progress."""

        def on_exit(error: BaseException | None) -> None:
            self.demanding.remove(process)
            if error is not None:
                self.world.fail("bug", f"the impatient client ended: {error!r}")

        process = Process(self.world, self.network, host, "impatient client")
        self.demanding.append(process)
        process.on_exit = on_exit
        process.start(program)
        return process

    def rude(self, rng: Random) -> None:
        """Start a rude client."""
        self._rude += 1
        DuplicatingClient(self.world, self.network, self._rude, self.ids, self.judge, Random(rng.getrandbits(32)))

    def replace(self, old: SimulatedNode, rng: Random) -> None:
        """Replace a member with a new node, unless another replacement is under way."""
        if self._replacement is None or self._replacement.is_over:
            electorate = self.judge.model.electorate
            self._replacement = Replacement(self.world, self.network, self.cluster, electorate, old, rng)

    def end_faults(self) -> None:
        """End the fault phase. Existing faults remain."""
        self.anything_goes = False
        if self._replacement is not None:
            self._replacement.end()

    def durable_commit(self, node: SimulatedNode) -> int:
        """Return the highest commit slot in any record on a node's disk."""
        row = node.disk.database.execute("SELECT max(commit_slot) FROM votes").fetchone()
        return row[0] or 0
