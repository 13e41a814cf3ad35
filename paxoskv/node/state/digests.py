"""Compares the state digests of the members, without I/O. `divergence` acts on the result (P49).

Nodes under load are rarely at the same slot, so each sends the digests of several recent slots. It also sends some old
ones, so that a node that was down can be compared before it has caught up. A command that was applied differently
changes all later digests. So two nodes that agree at one slot agree at all earlier slots.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import NamedTuple

from paxoskv.kv.state_machine import MARKS_MAX
from paxoskv.node.replication.engine import Engine
from paxoskv.paxos.ballot import NodeId, Slot

HEARD_S = 5.0
"""A peer that has sent no digests for this long is not expected to confirm a state soon."""

RECENT_MAX = 16
"""The number of recent digests in one message. They cover the last few seconds."""

Marks = Mapping[Slot, str]


class Verdict(NamedTuple):
    """The result of comparing the digests of one slot.

    groups: the nodes, grouped by digest, the group with the most members first. majority: the group that has more than
    half of all members, or empty if there is none.
    """

    slot: Slot
    groups: tuple[tuple[NodeId, ...], ...]
    majority: tuple[NodeId, ...]


class Digests:
    """The digests of this node and those received from its peers. Only the current voters count.

    confirmed_slot: another member is known to have the same state up to this slot.
    is_suspect: this node's state differs from the majority's, or there is no majority. Until that is resolved, the
    state must not be written as a checkpoint or be sent to anyone, and the journal must not be trimmed on its account.
    """

    def __init__(self, engine: Engine, clock: Callable[[], float]) -> None:
        self.confirmed_slot = 0
        self.is_suspect = False
        self._node = engine.replica.node
        self._replica = engine.replica
        self._machine = engine.machine
        self._clock = clock
        self._received: dict[NodeId, dict[Slot, str]] = {}
        self._heard_s: dict[NodeId, float] = {}

    def hear(self, peer: NodeId, marks: Marks) -> None:
        """Record a peer's digests, replacing its earlier ones for the same slots.

        A peer that sends no digests knows that its state is wrong, so all its earlier digests are discarded.
        """
        before = self._received.get(peer, {}) if marks else {}
        self._received[peer] = {**{slot: before[slot] for slot in sorted(before)[-MARKS_MAX:]}, **marks}
        self._heard_s[peer] = self._clock()

    @property
    def own(self) -> Marks:
        """The digests that this node's state machine still holds."""
        return {**self._machine.milestones, **self._machine.marks}

    def to_send(self) -> Marks:
        """Return the digests to send: the recent ones, and as many old ones as a peer accepts."""
        milestones, marks = self._machine.milestones, list(self._machine.marks.items())[-RECENT_MAX:]
        return {**dict(sorted(milestones.items())[RECENT_MAX - MARKS_MAX :]), **dict(marks)}

    def can_be_confirmed(self, asker: NodeId = 0) -> bool:
        """Return whether a member other than `asker` has sent digests recently, and so may soon confirm a new state."""
        return any(peer != asker and self._clock() - at_s < HEARD_S for peer, at_s in self._heard_s.items())

    def judge(self) -> Verdict | None:
        """Return the verdict for the newest slot that is conclusive, or None if no node differs.

        A slot is conclusive if a majority has the same digest for it. Without such a slot, the newest slot with a
        difference is returned.
        """
        self._confirm()
        own = self.own
        undecided: Verdict | None = None
        for slot in sorted(own, reverse=True):
            verdict = self._verdict(slot, own[slot])
            if len(verdict.groups) > 1 and (verdict.majority or undecided is None):
                undecided = verdict
            if verdict.majority:
                break
        return undecided

    def is_confirmed(self, slot: Slot) -> bool:
        """Return whether another member had the same state at `slot`, or there is no other member."""
        return slot <= self.confirmed_slot or not set(self._replica.members) - {self._node}

    def is_undisputed(self, slot: Slot) -> bool:
        """Return whether this node's state at `slot` was right, however a dispute about a later slot may end.

        That is so if a majority had the same state, or if another member had it and so did every member that differs.
        """
        own, members = self.own, set(self._replica.members)
        agreeing = {one for one in members if one == self._node or self.agreed_slot(one) >= slot}
        if 2 * len(agreeing) > len(members):
            return True
        received = {peer: self._received.get(peer, {}) for peer in members - agreeing}
        is_disputed = any(own.get(at, mark) != mark for marks in received.values() for at, mark in marks.items())
        return bool(agreeing - {self._node}) and not is_disputed

    def agreed_slot(self, peer: NodeId) -> Slot:
        """Return the last slot at which a peer is known to have had the same state as this node, or 0."""
        own = self.own
        return max((slot for slot, mark in self._received.get(peer, {}).items() if own.get(slot) == mark), default=0)

    def _confirm(self) -> None:
        self.confirmed_slot = max(self.confirmed_slot, *map(self.agreed_slot, self._received), 0)

    def _verdict(self, slot: Slot, own: str) -> Verdict:
        """Compare the digests of a slot. A non-member can differ from the majority, but never counts towards it."""
        members = set(self._replica.members)
        by_digest: dict[str, list[NodeId]] = {own: [self._node]}
        for peer, received in sorted(self._received.items()):
            if slot in received and peer in members:
                by_digest.setdefault(received[slot], []).append(peer)
        groups = [tuple(sorted(nodes)) for nodes in by_digest.values()]
        groups.sort(key=lambda group: len(members.intersection(group)), reverse=True)
        most = len(members.intersection(groups[0]))
        return Verdict(slot, tuple(groups), groups[0] if most > len(members) // 2 else ())
