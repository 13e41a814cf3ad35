"""The troubled workloads of the recipes that are held like a lock."""

from __future__ import annotations

import time
from itertools import cycle
from typing import Any

from paxoskv import sync
from paxoskv.recipes.election_retry import AT_ONCE_S
from paxoskv.sync.recipes import Holding
from scripts.endurance.events import Held, Needed, Owed, Served, Worked
from scripts.endurance.mishaps import MAX_HOLD_S, increase
from scripts.endurance.worker import WORKERS, Worker

ELECTION = "scheduler"


def _hold(worker: Worker, holder: Holding[Any], places: int = 1, limit: int = 1, *, is_limited: bool = True) -> None:
    began_s = time.monotonic()
    increase(worker, holder.guard, "turns", is_alone=places == limit, is_limited=is_limited)
    ended_s = time.monotonic()
    holder.check()
    worker.report(Held(worker.name, began_s, ended_s, places, limit))


def _take_turn(worker: Worker, holder: Holding[Any], places: int = 1, limit: int = 1) -> None:
    with holder:
        _hold(worker, holder, places, limit)


def lock(worker: Worker) -> None:
    resize = sync.Lock(worker.kv, "resize", max_hold_s=MAX_HOLD_S)
    worker.repeat(lambda: _take_turn(worker, resize))


def rw_lock(worker: Worker) -> None:
    catalogue = sync.RWLock(worker.kv, "catalogue", max_hold_s=MAX_HOLD_S)
    turns = cycle([(catalogue.read(), 1), (catalogue.write(), WORKERS)])
    worker.repeat(lambda: _take_turn(worker, *next(turns), limit=WORKERS))


def semaphore(worker: Worker) -> None:
    downloads = sync.Semaphore(worker.kv, "downloads", limit=2, max_hold_s=MAX_HOLD_S)
    worker.repeat(lambda: _take_turn(worker, downloads, limit=2))


def election(worker: Worker) -> None:
    """A unit is a term that ends by itself. The observer must learn of every term."""
    candidate = sync.Election(worker.kv, ELECTION, value=f"host{worker.place}:80")

    def govern() -> None:
        worker.report(Owed(worker.name, f"term {candidate.token}", is_observed=True))
        _hold(worker, candidate, is_limited=False)
        time.sleep(AT_ONCE_S)  # `lead` warns of a shorter term.

    worker.repeat(lambda: candidate.lead(govern))


def periodic_job(worker: Worker) -> None:
    """A unit is a call of `run`. Once that returns, somebody must have done the period's work to its end."""
    job = sync.PeriodicJob(worker.kv, "report", period_s=1)

    def run() -> None:
        asked, done = job.due.isoformat(), []

        def write_report() -> None:
            _hold(worker, job, is_limited=False)
            done.append(job.due.isoformat())
            worker.report(Worked(worker.name, done[-1], time.monotonic()))

        if job.run(write_report):
            worker.report(Served(worker.name, done[-1]))
        if job.due.isoformat() == asked:
            worker.report(Needed(worker.name, asked, 0, time.monotonic()))

    worker.repeat(run)
