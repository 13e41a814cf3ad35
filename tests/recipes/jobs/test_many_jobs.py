"""Jobs that are due together all run, and none keeps the others from beginning."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial

import pytest

from paxoskv import LoginFailed, PeriodicJob, Scheduler, connect
from paxoskv.recipes.base.retry import cancel_all
from tests.client.fake import COMMANDS, KINDS, serve
from tests.client.mishaps import Door

YEARLY = {"cron": "@yearly"}
NAMES = [f"job-{number:03}" for number in range(40)]


@asynccontextmanager
async def in_a_scheduler(kv, names, work):
    jobs = Scheduler(kv, stop_timeout_s=0)
    for name in names:
        jobs.job(name, **YEARLY)(partial(work, name))
    async with jobs:
        yield


@asynccontextmanager
async def each_by_itself(kv, names, work):
    jobs = {name: PeriodicJob(kv.scoped(""), name, **YEARLY) for name in names}
    tasks = [asyncio.create_task(job.run_forever(partial(work, name))) for name, job in jobs.items()]
    try:
        yield
    finally:
        await cancel_all(*tasks)


async def make_due(kv, names):
    await asyncio.gather(*(PeriodicJob(kv, name, **YEARLY).reset() for name in names))


async def note(begun, work_s, name):
    begun.append(name)
    await asyncio.sleep(work_s)


def slow_down(node, request_s):
    """Let the node serve one request after another, even those that the client has given up."""
    loop, free_s = asyncio.get_running_loop(), 0.0

    def serve_in_turn(connection, request):
        nonlocal free_s
        free_s = max(free_s, loop.time()) + request_s
        loop.call_at(free_s, lambda: connection.transport.is_closing() or serve(connection, request))

    node.always |= dict.fromkeys([*COMMANDS.values(), *KINDS.values()], serve_in_turn)


@pytest.mark.parametrize("scheduled", [in_a_scheduler, each_by_itself])
async def test_more_jobs_than_a_node_can_answer_within_the_timeout_all_run_once(node, kv, scheduled, caplog):
    names, begun = [f"job-{number:03}" for number in range(300)], []
    await make_due(kv, names)
    slow_down(node, 0.005)
    async with scheduled(kv.with_timeout(1), names, partial(note, begun, 0)):
        await asyncio.sleep(40)
    assert (sorted(begun), caplog.messages) == (names, [])


@pytest.mark.parametrize("replicas", [1, 2])
async def test_jobs_that_wait_for_longer_than_their_period_all_keep_running(node, kv, other, replicas):
    slow_down(node, 0.02)
    begun = []
    async with AsyncExitStack() as started:
        for client in (kv, other)[:replicas]:
            jobs = Scheduler(client, stop_timeout_s=0)
            for name in NAMES:
                jobs.job(name, 1)(partial(note, begun, 0, name))
            await started.enter_async_context(jobs)
        await asyncio.sleep(30 * replicas)
    assert min(map(begun.count, NAMES)) >= 2


async def test_running_work_holds_no_place(kv):
    await make_due(kv, NAMES)
    async with in_a_scheduler(kv, NAMES, partial(note, begun := [], 5)):
        await asyncio.sleep(1)
        assert sorted(begun) == NAMES


async def test_a_wait_for_a_lock_that_is_held_elsewhere_holds_no_place(kv, other):
    await make_due(kv, NAMES)
    async with AsyncExitStack() as held:
        for name in NAMES:
            job = PeriodicJob(other, name, **YEARLY)
            await job.acquire()
            held.push_async_callback(job.release)
        async with in_a_scheduler(kv, [*NAMES, "early", "late"], partial(note, begun := [], 0)):
            for name in ("early", "late"):  # At first the others watch their locks, and later they wait in line.
                await make_due(kv, [name])
                await asyncio.sleep(1)
                assert (begun.pop(), begun) == (name, [])
                await asyncio.sleep(5)
            await held.aclose()
            await asyncio.sleep(1)
    assert sorted(begun) == NAMES


async def test_jobs_with_damaged_records_hold_no_place(kv):
    for name in NAMES:
        await kv.put(f"{name}/.job.done/job", "damaged")
    await make_due(kv, ["sound"])
    async with in_a_scheduler(kv, [*NAMES, "sound"], partial(note, begun := [], 0)):
        await asyncio.sleep(1)
    assert begun == ["sound"]


async def test_many_jobs_try_a_refused_password_about_once_a_second(node, monkeypatch):
    door = Door([node], monkeypatch)
    async with connect(node.endpoint) as kv:
        door.shut(LoginFailed)
        async with in_a_scheduler(kv, map(str, range(200)), partial(note, [], 0)):
            await asyncio.sleep(20)
    assert 10 < door.attempts < 30


async def test_an_idle_job_takes_one_watch_and_leaves_the_keys_that_the_manual_names(node, kv):
    await make_due(kv, NAMES)
    async with in_a_scheduler(kv, NAMES, partial(note, [], 0)):
        await asyncio.sleep(5)
        assert len(node.connections[0].watches) == len(NAMES)
    left = [f"{name}/.job.done/{record}" for name in NAMES for record in ("job", "last", "starts")]
    assert [entry.key.decode() async for entry in kv.scan("")] == left
