"""Queries the status of several nodes concurrently, and combines their answers."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from ssl import SSLContext
from types import NoneType
from typing import Any

from paxoskv.client.admin.members import Member
from paxoskv.client.admin.upgrade import release_rank
from paxoskv.client.arguments import parse_endpoint
from paxoskv.client.transport.connection import CONNECTION_REFUSED
from paxoskv.client.transport.login import Security
from paxoskv.client.transport.probe import Destination
from paxoskv.client.transport.tls import to_context
from paxoskv.errors import PaxoskvError, ProtocolMismatch
from paxoskv.internal.systems import refusal_delay_s
from paxoskv.internal.untrusted_input import shown
from paxoskv.net.dialling import SLOW_LOOKUP

ASK_TIMEOUT_S_MAX = 1.0 + refusal_delay_s()
"""A node that takes this much longer than another to return its status is not healthy. A refusal arrives within it."""

REFUSED, SILENT, MISMATCH, STRANGER = "refused", "silent", "mismatch", "stranger"
"""Why a node is unreachable: the connection is refused, it does not answer, its certificates or version do not match,
or another node answers in its place."""

FIELDS = (
    "role",
    "ballot",
    "commit_slot",
    "applied_slot",
    "checkpoint_slot",
    "compacted_slot",
    "revision",
    "digest",
)


VOTER = "voter"


@dataclass(frozen=True)
class Survey:
    """The rows of all queried nodes, in the order of the endpoints.

    The members themselves report who belongs to the cluster, because a list of endpoints may be outdated, incomplete or
    mistyped. If no node reports it, every queried node counts as a voter.
    """

    rows: tuple[Mapping[str, Any], ...]

    @cached_property
    def cluster(self) -> str | None:
        """The cluster of most nodes that answer. In a tie, it is the first of those that have ever had a leader.

        A node that was founded with a wrong list is a cluster of its own, which never had one.
        """
        named = [row["cluster"] for row in self.rows if row["role"] is not None and type(row.get("cluster")) is str]
        begun = [row.get("cluster") for row in self.rows if row.get("commit_slot")]
        return max(named, key=lambda one: (named.count(one), one in begun), default=None)

    @cached_property
    def witness(self) -> Mapping[str, Any] | None:
        """The row of the node that is best informed about the members. That is the leader, if it answers."""
        informed = [row for row in self.rows if _members(row)]
        return max(informed, key=_rank, default=None)

    @cached_property
    def members(self) -> tuple[Member, ...]:
        """All members, or none if no node reports them."""
        return () if self.witness is None else _members(self.witness)

    @property
    def voters(self) -> list[Member]:
        """The members that vote."""
        return [member for member in self.members if member.part == VOTER]

    def reaches(self, member: Member) -> bool:
        """Whether the witness is in touch with a member, or is that member."""
        return member.behind is not None

    @property
    def leader(self) -> int | None:
        """The node that reports that it leads and can write. If several do, the one with the highest ballot.

        Only current voters count, because former members may consider one of themselves the leader. A follower's
        opinion counts while it reaches that leader, and without a list of members only if all nodes answer.
        """
        voters = {member.node: member for member in self.voters}
        leading = [row for row in self.rows if can_write(row) and row["role"] == "leader"]
        leading = [row for row in leading if not voters or row["node"] in voters]
        if leading:
            node: int = max(leading, key=lambda row: tuple(row["ballot"]))["node"]
            return node
        answering = {row["node"] for row in self.rows if row["role"] is not None}
        if self.witness is not None:
            believed = voters.get(self.witness.get("leader", 0))
            is_there = believed is not None and self.reaches(believed) and believed.node not in answering
            return believed.node if believed is not None and is_there else None
        reported: set[int] = {row["leader"] for row in self.rows if row.get("leader")} - answering
        return reported.pop() if len(reported) == 1 and all(row["healthy"] for row in self.rows) else None

    @property
    def serves(self) -> bool:
        """Whether a leader is known, and enough nodes can vote to choose a value."""
        return self.leader is not None and self.able >= self.needed

    @property
    def stuck_leader(self) -> int | None:
        """The node that leads although it cannot write, unless there is a `leader` too."""
        leading = (row["node"] for row in self.rows if row["role"] == "leader" and not can_write(row))
        return next(leading, None) if self.leader is None else None

    @property
    def disabled(self) -> set[int]:
        """The nodes that answer, but take no part in writes."""
        return {row["node"] for row in self.rows if row["role"] is not None and not can_write(row)}

    @property
    def able(self) -> int:
        """How many nodes can vote."""
        if not self.members:
            return sum(map(can_write, self.rows))
        return len({member.node for member in self.voters if self.reaches(member)} - self.disabled)

    @property
    def needed(self) -> int:
        """How many of them it takes to choose a value."""
        majority = (len(self.voters) or len(self.rows)) // 2 + 1
        quorums: list[int] = [row["phase2_quorum"] for row in self.rows if row.get("phase2_quorum")]
        return min([majority, *quorums])

    @property
    def failure_tolerance(self) -> int | None:
        """How many voters, whichever they are, may fail now without stopping the cluster. None if not reported."""
        if self.witness is None:
            return None
        return _number(self.witness, "failure_tolerance") if self.serves else 0

    @property
    def failure_tolerance_max(self) -> int | None:
        """The failure tolerance if all members were healthy and connected."""
        return None if self.witness is None else _number(self.witness, "failure_tolerance_max")

    @property
    def can_downgrade(self) -> bool | None:
        """Whether the nodes can go back to the previous release. None if no node reports it."""
        return all(row["can_downgrade"] for row in self.newest) if self.newest else None

    @cached_property
    def newest(self) -> list[Mapping[str, Any]]:
        """The rows of the newest release that reports on a rollback. An earlier release reports on another one."""
        reporting = [row for row in self.rows if type(row.get("can_downgrade")) is bool]
        return [row for row in reporting if release_rank(row) == max(map(release_rank, reporting))]

    def document(self) -> dict[str, Any]:
        """Return the document that `paxoskv status` prints."""
        return {
            "cluster": self.cluster,
            "leader": self.leader,
            "failure_tolerance": self.failure_tolerance,
            "failure_tolerance_max": self.failure_tolerance_max,
            "can_downgrade": self.can_downgrade,
            "nodes": [dict(row) for row in self.rows],
        }


def can_write(row: Mapping[str, Any]) -> bool:
    """Whether a node takes part in writes. It may do so without being healthy."""
    return bool(row["healthy"]) or row.get("can_write") is True


def _members(row: Mapping[str, Any]) -> tuple[Member, ...]:
    """Return the members that a node reports. Its status may contain anything."""
    reported = row.get("members")
    if row["role"] is None or not isinstance(reported, (tuple, list)):
        return ()
    members = [Member._make(one.get(name) for name in Member._fields) for one in reported if isinstance(one, Mapping)]
    kinds = ((int,), (str,), (str,), (str,), (int, NoneType))
    is_sound = all(type(field) in kind for member in members for field, kind in zip(member, kinds, strict=True))
    return tuple(members) if is_sound else ()


def _rank(row: Mapping[str, Any]) -> tuple[int, bool, bool, bool, tuple[int, ...]]:
    """Return the rank of a node as a witness. Newer members, being the leader and a higher ballot count."""
    ballot = tuple(row["ballot"] or ())
    return _number(row, "members_slot") or 0, row["healthy"], row["role"] == "leader", bool(row.get("leader")), ballot


def _number(row: Mapping[str, Any], name: str) -> int | None:
    return row[name] if type(row.get(name)) is int else None


async def ask_all(
    endpoints: Sequence[str], timeout_s: float, *, ssl: SSLContext | None = None, patience_s: float = math.inf
) -> Survey:
    """Query the nodes at `endpoints`, and then all members that are not among them. The arguments are those of `ask`.

    A silent node gets its number if the members know its endpoint, or if only one member is unaccounted for.
    """
    clock = asyncio.get_running_loop().time
    began_s = clock()
    asked = await ask(endpoints, timeout_s, ssl=ssl, patience_s=patience_s)
    asked = Survey(tuple(_unless_stranger(row, asked.cluster) for row in asked.rows))
    patience_s = min(timeout_s, patience_s, round(clock() - began_s + ASK_TIMEOUT_S_MAX, 1))  # messages quote it
    at = {member.endpoint: member.node for member in asked.members if member.endpoint}
    rows = [{**row, "node": row["node"] or at.get(row["endpoint"])} for row in asked.rows]
    nameless = [row for row in rows if row["node"] is None and row.get("unreachable") != STRANGER]
    homeless = [member.node for member in asked.members if not member.endpoint]
    if len(nameless) == len(homeless) == 1:
        nameless[0]["node"] = homeless[0]
    seen = {row["node"] for row in rows}
    left_out = [member for member in asked.members if member.node not in seen]
    reported = await asyncio.gather(*(_ask_member(member, timeout_s, patience_s, ssl) for member in left_out))
    parts = {member.node: member.part for member in asked.members}
    rows += [as_member(row, member.node, asked.cluster) for member, row in zip(left_out, reported, strict=True)]
    return Survey(tuple({**row, "part": parts.get(row["node"])} for row in rows))


def as_member(row: Mapping[str, Any], node: int, cluster: str | None) -> dict[str, Any]:
    """Return a member's row, given the answer at its address. Behind a tunnel, that address can lead to any node."""
    if row["role"] is not None and (row["node"] != node or _is_foreign(row, cluster)):
        row = _displaced(row, cluster)
    return {**row, "node": node}


