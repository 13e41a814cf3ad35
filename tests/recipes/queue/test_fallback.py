"""Until an upgrade is finished, consumers race for items. Losing a race only delays them."""

import asyncio

import pytest

from paxoskv import Queue
from paxoskv.recipes.base import clock_periods
from tests.client.fake import serve
from tests.recipes.queue.queues import filled, only_fallback, take

pytestmark = [only_fallback, pytest.mark.usefixtures("either_way")]


def collide_for(node, key, duration_s):
    """Write a key again before each transaction, for some time."""
    loop, store = asyncio.get_running_loop(), node.store.machine.store
    until_s = loop.time() + duration_s

    def collide(connection, request):
        if loop.time() < until_s:
            store.put(key, store.get(key)[0])
        serve(connection, request)

    node.always["txn"] = node.always["release"] = collide


async def test_get_may_lose_races_for_longer_than_the_timeout_of_its_client(node, kv):
    queue = await filled(kv.with_timeout(1), "v")
    collide_for(node, queue._keys.item(1), 3)
    assert await queue.get() == b"v"


async def test_an_item_is_finished_however_long_its_key_keeps_changing(node, kv):
    queue = Queue(kv.with_timeout(1), "name")
    await queue.put("v", key="k")
    async with queue.claim(0):
        collide_for(node, queue._keys.record(b"k"), 3)
    assert await queue.size() == 0


@pytest.mark.parametrize("how", ["get", "claim"])
async def test_a_consumer_finds_a_free_item_when_others_have_taken_all_that_it_has_listed(node, kv, how):
    queue = await filled(kv, *map(str, range(1, 51)))

    def take_the_first(connection, request):
        for number in range(1, 50):
            node.store.machine.store.put(queue._keys.claim(number), b"")
        serve(connection, request)

    node.plan["get"].append(take_the_first)
    assert await take(queue, how, 0) == b"50"


async def test_cron_keys_of_one_time_all_start_when_a_worker_has_room(kv, monkeypatch):
    queue, started = Queue(kv, "name", ttl_s=60), asyncio.Queue()
    for key in range(16):
        await queue.put("v", key=str(key), cron="* * * * *")
    monkeypatch.setattr("paxoskv.recipes.queue.clock_check.AHEAD_S_MAX", 3600)
    now_s = clock_periods.now_s()
    monkeypatch.setattr(clock_periods, "now_s", lambda: now_s)
    async with asyncio.TaskGroup() as group:
        group.create_task(queue.run_forever(started.put, limit=16))
        for _ in range(2):  # Only at the second time does each key name an earlier item, which has to be compared too.
            now_s += 60
            async with asyncio.timeout(30):
                assert len({(await started.get()).key for _ in range(16)}) == 16
            await asyncio.sleep(1)
        await queue.stop()
