"""The records of a job, and whether they show a period as done."""

from __future__ import annotations

import json
from unittest.mock import AsyncMock

import pytest

from paxoskv import InvalidValue, JobRun, LeaseLost, PeriodicJob
from paxoskv.kv.recipe_keys.job_runs import RECORD_BYTES_MAX, parse_run
from paxoskv.kv.recipe_keys.jobs import parse_record
from paxoskv.recipes.base.schedules import to_schedule
from paxoskv.recipes.jobs.records import STARTS_KEPT, Records

HOUR_S = 3600
FIXED, CRON = to_schedule(HOUR_S, None, None), to_schedule(None, "@hourly", None)


async def succeed(kv, schedule, hour, started_hour=None):
    run = JobRun((hour if started_hour is None else started_hour) * HOUR_S, 1.0, "host", 7, "", schedule.name, 0.0)
    await kv.txn(then=(await Records.read(kv, b"name")).success(schedule, schedule.at(hour * HOUR_S), run))


async def done_hours(kv, schedule, now_hour=0):
    records = await Records.read(kv, b"name")
    return [hour for hour in range(20) if records.is_done(schedule, schedule.at(hour * HOUR_S), now_hour * HOUR_S)]


@pytest.mark.parametrize("schedule", [FIXED, CRON], ids=["fixed", "cron"])
@pytest.mark.parametrize(("now_hour", "done"), [(0, [9, 10]), (8, [9, 10]), (9, range(11)), (15, range(11))])
async def test_a_run_counts_for_earlier_periods_unless_its_clock_was_far_ahead(kv, schedule, now_hour, done):
    assert await done_hours(kv, schedule, now_hour) == []
    await succeed(kv, schedule, 10)
    assert await done_hours(kv, schedule, now_hour) == list(done)


@pytest.mark.parametrize(("started_hour", "start_hour"), [(9.5, 10), (10.5, 10.5), (11, 10)])
async def test_a_start_is_recorded_within_the_period_that_was_finished(kv, started_hour, start_hour):
    await succeed(kv, CRON, 10, started_hour)
    assert json.loads((await kv.get("name/.job.done/starts")).value) == {CRON.name: [start_hour * HOUR_S]}


async def test_only_the_latest_starts_of_each_schedule_are_kept(kv):
    await kv.put("name/.job.done/starts", json.dumps({"other": [1], CRON.name: list(range(STARTS_KEPT))}))
    await succeed(kv, CRON, 10)
    starts = json.loads((await kv.get("name/.job.done/starts")).value)
    assert starts == {"other": [1], CRON.name: [*range(1, STARTS_KEPT), 10 * HOUR_S]}


async def test_a_fixed_length_heeds_only_its_own_starts(kv):
    await succeed(kv, CRON, 5)
    assert await done_hours(kv, FIXED) == []
    for hour in (10, 99):
        await succeed(kv, FIXED, hour)
    assert await done_hours(kv, FIXED) == [9, 10]


@pytest.mark.parametrize(("schedule", "left"), [(FIXED.name, {"7200.0", "again", "last"}), (None, {"again"})])
async def test_reopening_removes_the_records_of_one_schedule_or_all(kv, schedule, left):
    assert not await Records.read(kv, b"name")
    for one in (FIXED, to_schedule(2 * HOUR_S, None, None)):
        await succeed(kv, one, 10)
    for _ in range(2):
        records = await Records.read(kv, b"name")
        assert records
        await kv.txn(then=records.reopening(schedule))
        assert {entry.key.decode().removeprefix("name/.job.done/") async for entry in kv.scan("name/")} == left


@pytest.mark.parametrize("value", ["{", '{"a": 1}', "[" * 10**4], ids=range(3))
async def test_a_damaged_record_is_named(kv, value):
    await kv.put("name/.job.done/starts", value)
    with pytest.raises(InvalidValue, match="delete it") as caught:
        await done_hours(kv, CRON)
    assert caught.value.key == b"name/.job.done/starts"


@pytest.mark.parametrize("parse", [parse_run, parse_record])
async def test_a_value_above_the_limit_is_no_record(kv, parse):
    await PeriodicJob(kv, "name", cron="@yearly").run(AsyncMock())
    value, *_ = [entry.value async for entry in kv.scan("name/") if parse(entry.value)]
    assert parse(value.ljust(RECORD_BYTES_MAX)) == parse(value)
    assert parse(value.ljust(RECORD_BYTES_MAX + 1)) is None


async def test_a_run_begins_only_after_its_attempt_is_stored(kv, monkeypatch):
    store, steps = Records.store, []

    async def store_after_a_conflict(*arguments):
        steps.append("store")
        return len(steps) > 1 and await store(*arguments)

    monkeypatch.setattr(Records, "store", store_after_a_conflict)
    await PeriodicJob(kv, "name", cron="@yearly").run(AsyncMock(side_effect=lambda *_: steps.append("work")))
    assert steps[:3] == ["store", "store", "work"]


async def test_a_lock_that_is_lost_before_the_work_is_an_error(kv, monkeypatch):
    monkeypatch.setattr(Records, "store", AsyncMock(side_effect=LeaseLost("lost")))
    work = AsyncMock()
    with pytest.raises(LeaseLost):
        await PeriodicJob(kv, "name", cron="@yearly").run(work)
    work.assert_not_called()
