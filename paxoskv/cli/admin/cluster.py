"""`cluster`: several nodes on this machine, for development, tests and drills."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import click

from paxoskv.cli.common import asked_cluster
from paxoskv.cli.common.directory_commands import cluster_line
from paxoskv.cli.common.failures import DONE, NOT_MET, UNAVAILABLE, Failure, UsageFailure
from paxoskv.cli.common.options import TIMEOUT_S, as_user, output_option
from paxoskv.cli.common.output import OutputLost, escape, print_message, print_result
from paxoskv.cli.common.signals import handlers_restored
from paxoskv.cli.common.typo_suggestions import HelpfulGroup
from paxoskv.cli.diagnose import status
from paxoskv.cli.local import create_and_preflight, directory_layout as files, members, processes
from paxoskv.cli.local.directory_layout import Layout
from paxoskv.cli.local.foreground import EventPrinter, follow
from paxoskv.cli.local.processes import Started, with_processes
from paxoskv.client_config.access import Access
from paxoskv.client_config.choices import BASE_PORT_MAX, BASE_PORT_MIN, DEFAULT_DIRECTORY, NODES_MAX, NUMBER_MAX
from paxoskv.diagnosis import survey
from paxoskv.diagnosis.survey import Survey
from paxoskv.launcher import node_process_signals
from paxoskv.node.config import ConfigError

_directory_option = click.option(
    "--dir",
    "directory",
    type=click.Path(file_okay=False, path_type=Path),
    default=DEFAULT_DIRECTORY,
    help="Directory of the cluster (default: .paxoskv).",
)
_user_option = click.option(
    "--user", metavar="NAME", help="An administrator, if permissions are enforced (default: PAXOSKV_USER)."
)


class _NodeOrLeader(click.IntRange):
    """The number of a node, or the word `leader`."""

    name = "node number or `leader`"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return _LEADER if value == _LEADER else super().convert(value, param, ctx)


_LEADER = "leader"
_number_argument = click.argument("node", type=click.IntRange(1, NUMBER_MAX))
_node_argument = click.argument("named", type=_NodeOrLeader(1, NUMBER_MAX), metavar="NODE|leader")


@click.group("cluster", cls=HelpfulGroup, short_help="Run a cluster on this machine.")
def cluster_command() -> None:
    """Run a cluster on this machine: node I serves clients on port base+I, peers on base+100+I, HTTP on base+200+I."""


@cluster_command.command("up", short_help="Start the cluster, creating it if necessary.")
@click.option("--nodes", type=click.IntRange(1, NODES_MAX), help="Size of a new cluster (default: 3).")
@click.option(
    "--base-port",
    type=click.IntRange(BASE_PORT_MIN, BASE_PORT_MAX),
    help="Base port of a new cluster (default: 7300).",
)
@click.option(
    "--phase2-quorum",
    type=click.IntRange(1, NODES_MAX),
    help="Votes needed to choose a value (default: a majority).",
)
@click.option(
    "--lease-reads", is_flag=True, help="Enable lease reads in a new cluster. See `paxoskv docs how-it-works`."
)
@click.option("--tls", is_flag=True, help="Use TLS from now on, with certificates created in --dir.")
@click.option("--detach", is_flag=True, help="Run in the background. Return once there is a leader.")
@_directory_option
@output_option
def up_command(
    directory: Path,
    as_json: bool,
    detach: bool,
    nodes: int | None,
    base_port: int | None,
    phase2_quorum: int | None,
    lease_reads: bool,
    tls: bool,
) -> int:
    """Start the cluster in --dir. The first start creates it, and later starts reuse its settings.

    The first start also reads node settings from the environment, such as PAXOSKV_SESSIONS_MAX=300.

    In the foreground, the command reports leader changes and node exits. Ctrl-C stops all nodes.
    """
    _make(directory)
    with files.locked(directory):
        create_and_preflight.check_complete(directory)
        layout = create_and_preflight.prepare(directory, nodes, base_port, phase2_quorum, lease_reads, os.environ, tls)
        runs = processes.running(layout)
        missing = [node for node in layout.nodes if node not in runs]
        if runs and not detach:
            raise UsageFailure(f"{_already(layout, runs)}: `{cluster_line(directory, 'down')}` stops them")
        create_and_preflight.check_ports(layout, missing)
        layout = create_and_preflight.create(layout)
        _warn_ignored(layout)
        if runs:
            print_message(_already(layout, runs))
        with _reporting_survivors(layout) as started:
            for node in missing:  # one by one, so that a failure does not hide the nodes that were started before it
                started.append(processes.start(layout, node, create_and_preflight.http_address(layout, node)))
            if detach:
                found = asyncio.run(processes.wait_for_leader(layout, started))
                return _end_of_detached(layout, found, as_json)
    return _in_foreground(layout, started, as_json)


@cluster_command.command("status", short_help="Show every node and its process.")
@_directory_option
@output_option
def status_command(directory: Path, as_json: bool) -> int:
    """Show every node and its process. The exit code is 3 unless there is a leader that can commit writes."""
    layout = files.read(directory)
    found = asyncio.run(survey.ask(layout.endpoints, TIMEOUT_S, **layout.access.tls()))
    return status.show(with_processes(layout, found), as_json, aim=layout.aim)


@cluster_command.command("start", short_help="Start a stopped node.")
@_number_argument
@_directory_option
@output_option
def start_command(node: int, directory: Path, as_json: bool) -> int:
    """Start NODE and wait until it answers. If it exits instead, show the reason and its exit code."""
    layout = _layout(directory, node)
    with files.locked(directory):
        pid = processes.pid_of(layout, node)
        if pid is None:
            create_and_preflight.check_complete(directory)
            if not layout.choices.is_born:
                up = cluster_line(directory, "up")
                raise UsageFailure(f"the cluster in {directory} was never up: start it with `{up}`")
            create_and_preflight.check_ports(layout, [node])
            files.write_configs(layout)
            _warn_ignored(layout)
            started = processes.start(layout, node, create_and_preflight.http_address(layout, node))
            asyncio.run(processes.wait_for_answer(layout, started))
    return _report(as_json, node, "already runs" if pid else "started", pid or processes.pid_of(layout, node))


@cluster_command.command("kill", short_help="Kill a node, as a crash would.")
@_node_argument
@_directory_option
@output_option
def kill_command(named: int | str, directory: Path, as_json: bool) -> int:
    """Kill NODE with SIGKILL, as a crash would, and wait until it is gone."""
    node = _number(directory, named)
    layout = _layout(directory, node)
    pid = _send(layout, node, signal.SIGKILL)
    processes.wait_gone(layout, [node], processes.KILL_TIMEOUT_S)
    return _report(as_json, node, "killed", pid)


@cluster_command.command("pause", short_help="Pause a node (SIGSTOP).")
@_node_argument
@_directory_option
@output_option
def pause_command(named: int | str, directory: Path, as_json: bool) -> int:
    """Pause NODE with SIGSTOP. Its connections stay open."""
    node = _number(directory, named)
    return _report(as_json, node, "paused", _send(_layout(directory, node), node, signal.SIGSTOP))


@cluster_command.command("resume")
@_number_argument
@_directory_option
@output_option
def resume_command(node: int, directory: Path, as_json: bool) -> int:
    """Resume a paused NODE with SIGCONT."""
    return _report(as_json, node, "resumed", _send(_layout(directory, node), node, signal.SIGCONT))


@cluster_command.command("add", short_help="Start one more node.")
@_directory_option
@_user_option
@output_option
def add_command(directory: Path, user: str | None, as_json: bool) -> int:
    """Start one more node. It becomes a voter when it has caught up."""
    with _running(directory) as layout:
        layout, node = members.add(layout, _access(layout, user))
    return _report(as_json, node, "added", processes.pid_of(layout, node))


@cluster_command.command("remove", short_help="Remove a node and its data.")
@_node_argument
@_directory_option
@_user_option
@output_option
def remove_command(named: int | str, directory: Path, user: str | None, as_json: bool) -> int:
    """Remove NODE and its data. This is refused if the cluster would lose its quorum."""
    node = _number(directory, named)
    with _running(directory, node) as layout:
        pid = processes.pid_of(layout, node)
        members.remove(layout, _access(layout, user), node)
    return _report(as_json, node, "removed", pid)


@cluster_command.command("replace", short_help="Replace a node with a new one.")
@_node_argument
@_directory_option
@_user_option
@output_option
def replace_command(named: int | str, directory: Path, user: str | None, as_json: bool) -> int:
    """Replace NODE, which may be dead, with a new node that gets the next number. NODE's data is deleted."""
    node = _number(directory, named)
    with _running(directory, node) as layout:
        layout, new = members.add(layout, _access(layout, user), node)
    return _report(as_json, new, f"started in the place of node {node}", processes.pid_of(layout, new))


