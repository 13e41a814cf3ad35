"""How many nodes may fail now: judged by what the voters see of one another, which they tell all the time.

A node can answer its clients while nobody reaches it, or while it is far behind: it is no help then if another one
fails. So what counts is who could form a quorum with whom.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Set
from itertools import chain
from typing import Any, Final, Protocol

from paxoskv.paxos.ballot import NodeId
from paxoskv.paxos.quorum import Quorums

FEATURE: Final = "views"
"""Whoever has announced it is told what the others see."""

Sight = Mapping[NodeId, Set[NodeId]]
"""For each member, those that it could form a quorum with; itself need not be among them."""

REPEAT_EVERY = 10
"""An unchanged view is sent at every tenth occasion, because a message can get lost."""

_NOBODY: Set[NodeId] = frozenset()


def failure_tolerance(quorums: Quorums, sight: Sight) -> int:
    """Return how many voters may fail now, whichever they are, such that the others elect a leader and choose values.

    Two voters count for each other if both say so. Of k + 1 voters that could lead, one is left when any k fail, and
    has lost k followers at most. Where many links are missing it may take a few more failures than this.
    """
    needed, count = max(quorums.phase1, quorums.phase2), len(quorums.members)
    missing = Counter(chain.from_iterable(gaps(quorums.members, sight)))
    able = sorted((count - missing[node] for node in quorums.members), reverse=True)
    return max((failed for failed, there in enumerate(able) if there - failed >= needed), default=0)


def gaps(voters: Iterable[NodeId], sight: Sight) -> list[tuple[NodeId, NodeId]]:
    """Return the pairs of voters that do not count for each other."""
    ordered = sorted(voters)
    return [
        (one, other)
        for place, one in enumerate(ordered)
        for other in ordered[place + 1 :]
        if other not in sight.get(one, _NOBODY) or one not in sight.get(other, _NOBODY)
    ]


class Links(Protocol):
    """The way to the peers."""

    def tell_view(self, seen: Collection[NodeId]) -> None:
        """Tell all peers with whom this node could form a quorum."""


class Views:
    """What the members see of one another, as one of them knows it.

    quorums: who decides now. is_able: whether another member could take part in a quorum with this one at once.
    is_well: whether this node itself could.
    """

    def __init__(
        self,
        node: NodeId,
        quorums: Callable[[], Quorums],
        is_able: Callable[[NodeId], bool],
        is_well: Callable[[], bool],
        links: Links,
    ) -> None:
        self._node = node
        self._quorums = quorums
        self._is_able = is_able
        self._is_well = is_well
        self._links = links
        self._told: dict[NodeId, Set[NodeId]] = {}
        self._sent: Set[NodeId] | None = None
        self._occasions = 0

    @property
    def own(self) -> Set[NodeId]:
        """With whom this node could form a quorum: with nobody while it is not well."""
        if not self._is_well():
            return _NOBODY
        return frozenset(node for node in self._quorums().members if node != self._node and self._is_able(node))

    def tell(self) -> None:
        """Send the view to the peers if it has changed, and now and then if it has not."""
        own = self.own
        self._occasions += 1
        if own != self._sent or self._occasions % REPEAT_EVERY == 0:
            self._sent = own
            self._links.tell_view(own)

    def hear(self, peer: NodeId, seen: Collection[NodeId]) -> None:
        """A peer says with whom it could form a quorum."""
        self._told[peer] = frozenset(seen)

    @property
    def sight(self) -> Sight:
        """What all see. Who has not said it yet, or is of an older version, is taken to see whom this node sees."""
        own = self.own
        assumed = own | {self._node}
        return {**{node: self._told.get(node, assumed) for node in self._quorums().members}, self._node: own}

    def gauges(self) -> dict[str, Callable[[], Any]]:
        """Return the fields of a status that speak of it.

        failure_tolerance: how many voters may fail now. failure_tolerance_max: how many if all were well and connected.
        gaps: pairs of voters that do not count for each other.
        """
        return {
            "failure_tolerance": lambda: failure_tolerance(self._quorums(), self.sight),
            "failure_tolerance_max": self._tolerance_max,
            "gaps": lambda: gaps(self._quorums().members, self.sight),
        }

    def _tolerance_max(self) -> int:
        quorums = self._quorums()
        return len(quorums.members) - max(quorums.phase1, quorums.phase2)
