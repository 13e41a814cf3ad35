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
`registration_keeper`, `partitioner` with `partitioner_member`, `rate_limiter`, `jobs`, `queue` and `tasks`.
"""

from __future__ import annotations

lazy from paxoskv.kv.recipe_keys.job_runs import JobRun
lazy from paxoskv.recipes.barrier import Barrier
lazy from paxoskv.recipes.cache import Cache
lazy from paxoskv.recipes.counter import Counter
lazy from paxoskv.recipes.election import Election
lazy from paxoskv.recipes.jobs.periodic_job import PeriodicJob
lazy from paxoskv.recipes.jobs.scheduler import Scheduler
lazy from paxoskv.recipes.locks import Contender, Lock, RWLock, Semaphore
lazy from paxoskv.recipes.partitioner import Partitioner
lazy from paxoskv.recipes.queue.items import Item
lazy from paxoskv.recipes.queue.queue import Claim, Queue
lazy from paxoskv.recipes.queue.schedules import Schedule
lazy from paxoskv.recipes.rate_limiter import Hit, RateLimiter
lazy from paxoskv.recipes.registration import Registration
lazy from paxoskv.recipes.settings import Settings
lazy from paxoskv.recipes.tasks.task import Task
lazy from paxoskv.recipes.tasks.tasks import Tasks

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
    "Task",
    "Tasks",
]