@cluster_command.command("down", short_help="Stop all nodes.")
@click.option("--wipe", is_flag=True, help="Also delete the cluster and all its data.")
@_directory_option
@output_option
def down_command(directory: Path, as_json: bool, wipe: bool) -> int:
    """Stop all nodes with SIGTERM. Nodes that take more than 25 s get SIGKILL."""
    layout = files.read(directory)
    ends = processes.stop_all(layout)
    left = processes.running(layout)
    if left:
        raise UsageFailure(f"nodes {sorted(left)} are still running: another command may have started them again")
    if wipe:
        with files.locked(directory):
            if processes.running(layout):
                raise UsageFailure("a node was started meanwhile: nothing was wiped")
            files.wipe(layout)
    document = {"nodes": [{"node": node, "end": how} for node, how in ends.items()], "wiped": wipe}
    lines = [f"node {node} {how}" + " after a 25 s timeout" * (how == "killed") for node, how in ends.items()]
    lines = lines or ["no node was running"]
    print_result(as_json, document, "\n".join(lines + [escape(f"{directory} wiped")] * wipe))
    return DONE


def _make(directory: Path) -> None:
    """Make the cluster's directory. Raises: Failure."""
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise UsageFailure(f"cannot make directory {directory}: {error.strerror or error}") from None


