"""Counters of a node since its start: requests, elections, leader changes and round-trip times to its peers."""

from __future__ import annotations

from collections import Counter, defaultdict

from paxoskv.histogram import Histogram
from paxoskv.net import protocol
from paxoskv.net.stream import Traffic
from paxoskv.node.peers.mesh import Mesh
from paxoskv.node.replication.engine import Engine
from paxoskv.paxos.ballot import NodeId
from paxoskv.paxos.messages import HeartbeatAck
from paxoskv.paxos.settings import Role


class Counts:
    """What a node has counted about its clients and its cluster.

    elections: those in which this node was a candidate. leader_changes: how often a node became leader, including the
    same node again. leader_since_s: when this node learned of the current leader, or lost the last one.
    round_trips: heartbeat round-trip times, by peer.
    """

    def __init__(self, engine: Engine, mesh: Mesh) -> None:
        self._engine = engine
        self.served = dict.fromkeys((0, *protocol.KINDS), 0)  # by kind; puts and gets raise it directly (P42)
        self.refused: Counter[tuple[int, int]] = Counter()  # by kind and status
        self.traffic = Traffic()  # of the client port
        self.elections = 0
        self.leader_changes = 0
        self.leader_since_s = engine.clock()
        self.round_trips: defaultdict[NodeId, Histogram] = defaultdict(Histogram)
        self._role = Role.FOLLOWER
        mesh.on(HeartbeatAck, self._on_ack)

    def count(self, kind: int, status: int) -> None:
        """Count an answered request of any port, by its kind and status in `paxoskv.net.protocol`; 0 is unknown."""
        if status == protocol.OK:
            self.served[kind] += 1
        else:
            self.refused[kind, status] += 1

    @property
    def answered(self) -> Counter[tuple[int, int]]:
        """How many requests were answered, by kind and status."""
        return self.refused + Counter({(kind, protocol.OK): count for kind, count in self.served.items()})

    @property
    def reads(self) -> int:
        """How many reads of keys were answered."""
        return self.served[protocol.GET] + self.served[protocol.RANGE]

    def on_role(self, former: NodeId | None) -> None:
        """The role of this node or the known leader may have changed. former: the leader before that."""
        role, leader = self._engine.replica.role, self._engine.replica.leader
        self.elections += role is Role.CANDIDATE and self._role is not Role.CANDIDATE
        self._role = role
        if leader != former:
            self.leader_since_s = self._engine.clock()
            self.leader_changes += leader is not None

    def _on_ack(self, peer: NodeId, ack: HeartbeatAck) -> None:
        if (began_s := self._engine.replica.round_began_s(ack.round)) is not None:
            self.round_trips[peer].record_s(self._engine.clock() - began_s)
