"""A worker empties its queue in a store that is full."""

import asyncio
from contextlib import suppress
from datetime import UTC, datetime
from itertools import count

import pytest

from paxoskv import Park, Queue, QuotaExceeded, Retry, ops, testing
from paxoskv.recipes.base import clock_periods
from tests.support import eventually

pytestmark = pytest.mark.cluster

KEYS = 25


async def test_a_full_store_drains_although_its_reserve_holds_only_a_part_of_a_move(monkeypatch):
    done = set()

    async def work(item):
        assert item.key != "bad"
        item.then.append(ops.incr("done"))
        done.add(item.key)

    async with testing.node(settings={"quota_bytes": 4_000_000}) as node, node.client(timeout_s=60) as kv:
        queue = Queue(kv, "name", max_attempts=1)
        with monkeypatch.context() as patch:
            patch.setattr(clock_periods, "now_s", lambda: 0.0)
            for number in range(KEYS):
                await queue.put(bytes(4000), key=f"cron {number}", cron="0 0 1 1 *")
        for key in ("bad", "single"):
            await queue.put("", key=key, at=datetime.now(UTC))
        with suppress(QuotaExceeded):
            for number in count():
                await kv.put(f"filling/{number}", bytes(50_000))
        with pytest.raises(QuotaExceeded):
            await queue.put("", key="refused", at=datetime.now(UTC))
        working = asyncio.create_task(queue.run_forever(work, limit=4))
        try:
            await eventually(lambda: len(done) == KEYS + 1, 60)
        finally:
            await queue.stop()
            await working
        assert [item.key async for item in queue.parked()] == ["bad"]


async def test_every_end_of_a_run_takes_effect_in_a_store_that_has_no_room_for_its_reason():
    begun, is_full = [], asyncio.Event()

    async def work(item):
        begun.append(item.value)
        await is_full.wait()
        match item.value, begun.count(item.value):
            case b"fails", _:
                raise ValueError("long " * 200)
            case b"parks", _:
                raise Park("long " * 200)
            case b"returns", 1 | 2 | 3 | 4:
                raise Retry("long " * 200, after_s=0.01)
            case b"is stopped", _:
                await asyncio.Event().wait()

    async def only_one_is_left():
        return await queue.size() == 1

    async with testing.node(settings={"quota_bytes": 2_000_000}) as node, node.client(timeout_s=60) as kv:
        queue = Queue(kv, "name", ttl_s=60, max_attempts=2, retry_delay_s=0.01)
        await queue.put_all(["fails", "parks", "returns", "is stopped"])
        await queue.start(work, limit=4)
        await eventually(lambda: len(begun) == 4, 60)
        # With this comparison, writes use up the part of the reserve that due keys share with small changes.
        as_move, numbers = [ops.absent("other/.queue/waiting/0")], count()
        for size_bytes in 50_000, 1000, 0:
            with suppress(QuotaExceeded):
                while True:
                    await kv.txn(compare=as_move, then=[ops.put(f"other/.queue/{next(numbers)}", bytes(size_bytes))])
        is_full.set()
        await eventually(only_one_is_left, 60)
        await queue.stop(0)
        assert [item.value async for item in queue.parked()] == [b"fails", b"parks"]
        assert (begun.count(b"parks"), begun.count(b"returns")) == (1, 5)
        async with queue.claim(60) as item:
            assert item.value == b"is stopped"


async def test_an_operator_pauses_requeues_and_empties_a_queue_in_a_full_store():
    async with testing.node(settings={"quota_bytes": 2_000_000}) as node, node.client(timeout_s=60) as kv:
        queue = Queue(kv, "name", ttl_s=60, max_attempts=1)
        for key in "abc":
            await queue.put(bytes(10_000), key=key)
            with suppress(Park):
                async with queue.claim(60):
                    raise Park("why")
        await queue.put("v", key="cron", cron="0 0 1 1 *")
        with suppress(QuotaExceeded):
            while True:
                await queue.put(bytes(50_000))
        backlog, first, second, _ = await queue.size(), *[item.number async for item in queue.parked()]
        assert [await queue.pause(), await queue.requeue(first), await queue.discard(second)] == [True] * 3
        assert (await queue.requeue_parked(), await queue.resume()) == (1, True)
        with pytest.raises(QuotaExceeded):
            await queue.put(bytes(50_000))
        assert await queue.clear() == backlog + 2 + 1
        await queue.put(bytes(50_000))