def _number(directory: Path, named: int | str) -> int:
    """Return the number of the node that the user has named. Raises: Failure."""
    if isinstance(named, int):
        return named
    layout = files.read(directory)
    _check_runs(layout)
    return asyncio.run(processes.find_leader(layout))


def _check_runs(layout: Layout) -> None:
    """Raises: Failure if none of the nodes is running."""
    if not processes.running(layout):
        up = cluster_line(layout.directory, "up")
        problem = f"no node of the cluster in {layout.directory} runs: `{up}` starts them"
        raise Failure(UNAVAILABLE, "unavailable", problem)


def _layout(directory: Path, node: int) -> Layout:
    """Return the cluster that has `node`. Raises: Failure."""
    layout = files.read(directory)
    layout.check_node(node)
    return layout


@contextmanager
def _running(directory: Path, node: int | None = None) -> Iterator[Layout]:
    """Yield the cluster, locked against other commands that change its nodes.

    Raises: Failure if there is no such cluster or `node`, or if none of its nodes is running.
    """
    files.read(directory)
    with files.locked(directory):
        layout = files.read(directory) if node is None else _layout(directory, node)
        _check_runs(layout)
        yield layout


def _access(layout: Layout, user: str | None) -> Access:
    """Return the certificates and login of the user who runs the command."""
    typed_user = user or click.get_current_context().find_root().params["user"]
    asked_cluster.remember_access(Access(user=typed_user))
    asked_cluster.remember_local(layout.client_options)
    return as_user(layout.access, user, ",".join(layout.endpoints))


def _warn_ignored(layout: Layout) -> None:
    """Report the settings in the environment that have no effect."""
    configs = []
    for node in layout.nodes:
        with suppress(ConfigError):  # the node reports errors in its own file
            configs.append(layout.config(node))
    for line in create_and_preflight.ignored(os.environ, layout.directory, configs):
        print_message(line)


def _send(layout: Layout, node: int, signal_number: int) -> int:
    """Signal a node and return its pid. Raises: Failure if it does not run."""
    pid = node_process_signals.send(layout.data(node), signal_number)
    if pid is None:
        start = cluster_line(layout.directory, "start", node)
        raise Failure(NOT_MET, "not_running", f"node {node} does not run: `{start}` starts it")
    return pid


@contextmanager
def _reporting_survivors(layout: Layout) -> Iterator[list[Started]]:
    """Yield a list for the started nodes. After a failure or Ctrl-C, report the nodes that are still running."""
    started: list[Started] = []
    try:
        yield started
    except BaseException:
        processes.wait_found(layout, started)
        left = processes.running(layout)
        if left:
            names = ", ".join(f"node {node}" for node in left)
            verb, pronoun = ("runs", "it") if len(left) == 1 else ("run", "them")
            print_message(f"{names} still {verb}: `{cluster_line(layout.directory, 'down')}` stops {pronoun}")
        raise


def _in_foreground(layout: Layout, started: list[Started], as_json: bool) -> int:
    """Report events until Ctrl-C or until stdout is closed, and then stop every node."""
    try:
        with handlers_restored():
            return asyncio.run(follow(layout, started, EventPrinter(as_json)))
    except OutputLost:  # for example, the terminal was closed
        processes.wait_found(layout, started)
        processes.stop_all(layout)
        raise


def _already(layout: Layout, runs: dict[int, int]) -> str:
    pids = ", ".join(f"node {node} (pid {pid})" for node, pid in runs.items())
    return f"already running in {layout.directory}: {pids}"


def _end_of_detached(layout: Layout, found: Survey, as_json: bool) -> int:
    """Show the state of the started cluster."""
    pages = [row["http"] for row in found.rows if row.get("http")]
    if pages and not as_json:
        print_message(f"in a browser: {' '.join(pages)}")
    return status.show(with_processes(layout, found), as_json, aim=layout.aim)


def _report(as_json: bool, node: int, what: str, pid: int | None) -> int:
    text = f"node {node} {what}" if pid is None else f"node {node} {what} (pid {pid})"
    print_result(as_json, {"node": node, "done": what, "pid": pid}, text)
    return DONE
