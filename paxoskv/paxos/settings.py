"""The settings of a replica, and its roles."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from paxoskv.paxos.ballot import NodeId
from paxoskv.paxos.lease import NO_LEASES, LeaseTerms
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.timing import Timing


class Role(Enum):
    """What a node does besides accepting and learning."""

    FOLLOWER = "follower"
    CANDIDATE = "candidate"
    LEADER = "leader"


@dataclass(frozen=True, slots=True)
class Settings:
    """The fixed settings of a replica. window: the most slots in flight.

    quorums: of slot 1; `Replica.on_applied` reports changes. lease, alpha: the same at every member, for ever.
    """

    node: NodeId
    quorums: Quorums
    timing: Timing
    window: int = 16
    lease: LeaseTerms = NO_LEASES
    alpha: int = 64
