"""`paxoskv cluster up` in the foreground: report events until Ctrl-C, and then stop the cluster."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import Collection
from functools import partial
from pathlib import Path
from typing import Any

from paxoskv.cli.common.async_runner import call_on_signal
from paxoskv.cli.common.failures import CORRUPT, DONE, UNAVAILABLE, USAGE
from paxoskv.cli.common.output import escape, print_message, print_result
from paxoskv.cli.local import directory_layout as files, processes
from paxoskv.cli.local.directory_layout import Layout
from paxoskv.cli.local.processes import Started, explain_exit
from paxoskv.diagnosis import survey
from paxoskv.diagnosis.survey import Survey
from paxoskv.internal.command_lines import command_line
from paxoskv.internal.python_command import module_command
from paxoskv.launcher import node_process_signals
from paxoskv.storage.data_directory import reason_of_quarantine
from paxoskv.storage.startup_checks import MARK_NAME

LOOK_INTERVAL_S = 0.5
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class EventPrinter:
    """Prints one line per event: text, or a JSON document with the field `event`."""

    def __init__(self, as_json: bool) -> None:
        self._as_json = as_json

    def print(self, text: str, event: str, **fields: Any) -> None:
        """Print an event at once."""
        print_result(self._as_json, {"event": event, **fields}, escape(text))

    def advise(self, text: str) -> None:
        """Print advice on standard error, unless the output is for a program."""
        if not self._as_json:
            print_message(text)


class Watcher:
    """Reports changes in a running cluster: new leaders, and nodes that answer, fall silent or exit.

    It also follows nodes that another command has restarted.
    """

    def __init__(self, layout: Layout, started: Collection[Started], narrator: EventPrinter) -> None:
        self._layout = layout
        self._children = {item.node: item for item in started}
        self._narrator = narrator
        self._leader: int | None = None
        self._answering: set[int] = set()
        self._progress: dict[int, str] = {}
        self._has_had_leader = False
        self._exit_codes: dict[int, int] = {}  # of the nodes that have ended, until they run again

    async def watch(self, stop: asyncio.Event) -> None:
        """Poll the nodes until `stop` is set or no node is left."""
        while not stop.is_set():
            self._layout = files.current(self._layout)
            self.update(await survey.ask(self._layout.endpoints, survey.ASK_TIMEOUT_S_MAX, **self._layout.access.tls()))
            if not self._children and not self._answering and not processes.running(self._layout):
                self._narrator.print("all nodes have exited", "empty")
                return
            try:
                async with asyncio.timeout(LOOK_INTERVAL_S):
                    await stop.wait()
            except TimeoutError:
                continue

    def update(self, found: Survey) -> None:
        """Report the changes since the previous survey."""
        self._print_exits()
        running = processes.running(self._layout)
        for node in self._layout.nodes:
            if node in running:
                self._exit_codes.pop(node, None)
            elif code := _ending_in(self._layout.data(node)):  # `down --wipe` may delete the directory later
                self._exit_codes.setdefault(node, code)
        self._print_progress()
        http = {row["node"]: row.get("http") for row in found.rows if row["error"] is None}
        answering = http.keys()
        for node in sorted(answering - self._answering):
            where = f", more on {http[node]}" if http[node] else ""
            self._narrator.print(f"node {node} answers{where}", "answers", node=node, http=http[node])
        for node in sorted(self._answering - answering):
            self._narrator.print(f"node {node} does not answer", "silent", node=node)
        self._answering = set(answering)
        if found.leader != self._leader:
            self._leader = found.leader
            text = "no leader is known" if found.leader is None else f"node {found.leader} leads"
            self._narrator.print(text, "leader", leader=found.leader)
            if not self._has_had_leader:
                self._has_had_leader = True
                self._narrator.advise(_first_steps(self._layout))

    def last_endings(self) -> set[int]:
        """Return the exit codes of the members' last processes."""
        return {
            self._exit_codes[node] if node in self._exit_codes else _ending_in(self._layout.data(node))
            for node in self._layout.nodes
        }

    def _print_progress(self) -> None:
        """Report the progress of child processes that are loading their journals."""
        for node, child in self._children.items():
            progress = child.progress()
            if progress and progress != self._progress.get(node):
                self._progress[node] = progress
                self._narrator.print(f"node {node} is {progress}", "loading", node=node, progress=progress)

    def _print_exits(self) -> None:
        """Reap our children that have ended."""
        for node, child in list(self._children.items()):
            code = child.process.exit_code
            if code is None:
                continue
            del self._children[node]
            code = child.code_after(code)
            self._exit_codes[node] = code
            last = child.process.tail()[-1:] if code > 0 else []
            text = f"node {node} ended: {explain_exit(code)}" + "".join(f": {line}" for line in last)
            self._narrator.print(text, "ended", node=node, exit_code=code, log=str(child.process.log))


async def follow(layout: Layout, started: Collection[Started], narrator: EventPrinter) -> int:
    """Report events until a stop signal, stop every node, and return the exit code.

    A second signal kills the nodes that are still running.
    """
    stop = asyncio.Event()
    for number in STOP_SIGNALS:
        call_on_signal(number, stop.set)
    endpoints, directory = layout.endpoints, str(layout.directory)
    text = f"starting {len(started)} nodes, data and logs in {directory}, clients connect to {','.join(endpoints)}"
    narrator.print(text, "started", endpoints=endpoints, directory=directory)
    watcher = Watcher(layout, started, narrator)
    await watcher.watch(stop)
    if not stop.is_set():
        return _worst(watcher.last_endings())
    for number in STOP_SIGNALS:
        call_on_signal(number, partial(_kill_all, layout))
    layout = files.current(layout)
    narrator.print("stopping; interrupt again to kill the nodes", "stopping")
    await asyncio.to_thread(processes.wait_found, layout, started)
    ends = await asyncio.to_thread(processes.stop_all, layout)
    for node, how in ends.items():
        narrator.print(f"node {node} {how}", "ended", node=node, how=how)
    for item in started:
        _ = item.process.exit_code  # reaps the child
    return DONE


def _kill_all(layout: Layout) -> None:
    layout = files.current(layout)
    for node in layout.nodes:
        node_process_signals.send(layout.data(node), signal.SIGKILL)


def _first_steps(layout: Layout) -> str:
    """Return a put and a get that work in any directory, and without paxoskv in the PATH."""
    is_script = os.path.basename(sys.argv[0]) == "paxoskv"
    program = (os.path.abspath(sys.argv[0]),) if is_script else module_command("paxoskv")
    return (
        "the cluster is ready, and Ctrl-C stops it. Try these commands in another terminal:\n"
        f"  {command_line(program, 'put', 'greeting', 'hello', **layout.client_options)}\n"
        f"  {command_line(program, 'get', 'greeting', **layout.client_options)}"
    )


def _ending_in(directory: Path) -> int:
    """Return an exit code for a node that another command has started. Only its directory shows how it ended."""
    if reason_of_quarantine(directory) is not None:
        return CORRUPT
    return UNAVAILABLE if (directory / MARK_NAME).exists() else DONE


def _worst(codes: set[int]) -> int:
    """Return the most serious exit code after all nodes have exited by themselves."""
    for code in (CORRUPT, USAGE):
        if code in codes:
            return code
    return UNAVAILABLE if any(codes) else DONE
