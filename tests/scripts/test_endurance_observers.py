"""The observers of the endurance step: the judge's rules for them, and recipes that are broken on purpose."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, nullcontext

import pytest

import paxoskv
from paxoskv import sync
from scripts.endurance import bad_work, mishaps, observers, troubled_groups, troubled_locks
from scripts.endurance.events import Compared, Counted, Dropped, Needed, Owed, Running, Worked
from scripts.endurance.judge import Outage
from scripts.endurance.observers import Observer
from scripts.endurance.troubled_run import AFTER_HANG, AFTER_KILL, AFTER_OUTAGE, AFTER_PAUSE, AFTER_REFUSAL
from scripts.endurance.worker import BadWork, Worker
from tests.scripts.ledgers import IN_DOUBT, counted, faults_of
from tests.support import eventually

DROPPED = [Running("w", "a", 9), Dropped("w", "a", 11), Running("w", "a", 13)]


def kinds(events, outages=()):
    return [fault.partition(":")[0] for fault in faults_of(events, outages)]


@pytest.mark.parametrize(
    ("events", "faults"),
    [
        ([Needed("w", "a", 10, 12), Worked("w", "a", 13), Worked("w", "a", 11), Worked("w", "a", 9)], []),
        ([Needed("w", "a", 10, 12), Worked("w", "a", 9), Worked("w", "a", 13), IN_DOUBT], ["missing work"]),
        ([Needed("w", "a", 10, 12), Worked("w", "b", 11)], ["missing work"]),
        ([Owed("w", "a", is_observed=True), IN_DOUBT], ["lost work"]),
        ([Running("w", "a", 9), Dropped("w", "a", 11), Running("w", "b", 13), Dropped("w", "c", 11)], []),
        ([Compared("w", "the list", "[]", "[]")], []),
        ([Compared("w", "the list", "['a']", "[]")], ["a wrong end"]),
    ],
)
def test_an_outage_excuses_nothing_that_an_observer_misses(events, faults):
    assert kinds(events, [Outage(10, 12, AFTER_OUTAGE)]) == faults


@pytest.mark.parametrize(
    ("outage", "is_excused"),
    [
        (Outage(10, 12, AFTER_OUTAGE), False),
        (Outage(10, 12, AFTER_HANG), False),
        (Outage(10, 12, AFTER_KILL), False),
        (Outage(10, 12, AFTER_PAUSE), True),
        (Outage(10, 12, AFTER_REFUSAL), True),
        (Outage(8, 10, AFTER_PAUSE), False),
    ],
)
def test_a_running_instance_may_drop_off_the_list_only_if_its_lease_can_expire(outage, is_excused):
    assert kinds(DROPPED, [outage]) == ([] if is_excused else ["a running instance has dropped off the list"])


def test_a_killed_worker_excuses_one_count_that_it_could_not_report():
    kill = [Outage(10, 12, AFTER_KILL, kills=1)]
    assert (kinds(counted(1, 3), kill), kinds(counted(1, 4), kill)) == ([], ["doubled work"])


@pytest.fixture
def worker(paxoskv_node, monkeypatch):
    """A worker that does one unit. Its events are in `events`."""
    monkeypatch.setattr(mishaps, "WORK_S", 0)
    monkeypatch.setattr(mishaps, "HANG_S", 0)
    monkeypatch.setattr(mishaps, "MAX_HOLD_S", 0)
    events = []
    with sync.connect(paxoskv_node.endpoints) as kv:
        made = Worker(kv, "w", 0, events.append)
        made.events = events
        made.repeat = lambda unit: unit()
        yield made


def test_a_mishap_befalls_only_the_next_work(worker):
    worker.kv.put(mishaps.MISHAP, mishaps.RAISE)
    with pytest.raises(BadWork):
        mishaps.work(worker)
    mishaps.work(worker)


@pytest.mark.parametrize("name", ["Lock", "RWLock", "Semaphore", "Partitioner"])
def test_a_hang_in_which_nobody_takes_over_is_noticed(name, worker):
    worker.kv.put(mishaps.MISHAP, mishaps.HANG)
    worker.run(bad_work.HOLDERS[f"troubled {name}"])
    assert kinds(worker.events) == ["missing work"]


def test_a_round_that_lacks_the_result_of_a_party_is_noticed(worker, monkeypatch):
    monkeypatch.setattr(sync, "Barrier", lambda *_, **__: nullcontext())
    worker.run(troubled_groups.barrier)
    [fault] = faults_of(worker.events)
    assert ("host0" in fault, "the result of host1" in fault, fault.endswith("(3 in all)")) == (False, True, True)


def test_a_job_that_counts_as_done_without_a_run_is_noticed(worker, monkeypatch):
    monkeypatch.setattr(sync.PeriodicJob, "run", lambda *_: False)
    monkeypatch.setattr(sync.PeriodicJob, "due", sync.PeriodicJob(worker.kv, "other", period_s=1).due)
    worker.run(troubled_locks.periodic_job)
    assert kinds(worker.events) == ["missing work"]


@pytest.mark.parametrize(
    ("name", "owner", "attribute", "broken"),
    [
        ("Counter", sync.Counter, "add", lambda _: 1),
        ("RateLimiter", sync.RateLimiter, "hit", lambda *_: paxoskv.Hit(True, 7, 1)),
    ],
)
def test_a_count_that_is_lost_is_noticed(name, owner, attribute, broken, worker, monkeypatch):
    monkeypatch.setattr(owner, attribute, broken)
    monkeypatch.setattr(bad_work, "PERIOD_S", 1e12)
    worker.repeat = lambda unit: [unit(), unit()]
    worker.run(bad_work.BAD_WORK[f"troubled {name}"])
    assert kinds(worker.events) == ["lost work"]


@pytest.fixture
def observing(paxoskv_node, monkeypatch):
    """Return a block during which an observer runs. It yields the observer's store and events."""
    monkeypatch.setattr(observers, "QUIET_S", 0.05)

    @asynccontextmanager
    async def block(observe):
        events, end = [], asyncio.Event()
        async with paxoskv.connect(paxoskv_node.endpoints) as kv, asyncio.TaskGroup() as tasks:
            tasks.create_task(observe(Observer(kv, "w", events.append, end)))
            await kv.sync()
            yield kv, events
            end.set()

    return block


