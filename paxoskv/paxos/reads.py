"""Linearizable reads without writing: the read slot, confirmed by a round that began after the read arrived.

Source: P23; the idea is ReadIndex of Raft (thesis, 6.4).
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field

from msgspec import Struct

from paxoskv.paxos.ballot import Ballot, NodeId, Slot
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.messages import Envelope, HeartbeatAck, ReadAnswer, ReadAsk
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.timing import LONG_LINK_S

ROUND_S = 0.002
ROUNDS_AT_ONCE = 4
"""On a long link, this many confirmations may begin at once, and then one more every ROUND_S."""


@dataclass(slots=True)
class Group:
    """Reads that share one confirmation: our own tokens, and the asks of followers."""

    tokens: list[int] = field(default_factory=list)
    asks: list[tuple[NodeId, int]] = field(default_factory=list)

    def __bool__(self) -> bool:
        return bool(self.tokens or self.asks)


class _Round(Struct):
    """A round of heartbeats that is under way. read_slot: the slot that its reads have to wait for."""

    number: int
    began_s: float
    reads: Group
    read_slot: Slot
    acks: set[NodeId]


class _Ask(Struct):
    """A follower's question that is under way."""

    number: int
    began_s: float
    tokens: list[int]


def _may_overlap(under_way: deque[_Round] | deque[_Ask], round_trip_s: float, now: float) -> bool:
    """Whether one more confirmation may begin. Reads that wait for the previous one take two round trips."""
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
        """A read of ours arrived."""
        self._waiting.tokens.append(token)

    def add_ask(self, sender: NodeId, ask: int) -> None:
        """A follower's read arrived."""
        self._waiting.asks.append((sender, ask))

    def add_all(self, reads: Group) -> None:
        """Add reads that arrived while this node led the former members."""
        self._waiting.tokens += reads.tokens
        self._waiting.asks += reads.asks

    @property
    def is_idle(self) -> bool:
        """Whether no read waits for a confirmation."""
        return not self._rounds and not self._waiting

    def wants_round(self, round_trip_s: float, now: float) -> bool:
        """Whether reads wait, and a round may begin for them."""
        return bool(self._waiting) and (not self._rounds or _may_overlap(self._rounds, round_trip_s, now))

    def on_round(self, number: int, commit_slot: Slot, now: float) -> None:
        """The round `number` has just begun: it serves every read that has arrived by now."""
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
        """Release the reads of the rounds that a phase-2 quorum has confirmed. That meets every phase-1 quorum.

        open_to: the last slot that this quorum decides. Phase 1 may have recovered a change of members that is not
        applied yet, so other members may decide the slot that a read waits for. They may have their own leader, even
        with a lower ballot, and have chosen more than we know. Such a read waits until we lead them, or fails (P17).
        """
        rounds = self._rounds
        while rounds and rounds[0].read_slot <= open_to and self._quorums.is_phase2(rounds[0].acks):
            done = rounds.popleft()
            for token in done.reads.tokens:
                self._ready.append((done.read_slot, token))
            for sender, ask in done.reads.asks:
                out.send_now.append(Envelope(sender, ReadAnswer(ask, self._ballot, done.read_slot, commit_slot)))

    def release(self, commit_slot: Slot, out: Effects) -> None:
        """Hand out the confirmed reads whose slot has been reached."""
        if self._ready:
            out.reads_ready += [token for slot, token in self._ready if slot <= commit_slot]
            self._ready = [(slot, token) for slot, token in self._ready if slot > commit_slot]

    def take(self) -> Group:
        """Remove and return all unanswered reads, because the leadership has ended, at least for a moment."""
        ready = Group([token for _, token in self._ready])
        groups = [self._waiting, *(one.reads for one in self._rounds), ready]
        self._waiting, self._rounds, self._ready = Group(), deque(), []
        return Group(
            [token for group in groups for token in group.tokens], [ask for group in groups for ask in group.asks]
        )


class FollowerReads:
    """Asks the leader for read slots. The reads that arrive between two asks share the second one."""

    def __init__(self, first_ask: int) -> None:
        """first_ask: random, so that an answer from before a restart of this node matches nothing (P31)."""
        self._ask = first_ask
        self._waiting: list[int] = []
        self._asked: deque[_Ask] = deque()
        self._ready: list[tuple[Slot, int, float]] = []

    def add(self, token: int) -> None:
        """A read arrived here."""
        self._waiting.append(token)

    @property
    def is_idle(self) -> bool:
        """Whether no read is open."""
        return not (self._waiting or self._asked or self._ready)

    def ask(self, leader: NodeId, round_trip_s: float, now: float, out: Effects) -> None:
        """Ask the leader on behalf of the waiting reads, unless they should wait for an ask that is under way."""
        if not self._waiting or (self._asked and not _may_overlap(self._asked, round_trip_s, now)):
            return
        self._ask += 1
        self._asked.append(_Ask(self._ask, now, self._waiting))
        self._waiting = []
        out.send_now.append(Envelope(leader, ReadAsk(self._ask)))

    def on_answer(self, msg: ReadAnswer) -> bool:
        """Take the slot for an open ask, and for the earlier ones. Return False for any other answer (P31)."""
        if not self._asked or not self._asked[0].number <= msg.ask <= self._ask:
            return False
        while self._asked and self._asked[0].number <= msg.ask:
            ask = self._asked.popleft()
            self._ready += [(msg.read_slot, token, ask.began_s) for token in ask.tokens]
        return True

    def release(self, commit_slot: Slot, out: Effects) -> None:
        """Hand out the reads whose slot has been reached."""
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
        out.reads_failed += [token for ask in self._asked for token in ask.tokens]
        out.reads_failed += self._waiting + [token for _, token, _ in self._ready]
        self._asked, self._waiting, self._ready = deque(), [], []
