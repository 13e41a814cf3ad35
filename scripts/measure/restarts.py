"""How long a killed node takes until it serves again, and how much disk and memory a node uses."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

import click

from paxoskv.cli.local import layout as files, processes
from paxoskv.cli.local.startup import http_address
from paxoskv.launcher.nodes import try_status
from paxoskv.launcher.process import NodeProcess
from scripts.measure.clusters import Cluster, resident_mb

SERVING_TIMEOUT_S = 300.0
_POLL_S = 0.02
_BLOCK_BYTES = 512
"""Unit of `st_blocks`."""


class Nodes:
    """The processes and directories of a measured cluster."""

    def __init__(self, made: Cluster) -> None:
        self.layout = files.read(made.directory)
        self.numbers = tuple(self.layout.nodes)
        self._made = made
        self._started: list[NodeProcess] = []

    def kill(self, node: int) -> None:
        """End a node as a crash would."""
        self._made.verb("kill", str(node))
        self._started = [process for process in self._started if process.runs]  # reaps the killed one

    def start(self, node: int) -> float:
        """Start a node; return after how many seconds it serves.

        That is when it knows the leader, and has applied all that was chosen anywhere when its process began.
        Raises: ClickException, if it ends or takes too long.
        """
        target = max(self.applied(other) for other in self.numbers if other != node) if len(self.numbers) > 1 else 0
        began_s = time.monotonic()
        started = processes.start(self.layout, node, http_address(self.layout, node))
        self._started.append(started.process)
        while not self._serves(node, target):
            if not started.process.runs or time.monotonic() - began_s > SERVING_TIMEOUT_S:
                last = started.process.last_words()
                raise click.ClickException(f"node {node} does not serve after {SERVING_TIMEOUT_S:g} s or ended: {last}")
            time.sleep(_POLL_S)
        return time.monotonic() - began_s

    def applied(self, node: int) -> int:
        """Return up to which slot a node has applied the log, 0 if it does not answer."""
        return self._status(node)[1]

    def disk_mb(self, node: int) -> float:
        """Return what the directory of a node takes on the disk."""
        return sum(map(_allocated, self.layout.data(node).iterdir())) / 1e6

    def memory_mb(self, node: int) -> float | None:
        """Return the resident memory of a node, None if it does not run."""
        pid = processes.pid_of(self.layout, node)
        try:
            return None if pid is None else resident_mb(pid)
        except (OSError, StopIteration):  # it has ended since
            return None

    def revision(self) -> int:
        """Return the highest revision that any node has reached."""
        return max(self._status(node)[2] for node in self.numbers)

    def _serves(self, node: int, target: int) -> bool:
        leader, applied, _ = self._status(node)
        return leader > 0 and applied >= target

    def _status(self, node: int) -> tuple[int, int, int]:
        """Return a node's leader, applied slot and revision, or zeros if it does not answer."""
        told = asyncio.run(try_status(self.layout.endpoints[node - 1]))
        return (0, 0, 0) if told is None else (told["leader"], told["applied_slot"], told["revision"])


def _allocated(path: Path) -> int:
    try:
        return path.stat().st_blocks * _BLOCK_BYTES
    except FileNotFoundError:  # checkpoints come and go
        return 0