async def test_the_observer_notices_a_write_that_a_guard_should_have_refused(observing):
    async with observing(observers.counts) as (kv, events):
        for number in "121":
            await kv.put(f"{mishaps.COUNTS}turns", number)
        await eventually(lambda: sum(isinstance(event, Counted) for event in events) == 3)
    assert kinds(events) == ["lost work"]


async def test_the_observer_learns_of_a_term_only_if_there_was_one(observing):
    async with observing(observers.leaders) as (kv, events), paxoskv.Election(kv, troubled_locks.ELECTION) as leader:
        await eventually(lambda: events)
        term = Owed("w", f"term {leader.token}", is_observed=True)
    assert (kinds([term, *events]), kinds([term])) == ([], ["lost work"])


async def test_the_observer_notices_a_dropped_instance_and_one_that_stays_for_ever(observing, monkeypatch):
    monkeypatch.setattr(observers, "STALL_S", 0)
    dropped = f"{troubled_groups.SERVICE}/dropped"
    async with observing(observers.instances) as (kv, events):
        await kv.put(f"{troubled_groups.SERVICE}/dead", "")
        while not events:  # The observer's cache may not be open yet.
            await kv.put(dropped, "")
            await kv.delete(dropped)
    found = kinds([*events, Running("w", dropped, float("inf"))])
    assert found == ["a running instance has dropped off the list", "a wrong end"]


@pytest.mark.parametrize("is_stuck", [False, True])
@pytest.mark.parametrize(
    ("observe", "recipe", "key"),
    [(observers.cache, paxoskv.Cache, "prices/tea"), (observers.settings, paxoskv.Settings, "web-0/workers")],
)
async def test_the_observer_notices_a_copy_that_stops_following(observe, recipe, key, is_stuck, observing, monkeypatch):
    opened, enter = [], recipe.__aenter__

    async def open_first(copy):
        await enter(copy)
        if is_stuck and not opened:
            monkeypatch.setattr(copy._mirror, "_apply", lambda _: asyncio.sleep(0))
        opened.append(copy)
        return copy

    monkeypatch.setattr(recipe, "__aenter__", open_first)
    monkeypatch.setattr(observers, "STALL_S", 0 if is_stuck else 60)
    async with observing(observe) as (kv, events):
        await eventually(lambda: opened)
        await kv.put(key, "7")
    assert (len(events), kinds(events)) == (1, ["a wrong end"] * is_stuck)
