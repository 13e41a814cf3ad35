"""Reads and changes the members of a running cluster."""

from __future__ import annotations

import asyncio
from typing import Any, NamedTuple

from paxoskv.client.admin.change_outcomes import REHEARSAL, request_change
from paxoskv.client.store import Store
from paxoskv.internal.untrusted_input import Fields
from paxoskv.kv.members import FORMER, LEARNER, VOTER
from paxoskv.net import protocol
from paxoskv.net.field_validation import items, number, text, words
from paxoskv.net.protocol import ProtocolError

ADD, PROMOTE, REMOVE, MOVE, QUORUM = range(1, 6)
"""The kinds of changes, as in `paxoskv.node.replication.reconfiguration_planner`."""

PARTS = {VOTER: "voter", LEARNER: "learner", FORMER: "removed"}

_POLL_S = 0.1


class Member(NamedTuple):
    """part: "voter", "learner" or "removed". address: for other nodes. endpoint: for clients, or "" if unknown.

    behind: the number of slots that it lacks, or None if it is unreachable.
    """

    node: int
    part: str
    address: str
    endpoint: str
    behind: int | None


class CopyStatus(NamedTuple):
    """How far a member is with copying the state of a peer."""

    node: int
    size_bytes: int
    received_bytes: int
    read_bytes: int  # back from its disk, in all passes


class Membership(NamedTuple):
    """phase2_quorum: votes that choose a value. has_settled: False while a change is under way.

    node: the one that was added or changed, 0 for none.
    """

    node: int
    phase2_quorum: int
    has_settled: bool
    members: tuple[Member, ...]
    copies: tuple[CopyStatus, ...] = ()

    def member(self, node: int) -> Member | None:
        """Return the member with this number, or None."""
        return next((member for member in self.members if member.node == node), None)


async def known(kv: Store) -> Membership:
    """Return the current members."""
    found: Membership = await kv._read(_membership, protocol.MEMBERS, protocol.LINEARIZABLE)
    return found


async def change(
    kv: Store, kind: int, node: int = 0, address: str = "", other: int = 0, *, is_rehearsal: bool = False
) -> Membership:
    """Change the members, and return the new ones. With `is_rehearsal`, only return them.

    Repeating a change has no further effect.
    Raises: BadRequest for an invalid change; Unavailable, also if the cluster would stall with these members;
    OutcomeUnknown.
    """
    request = _membership, protocol.CHANGE, kind, node, address, other
    found: Membership = await (kv._read(*request, REHEARSAL) if is_rehearsal else request_change(kv, *request))
    return found


async def settled(kv: Store) -> Membership:
    """Return the members as soon as no change is under way."""
    while True:
        found = await known(kv)
        if found.has_settled:
            return found
        await asyncio.sleep(_POLL_S)


def _membership(answer: Fields) -> Membership:
    """`[number, OK, ballot, revision, slot, node, phase2, settled, [member, ...] {, [copy, ...]}]`."""
    if len(answer) < 9:
        raise ProtocolError(f"an answer about members has 9 items, not {len(answer)}")
    node, phase2, has_settled, rows = answer[5:9]
    copies = tuple(CopyStatus(*map(number, items(one, 4))) for one in items(answer[9])) if len(answer) > 9 else ()
    return Membership(number(node), number(phase2), bool(number(has_settled)), tuple(map(_member, items(rows))), copies)


def _member(raw: Any) -> Member:
    node, part, address, endpoint, behind = items(raw)[:5]
    if part not in PARTS:
        raise ProtocolError("a member has a part that this version does not know")
    lacks = None if behind is None else number(behind)
    return Member(number(node), PARTS[part], words(text(address)), words(text(endpoint)), lacks)
