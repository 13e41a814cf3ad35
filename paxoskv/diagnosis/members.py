"""Diagnoses members that are missing, unhealthy or behind, based on what the members report about each other.

The list of endpoints may be outdated, incomplete or mistyped. It only determines which nodes are queried.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

from paxoskv.client.admin.members import Member
from paxoskv.diagnosis.suggested_commands import Row, how_to, local, probe
from paxoskv.diagnosis.survey import MISMATCH, REFUSED, STRANGER, VOTER, Survey
from paxoskv.internal.advice import advice
from paxoskv.internal.command_lines import command_line
from paxoskv.internal.untrusted_input import prose
from paxoskv.net.addresses import is_name, split_address
from paxoskv.net.dialling import NO_LOOKUP

ERROR, WARNING = "error", "warning"

BEHIND_SLOTS = 1_000
"""A member that is this far behind cannot stand in for a failing one, whatever the others report."""

SYNCED_SLOTS = 256
"""A member that lacks at most this many slots catches up at once, so the others count on it."""

_BAD_LINK = (
    "The peer ports are open, so look for a link that is slow, overloaded or loses packets. If only large packets are"
    " lost, the MTU is too high for the path: `ping -M do -s 1472 HOST` must get through an MTU of 1500."
)
_REPAIR_NAMED = "Repair the nodes that are named in the other problems."

_FULL_DISK = re.compile("disk full|disk quota")
"""A status has no field for a full disk, but each such error contains one of these phrases."""


class Problem(NamedTuple):
    """severity: ERROR if clients are affected, otherwise WARNING. nodes: the nodes concerned."""

    severity: str
    what: str
    remedy: str
    nodes: tuple[int, ...] = ()


def answers(row: Row) -> bool:
    """Whether a node returned its status."""
    return row["role"] is not None


def name_of(row: Row) -> str:
    """Return a node's name for messages. The number of a node that never answered may be unknown."""
    return f"Node {row['node']}" if row["node"] else f"The node at {row['endpoint']}"


def numbers(*rows: Row) -> tuple[int, ...]:
    """Return the numbers of nodes, as far as they are known."""
    return tuple(row["node"] for row in rows if row["node"])


def build_of(row: Row) -> str:
    """Return a node's version, with the commit if it reports one, or "" if it is down."""
    return "+".join(str(row[name]) for name in ("version", "commit") if row.get(name))


def headcount(survey: Survey) -> str:
    """Return how many of the members answer, in words."""
    members = {member.node for member in survey.members}
    there = sum(1 for row in survey.rows if answers(row) and (not members or row["node"] in members))
    return f"{there} of {len(members) or len(survey.rows)} nodes answer"


def leadership(survey: Survey) -> str:
    """Return in words which node leads."""
    if survey.stuck_leader is not None:
        return f"node {survey.stuck_leader} leads, but completes no writes"
    return "no leader is known" if survey.leader is None else f"node {survey.leader} leads"


def tolerated(survey: Survey) -> str | None:
    """Return in words how many more nodes may fail. None if that is unknown, or if the cluster can never lose one."""
    tolerance = survey.failure_tolerance
    if tolerance is None or not survey.failure_tolerance_max:
        return None
    if tolerance == 0:
        return "no other node may fail now"
    return f"{tolerance} more {'node' if tolerance == 1 else 'nodes'} may fail"


