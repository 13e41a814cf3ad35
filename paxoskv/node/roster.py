"""Who belongs to the cluster and how to reach them, as far as this node knows (P17).

The log says it. Whoever is behind, or has just joined, is also told by others: that decides nothing, it only lets nodes
find each other. Without it, a node that was away while all others were replaced would take them all for strangers.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from paxoskv.kv.members import FORMER, VOTER, Change, Member
from paxoskv.net.peering import Roll


class Roster:
    """founders: node -> address. told: what another member has said before this node first started.

    on_changed: called when somebody has come, has gone, or has moved.
    """

    def __init__(self, founders: Mapping[int, str], told: Roll | None = None) -> None:
        members = tuple((node, VOTER, address, "") for node, address in sorted(founders.items()))
        self._founders = Roll(0, max(founders), members)
        self._told = told or self._founders
        self._changes: tuple[Change, ...] = ()
        self.on_changed: Callable[[], None] = lambda: None
        self._update()

    @property
    def logged(self) -> Roll:
        """All members after the last change that the state here has seen."""
        if not self._changes:
            return self._founders
        last = self._changes[-1]
        return Roll(last.slot, last.highest, last.members)

    @property
    def logged_members(self) -> tuple[Member, ...]:
        """Those of `logged`."""
        return tuple(map(Member._make, self.logged.members))

    @property
    def latest(self) -> Roll:
        """The same after the last change that anybody has told of."""
        return max(self.logged, self._told, key=lambda roll: roll.slot)

    @property
    def members(self) -> tuple[Member, ...]:
        """Those of today, without who was removed."""
        return self._members

    @property
    def addresses(self) -> dict[int, str]:
        """Where to reach everybody to whom there may be something to say: who was just removed, too.

        But not who has left its address to another member: its directory was lost.
        """
        known = [member for change in self._changes for member in change.members] + [*self.latest.members]
        today = {member.node: member.address for member in self.members}
        taken = today.values()
        return {node: address for node, _, address, _ in known if node in today or address not in taken}

    def __contains__(self, node: int) -> bool:
        return node in self.addresses

    def find(self, node: int, address: str) -> Member | None:
        """Return the member of that number, or with 0 the one at that address, the latest if there are two."""
        found = [one for one in self.members if node in (0, one.node) and (node or one.address == address)]
        return found[-1] if found else None

    def incarnation(self, node: int) -> str | None:
        """Return which life of a member takes part, None if the log does not say."""
        return next((one.incarnation for one in self.members if one.node == node), None) or None

    def was_removed(self, node: int) -> bool:
        """Whether a node that is no member once was one, or was passed over: it will never be one."""
        return node not in self and 0 < node <= self.latest.highest

    def follow(self, changes: Sequence[Change]) -> None:
        """The state here has come to other changes."""
        self._changes = tuple(changes)
        self._update()

    def hear(self, roll: Roll) -> None:
        """Another node says this."""
        if roll.slot > self.latest.slot:
            self._told = roll
            self._update()

    def _update(self) -> None:
        self._members = tuple(member for member in map(Member._make, self.latest.members) if member.part != FORMER)
        self.on_changed()
