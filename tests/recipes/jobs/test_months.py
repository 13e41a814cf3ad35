"""Real schedulers keep a job for months, through every ending, kills, outages and changed schedules.

The wall clock skips the idle hours. Each period is done once, repeated only for a recorded reason, or reported.
A healthy job raises no alarm, however it is run.
"""

from __future__ import annotations

import asyncio
import logging
import sys
from collections import Counter
from dataclasses import dataclass
from random import Random

import msgspec
import pytest

from paxoskv import aio
from paxoskv.client.admin.jobs import change_job
from paxoskv.kv.recipe_keys.job_reports import StoredJob
from paxoskv.kv.recipe_keys.jobs import parse_record
from paxoskv.recipes.base import clock_periods
from paxoskv.recipes.base.schedules import to_schedule
from paxoskv.recipes.jobs import timetable
from tests import virtual_time

ZONE = "Europe/Berlin"
CRONS = ["30 2 * * *", "0 14 * * *", "0 5 * * 1,4"]
GOOD = ["return", "exit 0", "slow", "lose the lock"]
BAD = ["raise", "exit 3", "cancel", "hang", "die", "outage"]
SETTLE_S = 100


@dataclass
class Try:
    ending: str
    started_s: float


async def states(kv, now_s):
    values = {entry.key: entry.value async for entry in kv.scan("name/.job.done/")}
    return [report.state for report in StoredJob(b"name", values, None).reports(now_s)]


class World:
    """Replicas, and what a person expects of them. is_owed: a time has passed, and no replica has dealt with it."""

    def __init__(self, node, kv, seed):
        self.node = node
        self.kv = kv
        self.random = Random(seed)
        self.skipped_s = 0.0
        self.cron = CRONS[0]
        self.replicas = {}
        self.tries = []
        self.problems = []
        self.seen = Counter()
        self.is_owed = False
        self.is_working = False
        self.faults = []

    def now_s(self):
        return virtual_time.EPOCH_S + virtual_time.NOW.now_s + self.skipped_s

    async def record(self):
        return parse_record((await self.kv.get("name/.job.done/job")).value)

    async def start(self):
        kv = await aio.connect(self.node.endpoint, wait=False).open()
        scheduler = self.replicas[kv] = aio.Scheduler(kv)
        loop = asyncio.get_running_loop()

        @scheduler.job("name", cron=self.cron, timezone=ZONE, time_limit_s=15)
        def work():
            ending = asyncio.run_coroutine_threadsafe(self.begin(scheduler["name"]), loop).result()
            if ending.startswith("exit"):
                sys.exit(int(ending[-1]))
            return None if ending in ("return", "lose the lock") else self.go_on(ending, kv)

        await scheduler.start()

    async def stop(self, kv, is_orderly=True):
        scheduler = self.replicas.pop(kv)
        if is_orderly:
            assert await scheduler.stop()
        await kv._parts.close()  # This does not wait for the work.

    async def begin(self, job):
        record = await self.record()
        is_explained = not self.tries or record.last_failure.started_s == self.tries[-1].started_s
        if self.is_working or not is_explained or record.attempts != len(self.tries) + 1:
            self.problems.append((self.is_working, record))
        ending = self.random.choice(GOOD + BAD)
        self.tries.append(Try(ending, record.attempt.run.started_s))
        self.seen[ending] += 1
        if ending == "lose the lock":
            await self.kv.delete(job.key)
        return ending

    async def go_on(self, ending, kv):
        if ending in ("raise", "cancel"):
            raise KeyError if ending == "raise" else asyncio.CancelledError
        if ending in ("die", "outage"):
            self.faults.append(asyncio.create_task(self.replace(kv) if ending == "die" else self.take_store_down()))
        self.is_working = True
        try:
            await asyncio.sleep(8 if ending == "slow" else 1000)
        finally:
            self.is_working = False

    async def replace(self, kv):
        await self.stop(kv, is_orderly=False)
        await self.start()

    async def take_store_down(self):
        await self.node.stop()
        await asyncio.sleep(12)
        await self.node.start()

    def skip(self):
        """Skip to a quarter past some hour, so that no period ends while the replicas are at work."""
        end_s = to_schedule(None, self.cron, ZONE).at(self.now_s()).end_s
        self.skipped_s += self.random.randint(1, 60) * 3600 - self.now_s() % 3600 + 900
        self.is_owed |= self.now_s() >= end_s

    async def live_through(self, event):
        self.tries = []
        if event in ("all stopped", "new schedule"):
            for kv in list(self.replicas):
                await self.stop(kv)
        self.skip()
        if event == "store down":
            await self.take_store_down()
        if not self.replicas:
            state = (await self.record()).state(None, self.now_s())
            assert state in ("failed", "overdue" if self.is_owed else "waiting")
            if event == "new schedule":
                self.cron = self.random.choice(CRONS)
            for _ in range(3):
                await self.start()
        for _ in range(SETTLE_S // 5):
            is_settled = (record := await self.record()).attempt is None and record.due_s > self.now_s()
            await asyncio.sleep(5)
            if is_settled:
                break
        await asyncio.gather(*self.faults)

    async def check(self):
        record = await self.record()
        successes = [one.ending in GOOD for one in self.tries]
        assert not self.problems
        if self.is_owed:
            assert successes in ([True], [False, True], [False, False, True], [False] * 3), self.tries
            assert await states(self.kv, self.now_s()) == ["waiting" if successes[-1] else "failed"]
            assert (record.last_success if successes[-1] else record.last_failure).started_s == self.tries[-1].started_s
        else:
            assert not self.tries
        schedule = to_schedule(None, self.cron, ZONE)
        assert (record.schedule, record.next_s) == (schedule.name, schedule.at(self.now_s()).end_s)
        self.is_owed = False


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 10))])
async def test_each_period_is_done_once_or_repeated_for_a_recorded_reason_or_reported(
    node, kv, monkeypatch, caplog, seed
):
    world = World(node, kv.with_timeout(60), seed)
    caplog.set_level(logging.CRITICAL, "paxoskv")
    monkeypatch.setattr(virtual_time, "IDLE_S_MAX", 1e6)
    monkeypatch.setattr(clock_periods, "now_s", world.now_s)
    monkeypatch.setattr(timetable, "Random", lambda: Random(world.random.random()))
    await world.start()
    await asyncio.sleep(1)
    try:
        while world.skipped_s < 120 * 86_400:
            await world.live_through(world.random.choice(["nothing", "store down", "all stopped", "new schedule"]))
            await world.check()
    finally:
        for one in list(world.replicas):
            await world.stop(one, is_orderly=False)
    assert set(world.seen) == {*GOOD, *BAD}


