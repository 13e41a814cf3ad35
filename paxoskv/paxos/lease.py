"""Leader leases: for a while no other node can be elected, so the leader answers reads locally (P24).

An acceptor that acknowledges a leader's heartbeat promises no higher ballot for `length_s` by its own clock. This is
its hold. It holds for as long after a start, because it has forgotten what it acknowledged. The leader counts from the
moment it sent a heartbeat that a phase-2 quorum acknowledged. It counts a shorter time, because its clock may be slow
and an acceptor's fast.

Why that is enough. A read could be stale only if a value was chosen under a ballot above the leader's. Before that, a
phase-1 quorum promised that ballot, and one of its members is in the quorum that acknowledged. That member promised
after its acknowledgement, which would otherwise have reported the promise. It therefore promised after its hold had
ended. The hold began no earlier than the round, so the lease had ended too. The leader's own acceptor needs no hold,
because its promise ends the leadership at once. Values of lower ballots are behind the barrier of the leadership (P23).
An Accept needs no hold, because its ballot already has the promises of a quorum.

A leader that transfers leadership announces that it gives up its lease (`paxos.leadership_transfer`), which ends the
holds early. A leader that campaigns again under a higher ballot does the same.

Members may change meanwhile (P17). No node proposes to the next members before it knows that the last slot of the
current ones is chosen. There are three cases for the ballot of that choice. It cannot be above the leader's, as shown.
If it is lower, the slot lies behind the barrier, so the barrier is not reached before the leadership ends. If it is the
leader's own, the leader learns of the choice first, and its lease ends as soon as it has applied that slot. A node that
still leads the former members then has no lease, because its barrier lies beyond their slots. But it may have a higher
ballot, so an acceptor that hears both leaders keeps a separate hold for each.

All this assumes that no clock drifts by more than `drift_max`, stands still or jumps ahead.
"""

from __future__ import annotations

from dataclasses import dataclass

from paxoskv.paxos.ballot import NO_BALLOT, Ballot, NodeId, Slot
from paxoskv.paxos.messages import HeartbeatAck
from paxoskv.paxos.quorum import Quorums

_NEVER_S = float("-inf")
_NOTHING: tuple[Ballot, int] = (NO_BALLOT, 0)


@dataclass(frozen=True, slots=True)
class LeaseTerms:
    """The lease settings, which are the same at all members of a cluster.

    length_s:  how long an acceptor holds back its promise, by its own clock; 0 if there are no leases.
    drift_max: the rate of every clock is between 1 - drift_max and 1 + drift_max.
    """

    length_s: float
    drift_max: float

    @property
    def are_granted(self) -> bool:
        """Whether there are leases in this cluster at all."""
        return self.length_s > 0

    @property
    def leader_s(self) -> float:
        """How long a leader may rely on a lease, if its clock is slow and an acceptor's is fast."""
        return self.length_s * (1 - self.drift_max) / (1 + self.drift_max)


NO_LEASES = LeaseTerms(0.0, 0.0)


class Hold:
    """The acceptor's side of a lease: until when it makes no new promise.

    It keeps a separate hold for each leader. Two may rely on it at a time: the leader of the current members and, under
    a higher ballot, a leader of the former members (P17). Neither can end the hold of the other.
    """

    def __init__(self, terms: LeaseTerms, now: float) -> None:
        """now: the start of the process, which has forgotten what it acknowledged before (P24)."""
        self._length_s = terms.length_s
        self._forgotten_until_s = now + self._length_s
        self._until_s: dict[NodeId, float] = {}
        self._latest: dict[NodeId, tuple[Ballot, int]] = {}

    def on_acknowledged(self, ballot: Ballot, number: int, now: float) -> None:
        """We have acknowledged a round of the leader of `ballot`, which is not below our promise."""
        leader = ballot.node
        self._latest[leader] = max(self._latest.get(leader, _NOTHING), (ballot, number))
        self._until_s[leader] = now + self._length_s

    def on_given_up(self, ballot: Ballot, number: int) -> bool:
        """The leader no longer relies on rounds up to `number`. Return False if the message is outdated.

        The holds for other leaders, and the hold after a restart, remain.
        """
        if (ballot, number) < self._latest.get(ballot.node, _NOTHING):
            return False
        self._until_s.pop(ballot.node, None)
        return True

    def is_on(self, now: float, candidate: NodeId | None = None) -> bool:
        """Whether a leader may rely on us. `candidate` does not count: by campaigning it has given up its lease."""
        is_owed = any(now < until_s and leader != candidate for leader, until_s in self._until_s.items())
        return is_owed or now < self._forgotten_until_s


class LeaderLease:
    """The leader's side of a lease. It lasts for one leadership of one configuration.

    former_round: the last round before this leadership. It does not count, because it may have been given up.
    """

    def __init__(
        self, ballot: Ballot, quorums: Quorums, terms: LeaseTerms, barrier_slot: Slot, former_round: int
    ) -> None:
        self._ballot = ballot
        self._barrier_slot = barrier_slot
        self._peers = quorums.phase2 - 1
        self._leader_s = terms.leader_s
        self._began_s: dict[NodeId, float] = {}
        self._given_up_round = former_round
        self._until_s = _NEVER_S if self._peers else float("inf")

    def on_ack(self, sender: NodeId, msg: HeartbeatAck, began_s: float | None) -> None:
        """Count the acknowledgement of a round. began_s: the start of the round, None if it is too old to be known.

        Every phase-2 quorum meets every phase-1 quorum, and we are one of its members.
        """
        if began_s is None or msg.ballot != self._ballot or msg.promised > self._ballot:
            return
        if msg.round <= self._given_up_round:
            return
        self._began_s[sender] = max(began_s, self._began_s.get(sender, _NEVER_S))
        if len(self._began_s) >= self._peers > 0:
            latest_s = sorted(self._began_s.values(), reverse=True)
            self._until_s = latest_s[self._peers - 1] + self._leader_s

    def give_up(self, number: int) -> None:
        """Stop relying on all rounds up to `number`, the latest one. Later rounds may give a new lease."""
        self._given_up_round = number
        self._began_s.clear()
        self._until_s = _NEVER_S

    def holds(self, commit_slot: Slot, now: float) -> bool:
        """Whether we know what lower ballots have chosen (P23), and no other node can have been elected yet."""
        return commit_slot >= self._barrier_slot and now < self._until_s
