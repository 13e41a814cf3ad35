"""Members: who decides in the cluster, and how to reach them, as the log tells it (P17).

A change that is chosen in slot s rules the slots from s + ALPHA on. It names all members anew, and the change that it
follows: of two that were made at the same time the second is void, and so is one that comes before the last one rules.
As long as there was none, the members are those that the cluster was founded with, and no part of this state.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Annotated, Any, Final, NamedTuple

from msgspec import Meta

from paxoskv.kv.operations import BadCommand

ALPHA = 64
"""Fixed for the life of every cluster: a slot that is in somebody's log must not change its members."""

VOTER: Final = 1
"""Decides: its promises and votes count."""
LEARNER: Final = 2
"""Receives and applies everything, and counts for nothing."""
FORMER: Final = 3
"""The same, for who has just been removed: it has to hear of that, and to vote in the slots of before."""

MEMBERS_MAX = 64
NODE_MAX = 1 << 31
ADDRESS_CHARS_MAX = 300
INCARNATION_CHARS_MAX = 64

_Node = Annotated[int, Meta(ge=1, le=NODE_MAX)]
_Part = Annotated[int, Meta(ge=VOTER, le=FORMER)]
_Address = Annotated[str, Meta(min_length=1, max_length=ADDRESS_CHARS_MAX)]
_Incarnation = Annotated[str, Meta(max_length=INCARNATION_CHARS_MAX)]
MemberList = Annotated[tuple[tuple[_Node, _Part, _Address, _Incarnation], ...], Meta(max_length=MEMBERS_MAX)]


class Member(NamedTuple):
    """A node. part: VOTER, LEARNER or FORMER. address: for peers. incarnation: of its directory, "" if not known."""

    node: int
    part: int
    address: str
    incarnation: str


class Change(NamedTuple):
    """All members from `first_slot` on, by number. slot: where it was chosen. phase2: votes that choose, 0: a majority.

    highest: the highest number that any node ever had; a new one needs a higher one.
    """

    slot: int
    first_slot: int
    phase2: int
    highest: int
    members: tuple[Member, ...]


class Members:
    """changes: the one that rules the next slot, and the one that will; none, one or both. Never changed, replaced."""

    def __init__(self) -> None:
        self.changes: tuple[Change, ...] = ()

    @property
    def latest(self) -> int:
        """The slot of the last change, 0 if there was none: what the next one has to name."""
        return self.changes[-1].slot if self.changes else 0

    def change(self, slot: int, follows: int, phase2: int, members: Iterable[Sequence[Any]]) -> bool:
        """Carry out the command in `slot`; return whether it counts."""
        last = self.changes[-1] if self.changes else None
        named = tuple(Member(*member) for member in members)
        highest = named[-1].node
        if follows != self.latest:
            return False
        if last is not None:
            known = {member.node for member in last.members}
            if slot < last.first_slot or any(last.highest >= one.node not in known for one in named):
                return False
            highest = max(highest, last.highest)
        self.changes = (*self.changes[-1:], Change(slot, slot + ALPHA, phase2, highest, named))
        return True

    def take(self, items: Iterable[Sequence[Any]]) -> None:
        """Take over the next changes of a snapshot, which may come in several pieces."""
        self.changes += tuple(Change._make((*one[:4], tuple(map(Member._make, one[4])))) for one in items)


def check_members(phase2: int, members: MemberList) -> None:
    """Check that the members are in order and have a quorum. Raises: BadCommand."""
    before = voters = 0
    for node, part, _, _ in members:
        if node <= before:
            raise BadCommand(f"the numbers of members ascend, not {node} after {before}")
        before, voters = node, voters + (part == VOTER)
    if not max(1, phase2) <= voters:
        raise BadCommand(f"a phase-2 quorum of {phase2 or 'one or more'} does not exist among {voters} voters")
