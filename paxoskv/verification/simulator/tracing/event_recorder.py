"""Records a run for the sequence diagram: the messages between nodes, and their effects.

A message counts as sent when a step of a core asks for it, and as arrived when another core is about to handle it. A
message that never arrived was lost, or came too late.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from paxoskv.paxos.ballot import NO_BALLOT, Ballot, NodeId, Slot, Value
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.messages import Eligibility, Heartbeat, HeartbeatAck, Message
from paxoskv.paxos.replica import Replica
from paxoskv.paxos.settings import Role

Cuts = frozenset[tuple[NodeId, NodeId]]


class Moment(NamedTuple):
    """The time of an event: its position among all events, and the simulated time."""

    number: int
    now: float


_BEGINNING = Moment(0, 0.0)


@dataclass(slots=True)
class SentMessage:
    """A message between two nodes. arrived: None if it never did. is_told: whether the diagram shows it."""

    frm: NodeId
    to: NodeId
    message: Message
    sent: Moment
    is_told: bool
    arrived: Moment | None = None


class Learned(NamedTuple):
    """A node learns that a value is chosen. is_first: no node knew it before."""

    moment: Moment
    node: NodeId
    slot: Slot
    value: Value
    is_first: bool


class RoleChange(NamedTuple):
    """A node changes its role or, if `role` is None, its process starts or ends. ballot: the one that it leads."""

    moment: Moment
    node: NodeId
    text: str
    role: Role | None = None
    ballot: Ballot = NO_BALLOT
    is_up: bool = True


class InjectedFault(NamedTuple):
    """A fault is injected, or links are cut or work again. codes: as `simulate --list-faults` prints them."""

    moment: Moment
    text: str
    why: str
    codes: tuple[str, ...] = ()


@dataclass(slots=True)
class EventRecorder:
    """The events of one run, until `close`.

    chosen: slot -> value, in the order in which they became known.
    """

    nodes: tuple[NodeId, ...] = ()
    passages: list[SentMessage] = field(default_factory=list)
    learned: list[Learned] = field(default_factory=list)
    turns: list[RoleChange] = field(default_factory=list)
    troubles: list[InjectedFault] = field(default_factory=list)
    chosen: dict[Slot, Value] = field(default_factory=dict)
    _clock: Callable[[], float] = lambda: 0.0
    _cuts: Callable[[], Cuts] = frozenset
    _cut: Cuts = frozenset()
    _moment: Moment = _BEGINNING
    _closed: bool = False
    _under_way: dict[tuple[NodeId, NodeId, Message], list[SentMessage]] = field(default_factory=dict)
    _heard: dict[NodeId, SentMessage] = field(default_factory=dict)
    _roles: dict[NodeId, Role] = field(default_factory=dict)

    def open(self, nodes: list[NodeId], clock: Callable[[], float], cuts: Callable[[], Cuts]) -> None:
        """Start recording. cuts: returns the directed links that are cut now."""
        self.nodes, self._clock, self._cuts = tuple(nodes), clock, cuts

    def close(self) -> None:
        """Stop recording."""
        self._closed = True

    def on_message(self, replica: Replica, sender: NodeId, message: Message) -> None:
        """A message is about to be handled."""
        if self._closed or sender == replica.node:
            return
        self._look_at_links()
        moment = self._next()
        known = self._under_way.get((sender, replica.node, message), [])
        passage = next((one for one in known if one.arrived is None), None)
        if passage is None:
            if not known:
                return  # sent before the recording began, or made up by a fault
            passage = SentMessage(sender, replica.node, message, known[-1].sent, known[-1].is_told)
            self.passages.append(passage)
        passage.arrived = moment
        self._heard[replica.node] = passage

    def on_step(self, replica: Replica, out: Effects) -> None:
        """A step has ended. It may be the one for the last `on_message`."""
        if self._closed:
            return
        heard = self._heard.pop(replica.node, None)
        moment = heard.arrived if heard is not None and heard.arrived is not None else self._next()
        for slot, value in out.chosen:
            self.learned.append(Learned(moment, replica.node, slot, value, slot not in self.chosen))
            self.chosen.setdefault(slot, value)
            if heard is not None:
                heard.is_told = True  # also a heartbeat, if it brings news
        if replica.role is not self._roles.get(replica.node, Role.FOLLOWER):
            self.turns.append(RoleChange(moment, replica.node, replica.role.value, replica.role, replica.ballot))
        self._roles[replica.node] = replica.role
        for envelope in (*out.send_now, *out.send_synced):
            if envelope.to != replica.node:
                is_told = not _is_routine(envelope.message)
                passage = SentMessage(replica.node, envelope.to, envelope.message, moment, is_told)
                self.passages.append(passage)
                self._under_way.setdefault((replica.node, envelope.to, envelope.message), []).append(passage)

    def on_life(self, node: NodeId, text: str, is_up: bool) -> None:
        """A process begins or ends."""
        if not self._closed:
            self._roles.pop(node, None)
            self.turns.append(RoleChange(self._next(), node, text, is_up=is_up))

    def on_fault(self, kind: str, text: str, codes: tuple[str, ...]) -> None:
        """A fault is injected."""
        if not self._closed:
            self.troubles.append(InjectedFault(self._next(), f"fault: {kind}", text, codes))

    def _look_at_links(self) -> None:
        cut = self._cuts()
        if cut != self._cut:
            told = ", ".join(f"{frm} → {to}" for frm, to in sorted(cut))
            text = f"links cut: {told}" if cut else "all links work again"
            self.troubles.append(InjectedFault(self._next(), text, "What is sent on a cut link waits, or is lost."))
            self._cut = cut

    def _next(self) -> Moment:
        self._moment = Moment(self._moment.number + 1, self._clock())
        return self._moment


def _is_routine(message: Message) -> bool:
    """Whether a message is repeated all the time, and would only crowd the picture."""
    return isinstance(message, Heartbeat | HeartbeatAck) or (
        isinstance(message, Eligibility) and not message.disk.is_full
    )
