"""Items that expire, return or block their schedule harm only themselves (P92)."""

import asyncio

import pytest

from paxoskv import Park, Retry, ops
from paxoskv.aio import Queue
from paxoskv.kv.queues.records import decode
from paxoskv.kv.queues.tallies import Tally
from tests.recipes.queue.queues import fail, filled

pytestmark = pytest.mark.usefixtures("either_way")


async def expire(queue, count):
    """End claims as a dead worker does: a block that an exit has hit records nothing."""
    claims = [queue.claim(0) for _ in range(count)]
    for claim in claims:
        await claim.__aenter__()
    for claim in claims:
        await claim.__aexit__(SystemExit, SystemExit(), None)


async def run_for(queue, work, time_s, **options):
    worker = asyncio.create_task(queue.run_forever(work, **options))
    await asyncio.sleep(time_s)
    await asyncio.gather(queue.stop(), worker)


async def test_a_worker_runs_one_suspect_at_a_time_beside_other_items(kv):
    queue, running, seen = await filled(kv, "s", "s", "s", max_attempts=2), [], []
    for _ in range(2):
        await expire(queue, 3)
    await queue.put("new")

    async def work(item):
        running.append(item.value)
        seen.append(sorted(running))
        await asyncio.sleep(1)
        running.remove(item.value)

    await run_for(queue, work, 4, limit=8)
    assert (await queue.size(), max(seen, key=len)) == (0, [b"new", b"s"])


async def test_the_fifth_expiry_parks_an_item(kv):
    queue = await filled(kv, "bad")
    for _ in range(5):
        await expire(queue, 1)
    with pytest.raises(TimeoutError):
        await fail(queue)
    assert [(item.attempts, "expired 5 times" in item.error) async for item in queue.parked()] == [(5, True)]


async def test_retry_uses_up_no_attempt_and_park_parks_at_once(node, kv):
    queue = await filled(kv, "v", max_attempts=1)

    async def work(item):
        item.then.append(ops.put("result", ""))
        raise Retry(after_s=2) if item.attempts < 4 else Park("why")

    running = asyncio.create_task(run_for(queue, work, 10))
    for attempts in 1, 2, 3:
        await asyncio.sleep(2)
        assert (await kv.get(queue._keys.attempts(1))).value == b"%d" % attempts
        node.store.pass_time(2.001)
    await running
    assert [(item.attempts, item.error) async for item in queue.parked()] == [(4, "why")]
    assert not await kv.get("result")


async def test_a_stop_uses_up_no_attempt(kv):
    await filled(kv, "v")

    async def work(_):
        await asyncio.sleep(99)

    for _ in range(3):
        queue = Queue(kv, "name", max_attempts=2)
        await run_for(queue, work, 1, stop_timeout_s=0.1)
    assert decode((await kv.get(queue._keys.tally(1))).value, Tally) == Tally(stopped=3)


async def test_work_that_removes_its_own_key_stores_its_result(kv):
    queue = Queue(kv, "name")
    await queue.put("v", key="k")

    async def work(item):
        await queue.remove(item.key)
        await asyncio.sleep(2)
        item.then.append(ops.incr("result"))

    await run_for(queue, work, 5)
    assert ((await kv.get("result")).value, await queue.size()) == (b"1", 0)
