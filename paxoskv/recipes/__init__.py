"""Coordination recipes, built on keys and leases.

    async with paxoskv.Lock(kv, "jobs") as lock:
        await kv.guarded(lock.guard).put("report", "...")  # refused by the store once the lock is lost

Waiters form a line in order of arrival. Each has a lease, so one that dies or is disconnected drops out. A holder can
never be certain that it still holds a lock, because it may pause for longer than its lease. Every holder therefore has
an increasing `token`, a `guard` that the store checks within a transaction (P27), a `lost` event and `is_lost`.

A recipe's name is a key prefix. Its keys are under `NAME/.KIND/`, relative to the view that it was given. No recipe
keeps a task, lease or watch after its block ends.

Where to start reading: `base` (what recipes share), then `locks` with `lock_listing`. The other recipes are `election`
with `election_retry`, `barrier` with `barrier_party`, `counter`, `cache`, `settings`, `registration` with
`registration_keeper`, `partitioner` with `partitioner_member`, `rate_limiter`, `jobs` and `queue`.
"""

from __future__ import annotations

from paxoskv.kv.recipe_keys.job_runs import JobRun
from paxoskv.recipes.barrier import Barrier
from paxoskv.recipes.cache import Cache
from paxoskv.recipes.counter import Counter
from paxoskv.recipes.election import Election
from paxoskv.recipes.jobs.periodic_job import PeriodicJob
from paxoskv.recipes.jobs.scheduler import Scheduler
from paxoskv.recipes.locks import Contender, Lock, RWLock, Semaphore
from paxoskv.recipes.partitioner import Partitioner
from paxoskv.recipes.queue.items import Item
from paxoskv.recipes.queue.queue import Claim, Queue
from paxoskv.recipes.queue.schedules import Schedule
from paxoskv.recipes.rate_limiter import Hit, RateLimiter
from paxoskv.recipes.registration import Registration
from paxoskv.recipes.settings import Settings

__all__ = [
    "Barrier",
    "Cache",
    "Claim",
    "Contender",
    "Counter",
    "Election",
    "Hit",
    "Item",
    "JobRun",
    "Lock",
    "Partitioner",
    "PeriodicJob",
    "Queue",
    "RWLock",
    "RateLimiter",
    "Registration",
    "Schedule",
    "Scheduler",
    "Semaphore",
    "Settings",
]
