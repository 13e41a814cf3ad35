"""Node processes of a local cluster: start, find, signal, wait. The lock of a data directory names its process."""

from __future__ import annotations

import signal
import time
from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import click

from paxoskv.cli.common.directory_commands import cluster_line
from paxoskv.cli.common.failures import CORRUPT, UNAVAILABLE, Failure
from paxoskv.cli.common.output import print_message
from paxoskv.cli.local.directory_layout import Layout
from paxoskv.client_config.choices import HOST
from paxoskv.diagnosis import survey
from paxoskv.diagnosis.survey import Survey
from paxoskv.internal.launch_method import CLUSTER, STARTER_VARIABLE
from paxoskv.launcher.node_process_signals import send, state_of
from paxoskv.launcher.nodes import poll
from paxoskv.launcher.process import NodeProcess
from paxoskv.node.config import ConfigError, settings
from paxoskv.node.runtime import exits
from paxoskv.storage.data_directory import reason_of_quarantine
from paxoskv.storage.lockfile import holder
from paxoskv.storage.recovery import LOADING
from paxoskv.storage.startup_checks import JOURNAL_NAME

LOG_BYTES_MAX = 16 << 20
"""A longer log is rotated when its node starts. Only one older log is kept."""

FOUND_TIMEOUT_S = 5.0
KILL_TIMEOUT_S = 5.0
REMOVED_TIMEOUT_S = 10.0
STOP_TIMEOUT_S = 25.0
"""A clean stop takes at least seven syncs, and a slow disk needs seconds for each."""
_POLL_S = 0.02

READY_TIMEOUT_S = 30.0
"""The time limit without progress. Loading a journal counts as progress, however long it takes."""
_ELECTION_S = 10.0
_ASK_TIMEOUT_S = 0.5
_WAIT_POLL_S = 0.05
_TELL_S = 1.0
"""The longest wait for all nodes to see each other. Some may be stopped on purpose."""


@dataclass(frozen=True, slots=True)
class Started:
    """A node that this command has started. is_wiped: its directory has lost the journal."""

    node: int
    process: NodeProcess
    is_wiped: bool = False

    def code_after(self, code: int) -> int:
        """Interpret an exit code. In a local cluster, a missing journal is lost, not on a disk yet to be mounted."""
        return exits.QUARANTINED if self.is_wiped and code == exits.NOT_YET else code

    def progress(self) -> str | None:
        """Return the node's progress in loading its journal, if that is its last log line."""
        last = "".join(self.process.tail()[-1:])
        return last[last.index(LOADING) :] if LOADING in last else None


def start(layout: Layout, node: int, http_address: str | None) -> Started:
    """Start a node. http_address: where it serves HTTP, or None to use its configuration file."""
    log = layout.log_file(node)
    if log.exists() and log.stat().st_size > LOG_BYTES_MAX:
        log.replace(log.with_suffix(".log.1"))
    arguments = ["--config", str(layout.config_file(node))]
    flags = {setting.key: setting.flag for setting in settings().values()}
    for key, value in layout.flags(node).items():
        arguments += [flags[key], value]
    if http_address is not None:
        arguments += ["--listen-http", http_address]
    is_wiped = node <= layout.choices.nodes and not (layout.data(node) / JOURNAL_NAME).exists()
    return Started(node, NodeProcess(arguments, log, environment={STARTER_VARIABLE: CLUSTER}), is_wiped)


def pid_of(layout: Layout, node: int) -> int | None:
    """Return the process of a node, None if it does not run."""
    return holder(layout.data(node))


def running(layout: Layout) -> dict[int, int]:
    """Return node -> pid of the nodes that run."""
    pids = {node: pid_of(layout, node) for node in layout.nodes}
    return {node: pid for node, pid in pids.items() if pid is not None}


def wait_found(layout: Layout, started: Iterable[Started]) -> None:
    """Wait until every node just started has ended, or holds the lock by which all commands find it."""
    deadline_s = time.monotonic() + FOUND_TIMEOUT_S
    for item in started:
        while item.process.runs and pid_of(layout, item.node) is None and time.monotonic() < deadline_s:
            time.sleep(_POLL_S)


def wait_gone(layout: Layout, nodes: Iterable[int], timeout_s: float) -> list[int]:
    """Wait until the nodes do not run any more; return those that still do after `timeout_s`."""
    deadline_s = time.monotonic() + timeout_s
    left = list(nodes)
    while True:
        left = [node for node in left if pid_of(layout, node) is not None]
        if not left or time.monotonic() > deadline_s:
            return left
        time.sleep(_POLL_S)


def end(layout: Layout, node: int) -> None:
    """Wait for a node that is about to exit, and kill it if it does not."""
    if wait_gone(layout, [node], REMOVED_TIMEOUT_S):
        send(layout.data(node), signal.SIGKILL)
        wait_gone(layout, [node], KILL_TIMEOUT_S)


