"""Computes how many nodes can fail now, from the views that the voters regularly send each other.

A node can answer its clients while its peers cannot reach it, or while it is far behind. Such a node does not help when
another one fails. So the computation is based on which nodes could form a quorum together.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Set
from itertools import chain
from typing import Any, Final, Protocol

from paxoskv.paxos.ballot import NodeId
from paxoskv.paxos.quorum import Quorums

FEATURE: Final = "views"
"""A peer that has announced this feature receives the views of the others."""

Reachability = Mapping[NodeId, Set[NodeId]]
"""For each member, the nodes with which it could form a quorum. A member need not list itself."""

REPEAT_EVERY = 10
"""An unchanged view is resent every tenth time, because a message can get lost."""

_NOBODY: Set[NodeId] = frozenset()


def failure_tolerance(quorums: Quorums, sight: Reachability) -> int:
    """Return how many arbitrary voters can fail now while the rest can still elect a leader and choose values.

    Two voters count as connected if both report it. If k + 1 voters could lead, one of them survives any k failures and
    loses at most k followers. When many links are missing, the cluster may tolerate a few more failures than this.
    """
    needed, count = max(quorums.phase1, quorums.phase2), len(quorums.members)
    missing = Counter(chain.from_iterable(gaps(quorums.members, sight)))
    able = sorted((count - missing[node] for node in quorums.members), reverse=True)
    return max((failed for failed, there in enumerate(able) if there - failed >= needed), default=0)


def gaps(voters: Iterable[NodeId], sight: Reachability) -> list[tuple[NodeId, NodeId]]:
    """Return the pairs of voters that do not count as connected."""
    ordered = sorted(voters)
    return [
        (one, other)
        for place, one in enumerate(ordered)
        for other in ordered[place + 1 :]
        if other not in sight.get(one, _NOBODY) or one not in sight.get(other, _NOBODY)
    ]


class Links(Protocol):
    """The part of the mesh that this module uses."""

    def tell_view(self, seen: Collection[NodeId]) -> None:
        """Send all peers the nodes with which this node could form a quorum."""


class Views:
    """The views of all members, as one of them knows them.

    quorums: returns the current quorums. is_able: whether another member could form a quorum with this node at once.
    is_well: whether this node is healthy.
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
        """The nodes with which this node could form a quorum. Empty while it is unhealthy."""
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
        """Record the nodes with which a peer could form a quorum."""
        self._told[peer] = frozenset(seen)

    @property
    def sight(self) -> Reachability:
        """All views. A member that has sent none, perhaps because it is older, is assumed to have this node's view."""
        own = self.own
        assumed = own | {self._node}
        return {**{node: self._told.get(node, assumed) for node in self._quorums().members}, self._node: own}

    def gauges(self) -> dict[str, Callable[[], Any]]:
        """Return the status fields about failure tolerance.

        failure_tolerance: how many voters can fail now. failure_tolerance_max: how many could if all were healthy and
        connected. gaps: the pairs of voters that do not count as connected.
        """
        return {
            "failure_tolerance": lambda: failure_tolerance(self._quorums(), self.sight),
            "failure_tolerance_max": self._tolerance_max,
            "gaps": lambda: gaps(self._quorums().members, self.sight),
        }

    def _tolerance_max(self) -> int:
        quorums = self._quorums()
        return len(quorums.members) - max(quorums.phase1, quorums.phase2)
