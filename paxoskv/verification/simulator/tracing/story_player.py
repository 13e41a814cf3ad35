"""Three real replicas whose messages wait until a story delivers them. Their disks sync at once."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from random import Random
from typing import NamedTuple

from paxoskv.paxos import messages as m
from paxoskv.paxos.ballot import NO_BALLOT, NOOP, Ballot, NodeId, Slot, Value, Vote
from paxoskv.paxos.effects import Effects, SavePromise, SaveVote
from paxoskv.paxos.log import Log
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.replica import Replica, Role, Settings
from paxoskv.paxos.timing import Timing

NODES = (1, 2, 3)
_TICK_S = 0.01
_PATIENCE_S = 60.0
_BACKGROUND = (m.Heartbeat, m.HeartbeatAck, m.Eligibility, m.PreVote, m.PreVoteReply)
"""These messages decide when a node campaigns. Safety does not depend on them, so the stories leave them out."""


class Packet(NamedTuple):
    """A message between two nodes."""

    sender: NodeId
    to: NodeId
    message: m.Message


class Incident(NamedTuple):
    """Something that happens at one node, in a few words."""

    node: NodeId
    text: str


class NodeState(NamedTuple):
    """What a node has stored and learned. role: its role, or why it does not run."""

    role: str
    promised: Ballot
    votes: dict[Slot, Vote]
    commit_slot: Slot


class StoryStep(NamedTuple):
    """An event and the state after it. facts: what the replicas did. lesson: the story's comment."""

    event: Packet | Incident | None
    facts: str
    lesson: str
    nodes: dict[NodeId, NodeState]


class StoryPlayer:
    """Plays a story and records its `steps`."""

    def __init__(self) -> None:
        self.steps: list[StoryStep] = []
        self._now = 0.0
        self._replicas = {
            node: Replica(Settings(node, Quorums.of(NODES), Timing()), Log(), NO_BALLOT, Random(node), self._now)
            for node in NODES
        }
        self._stopped: dict[NodeId, str] = {}
        self._wire: list[Packet] = []
        self._facts: list[str] = []

    def begin(self, lesson: str) -> None:
        """Make the present state the first step. What led up to it is not shown."""
        self.steps.clear()
        self._record(None, lesson)

    def campaign(self, node: NodeId, lesson: str = "") -> None:
        """Let time pass until `node` is a candidate. The timers of the other nodes are late, and do not fire."""
        replica, deadline_s = self._replicas[node], self._now + _PATIENCE_S
        self._facts.append(f"Node {node} hears no leader.")
        while replica.role is not Role.CANDIDATE:
            assert self._now < deadline_s, f"node {node} does not campaign"
            self._now += _TICK_S
            self._carry_out(node, replica.on_timer(self._now))
            while packet := next((one for one in self._wire if isinstance(one.message, _BACKGROUND)), None):
                self._hand_over(packet)
        self._record(Incident(node, "starts an election"), lesson)

    def write(self, node: NodeId, command: str, lesson: str = "") -> None:
        """Let a node that believes that it leads propose a client's command."""
        slot, out = self._replicas[node].propose(command.encode(), self._now)
        self._facts.append(f"A client sends [{command}] to node {node}, which proposes it in slot {slot}.")
        self._carry_out(node, out)
        self._record(Incident(node, f"client: {command}"), lesson)

    def deliver(self, kind: type[m.Message], sender: NodeId, to: NodeId, lesson: str = "") -> None:
        """Deliver the oldest message of a kind that waits between two nodes."""
        waiting = [one for one in self._wire if (type(one.message), one.sender, one.to) == (kind, sender, to)]
        assert waiting, f"node {sender} has sent no {kind.__name__} to node {to}"
        self._facts.append(_meaning(sender, waiting[0].message))
        self._hand_over(waiting[0])
        self._record(waiting[0], lesson)

    def announce(self, leader: NodeId, to: NodeId, lesson: str = "") -> None:
        """Deliver a new heartbeat of the leader, which says how many slots are chosen."""
        self._carry_out(leader, self._replicas[leader].announce_commit(self._now))
        self.deliver(m.Heartbeat, leader, to, lesson)

    def stop(self, node: NodeId, state: str, lesson: str) -> None:
        """Stop a node, and lose all messages that are on their way. state: "dead" or "paused"."""
        self._stopped[node] = state
        self._wire.clear()
        self._record(Incident(node, f"is {state}"), lesson)

    def resume(self, node: NodeId, lesson: str) -> None:
        """Let a paused node run again. It has missed all messages."""
        del self._stopped[node]
        self._record(Incident(node, "runs again"), lesson)

    def _hand_over(self, packet: Packet) -> None:
        self._wire.remove(packet)
        replica = self._replicas[packet.to]
        former_role = replica.role
        out = replica.on_message(packet.sender, packet.message, self._now)
        if replica.role is not former_role:
            self._facts.append(f"Node {packet.to} becomes a {replica.role.value}.")
        self._carry_out(packet.to, out)

    def _carry_out(self, node: NodeId, out: Effects) -> None:
        replica = self._replicas[node]
        self._facts += _actions(node, out)
        if out.persist:
            replica.on_written(out.ticket, self._now)
        for envelope in (*out.send_now, *out.send_synced):
            if envelope.to == node:
                self._carry_out(node, replica.on_message(node, envelope.message, self._now))
            elif envelope.to not in self._stopped:
                self._wire.append(Packet(node, envelope.to, envelope.message))

    def _record(self, event: Packet | Incident | None, lesson: str) -> None:
        nodes = {
            node: NodeState(
                self._stopped.get(node, one.role.value), one.promised, dict(one.log.votes), one.log.commit_slot
            )
            for node, one in self._replicas.items()
        }
        self.steps.append(StoryStep(event, " ".join(self._facts), lesson, nodes))
        self._facts.clear()
        # An old heartbeat must not arrive in a later step, where it would change a node without an explanation.
        self._wire = [one for one in self._wire if not isinstance(one.message, _BACKGROUND)]


