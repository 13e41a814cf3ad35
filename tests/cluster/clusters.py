"""Real clusters: one process a node, with a directory, a log and ports of its own; signals; what the nodes agree on.

Nothing here trusts a node: what a test learns comes from exit codes, from logs and through the client port.
"""

from __future__ import annotations

import os
import shutil
import signal
import sqlite3
import subprocess
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing
from functools import cache
from pathlib import Path
from ssl import SSLContext
from types import TracebackType
from typing import Self

import pytest

import paxoskv
from paxoskv.launcher.nodes import LocalNode, Status, leader_of, statuses_of
from paxoskv.launcher.ports import PEER_PORT_OFFSET
from paxoskv.launcher.process import THIS, NodeProcess
from paxoskv.node.config import NO_HTTP, settings
from tests.cluster.fork_server import ForkedProcess
from tests.support import LOOPBACK, PortLease, eventually, pause

START_TIMEOUT_S = 60.0
"""For starting and for electing: a loaded machine is slow, a broken cluster never gets there."""
END_TIMEOUT_S = 40.0
"""Below the time after which scripts.mutants aborts a test as hung."""
PATIENCE = ("--election-timeout-s", "1.5", "--election-jitter-s", "0.5")
"""A machine busy with other tests lets a node stand still for longer than the default timeout now and then."""

WITHOUT_HTTP = {settings()["listen_http"].variable: NO_HTTP}


