"""Conducts a run: it starts the worker processes, and collects their events for the judge."""

from __future__ import annotations

import subprocess
import sys
import time
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from queue import SimpleQueue
from threading import Thread

import click
import msgspec

from scripts.cluster import wait_for
from scripts.endurance.events import Event
from scripts.endurance.judge import Ledger, Outage
from scripts.endurance.process import READY


class Run(ABC):
    """One run on a new cluster."""

    def __init__(self) -> None:
        self.ledgers: defaultdict[str, Ledger] = defaultdict(Ledger)
        self.outages: list[Outage] = []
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
    def table(self) -> Iterator[str]:
        """Yield the lines of a table of the results."""

    @abstractmethod
    def summary(self) -> str:
        """Return a line that says what the workers have had to endure."""

    @abstractmethod
    def _work(self) -> None:
        """Start the workers, let them work, and end them. Raises: ClickException."""

    def _start(self, place: int, module: str, arguments: Sequence[str], environment: Mapping[str, str] | None) -> None:
        command = [sys.executable, "-m", module, *arguments]
        self._processes[place] = self._programs.enter_context(self._process(command, environment))

    def _dismiss(self) -> None:
        for process in self._processes.values():
            assert process.stdin
            process.stdin.close()
        wait_for("the workers to exit with 0", lambda: all(one.poll() == 0 for one in self._processes.values()))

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

    @contextmanager
    def _process(
        self, command: Sequence[str], environment: Mapping[str, str] | None
    ) -> Iterator[subprocess.Popen[bytes]]:
        # Linux may divide processor time among sessions. In ours, all workers together would get the share of one node.
        with subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment, start_new_session=True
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
