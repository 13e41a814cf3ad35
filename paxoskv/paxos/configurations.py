"""Configurations: which members decide which slot, in a cluster whose members change while it runs.

The members are part of the replicated state. A change that is chosen in slot s applies from slot s + alpha on. No node
proposes in a slot more than alpha above the last one it has applied. A proposer therefore always knows the members of
its slot.
Source: Paxos Made Simple, section 3.
"""

from __future__ import annotations

from dataclasses import dataclass

from paxoskv.paxos.ballot import NodeId, Slot
from paxoskv.paxos.quorum import Quorums


@dataclass(frozen=True, slots=True)
class Configuration:
    """The members that decide the slots from `first_slot` on.

    listeners: nodes that receive all messages but have no vote: learners, and nodes that have just been removed.
    """

    first_slot: Slot
    quorums: Quorums
    listeners: tuple[NodeId, ...] = ()

    def peers_of(self, node: NodeId) -> tuple[NodeId, ...]:
        """Return all nodes that `node` sends messages to."""
        return tuple(peer for peer in (*self.quorums.members, *self.listeners) if peer != node)


@dataclass(frozen=True, slots=True)
class Configurations:
    """The configurations that are known at some slot.

    known: ascending. The first one applies to the oldest open slots.
    alpha: at least 1, and constant for the life of a cluster.
    """

    known: tuple[Configuration, ...]
    alpha: int

    def of_slot(self, slot: Slot) -> Configuration:
        """Return the configuration of `slot`, which is at most `alpha` above the last applied slot."""
        return next(one for one in reversed(self.known) if one.first_slot <= slot)

    def end(self, slot: Slot) -> Slot | None:
        """Return the last slot that has the configuration of `slot`, None if no change is known after it."""
        return next((one.first_slot - 1 for one in self.known if one.first_slot > slot), None)

    def at(self, applied_slot: Slot) -> tuple[Configuration, Slot]:
        """Return the configuration of the slot after `applied_slot`, and the last slot to which it surely applies."""
        newest, known_to = self.known[-1], applied_slot + self.alpha
        if newest.first_slot <= applied_slot + 1:  # the usual case; this runs for every slot
            return newest, known_to
        return self.of_slot(applied_slot + 1), min(known_to, self.end(applied_slot + 1) or known_to)
