"""A worker empties its queue in a store that is full."""

import asyncio
from contextlib import suppress
from datetime import UTC, datetime
from itertools import count

import pytest

from paxoskv import Queue, QuotaExceeded, ops, testing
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
