"""Describes a cluster's problems and their remedies, based on the status of its members."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from itertools import combinations
from statistics import median

from msgspec import Struct, ValidationError, convert
from msgspec.structs import astuple

from paxoskv.diagnosis import certificates, quota, revocations
from paxoskv.diagnosis.members import (
    BEHIND_SLOTS,
    ERROR,
    WARNING,
    Problem,
    absences,
    answers,
    bad_starts,
    build_of,
    headcount,
    is_counted,
    is_unknown,
    leadership,
    no_service,
    numbers,
    tolerated,
)
from paxoskv.diagnosis.quota import quota_use
from paxoskv.diagnosis.suggested_commands import Row, named, with_restart
from paxoskv.diagnosis.survey import Survey
from paxoskv.internal.advice import advice
from paxoskv.internal.command_lines import command_line
from paxoskv.internal.untrusted_input import prose
from paxoskv.kv.quota_usage import WARNING_SHARE

SLOW_SYNC_MS = 100
"""Users notice if a write occasionally waits this long for the disk, and it comes close to causing an election."""

CLOCKS_APART_S = 1.0
"""Clocks that differ by more are not synchronized. A query over a slow link can be wrong by half of this."""

__all__ = [
    "BEHIND_SLOTS",
    "ERROR",
    "WARNING",
    "Problem",
    "answers",
    "build_of",
    "heading",
    "leadership",
    "limits",
    "pair_of_voters",
    "problems",
    "quota_use",
    "rollback",
    "tolerated",
    "versions",
]


class Limit(Struct, frozen=True):
    """A limit on a count, as a node's status reports it."""

    name: str
    used: int
    limit: int
    node: int = 0  # 0 for a limit of the whole cluster


def problems(survey: Survey) -> list[Problem]:
    """Return the cluster's problems, the worst first. They hold plain text, because msgspec refuses its subclasses."""
    return [problem._replace(remedy=str.__str__(problem.remedy)) for problem in problems_with_advice(survey)]


def problems_with_advice(survey: Survey) -> list[Problem]:
    """Return the same problems, with the commands in their remedies marked."""
    found = [
        *bad_starts(survey),
        *_different_lists(survey),
        *no_service(survey),
        *absences(survey),
        *_strangers(survey),
        *_rivals(survey),
        *_different(survey),
        *_shut_out(survey),
        *quota.problems(survey),
        *_limits(survey),
        *_versions(survey),
        *certificates.problems(survey),
        *revocations.problems(survey),
        *_slow_disks(survey),
        *_clocks(survey),
    ]
    return sorted(found, key=lambda problem: problem.severity)


def heading(survey: Survey, found: list[Problem], has_bad_jobs: bool = False, has_bad_queues: bool = False) -> str:
    """Return the verdict with the facts that matter, in a line."""
    leads = leadership(survey)
    margin = tolerated(survey) if survey.serves else None
    condition = verdict(survey, found, has_bad_jobs, has_bad_queues)
    return ", ".join(filter(None, (f"{condition}: {leads}", headcount(survey), margin)))


def verdict(survey: Survey, found: list[Problem], has_bad_jobs: bool = False, has_bad_queues: bool = False) -> str:
    """Return the cluster's condition in a few words."""
    if is_unknown(survey):
        return "It is unknown whether the cluster accepts writes"
    if not survey.serves:
        return "The cluster takes no writes"
    if quota.is_full(survey):
        return "The store is full"
    if not found:
        unwell = " and ".join(["job"] * has_bad_jobs + ["queue"] * has_bad_queues)
        return f"The cluster is well, but not every {unwell}" if unwell else "All is well"
    return (
        "It works, with one thing to look at" if len(found) == 1 else f"It works, with {len(found)} things to look at"
    )


def pair_of_voters(survey: Survey) -> str | None:
    """Return a note for a cluster of two voters, which looks replicated and stops with either of them."""
    if len(survey.voters) != 2:
        return None
    return advice("a cluster of two voters survives no failure. Add a third with `paxoskv member add HOST:PORT`")


def _different_lists(survey: Survey) -> Iterator[Problem]:
    """Report nodes that were meant to form one cluster, but were founded with different lists of members."""
    told = [row.get("stranger", row) for row in survey.rows]
    members = ((row, {f"{one.node}={one.address}" for one in Survey((row,)).members}) for row in told)
    for (one, its), (other, others) in combinations(members, 2):
        if one.get("cluster") != other.get("cluster") and its != others and its & others:
            what = (
                f"The cluster lists differ: node {one['node']} has {','.join(sorted(its))}, and node {other['node']}"
                f" has {','.join(sorted(others))}"
            )
            remedy = "Give all nodes the same --cluster. A corrected node says at its start whether it holds data."
            yield Problem(ERROR, what, remedy, numbers(one, other))
            return


