"""What consumers store so that a node can report a queue that has stopped."""

import asyncio

import pytest
from msgspec.structs import replace

from paxoskv import Queue
from paxoskv.kv.queues.records import Record, decode, encode
from paxoskv.kv.queues.unread import Unread
from paxoskv.kv.recipe_keys.queue_keys import QueueLayout
from paxoskv.recipes.base.retry import cancel_all
from paxoskv.recipes.queue.complaints import PAST_LIMIT
from tests.recipes.queue.queues import filled, take

pytestmark = pytest.mark.usefixtures("either_way")

KEYS = QueueLayout(b"name/.queue/")


@pytest.mark.parametrize("how", ["get", "claim"])
async def test_the_kind_of_the_last_consumer_is_written_only_when_it_changes(kv, how):
    async def work(item):
        versions.append((await kv.get(KEYS.worker)).entry.version)

    queue, versions = Queue(kv, "name"), []
    worker = asyncio.create_task(queue.run_forever(work))
    await asyncio.sleep(10)
    assert not (await kv.count("")).key_count
    await queue.put_all(["v"] * 3)
    await asyncio.sleep(10)
    await cancel_all(worker)
    with pytest.raises(TimeoutError):
        await take(Queue(kv, "name"), how, 0)
    assert (versions, bool((await kv.get(KEYS.worker)).entry)) == ([1, 1, 1], True)
    await take(await filled(kv, "v"), how, 0)
    assert (await kv.get(KEYS.worker)).entry is None


async def test_work_that_outlasts_its_limit_is_marked_and_still_ends_as_usual(kv):
    async def work(item):
        try:
            await asyncio.sleep(600)
        except asyncio.CancelledError:
            await release.wait()

    queue, release = await filled(kv, "v", retry_delay_s=600), asyncio.Event()
    worker = asyncio.create_task(queue.run_forever(work, time_limit_s=5))
    await asyncio.sleep(4)
    assert [(one.state, one.error) async for one in queue.items()] == [("claimed", None)]
    await asyncio.sleep(30)
    assert [(one.state, one.error) async for one in queue.items()] == [("claimed", PAST_LIMIT.decode())]
    release.set()
    await asyncio.sleep(1)
    assert [one async for one in queue.items("claimed")] == []
    await cancel_all(worker)


async def test_a_schedule_that_cannot_be_read_is_reported_until_it_is_mended(kv, set_date):
    async def report():
        return Unread.of((await kv.get(KEYS.unread(b"k"))).value, decode((await kv.get(key)).value, Record))

    queue, key, created = Queue(kv, "name"), KEYS.record(b"k"), set()
    await queue.put("v", key="k", cron="* * * * *", timezone="Europe/Berlin")
    await kv.put(key, encode(replace(decode((await kv.get(key)).value, Record), timezone="Mars/Olympus")))
    for _ in range(2):
        set_date(60)
        with pytest.raises(TimeoutError):
            await queue.get(1)
        created.add((await kv.get(KEYS.unread(b"k"))).entry.created)
    assert len(created) == 1
    assert "Mars/Olympus" in (await report()).error
    await queue.put("v", key="k", cron="* * * * *")
    assert await report() is None
