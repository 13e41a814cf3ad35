"""The acceptor: keeps promises, votes, and says no at once."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice

from paxoskv.paxos.ballot import NO_BALLOT, NOOP, Ballot, NodeId, Slot, Vote
from paxoskv.paxos.effects import Effects, Load, SavePromise, SaveVote
from paxoskv.paxos.log import Log
from paxoskv.paxos.messages import (
    Accept,
    AcceptAgain,
    Accepted,
    Envelope,
    Lacks,
    Prepare,
    Promise,
    Recall,
    Recalled,
    Rejected,
)
from paxoskv.paxos.plausibility import Implausible

PART_BYTES_MAX = 1 << 20
"""Values in one Promise or Learn message: large answers travel in pieces below the frame limit (P32)."""

PART_VOTES_MAX = 4096

NAMED_BYTES_MIN = 4096
"""A value of this size or more is named by its ballot where the other side probably has it, not sent (P46)."""

HELD_VOTES_MAX = 4096
"""So many votes a Prepare names, those of the lowest slots: it stays small."""

UNREAD_MAX = 16
"""So many proposals in old slots are compared with the journal at a time; the leader repeats the others."""


class Acceptor:
    """The memory of one node: the highest ballot it promised, and its votes in `log`.

    promised:  never lowered; set in memory before it is durable, spoken of only afterwards (P1).
    estranged: the proof that this node and those who elect the leader do not share a log, None while there is none.
    Source: Paxos Made Simple 2.2 and 2.5.
    """

    def __init__(self, node: NodeId, log: Log, promised: Ballot, first_answer: int) -> None:
        """first_answer: random, so that parts of answers from two lives of this node never mix (P12, P31)."""
        self._node = node
        self._log = log
        self._answer = first_answer
        self._unread: dict[Slot, tuple[NodeId, Accept | AcceptAgain]] = {}
        """Proposals in chosen slots whose record has left memory, and who has made them: they wait for the journal."""
        self._read: dict[Slot, Vote] = {}
        """Such records, read back, until they have been compared."""
        self._opened: tuple[Ballot, Slot] = NO_BALLOT, 0
        """The latest leadership that has proposed a no-op here, and where it first did."""
        self.promised = promised
        self.estranged: str | None = None

    def on_prepare(self, sender: NodeId, msg: Prepare, out: Effects) -> bool:
        """Phase 1b: promise `msg.ballot` and report every vote that may matter; return whether it did.

        A repeated Prepare of the promised ballot is answered again: the first answer may be lost.
        What the candidate holds under the same or a higher ballot, P2c never needs from us. Our own candidate is told
        everything: its report is what makes the others' shorter.
        """
        if msg.ballot < self.promised:
            out.send_now.append(Envelope(sender, Rejected(msg.ballot, self.promised)))
            out.note("Prepare refused", f"node {sender} campaigns under {msg.ballot}, and {self.promised} is promised")
            return False
        if msg.ballot > self.promised:
            self.keep_promise(msg.ballot, out)
        elif sender != self._node:
            out.note("Prepare repeated", f"node {sender} campaigns under {msg.ballot}")
        self._answer += 1
        votes = self._log.open_votes(msg.from_slot)
        if msg.held and sender != self._node:
            held = dict(msg.held)
            votes = tuple((slot, vote) for slot, vote in votes if vote.ballot > held.get(slot, NO_BALLOT))
        parts = list(_split(votes))
        for number, votes in enumerate(parts):
            out.send_synced.append(Envelope(sender, self._promise(msg.ballot, number, len(parts), votes)))
        return True

    def on_accept(self, sender: NodeId, msg: Accept, out: Effects) -> bool:
        """Phase 2b: vote for `msg.value` in `msg.slot` unless a higher ballot was promised (P1a).

        Returns whether the sender's ballot holds here, also where the vote itself was dropped for want of room.
        Raises: Implausible, if the ballot has had another value in this slot: a ballot issues one.
        """
        if msg.ballot < self.promised:
            out.send_now.append(Envelope(sender, Rejected(msg.ballot, self.promised)))
            out.note(
                "Accept refused",
                f"node {sender} proposes slot {msg.slot} under {msg.ballot}, and {self.promised} is promised",
            )
            return False
        prior = self._record(msg.slot)
        if prior is not None and prior.ballot == msg.ballot and prior.value != msg.value:
            raise Implausible(
                f"node {sender} has proposed two values in slot {msg.slot} under ballot {msg.ballot}: its disk has "
                "lost what it held, or was replaced by an older copy. Stop that node, and replace it with a new one"
            )
        if msg.slot <= self._log.commit_slot:
            return self._on_chosen(sender, msg, prior, out)
        if msg.ballot > self.promised:
            self.keep_promise(msg.ballot, out)
        if self._has_room(sender, msg):
            self._vote(msg.slot, Vote(msg.ballot, msg.value), out)
            out.send_synced.append(Envelope(sender, Accepted(msg.ballot, msg.slot)))
        else:
            out.note("vote put off: no room", f"slot {msg.slot}: {self._log.why_no_room()}")
        return True

    def _has_room(self, sender: NodeId, msg: Accept) -> bool:
        """Whether a vote finds room.

        On a full disk it does if reads wait for it: a leader begins with what phase 1 has found, and a no-op after that
        (P23). Whatever it proposes later is new. Our own leader has looked at that.
        """
        if msg.value == NOOP and self._opened[0] != msg.ballot:
            self._opened = msg.ballot, msg.slot
        if not self._log.is_full:
            return self._log.has_room(msg.slot)
        ballot, slot = self._opened
        is_needed = sender == self._node or ballot != msg.ballot or msg.slot <= slot
        return is_needed and self._log.has_spare(msg.value)

    def _on_chosen(self, sender: NodeId, msg: Accept, prior: Vote | None, out: Effects) -> bool:
        """Answer for a slot that is known to be chosen: a leader that knows less than we do has to get past it.

        The record never changes, so it takes no promise. A yes says that the value is the chosen one, and is given to
        no other. A record that has left our memory is read back first. One that has left the journal as well is in a
        state that other members have confirmed: then the yes rests on P2b alone, and on all of them having begun with
        the same state (P50).

        Another value may come from a deposed leader, or come late: then its ballot is below that of our record. Above
        it P2b rules that out: a leader proposes what its quorum reports, and one of them would have reported the
        choice. So the sender and its quorum have another log than we do. Who is right nobody here can tell, and nothing
        of ours may count among them.
        """
        out.note("Accept of a chosen slot", f"node {sender} proposes slot {msg.slot} under {msg.ballot}")
        if prior is None and self._is_unread(msg.slot):
            self._read_back(sender, msg, out)
            return True
        self._read.pop(msg.slot, None)
        if prior is None or prior.value == msg.value:
            out.send_synced.append(Envelope(sender, Accepted(msg.ballot, msg.slot)))
        elif msg.ballot < prior.ballot:
            out.send_now.append(Envelope(sender, Rejected(msg.ballot, prior.ballot)))
            return False
        else:
            self.estranged = (
                f"node {sender}, the leader under ballot {msg.ballot}, proposes another value in slot {msg.slot} than"
                f" node {self._node} knows to be chosen: the two do not share a log. Node {self._node} has stopped"
                " participating. Keep its directory until you know which is right (`paxoskv docs operations`,"
                " Conflicting logs)"
            )
            return False
        return True

    def on_accept_again(self, sender: NodeId, msg: AcceptAgain, out: Effects) -> bool:
        """Phase 2b for a value that is named, not sent; ask for the value if we need it and do not have it.

        There is no need for it where there is no room for a vote: it would travel again with every repetition.
        Returns as `on_accept`.
        """
        vote = self._record(msg.slot)
        if msg.ballot >= self.promised:
            if vote is None and self._is_unread(msg.slot):
                self._read_back(sender, msg, out)
                return True
            has_value = vote is not None and vote.ballot in (msg.of, msg.ballot)
            is_chosen = msg.slot <= self._log.commit_slot
            is_needed = vote is not None if is_chosen else self._log.has_room(msg.slot)
            if is_needed and not has_value:
                out.send_now.append(Envelope(sender, Lacks(msg.ballot, msg.slot)))
                out.note("named value is lacking", f"slot {msg.slot}")
                return True
            if not is_chosen and not has_value:
                if msg.ballot > self.promised:
                    self.keep_promise(msg.ballot, out)
                out.note("vote put off: no room", f"slot {msg.slot}: {self._log.why_no_room()}")
                return True
        value = vote.value if vote is not None else NOOP
        return self.on_accept(sender, Accept(msg.ballot, msg.slot, value, msg.commit_slot), out)

    def on_read_back(self, votes: Sequence[tuple[Slot, Vote]], out: Effects) -> None:
        """Our own journal tells chosen values: take the proposals that have waited for them.

        One that no correct leader makes is dropped here. It comes again, and then its sender's connection ends.
        """
        for slot, vote in votes if self._unread else ():
            if slot in self._unread:
                sender, msg = self._unread.pop(slot)
                self._read[slot] = vote
                with suppress(Implausible):
                    if isinstance(msg, Accept):
                        self.on_accept(sender, msg, out)
                    else:
                        self.on_accept_again(sender, msg, out)

    def _record(self, slot: Slot) -> Vote | None:
        return self._log.votes.get(slot) or self._read.get(slot)

    def _is_unread(self, slot: Slot) -> bool:
        """Whether `slot`, of which memory has no record, is chosen, and its record in the journal."""
        return self._log.compacted_slot < slot <= self._log.commit_slot

    def _read_back(self, sender: NodeId, msg: Accept | AcceptAgain, out: Effects) -> None:
        """Ask the journal for our record of the slot, and of those after it, which are mostly proposed as well."""
        self._unread[msg.slot] = sender, msg
        for few in self._unread, self._read:
            if len(few) > UNREAD_MAX:
                del few[next(iter(few))]
        out.load.append(Load(self._node, msg.slot, self._log.commit_slot))

    def on_recall(self, sender: NodeId, msg: Recall, out: Effects) -> None:
        """Tell our vote in a slot that `sender` knows to be chosen, if we do not know that, and the record is sound."""
        log = self._log
        if msg.slot > log.known_slot and msg.slot not in log.faulty:
            vote = log.votes.get(msg.slot)
            votes = () if vote is None else ((msg.slot, vote),)
            out.send_synced.append(Envelope(sender, Recalled(msg.slot, votes)))

    def held(self) -> tuple[tuple[Slot, Ballot], ...]:
        """Return the large votes that a Prepare of ours names."""
        votes = self._log.open_votes(self._log.commit_slot + 1)
        large = ((slot, vote.ballot) for slot, vote in votes if len(vote.value) >= NAMED_BYTES_MIN)
        return tuple(islice(large, HELD_VOTES_MAX))

    def keep_promise(self, ballot: Ballot, out: Effects) -> None:
        """Promise `ballot`, which is above our promise; a record of its own outlives a damaged vote (P5)."""
        self.promised = ballot
        out.persist.append(SavePromise(ballot))

    def _vote(self, slot: Slot, vote: Vote, out: Effects) -> None:
        prior = self._log.votes.get(slot)
        if prior is None or prior.ballot < vote.ballot:
            self._log.record(slot, vote)
            out.persist.append(SaveVote(slot, vote, self._log.commit_slot))
            if prior is not None:
                how = "a higher ballot" if prior.value == vote.value else "another value"
                out.note(f"vote replaced by {how}", f"slot {slot}: {vote.ballot} replaces {prior.ballot}")
        else:
            out.note("Accept repeated", f"slot {slot}")

    def _promise(self, ballot: Ballot, part: int, parts: int, votes: tuple[tuple[Slot, Vote], ...]) -> Promise:
        log = self._log
        faulty = tuple(log.open_faulty())
        return Promise(
            ballot, part, parts, log.commit_slot, log.compacted_slot, votes, faulty, self._answer, log.known_slot
        )


def _split(votes: Sequence[tuple[Slot, Vote]]) -> Iterator[tuple[tuple[Slot, Vote], ...]]:
    """Cut votes into pieces within the limits of a part (one vote at least); at least one piece, perhaps empty."""
    piece: list[tuple[Slot, Vote]] = []
    size = 0
    for slot, vote in votes:
        if piece and (size + len(vote.value) > PART_BYTES_MAX or len(piece) == PART_VOTES_MAX):
            yield tuple(piece)
            piece, size = [], 0
        piece.append((slot, vote))
        size += len(vote.value)
    yield tuple(piece)
