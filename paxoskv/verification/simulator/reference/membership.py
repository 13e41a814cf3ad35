"""The members of each slot, according to the log (P17).

Like the model, this shares nothing with the product but the format of the command.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from paxoskv.kv import members, replies
from paxoskv.paxos.ballot import NodeId, Slot
from paxoskv.paxos.quorum import Quorums


class Term(NamedTuple):
    """The members from `first_slot` on. slot: where the change was chosen."""

    slot: Slot
    first_slot: Slot
    quorums: Quorums


class MembershipHistory:
    """terms: every change that took effect, ascending; empty while the founding members decide.

    is_replacing: an operator is replacing a member with a new node.
    asked: requested changes that have no answer yet, counted by the slot of the change that they follow.
    on_over: called once, as soon as any node has applied the last slot before the newest term.
    """

    def __init__(self) -> None:
        self.terms: list[Term] = []
        self.is_replacing = False
        self.asked: Counter[Slot] = Counter()
        self.on_over: Callable[[], None] | None = None
        self._nodes: set[NodeId] = set()
        self._highest = 0

    @property
    def may_change(self) -> bool:
        """Whether a pending change may still take effect. One that follows an outdated change is void."""
        return self.is_replacing or self.asked[self.terms[-1].slot if self.terms else 0] > 0

    @property
    def newest_slot(self) -> Slot:
        """The first slot of the newest term."""
        return self.terms[-1].first_slot if self.terms else 1

    def of(self, slot: Slot, founding: Quorums) -> Quorums:
        """Return the quorums of a slot."""
        return next((term.quorums for term in reversed(self.terms) if term.first_slot <= slot), founding)

    def on_applied(self, slot: Slot) -> None:
        """A slot was applied for the first time."""
        if self.on_over is not None and self.terms and slot == self.terms[-1].first_slot - 1:
            act, self.on_over = self.on_over, None
            act()

    def change(self, slot: Slot, follows: Slot, phase2: int, named: Sequence[Any]) -> int:
        """Execute the command; return the code of its reply."""
        nodes = {member[0] for member in named}
        if self.terms:
            last = self.terms[-1]
            is_reused = any(node <= self._highest for node in nodes - self._nodes)
            if follows != last.slot or slot < last.first_slot or is_reused:
                return replies.MEMBERS_CHANGED
        elif follows:
            return replies.MEMBERS_CHANGED
        self._nodes, self._highest = nodes, max(self._highest, *nodes)
        voters = [member[0] for member in named if member[1] == members.VOTER]
        self.terms.append(Term(slot, slot + members.ALPHA, Quorums.of(voters, phase2 or None)))
        return replies.APPLIED
