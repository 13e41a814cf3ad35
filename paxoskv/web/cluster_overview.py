"""The page's view of a running node and of the other members, and its summary of the cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from ssl import SSLContext
from typing import Any

from paxoskv.client.transport.probe import Destination
from paxoskv.diagnosis import problems
from paxoskv.diagnosis.survey import ASK_TIMEOUT_S_MAX, Survey, answered, as_member, ask_one, silent
from paxoskv.kv.recipe_keys.job_reports import BAD_STATES
from paxoskv.kv.recipe_keys.jobs import State
from paxoskv.kv.recipe_keys.queue_reports import NOUNS, Trouble
from paxoskv.node.api import NodeApi
from paxoskv.web.logins import Logins

_ROLES = {"leader": "leads", "follower": "follows", "candidate": "stands for election"}


class NodeView:
    """A running node with the parts that the page needs. dialling: the TLS context for querying other members.

    logins: the page's logins.
    """

    def __init__(self, node: NodeApi, dialling: SSLContext | None) -> None:
        self.node = node
        self.members = Members(node, dialling)
        self.logins = Logins(node)


FRESH_S = 0.5
"""The minimum interval between two surveys, whatever the number of visitors."""


class Members:
    """Queries the status of all members, as `paxoskv status` does. Concurrent requests share one survey.

    dialling: the TLS context for these connections, or None for plain text.
    """

    def __init__(self, node: NodeApi, dialling: SSLContext | None) -> None:
        self._node = node
        self._dialling = dialling
        self._kept: dict[str, Destination] = {}
        self._asking: asyncio.Task[Survey] | None = None
        self._fresh_until_s = 0.0

    async def survey(self) -> Survey:
        """Return the rows of all members, by their numbers."""
        now_s = asyncio.get_running_loop().time()
        if self._asking is None or (self._asking.done() and now_s > self._fresh_until_s):
            self._asking = asyncio.create_task(self._ask(), name="status of all members")
            self._fresh_until_s = now_s + FRESH_S
        return await asyncio.shield(self._asking)

    async def close(self) -> None:
        """Cancel the running survey."""
        if self._asking is not None:
            self._asking.cancel()
            await asyncio.gather(self._asking, return_exceptions=True)

    async def _ask(self) -> Survey:
        nodes, endpoints = sorted(member.node for member in self._node.members), self._node.endpoints
        rows = await asyncio.gather(*(self._row(node, endpoints.get(node, "")) for node in nodes))
        return Survey(tuple(as_member(row, node, self._node.cluster) for node, row in zip(nodes, rows, strict=True)))

    async def _row(self, node: int, endpoint: str) -> dict[str, Any]:
        if node == self._node.config.node:
            return answered(endpoint, self._node.report())
        if not endpoint:
            return silent(None, "no contact since this node started")
        return await ask_one(endpoint, ASK_TIMEOUT_S_MAX, self._dialling, kept=self._kept)


# Builds the page's summary of the cluster


def overview(
    survey: Survey, node: int, jobs: Mapping[State, int] | None = None, queues: Mapping[Trouble, int] | None = None
) -> dict[str, Any]:
    """Return the overview that the page of `node` shows. jobs: how many jobs are in each state.

    queues: how many queues have each kind of trouble.
    failure_tolerance: the number of arbitrary voters that can fail now without stopping the cluster, or None if it is
    unknown. failure_tolerance_max: the same if all voters were healthy and connected.
    """
    found, of_jobs, of_queues = problems.problems(survey), _job_problems(jobs or {}), _queue_problems(queues or {})
    return {
        "node": node,
        "verdict": problems.verdict(survey, found, bool(of_jobs), bool(of_queues)),
        "summary": _summary(survey),
        "failure_tolerance": survey.failure_tolerance,
        "failure_tolerance_max": survey.failure_tolerance_max,
        "problems": [problem._asdict() for problem in found],
        "job_problems": [problem._asdict() for problem in of_jobs],
        "queue_problems": [problem._asdict() for problem in of_queues],
        "members": [_member(row, survey, found) for row in survey.rows],
        "reasons": next((row.get("reasons", []) for row in survey.rows if row["node"] == node), []),
    }


def _job_problems(jobs: Mapping[State, int]) -> list[problems.Problem]:
    """Return a problem for each bad state of jobs. It names no job, because the overview needs no login."""
    found = []
    for state, count in jobs.items():
        if count and state in BAD_STATES:
            one, several = ("has", "have") if state == "failed" else ("is", "are")
            what = f"1 job {one} {state}" if count == 1 else f"{count:,} jobs {several} {state}"
            found.append(problems.Problem(problems.WARNING, what, ""))
    return found


def _queue_problems(queues: Mapping[Trouble, int]) -> list[problems.Problem]:
    """Return a problem for each kind of trouble of queues, again without names."""
    found = []
    for trouble, count in queues.items():
        if count:
            subject = "1 queue has" if count == 1 else f"{count:,} queues have"
            found.append(problems.Problem(problems.WARNING, f"{subject} {NOUNS[trouble]}", ""))
    return found


def _summary(survey: Survey) -> str:
    """Describe the leader, its time in office, the members and the size of the store."""
    there = [row for row in survey.rows if problems.answers(row)]
    newest = max(there, key=lambda row: row["applied_slot"])
    leader = survey.leader or survey.stuck_leader
    known_s = [row["leader_for_s"] for row in there if row["leader"] == leader]  # a restarted node reports less
    leads = f"Node {leader} has led for {_duration(max(known_s))}" if known_s else "No leader is known"
    members = f"{len(there)} of {len(survey.rows)} members answer"
    keys = newest["keys"]
    size = f"{keys:,} {'key' if keys == 1 else 'keys'}, revision {newest['revision']:,}"
    pair = (problems.pair_of_voters(survey) or "").replace("a", "A", 1)
    return ". ".join(filter(None, (leads, members, problems.quota_use(survey), size, pair))) + "."


def _member(row: Mapping[str, Any], survey: Survey, found: list[problems.Problem]) -> dict[str, Any]:
    state = _ROLES.get(row["role"], "does not answer")
    if row["role"] == "leader" and row["node"] not in (survey.leader, survey.stuck_leader):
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
