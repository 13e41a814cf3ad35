"""A program that dies with every recipe in the middle of its work, and its successor, which finishes that work."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from contextlib import AbstractContextManager, AsyncExitStack, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from unittest.mock import patch

import paxoskv
from tests.support import eventually

PATIENCE_S = 60.0
PASSWORD = "a long secret"
HOUR_S = 3_600
TTL_S = 5 * HOUR_S
PERIOD_S = 1_000 * HOUR_S
PARTS = ["north", "south"]
SOME_DAY = datetime(2100, 1, 1, tzinfo=UTC)


@dataclass
class Shop:
    color: str = "blue"
    seats: int = 1


def connect(endpoints: str, user: str = "root") -> paxoskv.Client:
    return paxoskv.connect(endpoints, user=user, password=PASSWORD, timeout_s=PATIENCE_S)


def clock_at(hour: int) -> AbstractContextManager[object]:
    """Set the clock to an hour of one fixed period. A recorded release would otherwise leave its period some day."""
    offset_s = 490 * PERIOD_S + hour * HOUR_S - time.monotonic()
    return patch("time.time", lambda: offset_s + time.monotonic())


async def succeed() -> None:
    """The work of a job."""


async def fail() -> None:
    raise ValueError("out of paper")


async def hold(kv: paxoskv.Store, stack: AsyncExitStack, tasks: asyncio.TaskGroup) -> None:
    """Hold one of everything, with waiters behind the locks and at the barrier."""
    async with paxoskv.Lock(kv, "lock"):
        await kv.incr("guarded")
    catalogue = paxoskv.RWLock(kv, "catalogue", ttl_s=TTL_S)
    for recipe in (
        paxoskv.Lock(kv, "lock", ttl_s=TTL_S),
        paxoskv.Semaphore(kv, "semaphore", 2, ttl_s=TTL_S),
        paxoskv.Election(kv, "election", value="first", ttl_s=TTL_S),
        paxoskv.Registration(kv, "service", "first", ttl_s=TTL_S),
        paxoskv.Cache(kv, "shop/"),
        catalogue.read(),
    ):
        await stack.enter_async_context(recipe)
    await (await stack.enter_async_context(paxoskv.Partitioner(kv, "parts", PARTS, ttl_s=TTL_S))).share()
    tasks.create_task(paxoskv.Lock(kv, "lock", ttl_s=TTL_S).acquire())
    tasks.create_task(catalogue.write().acquire())
    tasks.create_task(paxoskv.Barrier(kv, "barrier", 2, ttl_s=TTL_S).enter())

    async def all_wait() -> bool:
        return [(await kv.count(name)).keys for name in ("lock/", "catalogue/", "barrier/")] == [2, 2, 1]

    await eventually(all_wait, PATIENCE_S)
    await asyncio.gather(*(paxoskv.Barrier(kv, "passed", 2, ttl_s=TTL_S).enter() for _ in range(2)))


async def begin_work(kv: paxoskv.Store, stack: AsyncExitStack, tasks: asyncio.TaskGroup) -> None:
    """Leave an item of a queue and a job in each state, and some counts and settings."""
    queue = paxoskv.Queue(kv, "queue", ttl_s=TTL_S)
    await queue.put("finished")
    async with queue.claim():
        await succeed()
    for value in ("parked", "delayed", "claimed", "waiting"):
        await queue.put(value)
    for options in ({"max_attempts": 1}, {"retry_delay_s": TTL_S}):
        with suppress(ValueError):
            async with paxoskv.Queue(kv, "queue", ttl_s=TTL_S, **options).claim():
                await fail()
    await stack.enter_async_context(queue.claim())

    await paxoskv.PeriodicJob(kv, "done", PERIOD_S, ttl_s=TTL_S).run(succeed)
    with suppress(ValueError):
        await paxoskv.PeriodicJob(kv, "failed", PERIOD_S, ttl_s=TTL_S).run(fail)
    has_begun = asyncio.Event()

    async def hang() -> None:
        has_begun.set()
        await asyncio.Future()

    tasks.create_task(paxoskv.PeriodicJob(kv, "running", PERIOD_S, ttl_s=TTL_S).run(hang))
    await has_begun.wait()
    scheduler = paxoskv.Scheduler(kv)
    scheduler.job("scheduled", PERIOD_S, ttl_s=TTL_S)(succeed)
    async with kv.watch("scheduled/") as records, scheduler:
        await records.next()

    await paxoskv.Counter(kv, "counter").add(7)
    for cost in (1, 1, 3):
        await paxoskv.RateLimiter(kv, "rate", 10, PERIOD_S).hit("ann", cost=cost)
    await (await stack.enter_async_context(paxoskv.Settings(kv, "shop/", Shop))).update(seats=4)


async def begin_timed_work(kv: paxoskv.Store, stack: AsyncExitStack) -> None:
    """Leave an item with a key in each state, and items that wait for a time."""
    queue = paxoskv.Queue(kv, "timed", ttl_s=TTL_S)
    for key in ("parked", "claimed", "waiting"):
        await queue.put(key, key=key)
    with suppress(ValueError):
        async with paxoskv.Queue(kv, "timed", ttl_s=TTL_S, max_attempts=1).claim():
            await fail()
    await stack.enter_async_context(queue.claim())
    await queue.put("changed during its run", key="claimed")
    await queue.put("removed", key="removed")
    await queue.remove("removed")
    await queue.put("soon", key="soon", at=datetime.fromtimestamp(time.time() + HOUR_S / 2, UTC))
    await queue.put("some day", key="some day", at=SOME_DAY)
    await queue.put("each year", key="each year", cron="@yearly", timezone="Europe/Berlin")


async def begin_tasks(kv: paxoskv.Store) -> None:
    """Leave a paused queue with a call that waits."""
    tasks = paxoskv.Tasks(kv, "tasks")
    await tasks.put(tasks.task(succeed).call())
    await tasks.pause()


async def die_at_work(endpoints: str, folder: str) -> None:
    async with connect(endpoints, "ann") as kv, AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
        await begin_work(kv.scoped(folder), stack, tasks)
        await begin_timed_work(kv.scoped(folder), stack)
        if hasattr(paxoskv, "Tasks"):  # The previous release runs this file too.
            await begin_tasks(kv.scoped(folder))
        await hold(kv.scoped(folder), stack, tasks)
        os._exit(0)


async def take_over(kv: paxoskv.Store, leases: list[paxoskv.LeaseInfo]) -> None:
    """Check that the dead program still holds its lock, and end its own among `leases` as their owner."""
    lock = paxoskv.Lock(kv, "lock")
    tokens = [contender.token for contender in await lock.contenders()]
    assert not await lock.acquire(blocking=False)
    assert (await paxoskv.Election(kv, "election").leader()).value == b"first"
    own = {entry.lease async for entry in kv.scan()}
    for lease in leases:
        if lease.lease in own:
            assert await kv.keep_alive(lease.lease) == lease.ttl_s
            await kv.revoke(lease.lease)
    async with lock:
        assert lock.token > max(tokens)


async def finish_work(kv: paxoskv.Store, has_versions: bool) -> None:
    """Use every recipe again, once the leases of the dead program are gone. A rate limiter counts in versions."""
    for recipe in (
        paxoskv.Lock(kv, "lock"),
        paxoskv.Semaphore(kv, "semaphore", 1),
        paxoskv.Election(kv, "election"),
        paxoskv.RWLock(kv, "catalogue").write(),
    ):
        async with recipe:
            await kv.guarded(recipe.guard).incr("guarded")
    async with paxoskv.Registration(kv, "service", "second"), paxoskv.Partitioner(kv, "parts", PARTS) as parts:
        assert [entry.value for entry in await paxoskv.Registration.members(kv, "service")] == [b"second"]
        assert await parts.share() == PARTS
    barriers = [paxoskv.Barrier(kv, name, 2) for name in ("barrier", "passed") * 2]
    await asyncio.gather(*(barrier.enter() for barrier in barriers))
    await asyncio.gather(*(barrier.leave() for barrier in barriers))

    queue = paxoskv.Queue(kv, "queue")
    await queue.put("new")
    for expected in ((b"claimed", 2), (b"waiting", 1), (b"new", 1)):
        async with queue.claim() as item:
            assert (item.value, item.attempts) == expected
    assert ([item.value async for item in queue.parked()], await queue.size()) == ([b"parked"], 1)

    jobs = {name: paxoskv.PeriodicJob(kv, name, PERIOD_S) for name in ("done", "failed", "running")}
    assert "out of paper" in (await jobs["failed"].last_run()).error
    assert [name for name, job in jobs.items() if await job.run(succeed)] == ["failed", "running"]

    assert await paxoskv.Counter(kv, "counter").add() == 8
    assert (await paxoskv.RateLimiter(kv, "rate", 10, PERIOD_S).hit("ann")).left == (4 if has_versions else 6)
    async with paxoskv.Settings(kv, "shop/", Shop) as settings, paxoskv.Cache(kv, "shop/") as cache:
        assert await settings.update(color="red") == Shop("red", 4)
        assert (await cache.refreshed())["shop/color"].value == b"red"


async def finish_timed_work(kv: paxoskv.Store) -> None:
    """Run what `begin_timed_work` has left, an hour later and once the leases of the dead program are gone."""
    queue, values = paxoskv.Queue(kv, "timed"), []
    for _ in range(3):
        async with queue.claim() as item:
            values.append(item.value)
    assert sorted(values) == [b"changed during its run", b"soon", b"waiting"]
    assert await queue.size() == 0
    assert [(item.value, "out of paper" in item.error) async for item in queue.parked()] == [(b"parked", True)]
    scheduled = {key: schedule.due_s async for key, schedule in queue.scheduled()}
    assert (scheduled.keys(), scheduled["some day"]) == ({"each year", "some day"}, SOME_DAY.timestamp())


if __name__ == "__main__":
    with clock_at(hour=1):
        asyncio.run(die_at_work(*sys.argv[1:]))
