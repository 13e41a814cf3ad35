"""Classifies all vote rows as chosen, open, damaged or lost (P5). Pure."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from dataclasses import dataclass, replace

from paxoskv.paxos.ballot import Ballot, Slot, Vote
from paxoskv.storage.records import CompactionRecord, PromiseRecord, Row, VoteRecord, claimed_seq, damaged_slot

SEQ_AHEAD_MAX = 1 << 20
"""A damaged row may hold the latest sequence number. A number further ahead of the intact rows counts as damaged."""


@dataclass(frozen=True, slots=True)
class Recovered:
    """What the journal held when it was opened.

    promised:       the highest ballot promised, or voted in (P6).
    commit_slot:    votes in compacted_slot + 1 .. commit_slot are all there, sound, and chosen.
    known_slot:     the durable commit slot. Slots above commit_slot and up to it are chosen, and all their votes are
                    in the journal, but for those of `faulty`. The two are equal if no chosen vote is damaged.
    compacted_slot: slots up to it were removed on purpose.
    highest_slot:   the highest slot of which anything is known.
    seq:            the durable sequence number; never falls in the life of a directory (P4).
    open_votes:     the sound votes above known_slot.
    faulty:         slots above commit_slot whose row is damaged or lost: neither a vote nor "no vote" (P5).
    """

    promised: Ballot
    commit_slot: Slot
    known_slot: Slot
    compacted_slot: Slot
    highest_slot: Slot
    seq: int
    open_votes: dict[Slot, Vote]
    faulty: tuple[Slot, ...]

    @property
    def gapless_slot(self) -> Slot:
        """The highest slot up to which every slot is trimmed, has a vote, or is known to be faulty."""
        return end_of_run(self.known_slot, {*self.open_votes, *self.faulty})

    def has_chosen_votes(self, slot: Slot, promised: Ballot) -> bool:
        """Whether the journal has an intact vote with the chosen value for every slot that a checkpoint covers.

        A row records only earlier slots as chosen, so the checkpoint of a quiet node is ahead of `known_slot`. Each
        slot of a checkpoint was chosen under `promised` or a lower ballot (see `checkpoint_framing.Head`). Every
        proposal from that ballot on has the chosen value (P2b), and so has a vote whose ballot is not below `promised`.
        """
        ahead = map(self.open_votes.get, range(self.known_slot + 1, slot + 1))
        is_intact = not self.faulty or self.faulty[0] > slot
        return is_intact and all(vote is not None and vote.ballot >= promised for vote in ahead)

    def continuing(self, slot: Slot, promised: Ballot) -> Recovered:
        """Return what remains relevant after a checkpoint at `slot`, which makes the votes up to it unnecessary.

        promised: from the checkpoint, which may come from another node (see `checkpoint_framing.Head`).
        """
        known_slot = max(self.known_slot, slot)
        faulty = tuple(one for one in self.faulty if one > slot)
        return replace(
            self,
            promised=max(self.promised, promised),
            commit_slot=min([known_slot, *(one - 1 for one in faulty[:1])]),
            known_slot=known_slot,
            highest_slot=max(self.highest_slot, slot),
            open_votes={one: vote for one, vote in self.open_votes.items() if one > known_slot},
            faulty=faulty,
        )


class SlotUnknown(Exception):
    """A damaged row may hide a vote of any slot."""


class Scan:
    """Takes every vote row in slot order, and then reports what the journal holds.

    Memory holds the votes above the commit slot known so far, and the damaged slots.
    """

    def __init__(self, promise: PromiseRecord, compaction: CompactionRecord) -> None:
        self._promised = promise.ballot
        self._seq = max(promise.seq, compaction.seq)
        self._claims: list[int] = []
        self._compacted = self._commit = self._highest = compaction.slot
        self._open: dict[Slot, Vote] = {}
        self._damaged: list[Slot] = []
        self._gaps: list[tuple[Slot, Slot]] = []

    def take(self, row: Row, record: VoteRecord | None) -> None:
        """Take one row. `record` is None if it is damaged. Raises: SlotUnknown, if its slot cannot be determined."""
        slot = record.slot if record else damaged_slot(row)
        if slot is None or slot <= 0:
            raise SlotUnknown
        if record is None:
            self._claims.append(claimed_seq(row))
        else:
            self._promised = max(self._promised, record.vote.ballot)
            self._seq = max(self._seq, record.seq)
        if not self._note(slot):
            return
        if record is None:
            self._damaged.append(slot)
            return
        if slot > self._commit:
            self._open[slot] = record.vote
        if record.commit_slot > self._commit:
            self._advance(record.commit_slot)

    def look_ahead(self, last: VoteRecord) -> None:
        """Note what the last row says before any other is taken, so that `skips` can leave out most of them."""
        self._promised = max(self._promised, last.vote.ballot)
        self._seq = max(self._seq, last.seq)
        if last.slot > self._compacted:
            self._commit = max(self._commit, last.commit_slot)

    def skips(self, header: Row) -> bool:
        """Take a row by its HEADER_COLUMNS alone, if it is chosen and claims nothing new. Return whether it was taken.

        Whether such a row is sound changes only `faulty`. Whoever reads its value later verifies it.
        """
        if any(type(number) is not int for number in header):
            return False
        slot, slot_copy, round_, node, commit_slot, seq = header
        is_known = seq <= self._seq and commit_slot <= self._commit and Ballot(round_, node) <= self._promised
        if is_skipped := is_known and 0 < slot == slot_copy <= self._commit:
            self._note(slot)
        return is_skipped

    def _note(self, slot: Slot) -> bool:
        """Note that a slot has a row, and return whether that counts."""
        if slot <= self._compacted:  # left behind by a trim, or written during one
            return False
        if slot > self._highest + 1:
            self._gaps.append((self._highest + 1, slot - 1))
        self._highest = slot
        return True

    def result(self) -> Recovered:
        """Return what was found, once every row was taken."""
        faulty = tuple(sorted([*self._damaged, *self._lost()]))
        return Recovered(
            promised=self._promised,
            commit_slot=min([self._commit, *(slot - 1 for slot in faulty[:1])]),
            known_slot=self._commit,
            compacted_slot=self._compacted,
            highest_slot=max(self._highest, self._commit),
            seq=latest_seq(self._seq, self._claims),
            open_votes=self._open,
            faulty=faulty,
        )

    def _lost(self) -> Iterator[Slot]:
        """Yield the slots of rows that vanished.

        Only rows up to the commit slot are certain to have existed. But the damage that removed one row may have
        removed its neighbours, so every slot in the same gap counts as lost.
        """
        for first, last in (*self._gaps, (self._highest + 1, self._commit)):
            if first <= self._commit:
                yield from range(first, last + 1)

    def _advance(self, commit_slot: Slot) -> None:
        """Advance the commit slot. Rows arrive in order, so the newly chosen votes are the first open ones."""
        self._commit = commit_slot
        while self._open and (first := next(iter(self._open))) <= commit_slot:
            del self._open[first]


def end_of_run(slot: Slot, slots: Container[Slot]) -> Slot:
    """Return the last of the `slots` that follow `slot` without a gap, or `slot` if the next one is not among them."""
    while slot + 1 in slots:
        slot += 1
    return slot


def latest_seq(intact_seq: int, claims: Iterable[int]) -> int:
    """Return a journal's sequence number. What damaged rows claim counts, or it might look rolled back (P4, P86)."""
    return max([intact_seq, *(claim for claim in claims if claim - intact_seq <= SEQ_AHEAD_MAX)])
