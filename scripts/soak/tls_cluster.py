"""Three node processes with TLS that address each other by host name."""

from __future__ import annotations

import asyncio
import signal
import sys
from pathlib import Path
from typing import Any, NamedTuple

from paxoskv import tls_context
from paxoskv.cli.security.authority import Authority
from paxoskv.launcher.nodes import deadline, poll, try_status
from paxoskv.launcher.ports import LOOPBACK, Ports
from paxoskv.launcher.process import NodeProcess
from scripts.soak.names import DOMAIN
from scripts.soak.niceness import keep_niceness

BUILD = (sys.executable, "-m", "scripts.soak.names")
STOP_TIMEOUT_S = 60.0
HEARTBEAT_S, ELECTION_TIMEOUT_S = 0.05, 0.4
"""The defaults of a node."""
_DAYS = 30
_POLL_S = 0.2


class Leadership(NamedTuple):
    """The leader and its ballot."""

    leader: int
    ballot: tuple[int, ...]


class TlsCluster:
    """The nodes 1 to 3. Call `start` for each, and `close` at the end.

    slowness: the factor by which heartbeats and elections are slower than by default.
    """

    nodes = (1, 2, 3)

    def __init__(self, root: Path, slowness: float) -> None:
        self._root = root
        self._slowness = slowness
        self._ports = Ports()
        self._clients = {node: self._ports.take() for node in self.nodes}
        self._peers = {node: self._ports.take() for node in self.nodes}
        self._processes: dict[int, NodeProcess] = {}
        authority = Authority.found(root / "certs", "soak", _DAYS)
        for node in self.nodes:
            authority.node(node, [name_of(node), LOOPBACK], _DAYS)
        authority.client("crowd", _DAYS)
        self.certs = certs = root / "certs"
        self.tls = tls_context(certs / "ca.pem", certs / "client-crowd.pem", certs / "client-crowd.key")

    @property
    def endpoints(self) -> list[str]:
        """Where clients connect."""
        return [f"{name_of(node)}:{port}" for node, port in self._clients.items()]

    async def start(self, node: int) -> None:
        """Start a node that does not run; return at once."""
        directory, certs = self._root / f"node{node}", self.certs
        arguments = {
            "node": node,
            "dir": directory,
            "cluster": ",".join(f"{member}={name_of(member)}:{port}" for member, port in self._peers.items()),
            "listen-client": f"{LOOPBACK}:{self._clients[node]}",
            "advertise-client": f"{name_of(node)}:{self._clients[node]}",
            "listen-peer": f"{LOOPBACK}:{self._peers[node]}",
            "listen-http": "none",
            "heartbeat-s": HEARTBEAT_S * self._slowness,
            "election-timeout-s": ELECTION_TIMEOUT_S * self._slowness,
            "election-jitter-s": ELECTION_TIMEOUT_S * self._slowness / 2,
            "tls-ca": certs / "ca.pem",
            "tls-cert": certs / f"node-{node}.pem",
            "tls-key": certs / f"node-{node}.key",
        }
        command = [f"--{name}={value}" for name, value in arguments.items()]
        if not directory.exists():
            command.append("--bootstrap")
        self._processes[node] = process = NodeProcess(command, self._root / f"node{node}.log", BUILD)
        keep_niceness(process.pid)

    async def end(self, node: int, number: signal.Signals) -> int:
        """End a node with a signal and return its exit code. Raises: TimeoutError."""
        process = self._processes[node]
        process.send(number)
        return await process.wait(STOP_TIMEOUT_S)

    def send(self, node: int, number: signal.Signals) -> None:
        """Send a signal to a node without waiting."""
        self._processes[node].send(number)

    def fallen(self) -> dict[int, str]:
        """Return the nodes that are not running, with their last log lines."""
        return {node: process.last_words() for node, process in self._processes.items() if not process.runs}

    async def close(self) -> None:
        """Kill what runs; the files stay."""
        for process in self._processes.values():
            await process.kill()
        self._ports.release()

    async def statuses(self) -> list[dict[str, Any]]:
        """Return the statuses of the nodes that answer."""
        endpoints = [f"{LOOPBACK}:{port}" for port in self._clients.values()]
        answers = await asyncio.gather(*(try_status(endpoint, ssl=self.tls) for endpoint in endpoints))
        return [answer for answer in answers if answer is not None]

    async def settled(self, within_s: float) -> Leadership | None:
        """Wait until all nodes are healthy and follow one leader. Return None on a timeout."""

        async def look() -> Leadership | None:
            told = await self.statuses()
            found = {Leadership(status["leader"], tuple(status["ballot"])) for status in told}
            is_well = len(told) == len(self.nodes) and all(status["healthy"] for status in told)
            return found.pop() if is_well and len(found) == 1 and next(iter(found)).leader else None

        return await poll(look, deadline(within_s), _POLL_S)


def name_of(node: int) -> str:
    """Return the name of the host of a node."""
    return f"node{node}{DOMAIN}"
