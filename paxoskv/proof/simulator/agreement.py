"""The safety rules of Paxos, checked from outside the cores. The simulator and the scripted scenarios both use them.

Only votes decide what is chosen: a phase-2 quorum of distinct nodes has to send `Accepted` for one ballot. The names of
the rules are those of docs/rules.md.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable

from paxoskv.paxos.ballot import NO_BALLOT, Ballot, NodeId, Slot, Value
from paxoskv.paxos.messages import Accepted, Learn, Message, Prepare, Promise
from paxoskv.paxos.quorum import Quorums


class Agreement:
    """What was proposed, voted for and chosen.

    quorums_of: returns the quorums of a slot. fail: called with the broken rule and a description.
    chosen_in: the lowest ballot that chose each slot. promised: the highest promise that each node has made.
    lives: the number of each node's current process.
    """

    def __init__(self, quorums_of: Callable[[Slot], Quorums], fail: Callable[[str, str], None]) -> None:
        self.chosen: dict[Slot, Value] = {}
        self.chosen_in: dict[Slot, Ballot] = {}
        self.proposed: dict[Slot, dict[Ballot, Value]] = defaultdict(dict)
        self.voters: dict[tuple[Ballot, Slot], set[NodeId]] = defaultdict(set)
        self.promised: dict[NodeId, Ballot] = defaultdict(lambda: NO_BALLOT)
        self.lives: dict[NodeId, int] = defaultdict(int)
        self._quorums_of = quorums_of
        self._fail = fail
        self._leaders: dict[Ballot, tuple[NodeId, int]] = {}
        self._candidates: dict[Ballot, tuple[NodeId, int]] = {}
        self._prepares_heard: set[Ballot] = set()

    @property
    def ballots_used(self) -> int:
        """How many ballots were prepared."""
        return len(self._candidates)

    def on_said(self, node: NodeId, message: Message) -> None:
        """A core has produced a message. A crash may still keep it from leaving the node."""
        match message:
            case Prepare(ballot, _):
                user = (node, self.lives[node])
                first = self._candidates.get(ballot, user)
                if first != user and ballot in self._prepares_heard:
                    self._fail("P2", f"ballot {ballot} of (node, incarnation) {first} is reused by {user}")
                self._candidates[ballot] = user
            case Promise(ballot=ballot):
                self.promised[node] = max(self.promised[node], ballot)
            case Accepted(ballot, slot) if ballot < (promised := self.promised[node]):
                self._fail("P1a", f"node {node} votes in {ballot}, slot {slot}, after it promised {promised}")

    def on_heard(self, sender: NodeId, message: Message) -> None:
        """A message has left its sender, so others may act on it."""
        match message:
            case Accepted(ballot, slot):
                voters, quorums = self.voters[ballot, slot], self._quorums_of(slot)
                voters.add(sender)
                if quorums.is_phase2(voters.intersection(quorums.members)):
                    self._on_quorum(ballot, slot)
            case Prepare(ballot, _):
                self._prepares_heard.add(ballot)
            case Learn(votes=votes):
                for slot, vote in votes:
                    self.check_chosen(slot, vote.value, f"node {sender} taught")

    def on_proposal(self, ballot: Ballot, slot: Slot, value: Value, known_to: Slot) -> None:
        """A value appears in an Accept or a vote. known_to: the last slot whose members any node can know."""
        if slot > known_to:
            self._fail("P17", f"{ballot} proposes in slot {slot}, but members are known only up to slot {known_to}")
        first = self.proposed[slot].setdefault(ballot, value)
        if first != value:
            self._fail("one value per ballot", f"{ballot}, slot {slot}: {first!r:.80}, then {value!r:.80}")
        if slot in self.chosen_in:
            self._check_p2b(slot, ballot)

    def on_leader(self, node: NodeId, ballot: Ballot) -> None:
        """A node leads under a ballot."""
        leader = (node, self.lives[node])
        first = self._leaders.setdefault(ballot, leader)
        if first != leader:
            self._fail("I12", f"ballot {ballot} has two leaders: (node, incarnation) {first} and {leader}")

    def check_chosen(self, slot: Slot, value: Value, who: str) -> None:
        """Check a claim that a value is chosen. who: the beginning of the error message."""
        chosen = self.chosen.get(slot)
        if chosen is None:
            self._fail("I3", f"{who} {value!r:.80} in slot {slot}, which no quorum has voted for")
        elif chosen != value:
            self._fail("I3", f"{who} {value!r:.80} in slot {slot}, but the chosen value is {chosen!r:.80}")

    def _on_quorum(self, ballot: Ballot, slot: Slot) -> None:
        proposed = self.proposed[slot]
        if ballot not in proposed:
            self._fail("I1", f"slot {slot} has votes in {ballot}, which proposed nothing there")
            return
        value = proposed[ballot]
        first = self.chosen.setdefault(slot, value)
        if first != value:
            self._fail("I1", f"slot {slot} is chosen twice: {first!r:.80}, then {value!r:.80} in {ballot}")
        if slot not in self.chosen_in or ballot < self.chosen_in[slot]:
            self.chosen_in[slot] = ballot
            for proposed_in in proposed:
                self._check_p2b(slot, proposed_in)

    def _check_p2b(self, slot: Slot, ballot: Ballot) -> None:
        """Every proposal not below the ballot of the choice has the chosen value."""
        value, chosen_in = self.proposed[slot][ballot], self.chosen_in[slot]
        if ballot >= chosen_in and value != self.chosen[slot]:
            chosen = f"slot {slot} is chosen in {chosen_in} as {self.chosen[slot]!r:.80}"
            self._fail("P2b", f"{chosen}, {ballot} proposes {value!r:.80}")
