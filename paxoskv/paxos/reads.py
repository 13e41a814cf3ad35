"""Linearizable reads that write nothing to the log.

A read must see every write that was acknowledged before it arrived. The leader notes its commit slot as the read slot,
and sends a round of heartbeats. If a quorum answers that it has promised no higher ballot, then no other leader can
have chosen anything before the read arrived. The read is answered as soon as the read slot is applied. The round must
begin after the read has arrived, because older answers prove nothing about that moment.

A follower asks the leader for such a read slot, waits until it has that slot itself, and answers from its own state. A
token is the runtime's number for a group of reads.

Source: P23; the idea is ReadIndex of Raft (thesis, 6.4).
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field

from msgspec import Struct

from paxoskv.paxos.ballot import Ballot, NodeId, Slot
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.messages import Envelope, HeartbeatAck, ReadIndex, ReadIndexReply
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.timing import LONG_LINK_S

ROUND_S = 0.002
ROUNDS_AT_ONCE = 4
"""On a long link, this many confirmations may begin at once, and then one more every ROUND_S."""


@dataclass(slots=True)
class Group:
    """Reads that share one confirmation: our own tokens, and the requests of followers."""

    tokens: list[int] = field(default_factory=list)
    requests: list[tuple[NodeId, int]] = field(default_factory=list)

    def __bool__(self) -> bool:
        return bool(self.tokens or self.requests)


class _Round(Struct):
    """A round of heartbeats that is under way. read_slot: the slot that its reads have to wait for."""

    number: int
    began_s: float
    reads: Group
    read_slot: Slot
    acks: set[NodeId]


class _Request(Struct):
    """A follower's ReadIndex that is under way."""

    number: int
    began_s: float
    tokens: list[int]


def _may_overlap(under_way: deque[_Round] | deque[_Request], round_trip_s: float, now: float) -> bool:
    """Whether another confirmation may begin while some are under way.

    On a short link it may not: new reads wait, and share the next one. On a long link that wait would cost them up to a
    second round trip, so confirmations overlap, at a limited rate.
    """
    return round_trip_s >= LONG_LINK_S and len(under_way) < ROUNDS_AT_ONCE + (now - under_way[0].began_s) / ROUND_S


class LeaderReads:
    """Confirms one leadership for groups of reads. It ends with that leadership, so no result outlives the ballot."""

    def __init__(self, node: NodeId, ballot: Ballot, quorums: Quorums, barrier_slot: Slot) -> None:
        self._node = node
        self._ballot = ballot
        self._quorums = quorums
        self._barrier_slot = barrier_slot
        self._waiting = Group()
        self._rounds: deque[_Round] = deque()
        self._ready: list[tuple[Slot, int]] = []

    def add(self, token: int) -> None:
        """Queue a read of this node for the next round of heartbeats."""
        self._waiting.tokens.append(token)

    def add_request(self, sender: NodeId, request: int) -> None:
        """A follower's read arrived."""
        self._waiting.requests.append((sender, request))

    def add_all(self, reads: Group) -> None:
        """Add reads that arrived while this node led the former members."""
        self._waiting.tokens += reads.tokens
        self._waiting.requests += reads.requests

    @property
    def is_idle(self) -> bool:
        """Whether no read waits for a confirmation."""
        return not self._rounds and not self._waiting

    def wants_round(self, round_trip_s: float, now: float) -> bool:
        """Whether reads wait, and a round may begin for them."""
        return bool(self._waiting) and (not self._rounds or _may_overlap(self._rounds, round_trip_s, now))

    def on_round(self, number: int, commit_slot: Slot, now: float) -> None:
        """The round `number` has just begun: it serves every read that has arrived by now."""
        # A new leader's commit slot may lag behind writes that its predecessor acknowledged. All of those lie before
        # the barrier slot, which holds the new leader's first no-op, so reads wait at least until that slot is chosen.
        read_slot = max(commit_slot, self._barrier_slot)
        self._rounds.append(_Round(number, now, self._waiting, read_slot, {self._node}))
        self._waiting = Group()

    def on_ack(self, sender: NodeId, msg: HeartbeatAck) -> None:
        """Count a peer that still follows this ballot, for the round that it answers and for all earlier ones."""
        if msg.ballot == self._ballot and msg.promised <= self._ballot:
            for one in self._rounds:
                if one.number > msg.round:
                    break
                one.acks.add(sender)

    def finish_rounds(self, commit_slot: Slot, open_to: Slot, out: Effects) -> None:
        """Finish the rounds that a quorum has confirmed. Our reads go on to `release`, and followers get an answer.

        A phase-2 quorum is enough. A new leader needs promises from a phase-1 quorum, and the two always share a node.

        open_to: the last slot that the present members decide. A read slot lies beyond it only if phase 1 has recovered
        a change of members that is not applied yet. The new members may have a leader of their own, even with a lower
        ballot, and may have chosen more than we know. Such a read waits until we lead them, or fails (P17).
        """
        rounds = self._rounds
        while rounds and rounds[0].read_slot <= open_to and self._quorums.is_phase2(rounds[0].acks):
            done = rounds.popleft()
            for token in done.reads.tokens:
                self._ready.append((done.read_slot, token))
            for sender, request in done.reads.requests:
                out.send_now.append(
                    Envelope(sender, ReadIndexReply(request, self._ballot, done.read_slot, commit_slot))
                )

    def release(self, commit_slot: Slot, out: Effects) -> None:
        """Hand out the confirmed reads whose read slot is chosen. The runtime applies it, and then answers them."""
        if self._ready:
            out.reads_ready += [token for slot, token in self._ready if slot <= commit_slot]
            self._ready = [(slot, token) for slot, token in self._ready if slot > commit_slot]

    def take(self) -> Group:
        """Remove and return all unanswered reads, because the leadership has ended, at least for a moment."""
        ready = Group([token for _, token in self._ready])
        groups = [self._waiting, *(one.reads for one in self._rounds), ready]
        self._waiting, self._rounds, self._ready = Group(), deque(), []
        return Group(
            [token for group in groups for token in group.tokens],
            [request for group in groups for request in group.requests],
        )


