"""Builds the page's summary of the cluster."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from paxoskv.client.admin import advice
from paxoskv.client.admin.survey import Survey

_ROLES = {"leader": "leads", "follower": "follows", "candidate": "stands for election"}


def overview(survey: Survey, node: int) -> dict[str, Any]:
    """Return the overview that the page of `node` shows.

    failure_tolerance: the number of arbitrary voters that can fail now without stopping the cluster, or None if it is
    unknown. failure_tolerance_max: the same if all voters were healthy and connected.
    """
    found = advice.problems(survey)
    return {
        "node": node,
        "verdict": advice.verdict(survey, found),
        "summary": _summary(survey),
        "failure_tolerance": survey.failure_tolerance,
        "failure_tolerance_max": survey.failure_tolerance_max,
        "problems": [problem._asdict() for problem in found],
        "members": [_member(row, survey, found) for row in survey.rows],
        "reasons": next((row.get("reasons", []) for row in survey.rows if row["node"] == node), []),
    }


def _summary(survey: Survey) -> str:
    """Describe the leader, its time in office, the members and the size of the store."""
    there = [row for row in survey.rows if advice.answers(row)]
    newest = max(there, key=lambda row: row["applied_slot"])
    leader = survey.leader
    known_s = [row["leader_for_s"] for row in there if row["leader"] == leader]  # a restarted node reports less
    leads = f"Node {leader} has led for {_duration(max(known_s))}" if known_s else "No leader is known"
    members = f"{len(there)} of {len(survey.rows)} members answer"
    keys = newest["keys"]
    size = f"{keys:,} {'key' if keys == 1 else 'keys'}, revision {newest['revision']:,}"
    return ". ".join(filter(None, (leads, members, size, advice.quota_use(survey)))) + "."


def _member(row: Mapping[str, Any], survey: Survey, found: list[advice.Problem]) -> dict[str, Any]:
    state = _ROLES.get(row["role"], "does not answer")
    if row["role"] == "leader" and row["node"] != survey.leader:
        state = "wrongly believes that it leads"
    severities = [problem.severity for problem in found if row["node"] in problem.nodes]
    fields = ("node", "endpoint", "role", "http", "applied_slot", "journal_bytes", "uptime_s")
    return {
        **{field: row.get(field) for field in fields},
        "state": state,
        "severity": min(severities, default="fine"),
    }


def _duration(seconds: float) -> str:
    units = (("day", 86_400), ("hour", 3_600), ("minute", 60), ("second", 1))
    unit, length_s = next((one for one in units if round(seconds) >= one[1]), units[-1])
    count = round(seconds / length_s)
    return f"{count} {unit}{'s' * (count != 1)}"