def no_service(survey: Survey) -> Iterator[Problem]:
    """Yield the reasons why the cluster accepts no writes."""
    if survey.serves:
        return
    there, members = sum(map(answers, survey.rows)), len(survey.voters) or len(survey.rows)
    if survey.members:
        heard = {row["node"] for row in survey.rows if answers(row)}
        there = sum(1 for member in survey.voters if survey.reaches(member) or member.node in heard)
    if is_unknown(survey) and any(row.get("unreachable") == MISMATCH for row in survey.rows):
        what = f"Only {there} of {members} members accept our connection; others are running but the handshake fails"
        yield Problem(
            ERROR, what, advice("The cluster may be healthy. Fix the connections below, and repeat `paxoskv doctor`.")
        )
    elif is_unknown(survey):
        what = "No node answers, so the members and their health are unknown"
        remedy: str = advice("Start the nodes, or name the right ones: `paxoskv doctor --endpoints HOST:PORT`.")
        if any(map(_has_no_address, survey.rows)):
            remedy = "The cluster may be healthy. Check the host names and the name server, as described below."
        yield Problem(ERROR, what, remedy)
    elif there < survey.needed:
        what = f"Only {there} of {members} members answer, but a quorum needs {survey.needed}"
        start = "Start the other nodes. No acknowledged write is lost in the meantime."
        yield Problem(ERROR, what, f"{start} If they are gone for good, see `paxoskv recover --help`.")
    elif survey.stuck_leader is not None:
        remedy = "Repair the nodes that are named below."
        if survey.disabled == {survey.stuck_leader} and survey.stuck_leader not in _hindered(survey):
            remedy = f"Its problem is named below. If it waits for votes, check the other nodes' disks. {_BAD_LINK}"
        yield Problem(ERROR, leadership(survey).capitalize(), remedy)
    elif survey.leader is None:
        yield Problem(ERROR, "Enough members are running, but there is no leader", _election(survey, there, members))
    else:
        what = f"Node {survey.leader} leads, but too few members are healthy: a quorum needs {survey.needed}"
        yield Problem(ERROR, what, advice("Repair the unhealthy nodes. `paxoskv status --wide` shows their states."))


def _election(survey: Survey, running: int, voters: int) -> str:
    """Return the remedy for a cluster in which enough voters run, and none leads."""
    hindered = _hindered(survey) - {member.node for member in survey.members if member.part != VOTER}
    if hindered and running - len(hindered) < max(survey.needed, voters + 1 - survey.needed):
        return _REPAIR_NAMED
    if any(row.get("slow_sync_ms") for row in survey.rows):
        return "The election waits for the slow disks that are named below. It needs about three syncs."
    if sum(_is_port_open(survey, member.node) for member in survey.voters) >= survey.needed:
        return f"An election takes less than a second. {_BAD_LINK}"
    return (
        "An election takes less than a second. If this persists, check that they can reach each other's peer"
        f" ports: `{probe(survey.voters[0].address if survey.voters else None)}`."
    )


def _hindered(survey: Survey) -> set[int]:
    """Return the nodes whose own status explains why they take no part. The network is not to blame for them.

    A node with a full disk does not vote, and refuses a peer that it meets for the first time.
    """
    return {
        row["node"]
        for row in filter(answers, survey.rows)
        if _began_otherwise(row) or _is_on_loopback(survey, row) or _FULL_DISK.search(str(row["error"]))
    }


def _began_otherwise(row: Row) -> bool:
    """Whether a node is unhealthy for its initial state. Nodes of a matching majority have `founded_otherwise` too."""
    return bool(row.get("founded_otherwise")) and "began with" in str(row["error"])


def _is_on_loopback(survey: Survey, row: Row) -> bool:
    """Whether a node's name is a loopback address on its machine, unless the others reach it all the same."""
    if not row.get("loopback_peer"):
        return False
    others = [other["node"] for other in survey.rows if answers(other) and other["node"] != row["node"]]
    return not others or not all(_is_port_open(survey, row["node"], seen_by=other) for other in others)


def _has_no_address(row: Row) -> bool:
    """Whether a node could not be asked, because the lookup of its name failed or was too slow."""
    return not answers(row) and NO_LOOKUP in str(row["error"])


