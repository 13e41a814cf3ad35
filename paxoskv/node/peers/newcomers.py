"""Answers the join request of a new member, or of a member that has lost its directory."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import Any

from paxoskv.kv.members import VOTER, Member
from paxoskv.net import protocol
from paxoskv.net.addresses import is_wildcard
from paxoskv.net.peering import ADDRESSES, JOIN, NO_MEMBER, PEER_MAGIC, REJOIN, Refused, Request
from paxoskv.node.peers.handshake import Handshake
from paxoskv.node.peers.inbound import Inbound
from paxoskv.paxos.ballot import NodeId

OnLost = Callable[[NodeId], tuple[str, NodeId]]
"""Replaces a member whose directory is lost. See `MemberChanges.renew`."""


def answer(
    inbound: Inbound, request: Request, handshake: Handshake, cluster_settings: Mapping[str, Any], on_lost: OnLost
) -> None:
    """Send a new member its identity, or refuse it.

    A voter is never new. A node that starts afresh under a voter's number would have forgotten its votes (P3).
    """
    roster, member = handshake.roster, handshake.roster.find(request.node, request.address)
    if member is None:
        _answer_unknown(inbound, request, handshake)
    elif member.part == VOTER or handshake.incarnation(member.node) is not None:
        _answer_lost(inbound, member, request, handshake, on_lost)
    elif stranger := inbound.is_not(member.node):
        inbound.refuse_peer(stranger)
    else:
        inbound.send(protocol.encode(PEER_MAGIC, JOIN, member.node, json.dumps(cluster_settings), roster.latest))
        inbound.close(f"node {member.node} was sent its identity")


def _answer_unknown(inbound: Inbound, request: Request, handshake: Handshake) -> None:
    """Handle a node whose number or address no member has. One that listens on a wildcard may not know its address."""
    roster, address = handshake.roster, request.address
    if is_wildcard(address):
        port = f":{address.rpartition(':')[2]}"
        address = f"HOST{port}"
        candidates = sorted({member.address for member in roster.members if member.address.endswith(port)})
        if candidates and not request.node:
            # The certificate must fit a node that rejoins, or the one that was added last.
            if stranger := inbound.is_not(roster.latest.highest + 1) and inbound.is_not(roster.latest.highest):
                inbound.refuse_peer(stranger)
                return
            inbound.send(protocol.encode(PEER_MAGIC, ADDRESSES, candidates))
            inbound.close("it has to find out its address")
            return
    if request.node > roster.latest.highest:
        reason = f"the number {request.node}: `paxoskv member add {request.node}={address}` adds it"
    else:
        reason = f"the address {request.address}: `paxoskv member add {address}` adds it"
    inbound.refuse_peer(Refused(f"{NO_MEMBER} {reason}"))


def _answer_lost(inbound: Inbound, member: Member, request: Request, handshake: Handshake, on_lost: OnLost) -> None:
    """Handle an empty node at the address of a member that has run before. It needs a new number, and so a change."""
    if not request.has_lost:
        inbound.refuse_peer(
            Refused(
                f"node {member.node} has already started with another directory: put that back, or replace the node"
                f" with `paxoskv member replace {member.node} {member.address}`"
            )
        )
        return
    if stranger := inbound.is_not(handshake.roster.latest.highest + 1):
        inbound.refuse_peer(stranger)
        return
    why_not, leader = on_lost(member.node)
    address = handshake.roster.addresses.get(leader, "")
    inbound.send(protocol.encode(PEER_MAGIC, REJOIN, why_not, address))
    inbound.close(why_not)