class FollowerReads:
    """Asks the leader for read slots. The reads that arrive between two requests share the second one."""

    def __init__(self, first_request: int) -> None:
        """first_request: random, so that an answer from before a restart of this node matches nothing (P31)."""
        self._request = first_request
        self._waiting: list[int] = []
        self._asked: deque[_Request] = deque()
        self._ready: list[tuple[Slot, int, float]] = []

    def add(self, token: int) -> None:
        """Queue a read of this node for the next question to the leader."""
        self._waiting.append(token)

    @property
    def is_idle(self) -> bool:
        """Whether no read is open."""
        return not (self._waiting or self._asked or self._ready)

    def ask(self, leader: NodeId, round_trip_s: float, now: float, out: Effects) -> None:
        """Ask the leader on behalf of the waiting reads, unless they should wait for a request that is under way."""
        if not self._waiting or (self._asked and not _may_overlap(self._asked, round_trip_s, now)):
            return
        self._request += 1
        self._asked.append(_Request(self._request, now, self._waiting))
        self._waiting = []
        out.send_now.append(Envelope(leader, ReadIndex(self._request)))

    def on_answer(self, msg: ReadIndexReply) -> bool:
        """Take the slot for an open request, and for the earlier ones. Return False for any other answer (P31)."""
        if not self._asked or not self._asked[0].number <= msg.request <= self._request:
            return False
        while self._asked and self._asked[0].number <= msg.request:
            request = self._asked.popleft()
            self._ready += [(msg.read_slot, token, request.began_s) for token in request.tokens]
        return True

    def release(self, commit_slot: Slot, out: Effects) -> None:
        """Hand out the reads whose read slot this follower now knows to be chosen."""
        if self._ready:
            out.reads_ready += [token for slot, token, _ in self._ready if slot <= commit_slot]
            self._ready = [ready for ready in self._ready if ready[0] > commit_slot]

    def fail_overdue(self, before_s: float, out: Effects) -> None:
        """Fail the reads that were asked before `before_s`: a message was lost, or this node is too far behind.

        Catching up may take any time, and other nodes can serve the reads meanwhile (P33).
        """
        while self._asked and self._asked[0].began_s <= before_s:
            out.reads_failed += self._asked.popleft().tokens
        if self._ready:
            out.reads_failed += [token for _, token, asked_s in self._ready if asked_s <= before_s]
            self._ready = [ready for ready in self._ready if ready[2] > before_s]

    def fail(self, out: Effects) -> None:
        """The leader has changed or is unknown. Fail all unanswered reads."""
        out.reads_failed += [token for request in self._asked for token in request.tokens]
        out.reads_failed += self._waiting + [token for _, token, _ in self._ready]
        self._asked, self._waiting, self._ready = deque(), [], []
