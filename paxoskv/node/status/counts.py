"""Counters of a node since its start: elections, leader changes and round-trip times to its peers."""

from __future__ import annotations

from collections import defaultdict

from paxoskv.histogram import Histogram
from paxoskv.node.peers.mesh import Mesh
from paxoskv.node.replication.engine import Engine
from paxoskv.paxos.ballot import NodeId
from paxoskv.paxos.messages import HeartbeatAck
from paxoskv.paxos.settings import Role


class Counts:
    """What a node has counted about its cluster.

    elections: those in which this node was a candidate. leader_changes: how often a node became leader, including the
    same node again. leader_since_s: when this node learned of the current leader, or lost the last one.
    round_trips: heartbeat round-trip times, by peer.
    """

    def __init__(self, engine: Engine, mesh: Mesh) -> None:
        self._engine = engine
        self.elections = 0
        self.leader_changes = 0
        self.leader_since_s = engine.clock()
        self.round_trips: defaultdict[NodeId, Histogram] = defaultdict(Histogram)
        self._role = Role.FOLLOWER
        mesh.on(HeartbeatAck, self._on_ack)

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