def value_text(value: Value) -> str:
    """Return a value as the reader sees it. Paxos never looks into a value, so the stories use plain text."""
    return "no-op" if value == NOOP else f"[{value.decode()}]"


def _meaning(sender: NodeId, message: m.Message) -> str:
    """Return what a message tells its receiver."""
    match message:
        case m.Prepare(ballot, from_slot):
            return f"Node {sender} asks for a promise of ballot {ballot}, and for any votes from slot {from_slot} on."
        case m.Promise(ballot=ballot, votes=votes):
            reported = f"its earlier votes: {_listed(votes)}" if votes else "no earlier vote"
            return f"Node {sender} promises never to vote in a ballot below {ballot}. It reports {reported}."
        case m.Accept(ballot, slot, value):
            return f"The leader of ballot {ballot} asks for votes in slot {slot}, for: {value_text(value)}."
        case m.Accepted(ballot, slot):
            return f"Node {sender} confirms its vote in slot {slot}."
        case m.Rejected(ballot, promised):
            return f"Node {sender} refuses ballot {ballot}, because it has promised the higher ballot {promised}."
        case m.Heartbeat(commit_slot=commit_slot):
            return f"The leader announces that every slot up to {commit_slot} is chosen."
        case m.CatchUp(from_slot):
            return f"Node {sender} asks for the chosen values from slot {from_slot} on."
        case m.Learn(votes=votes):
            return f"Node {sender} sends the chosen values: {_listed(votes)}."
    raise AssertionError(f"no story explains {message}")


def _actions(node: NodeId, out: Effects) -> Iterator[str]:
    """Yield a sentence for each thing that a replica has stored or learned in one step."""
    for record in out.persist:
        match record:
            case SavePromise(ballot):
                yield f"Node {node} stores its promise of ballot {ballot} on disk."
            case SaveVote(slot, vote) if slot not in dict(out.chosen):
                yield f"Node {node} stores a vote for {value_text(vote.value)} in slot {slot}."
    for slot, value in out.chosen:
        yield f"Node {node} now knows that {value_text(value)} is chosen in slot {slot}."


def _listed(votes: Iterable[tuple[Slot, Vote]]) -> str:
    return ", and ".join(f"{value_text(vote.value)} in slot {slot} (ballot {vote.ballot})" for slot, vote in votes)
