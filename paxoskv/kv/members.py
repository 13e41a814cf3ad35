"""The members of the cluster and their addresses, as recorded in the log (P17).

A change that is chosen in slot s applies from slot s + ALPHA on. It lists all members, and names the change that it
follows. The second of two concurrent changes is therefore void. So is a change that comes before the previous one is in
effect. Until the first change, the members are the founders, and are not part of this state.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Annotated, Any, Final, NamedTuple

from msgspec import Meta

from paxoskv.kv.operations import BadCommand

ALPHA = 64
"""This is fixed for the life of every cluster, because the members of a slot in any log must not change."""

VOTER: Final = 1
"""A member whose promises and votes count."""
LEARNER: Final = 2
"""A member that receives and applies everything, but is not part of any quorum."""
FORMER: Final = 3
"""A learner that has just been removed. It must still learn of its removal, and vote in the earlier slots."""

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
    """A node. part: VOTER, LEARNER or FORMER. address: for peers. incarnation: its directory's, or "" if unknown."""

    node: int
    part: int
    address: str
    incarnation: str


class MembersChange(NamedTuple):
    """All members from `first_slot` on, sorted by number. slot: where the change was chosen.

    phase2: the number of votes that choose a value, or 0 for a majority.
    highest: the highest number that any node ever had. A new node needs a higher one.
    """

    slot: int
    first_slot: int
    phase2: int
    highest: int
    members: tuple[Member, ...]


class Members:
    """changes: the change in effect for the next slot and the pending one, if any. The tuple is only ever replaced."""

    def __init__(self) -> None:
        self.changes: tuple[MembersChange, ...] = ()

    @property
    def latest(self) -> int:
        """The slot of the last change, which the next one must name. 0 if there was none."""
        return self.changes[-1].slot if self.changes else 0

    def change(self, slot: int, follows: int, phase2: int, members: Iterable[Sequence[Any]]) -> bool:
        """Carry out the command in `slot`. Return False if it is void."""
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
        self.changes = (*self.changes[-1:], MembersChange(slot, slot + ALPHA, phase2, highest, named))
        return True

    def take(self, items: Iterable[Sequence[Any]]) -> None:
        """Take over the next changes of a snapshot, which may come in several pieces."""
        self.changes += tuple(MembersChange._make((*one[:4], tuple(map(Member._make, one[4])))) for one in items)


def check_members(phase2: int, members: MemberList) -> None:
    """Check that the members are in order and have a quorum. Raises: BadCommand."""
    before = voters = 0
    for node, part, _, _ in members:
        if node <= before:
            raise BadCommand(f"the numbers of members ascend, not {node} after {before}")
        before, voters = node, voters + (part == VOTER)
    if not max(1, phase2) <= voters:
        raise BadCommand(f"a phase-2 quorum of {phase2 or 'one or more'} does not exist among {voters} voters")
