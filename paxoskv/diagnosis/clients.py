"""The connections of an operator, which get in although their host is blocked or a node is full.

Each node lists and blocks only its own clients, so these requests go to every node, and their answers are combined.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from ssl import SSLContext
from typing import Any, NamedTuple

from msgspec import Struct

from paxoskv.client.arguments import parse_endpoint
from paxoskv.client.client import Client
from paxoskv.client.transport.cluster_identity import ClusterIdentity
from paxoskv.client.transport.login import Security, to_login
from paxoskv.client.transport.probe import Destination
from paxoskv.client.transport.reply_validation import checked
from paxoskv.client.transport.tls import to_context
from paxoskv.diagnosis.survey import Survey
from paxoskv.errors import PaxoskvError, Unavailable
from paxoskv.internal.untrusted_input import Fields
from paxoskv.net.client_reports import Block, ClientReport, ClientRow

_IN_FLIGHT_MAX = 1024


def diagnostic_client(endpoints: Sequence[str], timeout_s: float, **access: Any) -> Client:
    """Return a client for `doctor`. access: `ssl`, `user` and `password`, as for `connect`."""
    return Client(endpoints, timeout_s, _IN_FLIGHT_MAX, to_security(**access))


def to_security(ssl: SSLContext | None = None, user: str | None = None, password: str | None = None) -> Security:
    """Return what an operator's connections need. Raises: BadRequest."""
    return Security(to_context(ssl), to_login(user, password), is_diagnostic=True)


class Missed(NamedTuple):
    """A node that has not carried out a request. node: None if nobody knows its number."""

    node: int | None
    endpoint: str | None
    error: PaxoskvError


async def ask_each(
    survey: Survey, security: Security, silence_s: float, shape: type[Any], kind: int, *fields: Any
) -> tuple[dict[int, Any], list[Missed]]:
    """Send a request to all nodes at once. Return the answer of each node as a `shape`, and the nodes without one."""

    def parse(answer: Fields) -> Any:
        return checked(answer[2] if len(answer) > 2 else None, shape)

    async def ask(row: Mapping[str, Any]) -> Any:
        if "unreachable" in row:
            return Missed(row["node"], row["endpoint"], Unavailable(row["error"]))
        try:
            node = Destination(parse_endpoint(row["endpoint"]), security)
            await node.look_up(silence_s)
            cluster = ClusterIdentity(row["cluster"]) if "cluster" in row else None
            async with node.probing(silence_s, cluster, is_diagnostic=True) as probe:
                if probe.connection.node != row["node"]:  # a load balancer may lead to another node each time
                    raise Unavailable(f"{row['endpoint']}: node {probe.connection.node} answers there now")
                return await probe.ask(silence_s, parse, kind, *fields)
        except PaxoskvError as error:
            return Missed(row["node"], row["endpoint"], error)

    # A node may have several endpoints. One that answers takes the place of one that does not.
    answering_last = sorted(survey.rows, key=lambda row: "unreachable" not in row)
    rows = list({row["node"] or row["endpoint"]: row for row in answering_last}.values())
    rows.sort(key=lambda row: row["node"] or 0)
    outcomes = await asyncio.gather(*map(ask, rows))
    answers = {row["node"]: one for row, one in zip(rows, outcomes, strict=True) if not isinstance(one, Missed)}
    return answers, [one for one in outcomes if isinstance(one, Missed)]


class Usage(Struct):
    """What one program and user on one host takes of all nodes. See `ClientRow`."""

    host: str
    program: str
    user: str
    pids: list[int]
    nodes: list[int]
    connections: int
    watches: int
    requests_per_s: float
    received_bytes_per_s: float
    sent_bytes_per_s: float
    certificate_end_s: int | None
    call: str
    key: bytes
    is_prefix: bool


class Standing(Struct):
    """A block on all nodes that have it. left_s: until the first of them ends it."""

    block: Block
    nodes: list[int]
    left_s: float
    refusals: int


def usages(reports: Mapping[int, ClientReport]) -> list[Usage]:
    """Return the sum of each client over all nodes, the busiest first."""
    by_client: dict[tuple[str, str, str], list[tuple[int, ClientRow, float]]] = {}
    for node, report in reports.items():
        for row in report.clients:
            by_client.setdefault((row.host, row.program, row.user), []).append((node, row, report.duration_ms / 1000))
    found = [_sum(parts) for parts in by_client.values()]
    return sorted(found, key=lambda one: (-one.requests_per_s, -one.sent_bytes_per_s, -one.watches, -one.connections))


def _sum(parts: Iterable[tuple[int, ClientRow, float]]) -> Usage:
    """parts: a node, its row, and how long it has counted."""
    parts = sorted(parts, key=lambda part: (-part[1].requests / part[2], -part[1].watches, -part[1].connections))
    rows = [row for _, row, _ in parts]
    busiest = rows[0]

    def rate(name: str) -> float:
        return round(sum(float(getattr(row, name)) / duration_s for _, row, duration_s in parts), 1)

    return Usage(
        busiest.host,
        busiest.program,
        busiest.user,
        list(dict.fromkeys(pid for row in rows for pid in row.pids)),
        sorted(node for node, _, _ in parts),
        sum(row.connections for row in rows),
        sum(row.watches for row in rows),
        rate("requests"),
        rate("received_bytes"),
        rate("sent_bytes"),
        min((row.certificate_end_s for row in rows if row.certificate_end_s is not None), default=None),
        busiest.call,
        busiest.key,
        busiest.is_prefix,
    )


def standing_blocks(reports: Mapping[int, ClientReport]) -> list[Standing]:
    """Return each block that some node has."""
    found: dict[Block, Standing] = {}
    for node, report in reports.items():
        for row in report.blocks:
            one = found.setdefault(row.block, Standing(row.block, [], row.left_ms / 1000, 0))
            one.nodes.append(node)
            one.left_s = min(one.left_s, row.left_ms / 1000)
            one.refusals += row.refusals
    return list(found.values())