def bad_starts(survey: Survey) -> Iterator[Problem]:
    """Yield the nodes that were set up so that they cannot take part. Most other problems follow from these."""
    members = {member.node: member for member in survey.members}
    severity = WARNING if survey.serves else ERROR
    for row in filter(_began_otherwise, survey.rows):
        remedy = "See “Mismatched initial states” in `paxoskv docs repairs`."
        if survey.serves:
            remedy = f"The matching members continue without it. {remedy}{_rest(survey, members.get(row['node']))}"
        yield Problem(severity, f"{name_of(row)}: {row['error']}", remedy, numbers(row))
    for row in survey.rows:
        if _is_on_loopback(survey, row):
            what = f"{name_of(row)} listens for peers only on {prose(str(row['loopback_peer']))}, a loopback address"
            remedy = (
                "Its machine resolves its own name to that address, so other machines cannot reach it. Correct"
                " /etc/hosts there, or set listen_peer to the machine's real address. Then restart the node."
            )
            yield Problem(severity, what, remedy + _rest(survey, members.get(row["node"])), numbers(row))


def _is_port_open(survey: Survey, node: int, seen_by: int | None = None) -> bool:
    """Whether another member, or a certain one, is connected to a node's peer port."""
    connections = (row.get("peers") for row in survey.rows if seen_by in (None, row["node"]))
    return any(isinstance(peers, (tuple, list)) and node in peers for peers in connections)


def is_unknown(survey: Survey) -> bool:
    """Whether the cluster's state may be unknown only because of our connection or our list of endpoints."""
    if survey.members or survey.serves:
        return False
    there = sum(map(answers, survey.rows))
    shut = sum(1 for row in survey.rows if row.get("unreachable") == MISMATCH)
    knows_processes = any("process" in row for row in survey.rows)
    return there < survey.needed <= there + shut or (there == 0 and not knows_processes)


def absences(survey: Survey) -> Iterator[Problem]:
    """Yield the problems of missing, unhealthy and lagging members."""
    silent = [row for row in survey.rows if not answers(row)]
    if survey.members:
        yield from _absent(survey, silent)
    else:
        yield from (_silent(survey, row) for row in silent)
    yield from _unwell(survey)
    yield from _behind(survey)


def _absent(survey: Survey, silent: list[Row]) -> Iterator[Problem]:
    """Yield the members that the others report as missing, and the endpoints that belong to no member."""
    rows = {row["node"]: row for row in survey.rows if row["node"]}
    found = [problem for member in survey.members if (problem := _about(survey, member, rows.get(member.node)))]
    yield from found
    yield from _former(survey)
    yield from _nowhere(survey, [row for row in silent if not row["node"]])
    yield from _gaps(survey, {node for problem in found for node in problem.nodes})


def _about(survey: Survey, member: Member, row: Row | None) -> Problem | None:
    """Return a member's problem, or None if it has none beyond those in its own status."""
    row = row or {"node": member.node, "endpoint": member.endpoint, "role": None, "error": "it was not queried"}
    severity = WARNING if survey.serves or member.part != VOTER else ERROR
    if not answers(row):
        if not survey.reaches(member) or row.get("process") in ("down", "paused"):
            return _silent(survey, row, member)
        what = f"Node {member.node} is working, but does not answer us"
        remedy = (
            "The other members can reach it. Check the address that it advertises, and the network from here:"
            f" `{probe(member.endpoint)}`.{_if_on_loopback(row)}"
        )
        if _has_no_address(row):
            remedy = f"The other members can reach it. {_lookup(row)}"
        return Problem(WARNING, what, advice("{} ({})", remedy, row["error"]), (member.node,))
    assert survey.witness is not None, "somebody tells who the members are"
    if not survey.reaches(member) and _hindered(survey).isdisjoint((member.node, survey.witness["node"])):
        what = f"Node {member.node} is running, but the other members cannot reach it"
        move = command_line("paxoskv member move", f"{member.node}=HOST:PORT")
        remedy = advice(
            "They connect to {}. Check that node {} listens for peers there, and that no firewall blocks it: `{}`."
            " If it has moved, run `{}`.",
            member.address,
            member.node,
            probe(member.address),
            move,
        )
        if _is_port_open(survey, member.node):
            remedy = f"They are connected to {member.address}, but get no answers in time. {_BAD_LINK}"
        return Problem(severity, what, advice("{}{}", remedy, _rest(survey, member)), (member.node,))
    return None