def _unless_stranger(row: Mapping[str, Any], cluster: str | None) -> Mapping[str, Any]:
    """Keep a listed endpoint of another cluster from being counted. Its answer may show why it is in the list."""
    if not _is_foreign(row, cluster):
        return row
    return {**_displaced(row, cluster), "cluster": row["cluster"], "stranger": dict(row)}


def _is_foreign(row: Mapping[str, Any], cluster: str | None) -> bool:
    return cluster is not None and row.get("cluster") not in (None, cluster)


def _displaced(row: Mapping[str, Any], cluster: str | None) -> dict[str, Any]:
    whose = f" of another cluster, {shown(row['cluster'])}," if _is_foreign(row, cluster) else ""
    return silent(row["endpoint"], f"{row['endpoint']}: node {row['node']}{whose} answers there", STRANGER)


async def _ask_member(member: Member, timeout_s: float, patience_s: float, ssl: SSLContext | None) -> Mapping[str, Any]:
    """Query a member. Its lookup may take all of `timeout_s` only if the other members are in touch with it."""
    if not member.endpoint:
        return silent(None, "no contact yet, so its client address is unknown")
    return await ask_one(member.endpoint, patience_s if member.behind is None else timeout_s, ssl, patience_s)


async def ask(
    endpoints: Sequence[str], timeout_s: float, *, ssl: SSLContext | None = None, patience_s: float = math.inf
) -> Survey:
    """Query the nodes at `endpoints` within `timeout_s`. No failure of a node raises an error.

    The first answer may take all of that time, because a busy machine slows every node.
    ssl: as for `connect`. patience_s: a shorter limit for each node, which begins when its name has been looked up.
    """
    queries = [_Query(endpoint, timeout_s, ssl, patience_s) for endpoint in endpoints]
    asking = [query.task for query in queries]
    try:
        for row in asyncio.as_completed(asking):
            if "unreachable" not in await row:
                await _await_lookups(queries)
                await asyncio.wait(asking, timeout=ASK_TIMEOUT_S_MAX)
                break
        return Survey(tuple(query.row() for query in queries))
    finally:
        for task in asking:
            task.cancel()
        await asyncio.gather(*asking, return_exceptions=True)


