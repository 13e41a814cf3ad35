"""Tells a client's own cluster from any other, whose sessions, leases and revisions mean nothing to it (P34).

The id of a cluster is a hash of its settings, so nodes that are wiped and founded again have the same one. But each new
data directory has a random *incarnation*, and a cluster never gives a member's number to another directory. So a node
that knows one of the incarnations that the client knows is of the same cluster, and a node that knows only other
incarnations for the same numbers is not.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from paxoskv.errors import AnotherCluster, PaxoskvError, Unavailable


class ClusterIdentity(NamedTuple):
    """What one node says about its cluster, or what a client has heard from all nodes so far.

    incarnations: by the numbers of the members, with "" for one that was never met. A node names no members until it
    has taken part in its cluster, because its peers may still refuse it. None: its release does not name them.
    """

    id: str
    incarnations: Mapping[int, str] | None = None

    @property
    def _met(self) -> dict[int, str]:
        return {node: incarnation for node, incarnation in (self.incarnations or {}).items() if incarnation}

    def extended_by(self, node: ClusterIdentity) -> ClusterIdentity:
        """Return this identity, with the members that a node of the same cluster has named."""
        return ClusterIdentity(self.id, {**(node.incarnations or {}), **(self.incarnations or {}), **node._met})

    def contradicts(self, other: ClusterIdentity) -> bool:
        """Whether these are certainly two clusters."""
        ours, theirs = self._met, other._met
        return self.id != other.id or bool(ours.keys() & theirs.keys() and not ours.items() & theirs.items())

    def recognizes(self, later: ClusterIdentity) -> bool:
        """Whether a node that answers now counts as one of this cluster."""
        if self.contradicts(later):
            return False
        ours, theirs = self.incarnations, later.incarnations
        if not ours or theirs is None or self._met.items() & later._met.items():
            return True
        # Every member that the client has met may have left. Those that remain were members then, or have joined since
        # with higher numbers.
        return bool(theirs) and all(one not in self._met and (one in ours or one > max(ours)) for one in theirs)

    def objection_to(self, node: ClusterIdentity, endpoint: object) -> PaxoskvError | None:
        """Return why the node at an endpoint must not be used, or None if it is of this cluster."""
        if self.recognizes(node):
            return None
        if self.contradicts(node):
            its = "a new cluster with the old id" if node.id == self.id else f"cluster {node.id:.40}, not {self.id:.40}"
            return AnotherCluster(
                f"{endpoint} belongs to {its}: another cluster answers there, perhaps one that was restored or wiped."
                " Create a new client, or list the nodes of only one cluster"
            )
        return Unavailable(
            f"{endpoint}: it knows none of the members that this client has met. It may be new, and lack a leader. If"
            " the nodes were wiped, create a new client"
        )


UNKNOWN = ClusterIdentity("")
"""Stands for the cluster until a node has named it."""