def _silent(survey: Survey, row: Row, member: Member | None = None) -> Problem:
    """Return the problem of a node that does not answer."""
    severity = WARNING if survey.serves or (member is not None and member.part != VOTER) else ERROR
    what = "is in quarantine" if row.get("quarantined") else "does not answer"
    remedy = advice("{}{} ({})", _revival(survey, row), _rest(survey, member), row["error"])
    return Problem(severity, f"{name_of(row)} {what}", remedy, numbers(row))


def _rest(survey: Survey, member: Member | None) -> str:
    """Return in words how many other members may fail in addition to this missing one."""
    if not survey.serves:
        return ""
    if member is not None and member.part != VOTER:
        return " It is not a voter, so writes continue without it."
    spare = survey.failure_tolerance
    if spare is None:  # no member has reported it
        spare = sum(map(answers, survey.rows)) - survey.needed
    return f" {spare} more may fail." if spare > 0 else " No other member may fail now."


def _revival(survey: Survey, row: Row) -> str:
    """Return the remedy for a node that does not answer."""
    if row.get("quarantined"):
        replace = local(survey, "replace", row) or command_line("paxoskv member replace", row["node"], "HOST:PORT")
        return advice("Its files are older than its peers remember. Put the original files back, or run `{}`.", replace)
    if row.get("process") == "paused":
        return f"Its process is paused: `{local(survey, 'resume', row)}`."
    if row.get("process") == "down":
        return f"Its process has exited: `{local(survey, 'start', row)}`. See {row['log']} for the cause."
    if row.get("unreachable") == MISMATCH:
        return "It is running, but its certificates or version do not match ours: see `paxoskv docs security`."
    if row.get("unreachable") == STRANGER:
        return "Its address leads to another node from here. Check its process and its log on its own machine."
    if _has_no_address(row):
        return _lookup(row)
    if row.get("unreachable") == REFUSED:
        start = "Its port refuses connections. Start it if its process is not running, and check the end of its log:"
        start += f" {how_to(survey, 'start', row)}.{_if_on_loopback(row)}"
        return start if row["node"] else f"{start} If it was replaced or removed, remove its endpoint from the list."
    return f"Check its machine, its process, its log, and the network from here: `{probe(row['endpoint'])}`."


def _lookup(row: Row) -> str:
    """Return the remedy for a node whose name could not be looked up."""
    return (
        f"Check the name {_host(row)}, and the name servers in /etc/resolv.conf on this machine. If they are only"
        " slow, raise --timeout. The name of a container may be unknown while it is stopped."
    )


def _if_on_loopback(row: Row) -> str:
    """Return a sentence for a refused connection to a name. A node that listens on loopback cannot tell us so."""
    if row.get("unreachable") != REFUSED or not is_name(host := _host(row)):
        return ""
    return (
        f" If it is running, /etc/hosts on its machine may give {host} a loopback address: correct that, or set"
        " listen_client to the machine's real address."
    )


def _host(row: Row) -> str:
    host, _ = split_address(row["endpoint"] or "") or ("", 0)
    return prose(host)


def _unwell(survey: Survey) -> Iterator[Problem]:
    members = {member.node: member for member in survey.members}
    for row in survey.rows:
        if answers(row) and not row["healthy"] and not _began_otherwise(row):
            remedy = (
                "It recovers once the cause is fixed. If `df -h` on its machine shows a full disk, free some space."
                " If a disk hangs, see `dmesg` there. For other causes, see `paxoskv docs repairs`."
            )
            remedy += _rest(survey, members.get(row["node"]))
            yield Problem(WARNING, f"{name_of(row)}: {row['error']}", remedy, numbers(row))


