"""Coordination recipes, built on keys and leases.

    async with paxoskv.Lock(kv, "jobs") as lock:
        await kv.guarded(lock.guard).put("report", "...")  # refused by the store once the lock is lost

Waiters form a line in order of arrival. Each has a lease, so one that dies or is disconnected drops out. A holder can
never be certain that it still holds a lock, because it may pause for longer than its lease. Every holder therefore has
an increasing `token`, a `guard` that the store checks within a transaction (P27), a `lost` event and `is_lost`.

A recipe's name is a key prefix. Its keys are under `NAME/.KIND/`, relative to the view that it was given. No recipe
keeps a task, lease or watch after its block ends.

Where to start reading: `wait_queue` (waiting under a lease), `waiter_lookup` (including etcd's clients), `rivals`
(locks of other classes), `retry` (outages and timeouts), `acquisitions_by_caller` (sharing an object), `locks`,
`lock_listing`. The other recipes are
`election` with `election_retry`, `barrier` with `barrier_party`, `counter`, `cache` with `mirror`, `settings`,
`registration` with `registration_keeper`, `partitioner` with `partitioner_member`, `rate_limiter` with `clock_periods`,
`queue` with `free_items`, `queue_claims`, `queue_removal`, `queue_schedules`, `queue_records`, `queue_mover`,
`queue_sweep`, `clock_check`, `queue_items`, `queue_worker` and `queue_run`, and `periodic_job` with `job_schedules`,
`job_records`, `job_decisions` (what to do when), `job_attempt_runner` (outcomes), `work` (calling the user's function),
`timetable` (keeping schedules), `stoppable` (how they and a queue's worker stop) and `scheduler`.
"""

from __future__ import annotations

from paxoskv.client.recipes.barrier import Barrier
from paxoskv.client.recipes.cache import Cache
from paxoskv.client.recipes.counter import Counter
from paxoskv.client.recipes.election import Election
from paxoskv.client.recipes.locks import Contender, Lock, RWLock, Semaphore
from paxoskv.client.recipes.partitioner import Partitioner
from paxoskv.client.recipes.periodic_job import PeriodicJob
from paxoskv.client.recipes.queue import Claim, Queue
from paxoskv.client.recipes.queue_items import Item
from paxoskv.client.recipes.queue_schedules import Schedule
from paxoskv.client.recipes.rate_limiter import Hit, RateLimiter
from paxoskv.client.recipes.registration import Registration
from paxoskv.client.recipes.scheduler import Scheduler
from paxoskv.client.recipes.settings import Settings
from paxoskv.kv.job_runs import JobRun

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
