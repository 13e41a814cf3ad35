"""Counters of a node since its start: elections, leader changes and round-trip times to its peers."""

from __future__ import annotations

from collections import defaultdict

from paxoskv.histogram import Histogram
from paxoskv.paxos.ballot import NodeId
from paxoskv.paxos.settings import Role


class Counts:
    """What a node has counted about its cluster.

    elections: those in which this node was a candidate. leader_changes: how often a node became leader, including the
    same node again. leader_since_s: when this node learned of the current leader, or lost the last one.
    round_trips: heartbeat round-trip times, by peer.
    """

    def __init__(self, now: float) -> None:
        self.elections = 0
        self.leader_changes = 0
        self.leader_since_s = now
        self.round_trips: defaultdict[NodeId, Histogram] = defaultdict(Histogram)
        self._role = Role.FOLLOWER

    def on_role(self, role: Role, former: NodeId | None, leader: NodeId | None, now: float) -> None:
        """The role of this node or the known leader may have changed."""
        self.elections += role is Role.CANDIDATE and self._role is not Role.CANDIDATE
        self._role = role
        if leader != former:
            self.leader_since_s = now
            self.leader_changes += leader is not None

    def on_ack(self, peer: NodeId, began_s: float | None, now: float) -> None:
        """Record the answer to a heartbeat that was sent at `began_s`."""
        if began_s is not None:
            self.round_trips[peer].record_s(now - began_s)