def stop_all(layout: Layout) -> dict[int, str]:
    """Stop every node that runs; return how each of them ended: `stopped`, or `killed` when it took too long.

    A paused node is resumed, so that it receives the SIGTERM.
    """
    nodes = sorted(running(layout))
    for node in nodes:
        send(layout.data(node), signal.SIGTERM)
        send(layout.data(node), signal.SIGCONT)
    stubborn = wait_gone(layout, nodes, STOP_TIMEOUT_S)
    for node in stubborn:
        send(layout.data(node), signal.SIGKILL)
    wait_gone(layout, stubborn, KILL_TIMEOUT_S)
    return {node: "killed" if node in stubborn else "stopped" for node in nodes}


def explain_exit(code: int) -> str:
    """Return in words how a process ended, by its exit code as `Popen` gives it."""
    if code < 0:
        return f"killed by {signal.Signals(-code).name}"
    meaning = {
        exits.OK: "stopped",
        exits.USAGE: "wrong configuration",
        exits.QUARANTINED: "corrupt or quarantined",
        exits.JOURNAL_FAILED: "disk failed",
        exits.OUT_OF_MEMORY: "out of memory",
        exits.NOT_YET: "something it needs is in use or not there yet",
    }.get(code)
    return f"exit code {code}" + (f" ({meaning})" if meaning else "")


def with_processes(layout: Layout, found: Survey) -> Survey:
    """Add each node's number, process ID, process state and log file to a survey, even if the node is silent."""
    rows, is_ours = [], True
    for node, row in zip(layout.nodes, found.rows, strict=False):  # the rows of remote members follow
        pid = pid_of(layout, node)
        if pid is None and row["role"] is not None:  # Another cluster may have the ports of one that is stopped.
            with suppress(ConfigError):
                told, row = row, survey.as_member(row, node, layout.config(node).cluster_id)
                is_ours &= row["role"] is not None or told.get("cluster") != found.cluster
        known = {"node": node, "pid": pid, "process": state_of(pid), "log": str(layout.log_file(node))}
        rows.append({**row, **known, **_quarantine(layout, node)})
    elsewhere = [row for row in found.rows[len(rows) :] if is_ours and row["node"] not in layout.nodes]
    return Survey((*rows, *elsewhere))


def _quarantine(layout: Layout, node: int) -> dict[str, Any]:
    """Return the fields that say whether a node is in quarantine, and why."""
    reason = reason_of_quarantine(layout.data(node))
    return {"quarantined": False} if reason is None else {"quarantined": True, "error": f"in quarantine: {reason}"}


# Waits until started nodes answer and have a leader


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
    """Return the cluster's state once every started node knows the leader. Print at once why any of them exits.

    Raises: Failure if one has exited and all others answer, or if none has made any progress for `timeout_s`.
    """
    patience, told_s = _Patience(started, timeout_s), 0.0
    exited: dict[int, Failure] = {}
    latest = Survey(())

    async def check() -> Survey | None:
        nonlocal told_s, latest
        latest = found = await survey.ask(layout.endpoints, _ASK_TIMEOUT_S, **layout.access.tls())
        exited.update({item.node: ended(item) for item in started if not (item.process.runs or item.node in exited)})
        alive = {item.node for item in started} - exited.keys()
        if exited:
            return found if alive <= {row["node"] for row in found.rows if row["role"] is not None} else None
        following = {row["node"] for row in found.rows if row.get("leader") == found.leader}
        if found.leader is not None and alive <= following:
            told_s = told_s or time.monotonic()
            if found.failure_tolerance == found.failure_tolerance_max or time.monotonic() - told_s > _TELL_S:
                return found
        return None

    found = await poll(check, patience.is_over, _WAIT_POLL_S)
    if failures := [exited[node] for node in sorted(exited)]:
        raise Failure(failures[0].code, failures[0].kind, "; ".join(map(str, failures)))
    if found is None:
        remedy = f"Look at the logs in {layout.directory}, and at `{cluster_line(layout.directory, 'status')}`"
        raise Failure(UNAVAILABLE, "unavailable", f"{_why_no_leader(latest, timeout_s)}. {remedy}")
    return found


def _why_no_leader(latest: Survey, timeout_s: float) -> str:
    """Return the problem of a node that leads but cannot write, or else only that the time is up."""
    if latest.stuck_leader is None:
        return f"no leader within {timeout_s:g} s"
    error = next(row["error"] for row in latest.rows if row["node"] == latest.stuck_leader)
    return f"node {latest.stuck_leader} leads, but completes no writes: {error}"


async def find_leader(layout: Layout) -> int:
    """Return the node that leads, after any election that is under way. Raises: Failure."""

    async def leader() -> int | None:
        return (await survey.ask(layout.endpoints, survey.ASK_TIMEOUT_S_MAX, **layout.access.tls())).leader

    if node := await poll(leader, _Patience((), _ELECTION_S).is_over, _WAIT_POLL_S):
        return node
    status = cluster_line(layout.directory, "status")
    raise Failure(UNAVAILABLE, "unavailable", f"no node leads: give a number from `{status}`")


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

    if not await poll(answers, _Patience([started], timeout_s).is_over, _WAIT_POLL_S):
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
        f"node {started.node} exited at startup: {explain_exit(code)}. Its log is {started.process.log}",
    )
