"""What the client does for the quota: it reports refusals, and confirms large replies."""

import asyncio
import gc
import weakref
from functools import partial

import pytest

from paxoskv import Lock, PeriodicJob, Queue, aio
from paxoskv.errors import OutcomeUnknown, QuotaExceeded
from paxoskv.net import protocol
from tests.client.fake import hold, refuse
from tests.support import eventually

pytestmark = pytest.mark.core


def over_quota(connection, request, status=protocol.NOT_CHANGED):
    connection.send(request[1], status, "the store is full", 0, protocol.OVER_QUOTA)


@pytest.mark.parametrize("status", [protocol.NOT_CHANGED, protocol.DISK_FULL])
async def test_a_write_to_a_full_store_fails_without_a_retry(node, status):
    node.always["put"] = partial(over_quota, status=status)
    async with aio.connect(node.endpoint) as kv:
        with pytest.raises(QuotaExceeded, match="the store is full"):
            await kv.put("k", "v")
    assert len(node.received("put")) == 1


async def test_a_refused_write_is_freed_without_a_garbage_collection(node, kv):
    node.always["put"] = over_quota
    try:
        await kv.put("k", "v")
    except QuotaExceeded as error:
        refused = weakref.ref(error)  # its traceback holds the value
    gc.disable()
    try:
        await eventually(lambda: refused() is None)
    finally:
        gc.enable()


async def test_a_refused_retry_of_a_write_that_may_have_run_has_an_unknown_outcome(node):
    node.plan["put"].extend([refuse(protocol.OUTCOME_UNKNOWN), over_quota])
    async with aio.connect(node.endpoint) as kv:
        with pytest.raises(OutcomeUnknown, match="the store is full"):
            await kv.put("k", "v")


async def test_a_timed_wait_for_a_lock_names_the_quota(node):
    node.always["acquire"] = over_quota
    async with aio.connect(node.endpoint) as kv:
        with pytest.raises(QuotaExceeded):
            await Lock(kv, "job").acquire(timeout_s=0.01)


async def test_the_value_of_a_cancelled_get_is_put_back_when_there_is_room(node, kv):
    queue = Queue(kv, "jobs")
    await queue.put("1")
    node.plan["txn"].append(hold)
    node.plan["put"].extend([over_quota, over_quota])
    getting = asyncio.ensure_future(queue.get())
    await eventually(lambda: node.held)
    getting.cancel()
    node.release()
    with pytest.raises(asyncio.CancelledError):
        await getting
    assert await queue.get(0) == b"1"


async def test_a_job_that_has_run_is_recorded_when_there_is_room(node, kv):
    async def fill():
        node.plan["txn"].extend([over_quota, over_quota])

    job = PeriodicJob(kv, "nightly", 1e6)
    period = job.period
    assert await job.run(fill)
    assert await job.is_done(period)


async def test_an_idle_client_confirms_a_large_reply(node):
    async with aio.connect(node.endpoint) as kv:
        await kv.put("k", bytes(5000))
        await kv.put("k", "v", previous=True)
        assert node.store.machine.reply_bytes == 5000
        await eventually(lambda: node.store.machine.reply_bytes == 0)
        assert (await kv.get("k")).revision == 2