def _strangers(survey: Survey) -> Iterator[Problem]:
    """Report endpoints of several clusters, because their combined status describes none of them."""
    clusters = {row["cluster"] for row in survey.rows if row.get("cluster")}
    if len(clusters) > 1:
        what = f"The nodes belong to {len(clusters)} clusters: {', '.join(sorted(clusters))}"
        yield Problem(
            ERROR,
            what,
            "List the endpoints of only one cluster. `paxoskv inspect DIR` shows whose directory a node has.",
        )


def _rivals(survey: Survey) -> Iterator[Problem]:
    """Report other clusters at the addresses of members, and nodes that run on copies of one directory (P63)."""
    remedy = (
        "Both sides may accept writes that the other never sees. `paxoskv inspect DIR` shows whose directory a node"
        " has. Stop the side that does not belong here, and keep its directory: see “Two clusters” in"
        " `paxoskv docs repairs`."
    )
    first: dict[tuple[str, int], Row] = {}
    for row in filter(answers, survey.rows):
        other = first.setdefault((str(row.get("cluster")), row["node"]), row)
        if other.get("run_id") != row.get("run_id"):
            what = (
                f"Node {row['node']} runs twice, on copies of one directory: {other['endpoint']} and {row['endpoint']}"
            )
            yield Problem(ERROR, what, remedy, numbers(row))
        seen = row.get("rivals")
        for sighting in seen if isinstance(seen, (list, tuple)) else ():
            yield Problem(ERROR, f"Node {row['node']} reports: {prose(str(sighting))}", remedy, numbers(row))


def _different(survey: Survey) -> Iterator[Problem]:
    """Report members that have applied the same slots but hold different states, which is a serious fault.

    Founders that began with different states are left out, because they report the problem and its remedy themselves.
    """
    first: dict[tuple[str | None, int], Row] = {}
    for row in survey.rows:
        if not is_counted(row):
            continue
        other = first.setdefault((row.get("cluster"), row["applied_slot"]), row)
        if other["digest"] != row["digest"] and not (_is_apart(other, row) or _is_apart(row, other)):
            remedy = advice(
                "One of them must not be trusted. Keep both directories, and report it with `paxoskv sysdump FILE`."
            )
            what = f"Nodes {other['node']} and {row['node']} hold different states"
            yield Problem(ERROR, what, remedy, numbers(other, row))


def _is_apart(row: Row, other: Row) -> bool:
    """Whether a node says that another one began with a different state."""
    apart = row.get("founded_otherwise")
    return isinstance(apart, (list, tuple)) and other["node"] in apart


def limits(survey: Survey) -> list[Limit]:
    """Return each limit on a count. It is that of the leader, or of the node that is nearest to its own."""
    found: dict[str, Limit] = {}
    for row in sorted(survey.rows, key=lambda row: row["node"] != survey.leader):
        with suppress(ValidationError):  # a node that is down reports none
            for limit in convert(row.get("limits"), list[Limit]):
                known = found.setdefault(limit.name, limit)
                if limit.node and limit.used * known.limit > known.used * limit.limit:
                    found[limit.name] = limit
    return list(found.values())


def _limits(survey: Survey) -> Iterator[Problem]:
    for name, used, limit, node in map(astuple, limits(survey)):
        if used >= WARNING_SHARE * limit:
            what = f"The limit {name} is {'reached' if used >= limit else 'nearly reached'}: {used:,} of {limit:,}"
            if node:
                step = f"Raise the setting {name} of node {node} only if you find no leak"
                higher = with_restart(survey, [node], step)
                remedy = advice("Look for a client that leaks them with `paxoskv clients list`. {}", higher)
                yield Problem(WARNING, f"{what} on node {node}", remedy, (node,))
            else:
                remedy = advice("Raise it with `{}`.", command_line("paxoskv limit set", name, "NUMBER"))
                if name == "leases_max":
                    remedy = advice("Look for a user who leaks them with `paxoskv lease list --users`. {}", remedy)
                yield Problem(WARNING, what, remedy)


def versions(survey: Survey) -> str | None:
    """Return which nodes run which version, None if it is the same on all that answer."""
    running = _running(survey)
    if len(running) < 2:
        return None
    return "; ".join(f"{version} on {named(nodes)}" for version, nodes in running.items())


