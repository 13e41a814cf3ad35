"""Decides which of two nodes that do not belong together may serve, without I/O (P63).

Two nodes are *rivals* if they are of different clusters, or run on copies of one directory. A replica asks each address
in its list who is there. Question and answer each carry a `NodeIdentity`. Both nodes apply `loser` to the same two, so
they agree without another message.

A replica opens its peer port before it asks, and serves only after it has asked. So of two replicas that can reach each
other, the later one meets the earlier one before it serves.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from paxoskv.internal.untrusted_input import prose
from paxoskv.net.peers.split_brain_messages import NodeIdentity


def are_rivals(one: NodeIdentity, other: NodeIdentity) -> bool:
    """Whether two nodes may hold different histories."""
    if one.process == other.process:
        return False
    return one.cluster != other.cluster or one.node == other.node or _has_forked(one, other) or _has_forked(other, one)


def _has_forked(one: NodeIdentity, other: NodeIdentity) -> bool:
    """Whether `one` is a copy from before its cluster grew. The real sole voter would have given out that number.

    Right after its start, the real one may not have applied its last slots yet.
    """
    return one.voters == 1 and (one.has_leader or not one.is_at_home) and other.node > one.highest


def loser(asker: NodeIdentity, asked: NodeIdentity) -> NodeIdentity | None:
    """Return the one of two rivals that has to stop. None if neither does, or not yet."""
    if asked.lists_other:
        if asker.cluster != asked.cluster and all(one.holds_list and not one.has_leader for one in (asker, asked)):
            return None  # neither serves, and a quorum will show which is the real one
        return min(asker, asked, key=lambda one: _rank(one, is_copy=asker.cluster == asked.cluster))
    if asker.holds_list and asked.is_alone:
        return asked if asker.has_leader else None
    # The asked node has not claimed to belong here, so a wrong list cannot stop it. Neither can it stop a cluster by
    # taking over the address of a member: that is one failed node, which a cluster has to survive.
    if asker.holds_list and asker.dials_other:
        return None
    # A wrong list fails a start, which halts the deploy. It must not stop all running members at once. But a node of an
    # earlier version does not tell its list, and may be a replica of this application.
    return None if asker.holds_list and asker.is_serving and asked.node else asker


def _rank(one: NodeIdentity, is_copy: bool) -> tuple[object, ...]:
    """Order rivals. The members of one cluster differ in revision, and must not get different verdicts from that."""
    is_original = is_copy and one.is_at_home
    has_cluster = one.holds_list, one.holds_list and is_original, one.voters > 1
    revision = one.revision if one.voters == 1 else 0
    return *has_cluster, one.has_leader, one.is_serving, is_original, revision, one.cluster, one.process


def is_stranded(node: int, address: str, members: Mapping[int, str], named: Collection[str]) -> bool:
    """Whether a directory has peers, but is started at another address and is told of none of them.

    members: the addresses of its stored cluster. named: those that it is told of.
    """
    peers = {its for other, its in members.items() if other != node}
    return bool(peers) and members.get(node, address) != address and peers.isdisjoint(named)


def conflict(own: NodeIdentity, other: NodeIdentity) -> str:
    """Return a sentence that names both rivals."""
    this, that = (f"{prose(one.address)}, {_named(one)}" for one in (own, other))
    if own.cluster != other.cluster:
        return f"this is {this}, but another cluster answers at {that}"
    return f"this is {this}, but a copy of the same directory runs at {that}"


def _named(one: NodeIdentity) -> str:
    return f"{f'node {one.node}' if one.node else 'a node'} of cluster {prose(one.cluster)}"
