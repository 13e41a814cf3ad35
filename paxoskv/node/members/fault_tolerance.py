"""Computes how many nodes can fail now, from the views that the voters regularly send each other.

A node can answer its clients while its peers cannot reach it, or while it is far behind. Such a node does not help when
another one fails. So the computation is based on which nodes could form a quorum together.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Set
from itertools import chain
from typing import Any

from paxoskv.node.peers.mesh import Mesh
from paxoskv.node.peers.messages import View
from paxoskv.node.replication.engine import Engine
from paxoskv.node.state.health import Health
from paxoskv.paxos.ballot import NodeId
from paxoskv.paxos.messages import DiskState
from paxoskv.paxos.quorum import Quorums

Reachability = Mapping[NodeId, Set[NodeId]]
"""For each member, the nodes with which it could form a quorum. A member need not list itself."""

REPEAT_EVERY = 10
"""An unchanged view is resent every tenth time, because a message can get lost."""

BEHIND_MAX = 256
"""A member that is at most this many slots behind catches up at once, even under load."""

_NOBODY: Set[NodeId] = frozenset()


def failure_tolerance(quorums: Quorums, sight: Reachability) -> int:
    """Return how many arbitrary voters can fail now while the rest can still elect a leader and choose values.

    Two voters count as connected if both report it. If k + 1 voters could lead, one of them survives any k failures and
    loses at most k followers. When many links are missing, the cluster may tolerate a few more failures than this.
    """
    needed, count = quorums.larger, len(quorums.members)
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


def is_heard(engine: Engine, node: NodeId) -> bool:
    """Return whether a member answers this node's heartbeats, or is this node."""
    return node == engine.replica.node or engine.replica.hears(node, engine.clock())


def keeps_up(engine: Engine, node: NodeId) -> bool:
    """Return whether a member is heard and has caught up. Its disk may still be bad."""
    behind = 0 if node == engine.replica.node else engine.replica.behind(node)
    return behind is not None and behind <= BEHIND_MAX and is_heard(engine, node)


def disk_of(engine: Engine, node: NodeId) -> DiskState:
    """Return what is known to be wrong with the disk of a member."""
    return engine.replica.disk_of(node, engine.clock())


class Views:
    """The views of all members, as one of them knows them."""

    def __init__(self, engine: Engine, mesh: Mesh, health: Health) -> None:
        self._engine = engine
        self._replica = engine.replica
        self._node = engine.replica.node
        self._mesh = mesh
        self._health = health
        self._received: dict[NodeId, Set[NodeId]] = {}
        self._sent: Set[NodeId] | None = None
        self._occasions = 0
        mesh.on(View, self._on_view)

    @property
    def own(self) -> Set[NodeId]:
        """The nodes with which this node could form a quorum. Empty while it is unhealthy, or its disk hangs."""
        if not self._health.is_reliable:
            return _NOBODY
        return frozenset(
            node for node in self._replica.quorums.members if node != self._node and keeps_up(self._engine, node)
        )

    def send(self) -> None:
        """Send the view to the peers if it has changed, and now and then if it has not."""
        own = self.own
        self._occasions += 1
        if own != self._sent or self._occasions % REPEAT_EVERY == 0:
            self._sent = own
            self._mesh.broadcast(View(tuple(sorted(own))))

    def _on_view(self, peer: NodeId, view: View) -> None:
        self._received[peer] = frozenset(view.seen)

    @property
    def sight(self) -> Reachability:
        """All views. A member that has sent none, perhaps because it is older, is assumed to have this node's view."""
        own = self.own
        assumed = own | {self._node}
        return {**{node: self._received.get(node, assumed) for node in self._replica.quorums.members}, self._node: own}

    def gauges(self) -> dict[str, Callable[[], Any]]:
        """Return the status fields about failure tolerance.

        failure_tolerance: how many voters can fail now. failure_tolerance_max: how many could if all were healthy and
        connected. gaps: the pairs of voters that do not count as connected.
        """
        return {
            "failure_tolerance": lambda: failure_tolerance(self._replica.quorums, self.sight),
            "failure_tolerance_max": self._tolerance_max,
            "gaps": lambda: gaps(self._replica.quorums.members, self.sight),
        }

    def _tolerance_max(self) -> int:
        quorums = self._replica.quorums
        return len(quorums.members) - quorums.larger