class Node(LocalNode):
    """One node, running or not.

    members: the founders, "" for a node that joins later. flags: given at every start, after those that make it this
    node. through: a command that executes what follows it.
    """

    def __init__(self, number: int, directory: Path, base_port: int, members: str, flags: Sequence[str] = ()) -> None:
        super().__init__(number, directory, base_port + number, base_port + PEER_PORT_OFFSET + number)
        self.members = members
        self.flags = list(flags)
        self.through: list[str] = []
        self._is_doomed = False

    @property
    def running(self) -> NodeProcess:
        """The process, which must be running."""
        assert self.runs, f"node {self.number} does not run: {self.tail()}"
        return self.process

    @property
    def rss_bytes(self) -> int:
        """Resident memory of the process. The test is skipped on other systems than Linux."""
        if sys.platform != "linux":
            pytest.skip("needs Linux")
        pages = int(Path(f"/proc/{self.running.pid}/statm").read_text().split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE")

    def start(self, *flags: str) -> None:
        """Start the process; it does not serve yet. The one before must not have ended of its own accord."""
        assert not self.runs, f"node {self.number} runs already"
        complaint = self.clean_up()
        assert complaint is None, f"{complaint}: {self.tail()}"
        self._is_doomed = False
        arguments = ["--dir", str(self.directory), "--listen-client", self.endpoint, *self.flags, *flags]
        if self.members:
            arguments += ["--node", str(self.number), "--cluster", self.members]
        if self.through:
            self.process = NodeProcess(arguments, self.log, (*mortal(), *self.through, *THIS), WITHOUT_HTTP)
        else:
            self.process = ForkedProcess(arguments, self.log, environment=WITHOUT_HTTP)

    def send(self, number: int) -> None:
        """Signal the process, which must be running."""
        self.running.send(number)

    def kill(self) -> None:
        """End the process as a crash would, and wait until it is gone."""
        self.send(signal.SIGKILL)
        self._is_doomed = True
        self.process.join()

    def pause(self) -> None:
        """Stop the process. Its connections stay open and silent."""
        pause(self.running.pid)

    def resume(self) -> None:
        """Let a paused process go on."""
        self.send(signal.SIGCONT)

    async def stop(self) -> int:
        """Ask the process to end, and return its exit code."""
        self.send(signal.SIGTERM)
        return await self.ended()

    async def ended(self) -> int:
        """Wait for the end of the process, whatever brings it about, and return its exit code."""
        self._is_doomed = True
        return await self.process.wait(END_TIMEOUT_S)

    def said(self) -> str:
        """Return what it has logged since its last start."""
        return self.process.output()

    async def speaks(self, text: str) -> None:
        """Wait until it has logged `text` since its last start."""
        await eventually(lambda: text in self.said(), START_TIMEOUT_S, f"{text!r} from node {self.number}")

    def tail(self) -> str:
        """Return the end of its log, earlier lives included."""
        return f"--- node {self.number}: ...{self.log_tail()}"

    async def status(self) -> Status:
        """Wait until it answers clients; return what it says about itself."""
        status = await self.wait_for(START_TIMEOUT_S)
        assert status is not None, f"node {self.number} has ended or does not answer: {self.tail()}"
        return status

    async def serves(self) -> None:
        """Wait until it answers clients."""
        await self.status()

    def clean_up(self) -> str | None:
        """End the process, paused or not; return what was wrong with an end that nobody had asked for."""
        if self.runs:
            self.kill()
        elif self.process is not None and not self._is_doomed:
            return f"node {self.number} ended by itself with exit code {self.process.exit_code}"
        return None


class Cluster:
    """Nodes 1 to `count`. Entering starts them and waits until all follow a leader. Leaving kills them.

    A node that ended without being told to fails the test; a failing test shows the end of every log.
    flags: for every node, besides `patience`. absent: members that are not started at entry.
    """

    ssl: SSLContext | None = None  # for its clients

    def __init__(
        self,
        directory: Path,
        ports: PortLease,
        count: int = 3,
        flags: Sequence[str] = (),
        patience: Sequence[str] = PATIENCE,
        absent: Sequence[int] = (),
    ) -> None:
        base_port = ports.base(count)
        self._absent = absent
        self.members = ",".join(
            f"{number}={LOOPBACK}:{base_port + PEER_PORT_OFFSET + number}" for number in range(1, count + 1)
        )
        self.nodes = {
            number: Node(number, directory / f"node{number}", base_port, self.members, [*patience, *flags])
            for number in range(1, count + 1)
        }

    async def __aenter__(self) -> Self:
        present = [node for node in self if node.number not in self._absent]
        try:
            self.start(*(node.number for node in present), bootstrap=True)
            for node in present:
                await node.serves()
            await self.followers()
        except BaseException:
            self.clean_up()
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        complaints = self.clean_up()
        story = "\n".join([*complaints, *(node.tail() for node in self)])
        if error is not None:
            error.add_note(story)
        elif complaints:
            raise AssertionError(story)

    def __getitem__(self, number: int) -> Node:
        return self.nodes[number]

    def __iter__(self) -> Iterator[Node]:
        return iter(self.nodes.values())

    @property
    def endpoints(self) -> str:
        """All nodes, for `paxoskv.connect`."""
        return ",".join(node.endpoint for node in self)

    @property
    def majority(self) -> int:
        """How many nodes must live for the cluster to serve."""
        return len(self.nodes) // 2 + 1

    def connect(self, timeout_s: float = 60.0) -> paxoskv.Client:
        """Return a client of the cluster, for `async with`."""
        return paxoskv.connect(self.endpoints, timeout_s=timeout_s, ssl=self.ssl)

    def start(self, *numbers: int, bootstrap: bool = False) -> None:
        """Start the nodes named, all that do not run if none is."""
        for node in self._named(numbers):
            if not node.runs:
                node.start(*(["--bootstrap"] if bootstrap else []))

    def kill(self, *numbers: int) -> None:
        """Kill the nodes named, all that run if none is: all get the signal before any is waited for."""
        doomed = [node for node in self._named(numbers) if node.runs]
        for node in doomed:
            node.send(signal.SIGSTOP)
        for node in doomed:
            node.kill()

    async def all_serve(self) -> None:
        """Wait until every node answers clients."""
        for node in self:
            await node.serves()

    async def leader(self, among: Iterable[int] | None = None) -> Node:
        """Wait until one node leads and a majority follows it; return it. among: nodes to ask, all if None."""
        asked = [self[number] for number in among] if among is not None else list(self)
        return await eventually(lambda: self._elected(asked), START_TIMEOUT_S, "a leader")

    async def followers(self) -> list[Node]:
        """Wait for a leader that every node which answers follows; return the other nodes.

        A node that has not heard of a leader yet turns a write down, and a client without retries hears it.
        """
        leader = await eventually(lambda: self._elected(list(self), by_all=True), START_TIMEOUT_S, "followers")
        return [node for node in self if node is not leader]

    async def _elected(self, asked: Sequence[Node], *, by_all: bool = False) -> Node | None:
        """Return who leads, followed by a majority; by_all: and by every node that answers. None if nobody is."""
        told = await statuses_of(asked)
        leader = leader_of(told, len(self.nodes))
        if leader is None or (by_all and any(status["leader"] != leader for status in told)):
            return None
        return self[leader]

    async def agreement(self, within_s: float = 60.0) -> tuple[int, str]:
        """Wait until all nodes answer and have applied the same log; return (applied_slot, digest).

        At one applied slot there is one digest: two of them are a divergence, which no patience repairs.
        """
        digests: dict[int, str] = {}

        async def agree() -> tuple[int, str] | None:
            told = await statuses_of(self)
            for status in told:
                known = digests.setdefault(status["applied_slot"], status["digest"])
                assert known == status["digest"], f"replicas differ at slot {status['applied_slot']}: {told}"
            states = {(status["applied_slot"], status["digest"]) for status in told}
            settled = all(status["commit_slot"] == status["applied_slot"] for status in told)
            return states.pop() if settled and len(states) == 1 and len(told) == len(self.nodes) else None

        return await eventually(agree, within_s, "agreement of all replicas")

    def clean_up(self) -> list[str]:
        """End every process; return what was wrong with those that had ended by themselves."""
        return [complaint for node in self if (complaint := node.clean_up())]

    def _named(self, numbers: Sequence[int]) -> list[Node]:
        return [self[number] for number in numbers] if numbers else list(self)


@cache
def mortal() -> tuple[str, ...]:
    """Return the command that lets a node die with its test, also with one that is killed; empty if there is none."""
    command = ("setpriv", "--pdeathsig", "KILL")
    if shutil.which(command[0]) is None:
        return ()
    done = subprocess.run([*command, "true"], capture_output=True, check=False)
    return command if done.returncode == 0 else ()


def environment() -> dict[str, str]:
    """Return our environment without what would configure a node or a client; nodes open no port for HTTP."""
    ours = {name: value for name, value in os.environ.items() if not name.startswith("PAXOSKV_")}
    return {**ours, **WITHOUT_HTTP}


def votes_in(directory: Path) -> int:
    """Return how many votes the journal of a node that does not run holds."""
    with closing(sqlite3.connect(f"{(directory / 'journal.db').as_uri()}?mode=ro", uri=True)) as connection:
        count: int = connection.execute("SELECT count(*) FROM votes").fetchone()[0]
    return count


def wipe(directory: Path) -> None:
    """Empty a data directory, as a replaced disk would be."""
    for entry in directory.iterdir():
        if entry.is_dir():
            shutil.rmtree(entry)
        else:
            entry.unlink()