def _behind(survey: Survey) -> Iterator[Problem]:
    """Yield the members that lag, by their own status (which may be slightly older) or by the others' reports."""
    members = {member.node: member for member in survey.members}
    there = [row for row in survey.rows if is_counted(row)]
    newest_slot = max((row["commit_slot"] for row in there), default=0)
    for row in there:
        member = members.get(row["node"])
        reported = 0 if member is None or member.behind is None else member.behind
        if (missing := max(newest_slot - row["applied_slot"], reported)) > BEHIND_SLOTS or reported > SYNCED_SLOTS:
            remedy = advice(
                "It catches up by itself. If `paxoskv top` shows that the gap grows, its disk or its link is too"
                " slow.{}",
                _rest(survey, member),
            )
            yield Problem(WARNING, f"{name_of(row)} is {missing:,} slots behind", remedy, numbers(row))


def is_counted(row: Row) -> bool:
    """Whether a member reports its slots as numbers. A status may contain anything."""
    return answers(row) and type(row["commit_slot"]) is int and type(row["applied_slot"]) is int


def _former(survey: Survey) -> Iterator[Problem]:
    """Yield the nodes that are still running although they were removed."""
    assert survey.witness is not None, "somebody tells who the members are"
    members = {member.node for member in survey.members}
    for row in survey.rows:
        if answers(row) and row["node"] not in members and row.get("cluster") == survey.witness.get("cluster"):
            remedy = (
                f"It has not learned of its removal yet. Stop it: {how_to(survey, 'stop', row)}. Then remove its"
                " endpoint from the list."
            )
            yield Problem(WARNING, f"Node {row['node']} is running, but is no longer a member", remedy, numbers(row))


def _nowhere(survey: Survey, lost: list[Row]) -> Iterator[Problem]:
    """Yield the endpoints that have no known member. A member whose endpoint is unknown may be at one of them."""
    there = {row["node"] for row in survey.rows if answers(row)}
    away = [member for member in survey.members if not survey.reaches(member) and member.node not in there]
    if len(lost) <= sum(1 for member in away if not member.endpoint):
        return
    for row in lost:
        what = f"No member serves clients at {row['endpoint']}"
        if row.get("unreachable") == MISMATCH:
            what = f"The handshake with the server at {row['endpoint']} fails"
        elif _has_no_address(row):
            what = f"The address of {row['endpoint']} is unknown"
        other = f" It may be an alias for the endpoint of node {away[0].node}." if away else ""
        remedy = advice(
            "Correct the list of endpoints: this one is mistyped, or its node has moved or was removed."
            " `paxoskv member list` shows the right ones.{}",
            other,
        )
        if _has_no_address(row):
            remedy = advice("{} `paxoskv member list` shows the endpoints of the members.", _lookup(row))
        yield Problem(WARNING, what, advice("{} ({})", remedy, row["error"]))


def _gaps(survey: Survey, reported: set[int]) -> Iterator[Problem]:
    """Yield the pairs of otherwise healthy members that cannot reach each other."""
    assert survey.witness is not None, "somebody tells who the members are"
    unwell = reported | _hindered(survey) | {row["node"] for row in survey.rows if answers(row) and not row["healthy"]}
    unwell |= {member.node for member in survey.members if (member.behind or 0) > SYNCED_SLOTS}
    pairs = survey.witness.get("gaps")
    apart = [pair for pair in pairs if unwell.isdisjoint(pair)] if isinstance(pairs, (tuple, list)) else []
    addresses = {member.node: member.address for member in survey.members}
    for one, other in apart:
        test = f"On the machine of node {one}, run `{probe(addresses.get(other))}`."
        is_open = _is_port_open(survey, one, seen_by=other) and _is_port_open(survey, other, seen_by=one)
        remedy = (_BAD_LINK if is_open else f"Check the network between their peer ports. {test}") + _rest(survey, None)
        yield Problem(WARNING, f"Nodes {one} and {other} do not reach each other", remedy, (one, other))