SCHEDULES = {
    "length": {"period_s": 86_400},
    "days": {"period_s": 86_400, "timezone": ZONE},
    "cron": {"cron": "0 5 * * 1,4", "timezone": ZONE},
}


async def run_by(way, job, kv):
    """Run the present period. `lock --once-per` and `lock --cron` take the same path as `run`."""
    before = [entry async for entry in kv.scan("name/.job.done/job")]
    if way == "block":
        async with job:
            await job.finish(job.period)
    elif way == "schedule" and before:
        running = asyncio.create_task(job.run_forever(list))
        await asyncio.sleep(2)
        running.cancel()
        await asyncio.wait([running])
    else:
        await job.run(list)
    if way == "0.4.0":  # It writes all keys but the record.
        for entry in before:
            await kv.put(entry.key, entry.value)
    elif way == "0.5.0":
        async for entry in kv.scan("name/.job.done/job"):
            await kv.put(entry.key, msgspec.json.encode(msgspec.json.decode(entry.value) | {"slack_s": None}))


@pytest.mark.parametrize("kind", SCHEDULES)
@pytest.mark.parametrize("way", ["run", "block", "schedule", "0.4.0", "0.5.0"])
async def test_a_healthy_job_raises_no_alarm_until_it_stops(node, kv, monkeypatch, way, kind):
    world = World(node, kv, 1)
    monkeypatch.setattr(clock_periods, "now_s", world.now_s)
    job = aio.PeriodicJob(kv, "name", **SCHEDULES[kind])
    for number in range(12):
        period = job._schedule.after(job._schedule.at(world.now_s()))
        has_any_time = kind != "cron" and way != "0.5.0"
        late_s = 1 if way == "schedule" else world.random.choice([1 if has_any_time else 100, 12_600, 80_000])
        world.skipped_s += period.start_s + late_s - world.now_s()
        assert await states(kv, world.now_s()) == ["waiting"] * bool(number)
        await run_by(way, job, kv)
        assert await job.is_done(period.number)
    missed_s = period.end_s if way == "schedule" else job._schedule.after(period).end_s + 86_400 * (kind == "cron")
    is_unknown = way == "0.4.0" and kind != "length"
    assert await states(kv, missed_s + 61) == ["waiting" if is_unknown else "overdue"]


async def test_a_job_that_cron_starts_at_its_times_is_overdue_after_a_minute(kv, monkeypatch):
    monkeypatch.setattr(clock_periods, "now_s", lambda: 86_401.0)
    await aio.PeriodicJob(kv, "name", cron="@daily").run(list)
    assert await states(kv, 2 * 86_400 + 61) == ["overdue"]


@pytest.mark.parametrize("kind", SCHEDULES)
async def test_a_pause_survives_a_changed_schedule(kv, kind):
    await aio.PeriodicJob(kv, "name", 60).run(list)
    job = aio.PeriodicJob(kv, "name", **SCHEDULES[kind])
    await job.reset()
    await change_job(kv, b"name", "pause")
    assert not await job.run(list)
    await run_by("schedule", job, kv)
    await change_job(kv, b"name", "forget", "every 60 s")
    assert await states(kv, clock_periods.now_s()) == ["paused"]
    await change_job(kv, b"name", "resume")
    assert await job.run(list)
