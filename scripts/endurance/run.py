"""Conducts a run: it gives the workers their rounds, kills leaders, and collects the events for the judge."""

from __future__ import annotations

import math
import random
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from queue import SimpleQueue
from threading import Thread

import click
import msgspec

from paxoskv import sync
from scripts.cluster import NODES, PATIENCE_S, Cluster, wait_for
from scripts.endurance.events import Event
from scripts.endurance.judge import Ledger, Outage
from scripts.endurance.process import READY
from scripts.endurance.worker import WORKERS, Worker
from scripts.endurance.workloads import QUICK, idle_twins, neighbour


class Run:
    """One run on a new cluster. names: its workloads. session_s: how long that cluster keeps an idle session."""

    def __init__(self, nodes: Cluster, names: Collection[str], session_s: float, seed: int) -> None:
        self.ledgers: defaultdict[str, Ledger] = defaultdict(Ledger)
        self.outages: list[Outage] = []
        self._nodes, self._session_s, self._chance = nodes, session_s, random.Random(seed)
        self._busy, self._idle = list(names), list(idle_twins(names))
        self._quick = [name for name in names if name in QUICK]
        self._events: SimpleQueue[Event] = SimpleQueue()
        self._ready: list[bytes] = []
        self._processes: list[subprocess.Popen[bytes]] = []

    def faults(self, units: int, rounds: int) -> list[str]:
        """Do all the work, and return what went wrong. An exception does not end the run, but a stall does."""
        with ExitStack() as programs:
            try:
                self._processes = [programs.enter_context(self._process(place)) for place in range(WORKERS)]
                wait_for("the start of the workers", lambda: len(self._ready) == WORKERS)
                with self._neighbour():
                    self._work(units, rounds)
                self._end()
            except click.ClickException as error:
                self._collect()
                return [*self._faults_so_far(), f"The run ended early: {error.message}"]
        self._collect()
        missing = [f"{name}: {one}" for name, kept in self.ledgers.items() for one in kept.faults_at_end(self.outages)]
        if self._fewest() < units:
            missing.append(f"A recipe has done only {self._fewest():,} of {units:,} units.")
        return self._faults_so_far() + missing

    def _work(self, units: int, rounds: int) -> None:
        """Spread the rounds over the life of a session. Within a round, all workers go as fast as they can."""
        each = math.ceil(units / rounds / WORKERS)
        self._round(self._idle, 1)
        began_s = time.monotonic()
        for number in range(1, rounds + 1):
            self._round(self._busy, each, kills=number % 2 == 1)
            click.echo(
                f"round {number} of {rounds} after {time.monotonic() - began_s:.0f} s: {self._fewest():,} units of each"
                f" recipe, {len(self.outages)} killed leaders, {len(self._faults_so_far())} faults",
                err=True,
            )
            time.sleep(max(0, began_s + self._session_s * number / rounds - time.monotonic()))
        self._collect()
        if self._fewest() < units and not self._faults_so_far():  # Some units have failed in outages.
            self._round(self._busy, math.ceil((units - self._fewest()) / WORKERS))
        click.echo("waiting for the sessions of the idle clients to end", err=True)
        wait_for("the end of the idle sessions", self._have_sessions_ended, self._session_s + PATIENCE_S)
        # These last counts also show whether the store has kept those before them.
        self._round(self._busy + self._idle, 1)

    def _round(self, names: Collection[str], each: int, kills: bool = False) -> None:
        """Let each worker of some workloads do `each` units. 0 ends the workloads."""
        for name in names:
            self.ledgers[name].expect(WORKERS, time.monotonic())
        self._require_processes()
        for process in self._processes:
            click.echo(msgspec.json.encode(dict.fromkeys(names, each)), process.stdin)
        if kills:  # The moment follows one workload, because the quickest ones work for only a small part of a round.
            chosen = self.ledgers[self._chance.choice(self._quick)]
            moment = chosen.units + self._chance.randrange(each * WORKERS)
            self._wait(lambda: chosen.units >= moment or not chosen.busy)
            self._kill_leader()
        self._wait(lambda: not any(self.ledgers[name].busy for name in names))

    def _end(self) -> None:
        self._round(self._busy + self._idle, 0)
        for process in self._processes:
            assert process.stdin
            process.stdin.close()
        wait_for("the workers to exit with 0", lambda: all(process.poll() == 0 for process in self._processes))
        self._leader()  # No node may have died since the last kill.

    def _wait(self, is_over: Callable[[], bool]) -> None:
        while not is_over():
            time.sleep(0.02)
            self._collect()
            self._require_processes()
            if any(ledger.has_stalled(time.monotonic()) for ledger in self.ledgers.values()):
                raise click.ClickException("a workload has stalled; the stacks of all workers are above")

    def _require_processes(self) -> None:
        for place, process in enumerate(self._processes):
            if process.poll() is not None:
                raise click.ClickException(f"worker process {place} has ended with {process.returncode}")

    def _collect(self) -> None:
        while not self._events.empty():
            event = self._events.get()
            self.ledgers[event.workload].add(event)

    def _fewest(self) -> int:
        return min(self.ledgers[name].units for name in self._quick)

    def _faults_so_far(self) -> list[str]:
        now_s, ledgers = time.monotonic(), self.ledgers.items()
        return [f"{name}: {fault}" for name, ledger in ledgers for fault in ledger.faults_so_far(self.outages, now_s)]

    def _kill_leader(self) -> None:
        leader, began_s = self._leader(), time.monotonic()
        try:
            self._nodes.stop(leader)
            self._leader([node for node in NODES if node != leader])
            self._nodes.start(leader)
            self._leader()
        finally:
            self.outages.append(Outage(began_s, time.monotonic()))

    def _leader(self, among: Collection[int] = NODES) -> int:
        """Wait until these nodes agree that one of them leads, and return it."""

        def agreed() -> int | None:
            leader, *others = {(self._nodes.node_status(node) or {}).get("leader") for node in among}
            return leader if leader in among and not others else None

        return wait_for(f"a leader of the nodes {list(among)}", agreed)

    def _have_sessions_ended(self) -> bool:
        """Whether no more sessions are left than the busy clients and the neighbour have."""
        status = self._nodes.node_status(self._leader())
        return status is not None and status["sessions"] <= WORKERS + 1

    @contextmanager
    def _process(self, place: int) -> Iterator[subprocess.Popen[bytes]]:
        arguments = [self._nodes.endpoints, str(place), str(self._chance.getrandbits(32)), *self._busy]
        command = [sys.executable, "-m", "scripts.endurance.process", *arguments]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, process_group=0) as process:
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
            else:
                self._events.put(decoder.decode(line))

    @contextmanager
    def _neighbour(self) -> Iterator[None]:
        with sync.connect(self._nodes.endpoints) as kv:
            worker = Worker(kv, "neighbour", 0, self._events.put)
            self.ledgers[worker.name].expect(1, time.monotonic())
            thread = Thread(target=worker.run, args=(neighbour,), daemon=True)
            thread.start()
            try:
                yield
            finally:
                worker.orders.put(0)
                thread.join(PATIENCE_S)
