"""Three nodes with default settings, each of which may come from another checkout."""

from __future__ import annotations

import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import click

from paxoskv.launcher.nodes import deadline, leader_of, poll, try_status
from paxoskv.launcher.ports import LOOPBACK
from paxoskv.launcher.process import NodeProcess
from scripts.measure.clusters import free_base

NODES = (1, 2, 3)
PATIENCE_S = 60.0


class Trio:
    """The processes and client endpoints of the nodes, by their numbers. python: the interpreter of node 1."""

    def __init__(self, python: str) -> None:
        self.python = python
        self.processes: dict[int, NodeProcess] = {}
        self.endpoints: dict[int, str] = {}

    async def leader(self, without: int = 0) -> int:
        """Wait until the nodes, except `without`, answer and have a leader among them, and return it."""

        async def look() -> int | None:
            asked = [await try_status(endpoint) for node, endpoint in self.endpoints.items() if node != without]
            return leader_of([status for status in asked if status], len(NODES)) if all(asked) else None

        if leader := await poll(look, deadline(PATIENCE_S)):
            return leader
        raise click.ClickException(f"no leader: {[process.last_words() for process in self.processes.values()]}")


@asynccontextmanager
async def trio(parent: Path, pythons: Sequence[str]) -> AsyncIterator[Trio]:
    """Run nodes below `parent`, and wait for a leader. The nodes take their interpreters from `pythons` in turn."""
    base, made = free_base(len(NODES)), Trio(pythons[0])
    members = ",".join(f"{node}={LOOPBACK}:{base + 100 + node}" for node in NODES)
    async with AsyncExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix=".trio-", dir=parent)))
        for node in NODES:
            made.endpoints[node] = f"{LOOPBACK}:{base + node}"
            arguments = ["--bootstrap", f"--cluster={members}", f"--node={node}", f"--dir={directory / str(node)}"]
            arguments += [f"--listen-client={made.endpoints[node]}", f"--listen-http={LOOPBACK}:{base + 200 + node}"]
            arguments += ["--log-format=text"]
            build = (pythons[(node - 1) % len(pythons)], "-P", "-m", "paxoskv")
            made.processes[node] = NodeProcess(arguments, directory / f"{node}.log", build)
            stack.push_async_callback(made.processes[node].kill)
        await made.leader()
        yield made
