"""Answers the join request of a new member, or of a member that has lost its directory (P62).

A newcomer draws its incarnation before it asks. The leader logs that incarnation with a learner's number, unless the
number has one already. A member hands out a number only to the incarnation that its log names. So each number goes to
one directory, however far that member is behind, and an answer that got lost can be repeated.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from enum import Enum
from typing import Any, Protocol

from paxoskv.internal.command_lines import command_line
from paxoskv.kv.members import VOTER, Member
from paxoskv.net import protocol
from paxoskv.net.addresses import is_wildcard
from paxoskv.net.peers.handshake import ADDRESSES, JOIN, PEER_MAGIC, REJOIN, Refused, Request
from paxoskv.net.wire_error_strings import NO_MEMBER
from paxoskv.node.peers.handshake import Handshake
from paxoskv.node.peers.inbound import Inbound
from paxoskv.paxos.ballot import NodeId


class Changes(Protocol):
    """The part of `MemberChanges` that newcomers need. Its methods return why the newcomer has to wait."""

    @property
    def leader(self) -> NodeId:
        """The leader, or 0 if it is unknown."""

    def claim(self, node: NodeId, incarnation: str) -> str:
        """Have the log give a learner's number to a directory."""

    def renew(self, node: NodeId, incarnation: str) -> str:
        """Have the log add a new member at the address of `node`, whose directory is lost."""


class JoinDecision(Enum):
    """What a member does with a request."""

    ANSWER = "send the newcomer its number"
    CLAIM = "wait until the log gives the number to the newcomer"
    RENEW = "the number belongs to another directory, so the newcomer needs a new one"


def next_step(member: Member, met: str | None, incarnation: str) -> JoinDecision:
    """Decide on a request for the place of `member`.

    met: the incarnation that is known for it. incarnation: the newcomer's.
    A voter is never new. A node that starts afresh under a voter's number would have forgotten its votes (P3).
    """
    if member.part == VOTER:
        return JoinDecision.RENEW
    if member.incarnation == incarnation:
        return JoinDecision.ANSWER
    if member.incarnation or met is not None:
        return JoinDecision.RENEW
    return JoinDecision.CLAIM


def answer(
    inbound: Inbound, request: Request, handshake: Handshake, cluster_settings: Mapping[str, Any], changes: Changes
) -> None:
    """Send a new member its identity, tell it to ask again, or refuse it."""
    roster, member = handshake.roster, handshake.roster.find(request.node, request.address)
    if member is None:
        _answer_unknown(inbound, request, handshake)
        return
    step = next_step(member, handshake.incarnation(member.node), request.incarnation)
    if step is JoinDecision.RENEW and not request.has_lost:
        inbound.refuse_peer(
            Refused(
                f"node {member.node} has already started with another directory: put that back, or replace the node"
                f" with `{command_line('paxoskv member replace', member.node, member.address)}`"
            )
        )
    elif stranger := inbound.is_not(roster.latest.highest + 1 if step is JoinDecision.RENEW else member.node):
        inbound.refuse_peer(stranger)
    elif step is JoinDecision.ANSWER:
        inbound.send(protocol.encode(PEER_MAGIC, JOIN, member.node, json.dumps(cluster_settings), roster.latest))
        inbound.close(f"node {member.node} was sent its identity")
    else:
        why_not = (changes.claim if step is JoinDecision.CLAIM else changes.renew)(member.node, request.incarnation)
        inbound.send(protocol.encode(PEER_MAGIC, REJOIN, why_not, roster.addresses.get(changes.leader, "")))
        inbound.close(why_not)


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
        unknown, newcomer = f"the number {request.node}", f"{request.node}={address}"
    else:
        unknown, newcomer = f"the address {request.address}", address
    inbound.refuse_peer(Refused(f"{NO_MEMBER} {unknown}: `{command_line('paxoskv member add', newcomer)}` adds it"))
