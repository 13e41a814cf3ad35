"""Counts the notes of the cores, and the marks that cannot be notes.

Those involve several nodes, or occur in normal operation, where a note would slow down every request.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable

from paxoskv.kv.replies import Reply
from paxoskv.net.peers import flow_control
from paxoskv.node.config import NodeConfig
from paxoskv.paxos.ballot import Ballot, NodeId, Slot
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.messages import (
    Accept,
    AcceptAgain,
    Accepted,
    CandidateProgress,
    Heartbeat,
    Learn,
    Message,
    Promise,
    ReadIndexReply,
    TimeoutNow,
)
from paxoskv.paxos.replica import Replica, Role
from paxoskv.verification.simulator.checks.safety_invariants import Agreement
from paxoskv.verification.simulator.tracing.rare_events import Marks


class Overtaking:
    """Detects heartbeats that arrive before a value that was sent earlier on the same link."""

    def __init__(self, hit: Callable[[str], None]) -> None:
        self._hit = hit
        self._count = 0
        self._left: dict[tuple[NodeId, NodeId], dict[tuple[Ballot, int], int]] = {}
        self._heard: dict[tuple[NodeId, NodeId], int] = {}

    def on_step(self, node: NodeId, out: Effects) -> None:
        """Record the order in which the latest messages were sent."""
        for envelope in out.send_now:
            message = envelope.message
            if isinstance(message, Accept | Heartbeat):
                self._count += 1
                left = self._left.setdefault((node, envelope.to), {})
                left[_name(message)] = self._count
                if len(left) > _LATEST:
                    del left[next(iter(left))]

    def on_message(self, node: NodeId, sender: NodeId, message: Message) -> None:
        """A message arrives."""
        if isinstance(message, Accept | Heartbeat):
            left = self._left.get((sender, node), {}).get(_name(message), self._count)
            heard = self._heard.get((sender, node), 0)
            if isinstance(message, Heartbeat):
                self._heard[sender, node] = max(left, heard)
            elif left < heard and len(message.value) > flow_control.WHOLE_BYTES_MAX:
                self._hit("heartbeat overtakes a value")


_LATEST = 100


def _name(message: Accept | Heartbeat) -> tuple[Ballot, int]:
    """Return the identity of a message. Slots and rounds are both positive, so rounds are negated."""
    return message.ballot, message.slot if isinstance(message, Accept) else -message.round


class RareEventDetector:
    """Sees each message before the core and the oracle do, and each step after it was made."""

    def __init__(self, marks: Marks, config: NodeConfig, agreement: Agreement) -> None:
        self._hit = marks.hit
        self._config = config
        self._agreement = agreement
        self._roles: dict[NodeId, Role] = {}
        self._stood_s: dict[NodeId, float] = {}
        self._called: set[Ballot] = set()
        self._promises: dict[Ballot, dict[tuple[NodeId, int], Promise]] = defaultdict(dict)
        self._led_slot: Slot = 0
        self._former: set[Ballot] = set()
        self._overtaking = Overtaking(self._hit)
        self._heard: Message | None = None

    def on_start(self, node: NodeId) -> None:
        """A process starts as a follower."""
        self._roles[node] = Role.FOLLOWER

    def on_message(self, replica: Replica, sender: NodeId, message: Message) -> None:
        """A core is about to handle a message."""
        self._heard = message
        self._overtaking.on_message(replica.node, sender, message)
        match message:
            case Heartbeat() if message.ballot in self._former and replica.leader not in (None, sender):
                self._hit("heartbeat of a leader of former members")
            case Accepted():
                self._on_accepted(replica, sender, message)
            case Promise():
                self._on_promise(replica, sender, message)
            case CandidateProgress():
                self._hit("candidate still receives")
            case Learn() if message.votes and replica.role is not Role.LEADER:
                is_partial = replica.log.commit_slot < message.votes[-1][0] < message.commit_slot
                self._hit("catch-up in several answers" if is_partial else "catch-up from memory")
            case ReadIndexReply() if message.read_slot > replica.log.commit_slot:
                is_barrier = message.read_slot > message.commit_slot
                self._hit("read waits for the barrier" if is_barrier else "follower waits for the read slot")

    def on_step(self, replica: Replica, out: Effects, now: float) -> None:
        """A core has made a step, for the message just heard or for something else."""
        heard, self._heard = self._heard, None
        self._overtaking.on_step(replica.node, out)
        for note in out.notes:
            self._hit(note.reason)
        if out.role_changed:
            self._on_role(replica, out, heard, now)
        if any(load.from_slot not in replica.log.votes for load in out.load):
            self._hit("catch-up from the journal")
        if out.reads_failed:
            self._hit("read given up")
        if type(heard) is AcceptAgain and out.send_synced:
            self._hit("value named, not sent")
        if replica.role is Role.LEADER:
            if replica.next_slot - replica.log.commit_slot > self._config.window:
                self._hit("window full")
            if len(out.reads_ready) + sum(type(one.message) is ReadIndexReply for one in out.send_now) > 1:
                self._hit("many reads in one round")
        elif out.reads_ready:
            self._hit("read through the leader")

    def on_applied(self, replies: list[Reply]) -> None:
        """A machine has applied a slot."""
        if len(replies) > 1:
            self._hit("many commands in one slot")

    def _on_role(self, replica: Replica, out: Effects, heard: Message | None, now: float) -> None:
        before, role = self._roles[replica.node], replica.role
        if role is Role.CANDIDATE:
            self._stood_s[replica.node] = now
            if before is not role and role in self._roles.values():
                self._hit("two candidates at once")
            if type(heard) is TimeoutNow:
                self._called.add(replica.promised)
        elif role is Role.LEADER and before is not role:
            if replica.ballot in self._called:
                self._hit("transfer succeeded")
            if now - self._stood_s.get(replica.node, now) > self._config.election_timeout_s:
                self._hit("phase 1 outlasts a timeout")
            self._led_slot = max(self._led_slot, replica.first_slot)
            if replica.first_slot < self._led_slot:
                self._former.add(replica.ballot)
                self._hit("leader of former members")
        elif role is Role.FOLLOWER and before is Role.LEADER and out.reads_failed:
            self._hit("read round dropped by a change of leadership")
        self._roles[replica.node] = role

    def _on_promise(self, replica: Replica, sender: NodeId, message: Promise) -> None:
        if message.faulty:
            self._hit("phase 1 meets a faulty slot")
        if message.parts > 1:
            self._hit("promise in several parts")
        if replica.role is not Role.CANDIDATE or message.ballot != replica.promised:
            return
        first = self._promises[message.ballot]
        if first.setdefault((sender, message.part), message).answer != message.answer:
            self._hit("parts of two answers")
        votes = dict(message.votes)
        for promise in first.values():
            for slot, other in promise.votes:
                if slot in votes and votes[slot].ballot != other.ballot:
                    self._hit("two votes reported for one slot")
                    if votes[slot].value != other.value:
                        self._hit("two values reported for one slot")

    def _on_accepted(self, replica: Replica, sender: NodeId, message: Accepted) -> None:
        voters = self._agreement.voters[message.ballot, message.slot]
        if replica.role is not Role.LEADER or message.ballot != replica.ballot:
            self._hit("Accepted after a leader change")
        elif message.slot <= replica.log.commit_slot:
            self._hit("Accepted of a chosen slot")
        elif sender in voters:
            self._hit("vote repeated")
        elif replica.quorums.is_phase2({*voters, sender}.intersection(replica.members)):
            if message.slot > replica.log.commit_slot + 1:
                self._hit("chosen out of order")
            elif replica.node not in (*voters, sender):
                self._hit("chosen without the leader's own disk")
