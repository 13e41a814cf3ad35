"""The run in which every recipe does many units of good work, while leaders are killed and sessions end."""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from threading import Thread

import click

from paxoskv import sync
from scripts.cluster import PATIENCE_S, Cluster, wait_for
from scripts.endurance.recipe_run import RecipeRun
from scripts.endurance.worker import WORKERS, Worker
from scripts.endurance.workloads import QUICK, idle_twins, neighbour


class LongRun(RecipeRun):
    """session_s: how long the cluster keeps an idle session. units: of each quick workload, in all rounds together."""

    def __init__(
        self, nodes: Cluster, names: Collection[str], seed: int, *, session_s: float, units: int, rounds: int
    ) -> None:
        super().__init__(nodes, names, seed)
        self._session_s, self._units, self._rounds = session_s, units, rounds
        self._idle = list(idle_twins(names))
        self._quick = [name for name in names if name in QUICK]

    def summary(self) -> str:
        outages_s = sum(outage.ended_s - outage.began_s for outage in self.outages)
        return f"Killed leaders: {len(self.outages)}. A node was missing for {outages_s:.0f} s in all."

    def _work(self) -> None:
        self._start_workers()
        with self._neighbour():
            self._do_rounds(self._units, self._rounds)
        self._end(self._names + self._idle)

    def _faults_at_end(self) -> Iterator[str]:
        yield from super()._faults_at_end()
        if self._fewest() < self._units:
            yield f"A recipe has done only {self._fewest():,} of {self._units:,} units."

    def _do_rounds(self, units: int, rounds: int) -> None:
        """Spread the rounds over the life of a session. Within a round, all workers go as fast as they can."""
        each = math.ceil(units / rounds / WORKERS)
        self._round(self._idle, 1)
        began_s = time.monotonic()
        for number in range(1, rounds + 1):
            self._order(self._names, each)
            if number % 2:
                self._kill_leader_within(each * WORKERS)
            self._await_rest(self._names)
            click.echo(
                f"round {number} of {rounds} after {time.monotonic() - began_s:.0f} s: {self._fewest():,} units of each"
                f" recipe, {len(self.outages)} killed leaders, {len(self._faults_so_far())} faults",
                err=True,
            )
            time.sleep(max(0, began_s + self._session_s * number / rounds - time.monotonic()))
        self._collect()
        if self._fewest() < units and not self._faults_so_far():  # Some units have failed in outages.
            self._round(self._names, math.ceil((units - self._fewest()) / WORKERS))
        click.echo("waiting for the sessions of the idle clients to end", err=True)
        wait_for("the end of the idle sessions", self._have_sessions_ended, self._session_s + PATIENCE_S)
        # These last counts also show whether the store has kept those before them.
        self._round(self._names + self._idle, 1)

    def _kill_leader_within(self, units: int) -> None:
        """The moment follows one workload, because the quickest ones work for only a small part of a round."""
        chosen = self.ledgers[self._chance.choice(self._quick)]
        moment = chosen.units + self._chance.randrange(units)
        self._wait(lambda: chosen.units >= moment or not chosen.busy)
        self._kill_leader()

    def _fewest(self) -> int:
        return min(self.ledgers[name].units for name in self._quick)

    def _have_sessions_ended(self) -> bool:
        """Whether no more sessions are left than the busy clients and the neighbour have."""
        status = self._nodes.node_status(self._leader())
        return status is not None and status["sessions"] <= WORKERS + 1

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
