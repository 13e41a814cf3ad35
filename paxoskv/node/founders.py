"""Which members began with the same state as this node, and who is wrong where they differ (P50).

Whoever began with another one has another log: its slots are not ours, whatever their numbers. So the two do not talk
to each other, and neither counts for the other. Nobody is ended for it: of two that differ neither can tell who is
right, and those that agree may be a quorum.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection

from paxoskv.kv.founding import Founding
from paxoskv.net.peering import Refused
from paxoskv.node.digests import named
from paxoskv.paxos.ballot import NodeId, Slot

REMEDY = (
    "All founding members must start from the same state. Stop the one that differs, remove its directory, and"
    " recreate it like the others: with `paxoskv restore` from a copy of the same file, or with --bootstrap"
)

log = logging.getLogger(__name__)


class Founders:
    """own: the state that this node's log continues, None while it has just joined and has no state.

    voters: who decides now; nobody else makes a majority.
    """

    def __init__(
        self, node: NodeId, own: Callable[[], Founding | None], voters: Callable[[], Collection[NodeId]]
    ) -> None:
        self.own = own
        self._node = node
        self._voters = voters
        self._told: dict[NodeId, Founding] = {}

    def check(self, peer: NodeId, theirs: Founding | None) -> None:
        """A member introduces itself. theirs: None if it cannot say.

        Raises: Refused, if it began with another state; also if it cannot say, and most others differ from this node.
        """
        mine, known = self.own(), self.others
        if theirs is None:
            self._told.pop(peer, None)
            if mine is not None and self.is_alone:
                raise Refused(f"node {self._node} began with {mine}, and most others with another state. {REMEDY}")
            return
        if peer in self._voters():
            self._told[peer] = theirs
        if mine is not None and mine.contradicts(theirs):
            if self.others != known:
                log.error("a member began with another state", extra={"peer": peer, "theirs": theirs, "ours": mine})
            raise Refused(f"node {peer} began with {theirs}, node {self._node} with {mine}. {REMEDY}")

    def agreed(self, agreed_slot: Callable[[NodeId], Slot]) -> Founding | None:
        """Return what this node's log began with, as the one knows it best whose log is the same.

        So the members of a cluster that an earlier version has founded come to name the same state. agreed_slot: tells
        at which slot a peer last had the state that was here. None while this node has no state.
        """
        best = self.own()
        for peer, theirs in self._told.items():
            if best is None or best.is_first or agreed_slot(peer) < max(best.slot, theirs.slot):
                continue
            if theirs.is_first or theirs.slot < best.slot:
                best = theirs
        return best

    @property
    def others(self) -> list[NodeId]:
        """The voters that are known to have begun with another state than this node."""
        mine = self.own()
        return [] if mine is None else sorted(self._voters_with(mine.contradicts))

    @property
    def is_alone(self) -> bool:
        """Whether a majority began with one state, and this node with another one."""
        return any(self._is_majority(self._told[node]) for node in self.others)

    def error(self) -> str | None:
        """Return what is wrong here: None if nothing is, or if a majority began as this node did."""
        mine, others = self.own(), self.others
        if mine is None or not others or self._is_majority(mine):
            return None
        groups: dict[Founding, list[NodeId]] = {}
        for node in others:
            groups.setdefault(self._told[node], []).append(node)
        theirs = ", ".join(f"{named(nodes)} with {founding}" for founding, nodes in groups.items())
        verdict = "it is not participating" if self.is_alone else "no matching majority is known"
        return f"node {self._node} began with {mine}, {theirs}: {verdict}. {REMEDY}"

    def _is_majority(self, founding: Founding) -> bool:
        agreeing = self._voters_with(lambda theirs: not founding.contradicts(theirs))
        return 2 * len(agreeing) > len(self._voters())

    def _voters_with(self, holds: Callable[[Founding], bool]) -> list[NodeId]:
        """Return the voters, this node among them, of whose founding state something holds."""
        mine = self.own()
        told = self._told if mine is None else {**self._told, self._node: mine}
        return [node for node in self._voters() if node in told and holds(told[node])]