def rollback(survey: Survey) -> str | None:
    """Return whether the nodes can go back to the previous release, or None if the cluster has never run that.

    An unfinished upgrade is not among the problems, because an operator may want to be able to roll back for a while.
    """
    older = _older(survey)
    if not survey.newest or not (older or any(row.get("was_upgraded") is True for row in survey.newest)):
        return None
    opening = "a rollback to the previous release is"
    if not survey.can_downgrade:
        return f"{opening} no longer possible"
    if older:
        return f"{opening} possible. Not upgraded yet: {named(older)}"
    if not any(row.get("missing_features", True) for row in survey.newest):
        return f"{opening} possible, and there is nothing to finish"
    return advice("{} possible. To turn on the new features, run `paxoskv upgrade finish`", opening)


def _older(survey: Survey) -> list[int]:
    """Return the nodes that run an earlier release than others."""
    return [row["node"] for row in filter(answers, survey.rows) if row not in survey.newest]


def _shut_out(survey: Survey) -> Iterator[Problem]:
    older = _older(survey)
    if survey.newest and older and not survey.can_downgrade:
        what = f"The cluster needs a newer release, so the members refuse {named(older)}"
        remedy = advice("No data is lost. {}", with_restart(survey, older, f"Upgrade {named(older)}"))
        yield Problem(ERROR, what, remedy, tuple(older))


def _running(survey: Survey) -> dict[str, list[int]]:
    """Return the nodes that run each build."""
    running: dict[str, list[int]] = {}
    for row in filter(answers, survey.rows):
        running.setdefault(build_of(row) or "an older one", []).append(row["node"])
    return running


def _left_out(running: dict[str, list[int]]) -> list[int]:
    """Return the nodes that an upgrade has missed: all except those on the newest, and then commonest, build."""

    def rank(build: str) -> tuple[list[int], int]:
        version = build.partition("+")[0].split(".")
        return [int(part) for part in version if part.isdecimal()], len(running[build])

    newest = max(running, key=rank)
    return sorted(node for build, nodes in running.items() if build != newest for node in nodes)


def _versions(survey: Survey) -> Iterator[Problem]:
    if different := versions(survey):
        nodes = _left_out(_running(survey))
        remedy = with_restart(survey, nodes, f"Upgrade {named(nodes)}, so that new features work")
        yield Problem(WARNING, f"The nodes run different versions: {different}", remedy, tuple(nodes))


def _slow_disks(survey: Survey) -> Iterator[Problem]:
    for row in survey.rows:
        sync_ms, which = row.get("slow_sync_ms"), "a sync"
        if sync_ms is None:
            sync_ms, which = row.get("fsync_p99_ms"), "one sync in a hundred"
        if isinstance(sync_ms, int | float) and sync_ms > SLOW_SYNC_MS and row["node"] not in (None, *survey.disabled):
            what = f"The disk of node {row['node']} is slow: {which} takes {sync_ms:.0f} ms or more"
            move = with_restart(survey, numbers(row), "Otherwise give the node a dedicated disk with fast syncs")
            remedy = advice("Writes wait for the disk. Find out what else uses it: `pidstat -d 1`. {}", move)
            yield Problem(WARNING, what, remedy, numbers(row))


def _clocks(survey: Survey) -> Iterator[Problem]:
    """Compare the nodes' clocks only with each other, because the client's own clock may be the wrong one."""
    remedy = "Synchronize the clocks with NTP: `timedatectl set-ntp true`. Certificates and logs depend on them."
    ahead_s = {
        row["node"]: row["clock_ahead_s"]
        for row in survey.rows
        if type(row.get("clock_ahead_s")) is float and row["node"]
    }
    if len(ahead_s) == 2:
        (one, one_s), (other, other_s) = ahead_s.items()
        if (apart_s := abs(one_s - other_s)) > CLOCKS_APART_S:
            yield Problem(
                WARNING, f"The clocks of nodes {one} and {other} are {apart_s:,.0f} s apart", remedy, (one, other)
            )
        return
    usual_s = median(ahead_s.values()) if ahead_s else 0.0
    for node, node_s in ahead_s.items():
        if (apart_s := abs(node_s - usual_s)) > CLOCKS_APART_S:
            side = "ahead of" if node_s > usual_s else "behind"
            yield Problem(WARNING, f"The clock of node {node} is {apart_s:,.0f} s {side} the others", remedy, (node,))
