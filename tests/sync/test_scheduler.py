"""APScheduler runs on one replica at a time, through the start and stop functions of an election."""

from __future__ import annotations

import asyncio
import queue
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

import paxoskv
from paxoskv import sync

base = pytest.importorskip("apscheduler.schedulers.base")

PATIENCE_S = 60


def test_a_background_scheduler_follows_the_leadership(node, kv):
    from apscheduler.schedulers.background import BackgroundScheduler

    ticks, paused = queue.SimpleQueue(), threading.Semaphore(0)
    schedulers = [BackgroundScheduler(timezone="UTC") for _ in range(3)]
    clients = [sync.connect(node.endpoint, timeout_s=60).open() for _ in schedulers]

    def next_leader(before):
        while (number := ticks.get(timeout=PATIENCE_S)) in before:
            pass
        return number

    def running():
        return [number for number, one in enumerate(schedulers) if one.state == base.STATE_RUNNING]

    with ThreadPoolExecutor(3) as threads:
        try:
            for number, (scheduler, client) in enumerate(zip(schedulers, clients, strict=True)):
                scheduler.add_job(ticks.put, "interval", [number], seconds=0.02, misfire_grace_time=None)
                scheduler.add_listener(lambda _: paused.release(), base.EVENT_SCHEDULER_PAUSED)
                scheduler.start(paused=True)
                threads.submit(sync.Election(client, "name").lead, scheduler.resume, scheduler.pause)
            leaders = [next_leader([])]
            while len(sync.Election(kv, "name").contenders()) < 3:
                ticks.get(timeout=PATIENCE_S)
            for depose in (
                lambda: kv.delete(sync.Election(kv, "name").leader().key),
                lambda: clients[leaders[1]].close(),
            ):
                assert running() == leaders[-1:]
                depose()
                assert paused.acquire(timeout=PATIENCE_S)
                leaders.append(next_leader(leaders))
            assert running() == leaders[-1:]
        finally:
            for client in clients:
                client.close()
    assert running() == []
    for scheduler in schedulers:
        scheduler.shutdown()


async def test_an_asyncio_scheduler_stops_before_the_next_one_starts(node):
    from apscheduler.schedulers.asyncio import AsyncIOScheduler

    ticks, schedulers, tasks = asyncio.Queue(), [AsyncIOScheduler(timezone="UTC") for _ in range(2)], []

    async def tick(number):
        ticks.put_nowait((number, [one.state for one in schedulers].count(base.STATE_RUNNING)))

    async with paxoskv.connect(node.endpoint, timeout_s=60) as kv, asyncio.timeout(PATIENCE_S):
        for number, scheduler in enumerate(schedulers):
            scheduler.add_job(partial(tick, number), "interval", seconds=0.02, misfire_grace_time=None)
            scheduler.start(paused=True)
            tasks.append(asyncio.create_task(paxoskv.Election(kv, "name").lead(scheduler.resume, scheduler.pause)))
        first, count = await ticks.get()
        assert count == 1
        tasks[first].cancel()
        while (seen := await ticks.get())[0] == first:
            pass
        assert seen == (1 - first, 1)
        tasks[1 - first].cancel()
        await asyncio.wait(tasks)
    assert [one.state for one in schedulers] == [base.STATE_PAUSED] * 2
    for scheduler in schedulers:
        scheduler.shutdown()
