"""Recipes at a store that has reached its quota (P60), or that is away for longer than a call waits."""

from __future__ import annotations

import asyncio

import pytest

from paxoskv import Lock, PeriodicJob, Queue, QuotaExceeded, Registration
from paxoskv.net import protocol
from tests.client.fake import hold, raw, refuse
from tests.support import eventually

PATIENCE_S = 30.0
FULL = raw(protocol.NOT_CHANGED, "the store is full", 0, protocol.OVER_QUOTA)
each_trouble = pytest.mark.parametrize("trouble", [FULL, refuse(protocol.UNAVAILABLE)], ids=["full", "away"])


@each_trouble
async def test_a_job_that_has_run_waits_until_that_is_recorded(node, kv, trouble):
    job = PeriodicJob(kv, "name", 1e7)
    running = asyncio.create_task(job.run(lambda: node.always.update(txn=trouble)))
    assert not (await asyncio.wait([running], timeout=kv._timeout_s + 2))[0]
    node.always.clear()
    assert [await running, await job.run(list)] == [True, False]


@each_trouble
async def test_a_value_is_put_back_however_long_that_takes(node, kv, trouble):
    queue = Queue(kv, "name")
    await queue.put("1")
    node.plan["txn"].append(hold)
    getting = asyncio.create_task(queue.get())
    await eventually(lambda: node.held, PATIENCE_S)
    node.always["put"] = trouble
    getting.cancel()
    node.release()
    await asyncio.gather(getting, asyncio.sleep(kv._timeout_s + 2), return_exceptions=True)
    node.always.clear()
    assert await queue.get(PATIENCE_S) == b"1"


async def test_a_full_store_is_not_called_silent(node, kv):
    node.always["acquire"] = FULL
    with pytest.raises(QuotaExceeded):
        await Lock(kv, "name").acquire(timeout_s=0)


async def test_a_service_is_listed_again_when_there_is_room_and_asks_seldom_until_then(node, kv):
    async with Registration(kv, "web", "me") as registration:
        node.always["acquire"] = FULL
        await kv.delete(registration.key)
        await asyncio.sleep(2)
        assert 2 < len(node.received("acquire")) < 20
        node.always.clear()
        await eventually(lambda: node.store.machine.get(registration.key), PATIENCE_S)
