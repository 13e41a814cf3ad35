"""Workloads whose work fails or hangs, whose processes are killed, and whose cluster or role goes away.

Their workers also work between rounds, so that each trouble finds them busy. They keep their objects open throughout.
"""

from __future__ import annotations

import random
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial

from paxoskv import ops, sync
from scripts.endurance import troubled_groups, troubled_locks
from scripts.endurance.events import Counted, Done, Owed, Served
from scripts.endurance.mishaps import WORK_S, work
from scripts.endurance.worker import RETRY_S, WORKERS, BadWork, Worker
from scripts.endurance.workloads import Config

BAD_ITEMS = 4 * WORKERS
"""So many that some are always due. Each worker has one in work, and about one more that waits out its delay."""
MAX_ATTEMPTS = 2
PERIOD_S = 2
EMPTY_S = 2.0
"""How long a worker waits for an item before it checks whether the queue is empty."""

PRICES = "prices/"
OFFERS = 100

_FINISHED = "finished/"


class RanAgain(Exception):
    """A job has run twice in one period. It may do that if its first run could not be recorded."""


def delayed_items(worker: Worker) -> None:
    """A unit is a good item that gets past the bad ones at the head of the queue. Those fail until the run ends."""
    hooks = sync.Queue(worker.kv, "hooks", retry_delay_s=WORK_S)

    def put(kind: str) -> None:
        hooks.put(piece := f"{kind} {uuid.uuid4().hex}")
        worker.report(Owed(worker.name, piece, is_observed=True))

    def try_next(may_fail: bool) -> bool:
        claim = hooks.claim(timeout_s=EMPTY_S)
        with suppress(BadWork, TimeoutError), claim as item:
            if may_fail and item.value.startswith(b"bad"):
                if item.attempts == 1:  # Each new bad item sends a worker back to the head, so the start is slow.
                    worker.report(Done(worker.name, time.monotonic(), units=0))
                time.sleep(WORK_S)
                raise BadWork
            work(worker)
            claim.finish([ops.incr(_FINISHED + item.value.decode())])
            return True
        return False

    def deliver() -> None:
        if hooks.size() < BAD_ITEMS + WORKERS:
            put("good")
        while not try_next(may_fail=True):
            if not worker.orders.empty():  # This unit began between two rounds, so it would not count anyway.
                return

    while worker.kv.incr("bad items").value <= BAD_ITEMS:  # The successor of a killed worker adds none.
        put("bad")
    worker.repeat(deliver)
    while hooks.size():
        try_next(may_fail=False)


def tasks(worker: Worker) -> None:
    """A unit puts a call, and runs the ready ones, which any worker may have put."""
    calls = sync.Tasks(worker.kv, "calls", retry_delay_s=WORK_S)

    @calls.task
    def deliver(piece: str) -> None:
        work(worker)
        calls.current_item().then.append(ops.incr(_FINISHED + piece))

    def run_ready() -> None:
        with suppress(BadWork):
            calls.run_ready()

    def unit() -> None:
        calls.put(deliver.call(piece := uuid.uuid4().hex))
        worker.report(Owed(worker.name, piece, is_observed=True))
        run_ready()

    worker.repeat(unit)
    while calls.size():
        run_ready()
        time.sleep(RETRY_S)


def finished_items(kv: sync.Store, name: str) -> Iterator[Served]:
    """Yield the items that a workload has finished. The store counts them, because a killed worker cannot report."""
    for entry in kv.scoped(f"{name}/{_FINISHED}").scan(""):
        yield from int(entry.value) * [Served(name, entry.key.decode())]


def parked_items(worker: Worker) -> None:
    mail = sync.Queue(worker.kv, f"mail-{worker.place}", max_attempts=MAX_ATTEMPTS)

    def park() -> None:
        mail.put(piece := uuid.uuid4().bytes)
        while mail.size():
            # If a worker was killed in an item's last attempt, the next claim parks that item and goes on waiting.
            with suppress(BadWork, TimeoutError), mail.claim(timeout_s=EMPTY_S):
                time.sleep(WORK_S)
                raise BadWork
        parked = mail.parked()
        attempts = [item.attempts for item in parked if item.value == piece]
        # The starts of killed workers count too, although the first two use up no attempt.
        is_expected = len(attempts) == 1 and MAX_ATTEMPTS <= attempts[0] <= MAX_ATTEMPTS + 2
        assert is_expected, f"an item that always fails is parked with the attempts {attempts}"
        for item in parked:
            mail.discard(item.number)

    worker.repeat(park)