class _Query:
    """Runs `ask_one` as a task. found: done once the host's name has been looked up."""

    def __init__(self, endpoint: str, timeout_s: float, ssl: SSLContext | None, patience_s: float) -> None:
        self.endpoint = endpoint
        self.found: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.task = asyncio.create_task(ask_one(endpoint, timeout_s, ssl, patience_s, self.found))

    def row(self) -> dict[str, Any]:
        """Return the node's row, or the reason why there is none yet."""
        if self.task.done():
            return self.task.result()
        reason = f"no answer within {ASK_TIMEOUT_S_MAX:g} s" if self.found.done() else SLOW_LOOKUP
        return silent(self.endpoint, f"{self.endpoint}: {reason}")


async def _await_lookups(queries: list[_Query]) -> None:
    """Wait for the lookups that may lead to a live member which has not answered yet.

    A slow lookup says nothing about the node. But the lookup of a dead node's name often hangs, as with containers,
    and must not delay the survey. The nodes that have answered tell the two apart. They know nothing of an alias, so
    that is awaited only if more endpoints have not answered than members are dead.
    """
    while True:
        known = Survey(tuple(query.task.result() for query in queries if query.task.done()))
        heard = [row["node"] for row in known.rows if "unreachable" not in row]
        missing = [one.endpoint for one in known.members if known.reaches(one) and one.node not in heard]
        dead = [one.endpoint for one in known.members if not known.reaches(one)]
        running = [query for query in queries if not query.task.done() and query.endpoint not in dead]
        if len(queries) - len(heard) <= len(dead):
            running = [query for query in running if query.endpoint in missing]
        lookups = [query.found for query in running if not query.found.done()]
        if not missing or not lookups:
            return
        changes: list[asyncio.Future[Any]] = [*lookups, *(query.task for query in running)]
        await asyncio.wait(changes, return_when=asyncio.FIRST_COMPLETED)


