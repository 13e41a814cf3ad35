"""An oracle whose nodes do what a test says."""

from __future__ import annotations

from random import Random
from typing import Any, cast

from paxoskv.kv.limits import KvLimits
from paxoskv.paxos.ballot import NO_BALLOT, Ballot, Vote
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.log import Log
from paxoskv.paxos.messages import Accept, Accepted, Envelope, Message
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.replica import Replica, Settings
from paxoskv.paxos.timing import Timing
from paxoskv.storage.vote_scan import Recovered
from paxoskv.verification.simulator.checks.safety_invariants import Oracle
from paxoskv.verification.simulator.machines.disk import Disk
from paxoskv.verification.simulator.reference.model import Model
from paxoskv.verification.simulator.world import World


class FakeDisk:
    """What is durable on one node."""

    def __init__(self) -> None:
        self.ruined = ""
        self.foreign = False
        self.has_wrong_state = False
        self.votes: dict[int, Vote] = {}
        self.promise = NO_BALLOT

    def promised(self) -> Ballot:
        return self.promise

    def vote(self, slot: int) -> Vote | None:
        return self.votes.get(slot)

    def voted(self, from_slot: int, to_slot: int) -> list[tuple[int, bytes]]:
        return [(slot, vote.value) for slot, vote in self.votes.items() if from_slot <= slot <= to_slot]

    def compacted_slot(self) -> int:
        return 0


class Bench:
    """Three nodes that only say what a test tells them to."""

    def __init__(self, limits: KvLimits = KvLimits()) -> None:  # noqa: B008 - limits never change
        self.world = World(seed=1)
        quorums = Quorums.of((1, 2, 3))
        self.oracle = Oracle(self.world, quorums, Model(limits))
        self.disks = {node: FakeDisk() for node in quorums.members}
        self.oracle.disks = cast("dict[int, Disk]", self.disks)
        self.replicas = {
            node: Replica(Settings(node, quorums, Timing()), Log(), NO_BALLOT, Random(1), 0.0) for node in (1, 2, 3)
        }

    @property
    def verdict(self) -> str:
        return "" if self.world.violation is None else self.world.violation.rule

    def propose(self, ballot: Ballot, slot: int, value: bytes) -> None:
        """The owner of a ballot sends an Accept."""
        out = Effects(send_now=[Envelope(2, Accept(ballot, slot, value, 0))])
        self.oracle.on_step(self.replicas[ballot.node], out)

    def vote(self, node: int, ballot: Ballot, slot: int, value: bytes, *, durable: bool = True) -> None:
        """A node votes, says so, and is heard."""
        if durable:
            self.disks[node].votes[slot] = Vote(ballot, value)
        self.say(node, Accepted(ballot, slot))

    def say(self, node: int, message: Message) -> None:
        self.oracle.on_step(self.replicas[node], Effects(send_synced=[Envelope(1, message)]))
        self.hear(node, message)

    def hear(self, node: int, message: Message) -> None:
        self.oracle.on_message(self.replicas[1], node, message)

    def choose(self, ballot: Ballot, slot: int, value: bytes) -> None:
        self.propose(ballot, slot, value)
        for node in (1, 2):
            self.vote(node, ballot, slot, value)

    def take_for_chosen(self, node: int, slot: int, value: bytes) -> None:
        self.oracle.on_step(self.replicas[node], Effects(chosen=[(slot, value)]))

    def recover(self, node: int, **found: Any) -> None:
        held = {"promised": NO_BALLOT, "commit_slot": 0, "known_slot": 0, "compacted_slot": 0, "highest_slot": 0}
        fields = {**held, "seq": 1, "open_votes": {}, "faulty": (), **found}
        self.oracle.on_recovered(node, 2, Recovered(**fields))
