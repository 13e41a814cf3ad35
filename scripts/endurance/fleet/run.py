"""The run in which an operator follows the manual's procedures beside a fleet of clients."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

import click

from scripts.cluster import wait_for
from scripts.endurance.events import Held, Kept, Put, Raised
from scripts.endurance.fleet import clients, judge
from scripts.endurance.fleet.deployment import Deployment
from scripts.endurance.fleet.procedures import INTERRUPTING, PROCEDURES
from scripts.endurance.run import Run
from scripts.endurance.worker import DEFAULT_TTL_S

PROCESSES_MAX = 10


class _Step(NamedTuple):
    """A procedure, until the fleet has worked again. load: the machine's load average for each core, at the end."""

    name: str
    began_s: float
    ended_s: float
    load: float


class FleetRun(Run):
    """Follows one procedure after another. size: the number of clients."""

    def __init__(self, site: Deployment, procedures: Sequence[str], size: int) -> None:
        super().__init__()
        self._site, self._procedures, self._size = site, procedures, size
        self._ledger = self.ledgers[clients.WORKLOAD]
        self._steps: list[_Step] = []

    def faults(self) -> list[str]:
        if faults := super().faults():
            click.echo(self._site.logs(), err=True)
        return faults

    def table(self) -> Iterator[str]:
        yield f"{'procedure':<24}{'duration':>10}{'longest pause':>15}{'exceptions':>12}{'load per core':>16}"
        for name, began_s, ended_s, load in self._steps:
            pause_s = judge.longest_pause_s(self._ledger, began_s, ended_s)
            errors = sum(began_s < one.ended_s <= ended_s for part in self.ledgers.values() for one in part.of(Raised))
            yield f"{name:<24}{ended_s - began_s:>8.0f} s{pause_s:>13.1f} s{errors:>12,}{load:>16.1f}"

    def summary(self) -> str:
        kept, terms, puts = (len(self._ledger.of(kind)) for kind in (Kept, Held, Put))
        return f"Locks kept: {kept} of {self._size}. Terms: {terms:,}. Puts: {puts:,}."

    def _work(self) -> None:
        processes = min(self._size, PROCESSES_MAX)
        for place in range(processes):
            self._start_host(place, processes)
        self._await_work("its start")
        for name in self._procedures:
            click.echo(f"{time.strftime('%X')} {name}, after {len(self._faults_so_far())} faults", err=True)
            self._follow(name)
        time.sleep(DEFAULT_TTL_S)  # A lock that is no longer renewed would still be there.
        self._site.await_health()
        self._dismiss()

    def _start_host(self, place: int, processes: int) -> None:
        """Start a process, and wait for its clients. The start is not on trial, so it must cause no rush."""
        self._start(place, clients.__name__, [str(place), str(processes), str(self._size)], self._site.install_host())
        share = set(range(place, self._size, processes))
        self._await(f"the clients of process {place}", lambda: share <= {one.client for one in self._ledger.of(Put)})

    def _follow(self, name: str) -> None:
        began_s = time.monotonic()
        PROCEDURES[name](self._site)
        self._await_work(f"the procedure '{name}'")
        self._steps.append(_Step(name, began_s, time.monotonic(), os.getloadavg()[0] / (os.cpu_count() or 1)))
        if PROCEDURES[name] in INTERRUPTING:
            self.outages.append(judge.interruption(began_s, time.monotonic()))

    def _await_work(self, after: str) -> None:
        works = partial(judge.works_since, self._ledger, self._size, time.monotonic())
        self._await(f"a term, and a put and an event of every client, after {after}", works)

    def _await(self, what: str, condition: Callable[[], bool]) -> None:
        def holds() -> bool:
            self._collect()
            self._require_processes()
            return condition()

        wait_for(what, holds)

    def _faults_so_far(self) -> list[str]:
        return [*super()._faults_so_far(), *judge.faults_so_far(self._ledger)]

    def _faults_at_end(self) -> Iterator[str]:
        return judge.faults_at_end(self._ledger, self._size)
