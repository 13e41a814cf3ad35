"""The slots of one node: its votes, and the prefix it knows to be chosen."""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Collection, Mapping

from paxoskv.paxos.ballot import NO_BALLOT, Ballot, Slot, Value, Vote

TAIL_SLOTS = 1024
"""Chosen slots kept in memory for nodes that are behind. Older ones are read back from the journal."""

TAIL_BYTES_MAX = 8 << 20

OPEN_BYTES_MAX = 64 << 20
"""Bytes of votes above the commit slot that a node keeps in memory. Further Accepts are treated as lost (P33)."""

SLOT_AHEAD_MAX = 1 << 20
"""How far above its commit slot a node votes. A forged slot must not make a later leader fill an endless gap (H14)."""

FULL_BYTES_MAX = 1 << 20
"""Bytes that votes may use of a full disk's reserve, which is larger, until the disk has room again."""
_VOTE_BYTES = 8192
"""The disk space of a small vote: pages of the write-ahead log."""

_EVERYWHERE: Slot = (1 << 63) - 1


class Log:
    """Votes by slot and the chosen prefix; the acceptor, the learner and the proposer share it.

    votes:          the node's votes above `commit_slot`, and a tail of chosen slots below it.
    commit_slot:    every slot up to it is chosen, and was handed out as chosen in order. Moved by `choose` alone.
    known_slot:     every slot up to it is chosen, but above `commit_slot` not every value can be read. Higher than
                    `commit_slot` only after a start that found the record of a chosen slot damaged (P5).
    durable_slot:   the journal has recorded the slots up to it as chosen, and can supply them to peers.
    compacted_slot: slots up to it are no longer in the journal. Moved by `trim` and `jump`.
    chosen_ballot:  no vote that was handed out as chosen has a higher one.
    faulty:         slots above `commit_slot` whose record is damaged: neither a vote nor "no vote" (P5). Ascending.
    open_to:        the last slot that is known to have the current members. This node proposes no further (P17).
    is_full:        the disk takes no more votes, except those that `has_spare` allows (P9).
    repaired:       how many records were rewritten because the old one was damaged.
    _open_bytes:    the size of the values in `votes` above `commit_slot`. _tail_bytes: the size of the other ones.
    _tail_from:     the oldest chosen slot whose vote is still in memory.
    _spare_bytes:   what is left of the space that votes may use while the disk is full (see FULL_BYTES_MAX).
    Invariant: compacted_slot <= commit_slot <= known_slot.
    """

    def __init__(
        self,
        commit_slot: Slot = 0,
        open_votes: Mapping[Slot, Vote] | None = None,
        faulty: Collection[Slot] = (),
        compacted_slot: Slot = 0,
        known_slot: Slot = 0,
    ) -> None:
        """open_votes: those above known_slot. Votes of chosen slots below it stay in the journal until needed."""
        self.votes: dict[Slot, Vote] = dict(open_votes or {})
        self.commit_slot = commit_slot
        self.known_slot = max(commit_slot, known_slot)
        self.durable_slot = self.known_slot
        self.compacted_slot = compacted_slot
        self.chosen_ballot = NO_BALLOT
        self.faulty = sorted(faulty)
        self.repaired = 0
        self.open_to = _EVERYWHERE
        self.is_full = False
        self._spare_bytes = FULL_BYTES_MAX
        self._tail_from = commit_slot + 1
        self._tail_bytes = 0
        self._open_bytes = sum(len(vote.value) for vote in self.votes.values())
        assert compacted_slot <= commit_slot, f"compacted {compacted_slot} above commit {commit_slot}"
        lost = [slot for slot in self.votes if slot <= self.known_slot]
        assert not lost, f"votes {lost} are not above slot {self.known_slot}, which is known to be chosen"

    @property
    def highest_slot(self) -> Slot:
        """The highest slot that is chosen, has a vote, or has a damaged record."""
        return max(self.known_slot, max(self.votes, default=0), max(self.faulty, default=0))

    @property
    def is_repairing(self) -> bool:
        """Whether damage to the journal keeps slots that are known to be chosen from being handed out."""
        return self.commit_slot < self.known_slot

    def has_room(self, slot: Slot) -> bool:
        """Whether a vote in `slot` may be kept: the slot is not too far ahead, and unchosen votes have memory left.

        Unless the disk is full, the first slot that is not known to be chosen always has room. Later slots wait for it,
        so refusing it would keep their memory from ever being freed.
        """
        if self.is_full:
            return False
        ahead = slot - self.known_slot
        return ahead <= 1 or (ahead <= SLOT_AHEAD_MAX and self._open_bytes < OPEN_BYTES_MAX)

    def on_disk(self, is_full: bool) -> None:
        """The disk is full, or has room again."""
        self.is_full = is_full
        if not is_full:
            self._spare_bytes = FULL_BYTES_MAX

    def has_spare(self, value: Value) -> bool:
        """Whether a full disk still has room for an essential vote for `value`."""
        return len(value) + _VOTE_BYTES <= self._spare_bytes

    def why_no_room(self) -> str:
        """Return why there is no room for votes."""
        if self.is_full:
            return "the disk is full"
        return f"slot {self.known_slot + 1} has to be chosen first"

    def record(self, slot: Slot, vote: Vote) -> None:
        """Keep `vote` in memory as this node's vote in `slot`, replacing any earlier vote there.

        `slot` must be above the commit slot, because the vote in a chosen slot must never change. If the journal's
        record of the slot was damaged, the new vote counts as its repair.
        """
        assert slot > self.commit_slot, f"vote of {vote.ballot} in slot {slot}, chosen: commit {self.commit_slot}"
        prior = self.votes.get(slot)
        self._open_bytes += len(vote.value) - (len(prior.value) if prior else 0)
        self.votes[slot] = vote
        if self.is_full:  # A little space is reserved for votes on a full disk, and this vote uses some of it.
            self._spare_bytes -= len(vote.value) + _VOTE_BYTES
        if self.faulty and slot in self.faulty:
            self.faulty.remove(slot)
            self.repaired += 1

    def lose(self, slot: Slot) -> None:
        """Mark as damaged the record of a known slot that is above the commit slot and not in memory (P5)."""
        if self.is_in_journal(slot):
            insort(self.faulty, slot)

    def is_in_journal(self, slot: Slot) -> bool:
        """Whether `slot` is known, not handed out yet, and its value in the journal but not in memory."""
        return self.commit_slot < slot <= self.known_slot and slot not in self.votes and slot not in self.faulty

    def sound_to(self, slot: Slot) -> Slot:
        """Return the last known slot from `slot` on that comes before a damaged one."""
        at = bisect_left(self.faulty, slot)
        return min(self.known_slot, self.faulty[at] - 1 if at < len(self.faulty) else self.known_slot)

    def lost_to(self, slot: Slot) -> Slot:
        """Return the last slot of the run of damaged slots that begins at `slot`."""
        at = bisect_left(self.faulty, slot) + 1
        while at < len(self.faulty) and self.faulty[at] == slot + 1:
            at, slot = at + 1, slot + 1
        return slot

    def choose(self) -> tuple[Slot, Value]:
        """Mark the slot after the commit slot as chosen, and return it with the value of this node's vote there.

        The vote then belongs to the "tail": the latest chosen slots, which stay in memory so that a peer that missed
        them can be served without a disk read. The oldest are dropped when the tail grows too long.
        """
        slot = self.commit_slot + 1
        ballot, value = self.votes[slot]
        if ballot > self.chosen_ballot:
            self.chosen_ballot = ballot
        self.commit_slot = slot
        if slot > self.known_slot:
            self.known_slot = slot
        self._open_bytes -= len(value)
        self._tail_bytes += len(value)
        if slot - self._tail_from >= TAIL_SLOTS or self._tail_bytes > TAIL_BYTES_MAX:
            self._trim_tail()
        return slot, value

    def trim(self, slot: Slot) -> None:
        """The journal is about to delete the votes up to `slot`, because a checkpoint covers them (P15)."""
        assert slot <= self.commit_slot, f"slot {slot} cannot be trimmed: chosen up to {self.commit_slot}"
        self.compacted_slot = max(self.compacted_slot, slot)
        self.faulty = self.faulty[bisect_right(self.faulty, slot) :]

    def jump(self, slot: Slot, ballot: Ballot) -> None:
        """Continue after a copied state that covers all slots up to `slot`, chosen under `ballot` or lower ones."""
        assert slot > self.commit_slot, f"jump to slot {slot}, chosen up to {self.commit_slot}"
        for one in [one for one in self.votes if one <= slot]:
            size = len(self.votes.pop(one).value)
            self._open_bytes -= size if one > self.commit_slot else 0
        self.commit_slot = slot
        self.known_slot = max(self.known_slot, slot)
        self.durable_slot = max(self.durable_slot, slot)
        self.chosen_ballot = max(self.chosen_ballot, ballot)
        self._tail_from, self._tail_bytes = slot + 1, 0
        self.trim(slot)

    def settle(self, slot: Slot) -> None:
        """The journal has recorded durably that every slot up to `slot` is chosen."""
        self.durable_slot = max(self.durable_slot, slot)

    def open_votes(self, from_slot: Slot) -> tuple[tuple[Slot, Vote], ...]:
        """Return every vote from `from_slot` on that is above `known_slot`, by slot."""
        first = max(from_slot, self.known_slot + 1)
        return tuple((slot, self.votes[slot]) for slot in sorted(self.votes) if slot >= first)

    def open_faulty(self) -> list[Slot]:
        """Return the damaged slots that are not known to be chosen."""
        return self.faulty[bisect_right(self.faulty, self.known_slot) :]

    def chosen_from(self, from_slot: Slot, to_slot: Slot, bytes_max: int) -> tuple[tuple[Slot, Vote], ...] | None:
        """Return the chosen votes of from..to that fit in `bytes_max` (one at least), None if they left memory."""
        if from_slot < self._tail_from:
            return None
        votes: list[tuple[Slot, Vote]] = []
        size = 0
        for slot in range(from_slot, min(to_slot, self.commit_slot) + 1):
            vote = self.votes[slot]
            size += len(vote.value)
            if votes and size > bytes_max:
                break
            votes.append((slot, vote))
        return tuple(votes)

    def _trim_tail(self) -> None:
        """Drop the oldest chosen slots from memory, but only those that the journal can supply to a peer."""
        while (
            self._tail_from < self.commit_slot
            and self._tail_from <= self.durable_slot
            and (self.commit_slot - self._tail_from >= TAIL_SLOTS or self._tail_bytes > TAIL_BYTES_MAX)
        ):
            self._tail_bytes -= len(self.votes.pop(self._tail_from).value)
            self._tail_from += 1
