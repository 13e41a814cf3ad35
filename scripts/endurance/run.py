"""Conducts a run: it gives the workers their rounds, kills leaders, and collects the events for the judge."""

from __future__ import annotations

import random
import subprocess
import sys
import time
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from queue import SimpleQueue
from threading import Thread

import click
import msgspec

from scripts.cluster import NODES, Cluster, wait_for
from scripts.endurance.events import Event
from scripts.endurance.judge import Ledger, Outage
from scripts.endurance.process import READY
from scripts.endurance.worker import WORKERS


class Run(ABC):
    """One run on a new cluster. names: its workloads."""

    def __init__(self, nodes: Cluster, names: Collection[str], seed: int) -> None:
        self.ledgers: defaultdict[str, Ledger] = defaultdict(Ledger)
        self.outages: list[Outage] = []
        self._nodes, self._names, self._chance = nodes, list(names), random.Random(seed)
        self._environment: dict[str, str] | None = None
        self._events: SimpleQueue[Event] = SimpleQueue()
        self._ready: list[bytes] = []
        self._programs = ExitStack()
        self._processes: dict[int, subprocess.Popen[bytes]] = {}

    def faults(self) -> list[str]:
        """Do all the work, and return what went wrong. An exception does not end the run, but a stall does."""
        with self._programs:
            try:
                self._work()
            except click.ClickException as error:
                self._collect()
                return [*self._faults_so_far(), f"The run ended early: {error.message}"]
        self._collect()
        return [*self._faults_so_far(), *self._faults_at_end()]

    @abstractmethod
    def summary(self) -> str:
        """Return a line that says what the workers have had to endure."""

    @abstractmethod
    def _work(self) -> None:
        """Start the workers, give them their rounds, and end them. Raises: ClickException."""

    def _start_workers(self) -> None:
        """Start a process for each place that has none."""
        self._ready.clear()
        places = [place for place in range(WORKERS) if place not in self._processes]
        for place in places:
            self._processes[place] = self._programs.enter_context(self._process(place))

        def are_ready() -> bool:
            self._require_processes()
            return len(self._ready) == len(places)

        wait_for("the start of the workers", are_ready)

    def _round(self, names: Collection[str], each: int) -> None:
        """Let each worker of some workloads do `each` units. 0 ends the workloads."""
        self._order(names, each)
        self._await_rest(names)

    def _order(self, names: Collection[str], each: int) -> None:
        for name in names:
            self.ledgers[name].expect(WORKERS, time.monotonic())
        self._require_processes()
        for process in self._processes.values():
            click.echo(msgspec.json.encode(dict.fromkeys(names, each)), process.stdin)

    def _await_rest(self, names: Collection[str]) -> None:
        self._wait(lambda: not any(self.ledgers[name].busy for name in names))

    def _end(self, names: Collection[str]) -> None:
        self._round(names, 0)
        for process in self._processes.values():
            assert process.stdin
            process.stdin.close()
        wait_for("the workers to exit with 0", lambda: all(one.poll() == 0 for one in self._processes.values()))
        self._leader()  # No node may have died since the last kill.

    def _wait(self, is_over: Callable[[], bool]) -> None:
        while not is_over():
            time.sleep(0.02)
            self._collect()
            self._require_processes()
            if any(ledger.has_stalled(time.monotonic()) for ledger in self.ledgers.values()):
                raise click.ClickException("a workload has stalled; the stacks of all workers are above")

    def _require_processes(self) -> None:
        for place, process in self._processes.items():
            if process.poll() is not None:
                raise click.ClickException(f"worker process {place} has ended with {process.returncode}")

    def _collect(self) -> None:
        while not self._events.empty():
            event = self._events.get()
            self.ledgers[event.workload].add(event)

    def _faults_at_end(self) -> Iterator[str]:
        for name, ledger in self.ledgers.items():
            yield from (f"{name}: {fault}" for fault in ledger.faults_at_end(self.outages))

    def _faults_so_far(self) -> list[str]:
        now_s, ledgers = time.monotonic(), self.ledgers.items()
        return [f"{name}: {fault}" for name, ledger in ledgers for fault in ledger.faults_so_far(self.outages, now_s)]

    def _kill_leader(self, expected: tuple[str, ...] = ()) -> None:
        leader, began_s = self._leader(), time.monotonic()
        try:
            self._nodes.stop(leader)
            self._leader([node for node in NODES if node != leader])
            self._nodes.start(leader)
            self._leader()
        finally:
            self.outages.append(Outage(began_s, time.monotonic(), expected))

    def _leader(self, among: Collection[int] = NODES) -> int:
        """Wait until these nodes agree that one of them leads, and return it."""

        def agreed() -> int | None:
            leader, *others = {(self._nodes.node_status(node) or {}).get("leader") for node in among}
            return leader if leader in among and not others else None

        return wait_for(f"a leader of the nodes {list(among)}", agreed)

    @contextmanager
    def _process(self, place: int) -> Iterator[subprocess.Popen[bytes]]:
        arguments = [self._nodes.endpoints, str(place), str(self._chance.getrandbits(32)), *self._names]
        command = [sys.executable, "-m", "scripts.endurance.process", *arguments]
        with subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=self._environment, process_group=0
        ) as process:
            reader = Thread(target=self._read, args=(process.stdout,))
            reader.start()
            try:
                yield process
            finally:
                process.terminate()
                reader.join()

    def _read(self, lines: Iterable[bytes]) -> None:
        decoder = msgspec.json.Decoder(Event)
        for line in lines:
            if line == READY:
                self._ready.append(line)
            elif line.endswith(b"\n"):  # A kill may cut the last line short.
                self._events.put(decoder.decode(line))
