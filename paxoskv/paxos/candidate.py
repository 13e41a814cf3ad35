"""The candidate: phase 1, once per leadership, over every open slot."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from paxoskv.paxos.ballot import NO_BALLOT, NOOP, Ballot, NodeId, Slot, Vote
from paxoskv.paxos.messages import Promise
from paxoskv.paxos.quorum import Quorums


@dataclass(slots=True)
class Report:
    """One answer of one acceptor. `votes` stays empty until the last part has arrived (P12)."""

    answer: int
    commit_slot: Slot
    known_slot: Slot
    faulty: frozenset[Slot]
    parts: int
    pieces: dict[int, tuple[tuple[Slot, Vote], ...]] = field(default_factory=dict)
    votes: dict[Slot, Vote] = field(default_factory=dict)

    def add(self, msg: Promise) -> bool:
        """Add one part; return whether it is new. A repeated part changes nothing."""
        if msg.part in self.pieces:
            return False
        self.pieces[msg.part] = msg.votes
        if self.complete:
            self.votes = {slot: vote for piece in self.pieces.values() for slot, vote in piece}
        return True

    @property
    def complete(self) -> bool:
        """Whether every part has arrived."""
        return len(self.pieces) == self.parts

    def speaks_of(self, slot: Slot) -> bool:
        """Whether the report is reliable for `slot`: if it has no vote there, the acceptor has none (P5)."""
        return slot > self.known_slot and slot not in self.faulty


class Candidate:
    """Collects the promises of one ballot.

    Only messages of exactly `ballot` count, and only those of members (P17). Each acceptor counts once, with its first
    complete answer (P11). Parts of two answers need not fit together, so each answer is collected separately (P12). The
    first parts of the answer to an earlier Prepare of this ballot may have arrived before we asked again.
    """

    def __init__(self, ballot: Ballot, quorums: Quorums) -> None:
        self.ballot = ballot
        self._quorums = quorums
        self._reports: dict[NodeId, Report] = {}
        """The complete reports."""
        self._partial: dict[NodeId, list[Report]] = {}
        self._syncing: set[NodeId] = set()
        """The members that have made the promise in memory, as their answers to heartbeats show."""

    def on_ack(self, sender: NodeId, promised: Ballot) -> None:
        """A member has answered a heartbeat. That tells whom to wait for, and never counts as a promise."""
        if promised == self.ballot:
            self._syncing.add(sender)

    def awaited_disks(self, heard: Collection[NodeId]) -> list[NodeId]:
        """Return the nodes whose syncs are all that phase 1 waits for, or none. heard: the reachable peers."""
        if self.ballot.node not in self._reports:
            return [self.ballot.node] if self._quorums.is_phase1([self.ballot.node, *heard]) else []
        awaited = [node for node in heard if node in self._syncing and node not in self._reports]
        return awaited if self._quorums.is_phase1([*awaited, *self._reports]) else []

    def on_promise(self, sender: NodeId, msg: Promise) -> bool:
        """Add a promise, or a part of one; return whether phase 1 made progress."""
        if msg.ballot != self.ballot or sender not in self._quorums.members or sender in self._reports:
            return False
        answers = self._partial.setdefault(sender, [])
        report = next((one for one in answers if one.answer == msg.answer), None)
        if report is None:
            report = Report(msg.answer, msg.commit_slot, msg.known_slot, frozenset(msg.faulty), msg.parts)
            answers.append(report)
        is_news = report.add(msg)
        if report.complete:
            self._reports[sender] = report
            del self._partial[sender]
        return is_news

    def promised_by(self) -> list[NodeId]:
        """The acceptors whose promise is complete."""
        return list(self._reports)

    def has_quorum(self) -> bool:
        """Whether a phase-1 quorum has promised. It must include our own acceptor, so that our votes count too."""
        return self.ballot.node in self._reports and self._quorums.is_phase1(self._reports)

    def best_informed(self) -> tuple[Slot, NodeId]:
        """The highest commit slot reported, and its node. Slots up to it are learned, never proposed."""
        return max((report.commit_slot, node) for node, report in self._reports.items())

    def recovered(self, commit_slot: Slot) -> list[Vote] | None:
        """Return the vote whose value to propose in each slot from commit_slot + 1 to the highest reported one.

        commit_slot: ours, no lower than any reported.
        Returns None while some slot has too few reliable reports to rule out a choice. An acceptor with a damaged
        record there counts for the ballot, but not for the slot (P5, P13). Also returns None if a slot that some node
        knows to be chosen seems empty: then more is lost than was reported.
        """
        reports = self._reports
        known_slot = max(report.known_slot for report in reports.values())
        highest = max((slot for report in reports.values() for slot in (*report.votes, *report.faulty)), default=0)
        votes: list[Vote] = []
        for slot in range(commit_slot + 1, max(highest, known_slot) + 1):
            sound = [node for node, report in reports.items() if report.speaks_of(slot)]
            is_empty = not any(slot in reports[node].votes for node in sound)
            if not self._quorums.meets_phase2(sound) or (is_empty and slot <= known_slot):
                return None
            votes.append(safe_vote([reports[node].votes for node in sound], slot))
        return votes


def safe_vote(reports: Collection[dict[Slot, Vote]], slot: Slot) -> Vote:
    """Return the vote that holds the only value a new leader may propose in `slot`.

    reports: the votes of acceptors that meet every phase-2 quorum, all for the leader's ballot.
    Returns the vote of the highest ballot, or NOOP under NO_BALLOT if there is no vote (a gap, P13).
    Source: P2c, Paxos Made Simple 2.2; gaps, section 3.
    """
    votes: Sequence[Vote] = [votes[slot] for votes in reports if slot in votes]
    return max(votes, key=lambda vote: vote.ballot) if votes else Vote(NO_BALLOT, NOOP)