async def ask_one(
    endpoint: str,
    timeout_s: float,
    ssl: SSLContext | None,
    patience_s: float = math.inf,
    found: asyncio.Future[None] | None = None,
    kept: dict[str, Destination] | None = None,
) -> dict[str, Any]:
    """Return the row of one node. patience_s: as for `ask`. found: is set when the name has been looked up.

    kept: carries lookups over to the next call, for a caller that asks often and cannot wait for a slow name server.
    An address is forgotten as soon as its node fails to answer, because another node may get it.
    """
    clock, kept = asyncio.get_running_loop().time, {} if kept is None else kept
    try:
        node = kept.setdefault(endpoint, Destination(parse_endpoint(endpoint), Security(to_context(ssl))))
        await node.look_up(timeout_s)
        if found is not None:
            found.set_result(None)
        began_s = clock()  # the time of the lookup would look like an error of the node's clock
        reported = await node.status(min(timeout_s, node.lookup_s + patience_s))
    except PaxoskvError as error:
        if SLOW_LOOKUP not in str(error):
            kept.pop(endpoint, None)
        return silent(endpoint, str(error), _how(error))
    return answered(endpoint, reported, clock() - began_s)


def answered(endpoint: str, reported: Mapping[str, Any], took_s: float = 0.0) -> dict[str, Any]:
    """Return the row for a node's status. Fields that this version does not know are passed on.

    took_s: the duration of the query. Half of it bounds the error of `clock_ahead_s`, the offset of the node's clock.
    """
    row = {"healthy": True, "error": None, **_blank(endpoint), **reported, "endpoint": endpoint}
    if type(node_s := reported.get("time_s")) is float:
        row["clock_ahead_s"] = round(node_s - (time.time() - took_s / 2), 3)
    return row


def silent(endpoint: str | None, error: str, unreachable: str = SILENT) -> dict[str, Any]:
    """Return the row of a node that does not answer. unreachable: why not, such as REFUSED."""
    return {**_blank(endpoint), "healthy": False, "error": error, "unreachable": unreachable}


def _how(error: PaxoskvError) -> str:
    if isinstance(error, ProtocolMismatch):
        return MISMATCH
    return REFUSED if CONNECTION_REFUSED in str(error) else SILENT


def _blank(endpoint: str | None) -> dict[str, Any]:
    return {"node": None, "endpoint": endpoint, **dict.fromkeys(FIELDS)}