def scheduler(worker: Worker) -> None:
    """In a unit, three jobs run: a shared one that succeeds, a shared one that fails, and one of this process alone."""
    jobs, has_run_here = sync.Scheduler(worker.kv), threading.Event()

    def bills() -> None:
        work(worker)
        with worker.attempt():
            if count_run("bills") > 1:
                raise RanAgain

    def broken() -> None:
        with worker.attempt():
            attempts = count_run("broken")
            assert attempts <= MAX_ATTEMPTS, f"a job has had {attempts} attempts in one period"
        raise BadWork

    def count_run(name: str) -> int:
        return worker.kv.incr(f"runs/{name}/{jobs[name].due.isoformat()}").value

    def periods(name: str) -> int:
        return worker.kv.count(f"runs/{name}/").key_count

    def await_runs() -> None:
        has_run_here.clear()
        before = {name: periods(name) for name in ("bills", "broken")}
        has_run_here.wait()
        while any(periods(name) == count for name, count in before.items()):
            time.sleep(RETRY_S)

    job = partial(jobs.job, period_s=PERIOD_S, max_attempts=MAX_ATTEMPTS, retry_delay_s=RETRY_S)
    job("bills")(bills)
    job("broken")(broken)
    job(f"host-{worker.place}")(has_run_here.set)
    with jobs:
        worker.repeat(await_runs)


def counter(worker: Worker) -> None:
    visits = sync.Counter(worker.kv, "visits")
    worker.repeat(lambda: worker.report(Counted(worker.name, "visits", visits.add())))


def rate_limiter(worker: Worker) -> None:
    """A unit is a hit that is allowed. Every few seconds there is a new user, whose hits all fall into one period."""
    limit = 2 * WORKERS
    logins = sync.RateLimiter(worker.kv, "logins", limit=limit, period_s=24 * 3600)

    def log_in() -> None:
        while not (hit := logins.hit(user := f"user-{time.time() // PERIOD_S:.0f}")):
            time.sleep(RETRY_S)
        worker.report(Counted(worker.name, user, limit - hit.left))

    worker.repeat(log_in)


def cache(worker: Worker) -> None:
    def change() -> None:
        # A copy that has missed the deletion of an offer stays wrong, because no key is used again.
        worker.kv.put(f"{PRICES}offers/{uuid.uuid4().hex}", "")
        if len(offers := [key for key in prices if b"/offers/" in key]) > OFFERS:
            worker.kv.delete(random.choice(offers))
        written = worker.kv.incr("prices/tea").value
        assert int(prices.refreshed()["prices/tea"].value) >= written, "a refreshed cache lacks a write"

    with sync.Cache(worker.kv, PRICES) as prices:
        worker.repeat(change)


def settings_prefix(place: int) -> str:
    return f"web-{place}/"


def settings(worker: Worker) -> None:
    def change() -> None:
        config.update(workers=(number := config.current.workers + 1))
        found = config.refreshed()
        assert found.workers == number, f"the settings are {found} after update {number}"

    with sync.Settings(worker.kv, settings_prefix(worker.place), Config) as config:
        worker.repeat(change)


HOLDERS: dict[str, Callable[[Worker], None]] = {
    "troubled Lock": troubled_locks.lock,
    "troubled RWLock": troubled_locks.rw_lock,
    "troubled Semaphore": troubled_locks.semaphore,
    "troubled Election": troubled_locks.election,
    "troubled PeriodicJob": troubled_locks.periodic_job,
    "troubled Barrier": troubled_groups.barrier,
    "troubled Registration": troubled_groups.registration,
    "troubled Partitioner": troubled_groups.partitioner,
    "troubled Queue": delayed_items,
    "troubled Tasks": tasks,
    "troubled Scheduler": scheduler,
}
"""The workloads that call `work`. For each, that work raises once, hangs once, and is killed once."""
BAD_WORK = HOLDERS | {
    "troubled Queue.parked": parked_items,
    "troubled Counter": counter,
    "troubled RateLimiter": rate_limiter,
    "troubled Cache": cache,
    "troubled Settings": settings,
}
