"""Who hears whom: heartbeat round trips with every other node.

A round trip, not a message received, proves a link: a node that can send but not hear counts for nothing (P21).
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from paxoskv.paxos.ballot import Ballot, NodeId, Slot
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.messages import Envelope, Heartbeat, HeartbeatAck
from paxoskv.paxos.timing import Timing


class Connectivity:
    """Numbers heartbeat rounds, and remembers when the last completed one with each peer began.

    round: number of the latest round; only grows, so none is used twice in the life of a process (P23).
    """

    def __init__(self, peers: Sequence[NodeId], timing: Timing, first_round: int) -> None:
        """first_round: random, so that an ack meant for an earlier life of this node proves nothing (P31)."""
        self._peers = peers
        self._members: Collection[NodeId] = peers
        self._timing = timing
        self.round = first_round
        self._began_s: dict[int, float] = {}
        self._oldest_round = first_round + 1
        self._heard_s: dict[NodeId, float] = {}
        self._next_s = 0.0
        self._regular_round = first_round
        self._quickest: list[NodeId] = []
        """The members that have answered the latest regular round, in this order."""
        self._regular_s = float("-inf")
        self._told_slot: Slot = 0
        self._is_steady = False
        """Whether every peer that we hear answered the previous regular round before the latest one began."""

    def on_members(self, peers: Sequence[NodeId], members: Collection[NodeId]) -> None:
        """From now on these are our peers; a quorum consists of `members` alone."""
        self._peers, self._members = peers, members
        self._quickest = []

    def is_due(self, now: float) -> bool:
        """Whether the next regular heartbeat has to leave."""
        return now >= self._next_s

    def hurry(self) -> None:
        """Let the next heartbeat leave at the next occasion."""
        self._next_s = 0.0
        self._is_steady = False

    def idle_until_s(self, commit_slot: Slot, interval_s: float) -> float:
        """Return when an idle node sends its next heartbeat: after `interval_s`, unless there is news or doubt."""
        if self._is_steady and commit_slot == self._told_slot:
            return self._regular_s + interval_s
        return self._next_s

    def begin_round(
        self, ballot: Ballot, commit_slot: Slot, quorum_peers: int, now: float, out: Effects, *, for_reads: bool = False
    ) -> int:
        """Send a heartbeat to every peer; return the number of the round.

        for_reads: only to as many as make a quorum with us, those who answer first. There may be thousands such rounds
        in a second, and what the others are spared is theirs. Who does not answer holds reads up until the next regular
        round, which asks everybody, and says who answers first from then on.
        """
        self.round += 1
        self._began_s[self.round] = now
        while self._began_s[self._oldest_round] < now - self._timing.election_timeout_s:
            del self._began_s[self._oldest_round]  # by time, not by number: reads may begin thousands in a second
            self._oldest_round += 1
        peers: Sequence[NodeId] = self._peers
        if for_reads and len(self._quickest) >= quorum_peers:
            peers = self._quickest[:quorum_peers]
        else:
            self._next_s = now + self._timing.heartbeat_s
            since_s = now - self._timing.election_timeout_s
            self._is_steady = not any(since_s <= heard_s < self._regular_s for heard_s in self._heard_s.values())
            self._regular_s, self._told_slot = now, commit_slot
            self._regular_round, self._quickest = self.round, []
        beat = Heartbeat(ballot, commit_slot, self.round, self.reaches(quorum_peers, now))
        out.send_now += [Envelope(peer, beat) for peer in peers]
        return self.round

    def began_s(self, number: int) -> float | None:
        """When a round began, None if that was longer ago than an election timeout."""
        return self._began_s.get(number)

    def on_ack(self, sender: NodeId, msg: HeartbeatAck) -> None:
        """Note a completed round trip, dated from its beginning."""
        began_s = self._began_s.get(msg.round)
        if began_s is not None and began_s > self._heard_s.get(sender, 0.0):
            self._heard_s[sender] = began_s
            if msg.round == self._regular_round and sender in self._members:
                self._quickest.append(sender)

    def on_down(self, peer: NodeId) -> None:
        """The peer's process is gone: forget its round trips, and ask the others what it owes us."""
        self._heard_s.pop(peer, None)
        if peer in self._quickest:
            self._quickest.remove(peer)
            self.hurry()

    def reaches(self, quorum_peers: int, now: float) -> bool:
        """Whether round trips with at least `quorum_peers` others began within the last election timeout."""
        since_s = now - self._timing.election_timeout_s
        for peer, heard_s in self._heard_s.items():
            if heard_s >= since_s and peer in self._members:
                quorum_peers -= 1
        return quorum_peers <= 0

    def reached_s(self, quorum_peers: int, now: float) -> float | None:
        """Return when the last round trips with `quorum_peers` others began: at each of them, then or later.

        None if so many were never heard, or are gone since.
        """
        heard_s = sorted((heard_s for peer, heard_s in self._heard_s.items() if peer in self._members), reverse=True)
        if not quorum_peers:
            return now
        return heard_s[quorum_peers - 1] if len(heard_s) >= quorum_peers else None

    def hears(self, peer: NodeId, now: float) -> bool:
        """Whether a round trip with `peer` began within the last election timeout."""
        return self._heard_s.get(peer, float("-inf")) >= now - self._timing.election_timeout_s
