"""With a delay for retries, every item of a queue gets its turn, however many others keep failing (P89)."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import pytest

from paxoskv import aio
from paxoskv.aio import Queue
from paxoskv.errors import LeaseLost
from paxoskv.recipes.base.retry import cancel_all
from tests.client.fake import serve
from tests.recipes.queue.queues import fail, filled

pytestmark = pytest.mark.usefixtures("either_way", "unwatched")

BAD, GOOD = "inf", "0"


@asynccontextmanager
async def passing_time(node):
    """Let the store's clock follow that of the loop."""

    async def tick():
        while True:
            await asyncio.sleep(0.25)
            node.store.pass_time(0.25)

    ticking = asyncio.create_task(tick())
    try:
        yield
    finally:
        await cancel_all(ticking)


async def work(queue, turns, pause_s=0, error=ValueError):
    """Spend a second on each item, and return those that succeed. A value is the number of attempts that fail."""
    done = []
    for _ in range(turns):
        try:
            async with queue.claim(60) as item:
                await asyncio.sleep(1)
                if item.attempts <= float(item.value):
                    raise error
            done.append(item.number)
        except error:
            await asyncio.sleep(pause_s)
    return done


async def with_a_free_retry(node, kv, *later, retry_delay_s=3, **options):
    """Return a queue whose first item is free again after two attempts."""
    queue = await filled(kv, "2", *later, retry_delay_s=retry_delay_s, **options)
    for _ in range(2):
        await fail(queue)
        node.store.pass_time(retry_delay_s + 0.01)
    return queue


@pytest.mark.parametrize("error", [ValueError, asyncio.CancelledError])
@pytest.mark.parametrize("pause_s", [0, 2])
async def test_good_items_pass_those_that_keep_failing_in_order(node, kv, error, pause_s):
    queue = await filled(kv, *[BAD] * 6, *[GOOD] * 9, retry_delay_s=3)
    async with passing_time(node):
        assert await work(queue, 90, pause_s, error) == list(range(7, 16))


@pytest.mark.parametrize("is_shared", [False, True])
async def test_good_items_pass_with_several_workers_that_make_a_queue_for_each_item(node, kv, is_shared):
    async def worker(own):
        return [number for _ in range(70) for number in await work(Queue(own, "name", retry_delay_s=3), 1)]

    await filled(kv, *[BAD] * 24, *[GOOD] * 20)
    async with passing_time(node), AsyncExitStack() as stack:
        clients = [kv if is_shared else await stack.enter_async_context(aio.connect(node.endpoint)) for _ in "1234"]
        results = await asyncio.gather(*map(worker, clients))
    assert sorted(number for done in results for number in done) == list(range(25, 45))


async def test_good_items_pass_although_a_write_takes_longer_than_the_delay(node, kv):
    queue = await filled(kv, BAD, BAD, GOOD, retry_delay_s=0.1)
    node.always["revoke"] = lambda *request: asyncio.get_running_loop().call_later(0.3, serve, *request)
    async with passing_time(node):
        assert await work(queue, 8) == [3]


async def test_good_items_pass_one_that_always_outlasts_its_claim(node, kv):
    queue = await filled(kv, BAD, GOOD, retry_delay_s=3)
    for _ in range(2):
        with suppress(LeaseLost):
            async with queue.claim(0):
                node.store.pass_time(10.01)
    assert await work(queue, 1) == [2]


@pytest.mark.parametrize("ahead", [0, 4, 8])
async def test_an_item_that_can_recover_gets_its_retries_among_bad_ones_and_before_a_backlog(node, kv, ahead):
    queue = await filled(kv, *[BAD] * ahead, "3", *[BAD] * (8 - ahead), *[GOOD] * 70, retry_delay_s=3)
    async with passing_time(node):
        assert ahead + 1 in await work(queue, 60)


async def test_the_item_of_a_dead_worker_waits_for_one_round_of_retries_and_not_for_the_backlog(node, kv, frozen):
    queue = await filled(kv, GOOD, *[BAD, GOOD] * 3, *[GOOD] * 20, retry_delay_s=600, ttl_s=2.5)
    await kv.put_many({queue._keys.attempts(number): "1" for number in range(2, 8, 2)})
    await Queue(frozen[0], "name").claim().__aenter__()
    await fail(queue)
    node.store.pass_time(10.01)
    assert await work(queue, 6) == [3, 5, 7, 1]  # Items 4 and 6 have failed in between.


async def test_a_first_failure_changes_no_order(node, kv):
    queue = await filled(kv, "1", GOOD, retry_delay_s=3)
    await fail(queue)
    node.store.pass_time(3.01)
    assert await work(queue, 2) == [1, 2]


async def test_a_retry_that_is_parked_changes_no_order(node, kv):
    queue = await with_a_free_retry(node, kv, GOOD, max_attempts=2)
    assert await queue.requeue(1)
    assert (await fail(queue)).number == 1


async def test_get_returns_the_oldest_item_although_it_has_failed(node, kv):
    assert await (await with_a_free_retry(node, kv, GOOD)).get(0) == b"2"


async def test_nobody_times_out_beside_a_free_item(node, kv):
    async with (await with_a_free_retry(node, kv)).claim(0) as item:
        assert item.number == 1
