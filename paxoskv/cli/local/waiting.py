"""Waits until started nodes answer and have a leader."""

from __future__ import annotations

import time
from collections.abc import Collection

import click

from paxoskv.cli.common.failures import CORRUPT, UNAVAILABLE, Failure
from paxoskv.cli.common.output import print_message
from paxoskv.cli.local import processes
from paxoskv.cli.local.layout import Layout
from paxoskv.cli.local.processes import Started
from paxoskv.client.admin import survey
from paxoskv.client.admin.survey import Survey
from paxoskv.environment.choices import HOST
from paxoskv.launcher.nodes import poll

READY_TIMEOUT_S = 30.0
"""The time limit without progress. Loading a journal counts as progress, however long it takes."""
_ELECTION_S = 10.0
_ASK_TIMEOUT_S = 0.5
_POLL_S = 0.05
_TELL_S = 1.0
"""The longest wait for all nodes to see each other. Some may be stopped on purpose."""


class _Patience:
    """A deadline that moves to `timeout_s` after each progress of any node. It prints that progress."""

    def __init__(self, started: Collection[Started], timeout_s: float) -> None:
        self._started = started
        self._timeout_s = timeout_s
        self._deadline_s = time.monotonic() + timeout_s
        self._progress: dict[int, str] = {}

    def is_over(self) -> bool:
        """Check the nodes' progress, and return whether the deadline has passed."""
        for item in self._started:
            progress = item.progress()
            if progress and progress != self._progress.get(item.node):
                self._progress[item.node] = progress
                self._deadline_s = time.monotonic() + self._timeout_s
                print_message(f"node {item.node} is {progress}")
        return time.monotonic() > self._deadline_s


async def wait_for_leader(layout: Layout, started: Collection[Started], timeout_s: float = READY_TIMEOUT_S) -> Survey:
    """Return the cluster's state once every started node knows the leader or has ended.

    Raises: Failure if no started node is left, or none has made any progress for `timeout_s`.
    """
    patience, told_s = _Patience(started, timeout_s), 0.0

    def alive() -> set[int]:
        return {item.node for item in started if item.process.runs}

    async def check() -> Survey | None:
        nonlocal told_s
        found = await survey.ask(layout.endpoints, _ASK_TIMEOUT_S, **layout.access.tls())
        following = {row["node"] for row in found.rows if row.get("leader") == found.leader}
        if found.leader is not None and alive() <= following:
            told_s = told_s or time.monotonic()
            if found.failure_tolerance == found.failure_tolerance_max or time.monotonic() - told_s > _TELL_S:
                return found
        if started and not alive() and not processes.running(layout):
            raise ended(next(iter(started)))
        return None

    if found := await poll(check, patience.is_over, _POLL_S):
        return found
    raise Failure(
        UNAVAILABLE,
        "unavailable",
        f"no leader within {timeout_s:g} s; nodes {sorted(alive()) or 'none'} run. Look at the logs in "
        f"{layout.directory}, and at `paxoskv cluster status`",
    )


async def find_leader(layout: Layout) -> int:
    """Return the node that leads, after any election that is under way. Raises: Failure."""

    async def leader() -> int | None:
        return (await survey.ask(layout.endpoints, survey.ASK_TIMEOUT_S_MAX, **layout.access.tls())).leader

    if node := await poll(leader, _Patience((), _ELECTION_S).is_over, _POLL_S):
        return node
    raise Failure(UNAVAILABLE, "unavailable", "no node leads: give a number from `paxoskv cluster status`")


async def wait_for_answer(layout: Layout, started: Started, timeout_s: float = READY_TIMEOUT_S) -> None:
    """Return once the started node answers clients.

    Raises: Failure if it ends, or has made no progress for `timeout_s`.
    """
    endpoint = f"{HOST}:{layout.client_port(started.node)}"

    async def answers() -> bool:
        if not started.process.runs:
            raise ended(started)
        found = await survey.ask([endpoint], _ASK_TIMEOUT_S, **layout.access.tls())
        return bool(found.rows[0]["node"] == started.node)

    if not await poll(answers, _Patience([started], timeout_s).is_over, _POLL_S):
        problem = f"node {started.node} runs but does not answer on {endpoint}: see {started.process.log}"
        raise Failure(UNAVAILABLE, "unavailable", problem)


def ended(started: Started) -> Failure:
    """Print the last log lines of a node that has exited, and return the failure with its exit code."""
    code = started.code_after(started.process.join())
    for line in started.process.tail():
        click.echo(f"node {started.node}: {line}", err=True)
    return Failure(
        code if code > 0 else UNAVAILABLE,
        "corrupt" if code == CORRUPT else "node_ended",
        f"node {started.node} exited at startup: {processes.explain_exit(code)}. Its log is {started.process.log}",
    )
