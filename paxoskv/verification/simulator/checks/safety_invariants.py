"""Checks the safety rules of Paxos, and those about disks, state machines and leases.

Only votes decide what is chosen: a phase-2 quorum of distinct nodes has to send `Accepted` for one ballot. The names of
the rules are those of docs/rules.md.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Mapping
from typing import NamedTuple

from paxoskv.kv import members
from paxoskv.kv.commands import decode_batch
from paxoskv.kv.replies import Reply
from paxoskv.kv.state_machine import Machine
from paxoskv.kv.validation import decode_command
from paxoskv.paxos.ballot import NO_BALLOT, Ballot, NodeId, Slot, Value, Vote
from paxoskv.paxos.effects import Effects, SaveVote
from paxoskv.paxos.messages import Accept, Accepted, Learn, Message, Prepare, Promise
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.replica import Replica, Role
from paxoskv.storage.vote_scan import Recovered
from paxoskv.verification.simulator.machines.disk import Disk
from paxoskv.verification.simulator.reference.model import Model
from paxoskv.verification.simulator.reference.model_history import EVERYTHING
from paxoskv.verification.simulator.reference.model_operations import DEADLINES
from paxoskv.verification.simulator.world import World

_TICK_S = 0.001
"""The resolution of log time."""


# The safety rules of Paxos, checked from outside the cores. The simulator and the scripted scenarios both use them.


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

    def on_said(self, node: NodeId, message: Message) -> None:
        """A core has produced a message. A crash may still keep it from leaving the node."""
        match message:
            case Prepare(ballot, _):
                user = (node, self.lives[node])
                first = self._candidates.get(ballot, user)
                if first != user and ballot in self._prepares_heard:
                    self._fail("P65", f"ballot {ballot} of (node, incarnation) {first} is reused by {user}")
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


# The checks that need the disks and state machines of the simulator


class _Origin(NamedTuple):
    """The ballot under which a value was first proposed in a slot, and the time."""

    ballot: Ballot
    time: float


class Oracle(Agreement):
    """Sees every message that a core hears, every step it makes, every slot a machine applies.

    messages: how many were heard. applied: the slot that each node's machine has reached.
    """

    def __init__(self, world: World, quorums: Quorums, model: Model) -> None:
        super().__init__(lambda slot: model.electorate.of(slot, quorums), world.fail)
        self.messages = 0
        self.model = model
        self.disks: Mapping[NodeId, Disk] = {}
        self.applied: dict[NodeId, Slot] = {}
        self._world = world
        self._promise_heard: dict[NodeId, Ballot] = defaultdict(lambda: NO_BALLOT)
        self._votes_heard: dict[NodeId, dict[Slot, Ballot]] = defaultdict(dict)
        self._replies: dict[Slot, tuple[list[Reply], str]] = {0: ([], Machine(model.limits).digest())}
        self._origins: dict[Slot, dict[Value, _Origin]] = defaultdict(dict)
        self._expiries_seen = 0
        self._batch_proposed_s = -math.inf
        self._deadline_set = (-math.inf, 0)  # when the youngest slot that gave a key a TTL was proposed, and that slot

    # A process starts

    def on_recovered(self, node: NodeId, life: int, recovered: Recovered) -> None:
        """A node has read its journal. No promise or vote that it has sent may be missing (I2, P3).

        No vote may be marked as chosen unless it is, because nodes that lack the slot would learn it (I3, P14).
        """
        self.lives[node] = life
        promised = self.promised[node] = self._promise_heard[node]
        if self.disks[node].ruined:
            return
        if recovered.promised < promised:
            self._fail("I2", f"node {node} restarts with promise {recovered.promised}, but had promised {promised}")
        for slot, ballot in self._votes_heard[node].items():
            vote = recovered.open_votes.get(slot)
            if slot > recovered.commit_slot and not self._counts_for(slot, ballot, vote):
                self._fail("I2", f"node {node} restarts with {vote!r:.100} in slot {slot}, but had voted in {ballot}")

        for slot, value in self.disks[node].voted(recovered.compacted_slot + 1, recovered.known_slot):
            self.check_chosen(slot, value, f"node {node} restarts and treats as chosen")

    def _counts_for(self, slot: Slot, ballot: Ballot, vote: Vote | None) -> bool:
        """Whether a vote on a disk is as good as one of `ballot`: not below it, or for the chosen value."""
        return vote is not None and (vote.ballot >= ballot or vote.value == self.chosen.get(slot))

    # Watcher

    def on_message(self, replica: Replica, sender: NodeId, message: Message) -> None:
        """A core hears a message."""
        self.messages += 1
        match message:
            case Accepted(ballot, slot) if sender not in self.voters[ballot, slot]:
                self._hear_vote(sender, ballot, slot)
            case Promise(ballot=ballot):
                disk = self.disks[sender]
                if not disk.ruined and not disk.foreign and disk.promised() < ballot:
                    self._fail("I2", f"node {sender} reports promise {ballot}, but its disk has {disk.promised()}")
                self._promise_heard[sender] = max(self._promise_heard[sender], ballot)
        self.on_heard(sender, message)

    def on_step(self, replica: Replica, out: Effects) -> None:
        """A core has made a step."""
        node = replica.node
        for envelope in out.send_now:
            message = envelope.message
            if type(message) is Accept:
                self._on_proposal(message.ballot, message.slot, message.value)
        for write in out.persist:
            if type(write) is SaveVote:
                self._on_proposal(write.vote.ballot, write.slot, write.vote.value)
        for envelope in out.send_synced:
            self.on_said(node, envelope.message)
        for slot, value in out.chosen:
            self.check_chosen(slot, value, f"node {node} treats as chosen")
        if out.role_changed and replica.role is Role.LEADER:
            self.on_leader(node, replica.ballot)

    def on_applied(self, node: NodeId, slot: Slot, value: Value, replies: list[Reply], machine: Machine) -> None:
        """A machine has applied a slot (I3, I5, I6)."""
        self.applied[node] = slot
        self.check_chosen(slot, value, f"node {node} applied")
        digest = machine.digest()
        if slot > self.model.applied_slot:
            before_ms = self.model.now_ms
            expected = self.model.apply(slot, value)
            self._replies[slot] = (expected, "")
            self._check_time(slot, self.model.now_ms - before_ms)
            self._check_expiries(slot)
            if self.model.twice:
                self._fail("I6", f"slot {slot} executes the write of {self.model.twice} a second time")
        self.note_history(node, machine)
        expected, first_digest = self._replies[slot]
        if self._is_still_wrong(node, slot, digest):
            return
        if replies != expected:
            self._fail("I6", f"node {node}, slot {slot}: replies {replies}, the model says {expected}")
        if first_digest not in ("", digest):
            self._fail("I5", f"node {node} has digest {digest} at slot {slot}, another one had {first_digest}")
        self._replies[slot] = (expected, digest)
        self._compare(node, slot, machine)

    def note_history(self, node: NodeId, machine: Machine) -> None:
        """Record where the history of a machine begins now."""
        self.model.oldest[node] = machine.compacted_revision
        self.model.forgotten.add(machine.compacted_revision)

    def _is_still_wrong(self, node: NodeId, slot: Slot, digest: str) -> bool:
        """Whether a fault has made the state of a node wrong, and it has not been corrected since.

        Once the node can know that, it must not answer from this state. The judge checks that.
        """
        disk = self.disks[node]
        disk.has_wrong_state = disk.has_wrong_state and digest != self._replies[slot][1]
        return disk.has_wrong_state

    def on_state(self, node: NodeId, machine: Machine) -> None:
        """A machine has loaded a whole state. It must be the one that other nodes had at that slot (P16)."""
        slot, digest = machine.applied_slot, machine.digest()
        self.applied[node] = slot
        self.note_history(node, machine)
        if not self._is_still_wrong(node, slot, digest) and digest != self._replies[slot][1]:
            self._fail(
                "P16", f"node {node} begins with digest {digest} at slot {slot}, expected {self._replies[slot][1]}"
            )

    def _compare(self, node: NodeId, slot: Slot, machine: Machine) -> None:
        """Check that a machine has the model's revision and leases, and reports the slot's events (I5, P29)."""
        past = self.model.past
        first, last = past.revision_at(slot - 1) + 1, past.revision_at(slot)
        if machine.revision != last or machine.compacted_revision < self.model.compacted_at(slot):
            found = f"revision {machine.revision} (compacted to {machine.compacted_revision})"
            self._fail("I5", f"node {node} is at {found} in slot {slot}, it should be {last}")
        if slot == self.model.applied_slot and machine.leases != len(self.model.leases.alive):
            self._fail("I8", f"node {node} has {machine.leases} leases, expected {self.model.leases.alive}")
        first = max(first, machine.compacted_revision + 1)
        if first > last:
            return
        told = list(machine.events(first, last))
        expected = [(revision, past.events_of(revision, EVERYTHING)) for revision in range(first, last + 1)]
        if told != [(revision, events) for revision, events in expected if events]:
            self._fail("P29", f"node {node} reports {told!r:.300} for slot {slot}, expected {expected!r:.300}")

    # Rules

    def _check_time(self, slot: Slot, elapsed_ms: int) -> None:
        """The time that a slot adds must have passed after the start of every TTL in an earlier slot (I8, P26).

        An expiry seldom shows such an error: the lease is usually renewed first, or a new leader extends it.
        Any batch may start a TTL, so none may be younger than a later one that adds time, whatever the clocks say.
        The TTL of a lease that this slot renews starts after the added time.
        """
        proposed_s = self._origins[slot][self.chosen[slot]].time
        if elapsed_ms and proposed_s < self._batch_proposed_s:
            self._fail("I8", f"slot {slot} adds {elapsed_ms} ms that had passed before an earlier slot was proposed")
        renewals = {lease.renewed_slot for lease in self.model.leases.alive.values()} - {slot}
        starts = [(self._origins[renewal][self.chosen[renewal]].time, renewal) for renewal in renewals]
        started_s, ttl_slot = max([self._deadline_set, *starts])
        early_s = started_s - (proposed_s - elapsed_ms / 1000)
        excess_s = early_s - 1.001 * _TICK_S
        if elapsed_ms and excess_s > 0 and excess_s > self._gained_s(ttl_slot, started_s):
            self._fail("I8", f"slot {slot} adds {elapsed_ms} ms that began {early_s:.3f} s before an earlier TTL did")
        if self.chosen[slot]:
            self._batch_proposed_s = max(self._batch_proposed_s, proposed_s)
        if self._has_set_a_deadline(slot):
            self._deadline_set = max(self._deadline_set, (proposed_s, slot))

    def _gained_s(self, first_slot: Slot, since_s: float) -> float:
        """Return what the clocks of the leaders of the slots from `first_slot` on have gained since a time."""
        slots = range(first_slot, self.model.applied_slot + 1)
        leaders = {ballot.node for slot in slots for ballot in self._proposers(slot)}
        return self._world.gains.between(leaders, since_s, self._world.now)

    def _has_set_a_deadline(self, slot: Slot) -> bool:
        """Whether the slot that the model has just applied gave a key a deadline."""
        past = self.model.past
        events = [event for _, some in past.changes[past.revision_at(slot - 1) :] for event in some]
        leases = [(record[4], before and before[4]) for _, record, before in events if record]
        return any(lease in DEADLINES and lease != former for lease, former in leases)

    def _check_expiries(self, slot: Slot) -> None:
        """No lease may end early, by log or real time, or under a leader that never gave it time (I8, P18, P26)."""
        new = self.model.leases.expiries[self._expiries_seen :]
        self._expiries_seen += len(new)
        for lease, ttl_ms, renewed_slot, led_slot, due_slot in new:
            led, ended = self._proposers(led_slot), self._authors(due_slot)
            if not led & ended:
                who = f"{ended}, which never set its deadline: it was last set by {led} in slot {led_slot}"
                self._fail("P18", f"lease {lease} is due in slot {due_slot} by the clock of {who}")
            renewed_s = self._origins[renewed_slot][self.chosen[renewed_slot]].time
            lived_s = self._world.now - renewed_s
            gained_s = self._world.gains.of_lease[lease] = self._gained_s(renewed_slot, renewed_s)
            if lived_s + gained_s < ttl_ms / 1000 - _TICK_S:
                when = f"after {lived_s:.3f} s, in which its leaders' clocks gained {gained_s:.3f} s"
                self._fail("I8", f"lease {lease} of {ttl_ms} ms ended in slot {slot} {when}")

    def _authors(self, slot: Slot) -> set[Ballot]:
        """Return the ballots that may have created the value of a slot, rather than proposed it again."""
        value = self.chosen[slot]
        if any(command.session for command in map(decode_command, decode_batch(value).commands)):
            return {self._origins[slot][value].ballot}
        return self._proposers(slot)

    def _proposers(self, slot: Slot) -> set[Ballot]:
        """Return the ballots under which the value of a slot was proposed.

        Two leaders may have created the same value, if a client repeats its write at the second.
        """
        return {ballot for ballot, proposed in self.proposed[slot].items() if proposed == self.chosen[slot]}

    def _on_proposal(self, ballot: Ballot, slot: Slot, value: Value) -> None:
        self._origins[slot].setdefault(value, _Origin(ballot, self._world.now))
        self.on_proposal(ballot, slot, value, self.model.applied_slot + members.ALPHA)

    def _hear_vote(self, voter: NodeId, ballot: Ballot, slot: Slot) -> None:
        heard = self._votes_heard[voter]
        heard[slot] = max(heard.get(slot, NO_BALLOT), ballot)
        disk = self.disks[voter]
        if disk.ruined or disk.foreign:
            return
        vote = disk.vote(slot)
        if slot > disk.compacted_slot() and not self._counts_for(slot, ballot, vote):
            self._fail("I2", f"node {voter} reports a vote of {ballot} in slot {slot}, but its disk has {vote!r:.100}")
