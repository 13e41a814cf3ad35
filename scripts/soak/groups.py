"""All clients, spread over several processes as over many machines, and their combined history."""

from __future__ import annotations

import asyncio
import json
import sys
from asyncio.subprocess import PIPE, Process
from pathlib import Path

from paxoskv import connect
from paxoskv.proof.checker import HistoryWriter, Operation, read_history
from paxoskv.proof.verifier.recorder import Recorder
from scripts.soak.clients import Tally
from scripts.soak.niceness import keep_niceness
from scripts.soak.report import Report
from scripts.soak.tls_cluster import TlsCluster

GROUPS = 10
STOP_TIMEOUT_S = 120.0


class Groups:
    """The processes of the clients. happening: the latest fault, which is named when a client is not served."""

    def __init__(self, root: Path, cluster: TlsCluster, report: Report, timeout_s: float) -> None:
        self.happening = "nothing"
        self._root = root
        self._timeout_s = timeout_s
        self._cluster = cluster
        self._report = report
        self._processes: list[Process] = []
        self._listeners: list[asyncio.Task[None]] = []
        self._tallies: dict[int, Tally] = {}
        self._slowest_s = 0.0

    async def start(self, clients: int, seed: int) -> None:
        """Start the clients gradually."""
        for group in range(GROUPS):
            first, after = clients * group // GROUPS, clients * (group + 1) // GROUPS
            arguments = {
                "endpoints": ",".join(self._cluster.endpoints),
                "certs": self._cluster.certs,
                "history": self._history(group),
                "first": first,
                "count": after - first,
                "seed": seed,
                "timeout": self._timeout_s,
            }
            command = [f"--{name}={value}" for name, value in arguments.items()]
            process = await asyncio.create_subprocess_exec(
                sys.executable, "-m", "scripts.soak.clients", *command, stdin=PIPE, stdout=PIPE
            )
            keep_niceness(process.pid)
            self._processes.append(process)
            self._listeners.append(asyncio.create_task(self._listen(group, process)))

    def gather(self) -> None:
        """Make all clients reconnect at the same moment."""
        self._order(b"gather\n")

    async def leave(self) -> None:
        """Stop all clients."""
        self._order(b"leave\n")
        async with asyncio.timeout(STOP_TIMEOUT_S):
            await asyncio.gather(*self._listeners)
            for process in self._processes:
                if code := await process.wait():
                    self._report.complain(f"a group of clients ended with {code}")

    async def close(self) -> None:
        """Kill the remaining processes."""
        for process in self._processes:
            if process.returncode is None:
                process.kill()
                await process.wait()

    def summary(self) -> str:
        """Summarize the clients' progress, with the longest wait since the last call."""
        tallies, slowest_s, self._slowest_s = self._tallies.values(), self._slowest_s, 0.0
        connected, operations = sum(tally.connected for tally in tallies), sum(tally.operations for tally in tallies)
        return f"{connected} clients, {operations} operations, slowest {slowest_s:.1f} s"

    async def operations(self) -> list[Operation]:
        """Return the combined history, ending with a read of every key."""
        events = [
            {**event, "process": event["process"] * GROUPS + group}
            for group in range(GROUPS)
            for event in map(json.loads, self._history(group).read_text().splitlines())
        ]
        last = self._root / "last.jsonl"
        with last.open("w") as stream:
            await self._read(sorted({event["key"] for event in events}), HistoryWriter(stream))
        process = GROUPS * (1 + max(event["process"] for event in events))
        events += [{**json.loads(line), "process": process} for line in last.read_text().splitlines()]
        whole = self._root / "history.jsonl"
        with whole.open("w") as stream:
            stream.writelines(json.dumps(event) + "\n" for event in sorted(events, key=lambda event: event["time"]))
        return read_history(whole)

    async def _read(self, keys: list[str], history: HistoryWriter) -> None:
        recorder, process = Recorder(history), history.new_process()
        async with connect(self._cluster.endpoints, timeout_s=self._timeout_s, ssl=self._cluster.tls) as kv:
            for key in keys:
                await recorder.get(process, kv, key.encode())

    def _order(self, order: bytes) -> None:
        for process in self._processes:
            assert process.stdin is not None, "clients have a pipe for their orders"
            process.stdin.write(order)

    async def _listen(self, group: int, process: Process) -> None:
        assert process.stdout is not None, "clients have a pipe for what they tell"
        while line := await process.stdout.readline():
            before, tally = self._tallies.get(group), Tally(*json.loads(line))
            self._tallies[group] = tally
            self._slowest_s = max(self._slowest_s, tally.slowest_s)
            if unserved := tally.unserved - (before.unserved if before else 0):
                self._report.complain(
                    f"{unserved} clients were not served within {self._timeout_s:g} s, "
                    f"while or after: {self.happening}; the last was {tally.trouble}"
                )

    def _history(self, group: int) -> Path:
        return self._root / f"clients{group}.jsonl"
