"""A journal in memory, for cores that run without a node."""

from __future__ import annotations

from dataclasses import dataclass, field

from paxoskv.paxos.ballot import NO_BALLOT, Ballot, Slot, Value, Vote
from paxoskv.paxos.effects import SaveCompaction, SavePromise, SaveVote, Write
from paxoskv.paxos.messages import Accepted, Message, Prepare, Promise
from paxoskv.storage.vote_scan import Recovered


@dataclass
class FakeJournal:
    """The durable records of one node, and what a restart makes of them. voted: the highest ballot of any vote."""

    promised: Ballot = NO_BALLOT
    voted: Ballot = NO_BALLOT
    votes: dict[Slot, Vote] = field(default_factory=dict)
    commit_slot: Slot = 0
    compacted_slot: Slot = 0
    damaged: set[Slot] = field(default_factory=set)

    @property
    def readable_slot(self) -> Slot:
        """Up to it every chosen value can be read."""
        return min((s for s in self.damaged if s > self.compacted_slot), default=self.commit_slot + 1) - 1

    def write(self, record: Write) -> None:
        """Make one record durable."""
        match record:
            case SavePromise(ballot):
                assert ballot >= self.promised, f"P1a: promise {ballot} written over {self.promised}"
                self.promised = ballot
            case SaveCompaction(slot):
                self.compact(slot)
            case SaveVote(slot, vote, commit_slot):
                self._check_immutable(slot, vote)
                self.votes[slot] = vote
                self.voted = max(self.voted, vote.ballot)
                self.damaged.discard(slot)
                self.commit_slot = max(self.commit_slot, commit_slot)

    def recovered_promise(self) -> Ballot:
        """The promise that a restart finds: no lower than any vote there has been, damaged or not (P5)."""
        return max(self.promised, self.voted)

    def open_votes(self) -> dict[Slot, Vote]:
        """The votes above the durable commit slot."""
        return {s: vote for s, vote in self.votes.items() if s > self.commit_slot and s not in self.damaged}

    def continue_from(self, slot: Slot, promised: Ballot) -> None:
        """Start from a snapshot at `slot`, which carries the promise `promised`."""
        self.promised = max(self.promised, promised)
        if slot > self.commit_slot and not self.recovered().has_chosen_votes(slot, promised):
            self.compact(slot)
        self.commit_slot = max(self.commit_slot, slot)

    def recovered(self) -> Recovered:
        """What a real journal with these records would report."""
        return Recovered(
            promised=self.recovered_promise(),
            commit_slot=min(self.readable_slot, self.commit_slot),
            known_slot=self.commit_slot,
            compacted_slot=self.compacted_slot,
            highest_slot=max([self.commit_slot, *self.votes]),
            seq=0,
            open_votes=self.open_votes(),
            faulty=tuple(sorted(self.damaged)),
        )

    def compact(self, slot: Slot) -> None:
        """Forget the slots up to `slot`, which a checkpoint holds."""
        self.commit_slot = max(self.commit_slot, slot)
        self.compacted_slot = max(self.compacted_slot, slot)
        self.votes = {one: vote for one, vote in self.votes.items() if one > slot}
        self.damaged = {one for one in self.damaged if one > slot}

    def check_durable(self, message: Message, chosen: dict[Slot, Value]) -> None:
        """Assert that everything a message reports would survive a crash (I2)."""
        match message:
            case Prepare(ballot=ballot) | Promise(ballot=ballot):
                assert self.promised >= ballot, f"I2: {message} was sent before the promise was durable"
            case Accepted(ballot, slot) if slot > self.compacted_slot:
                vote = self.votes.get(slot)
                assert vote is not None, f"I2: {message} was sent before the vote was durable"
                assert vote.ballot == ballot or vote.value == chosen.get(slot), f"I2: {message} was sent with {vote}"

    def _check_immutable(self, slot: Slot, vote: Vote) -> None:
        prior = self.votes.get(slot)
        if prior and slot <= self.commit_slot:
            assert prior.value == vote.value, f"the chosen record of slot {slot} was overwritten: {prior}, then {vote}"
