"""Typed views beside the keys of recipes."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, aclosing

import pytest

import paxoskv
from paxoskv import JSON, client


async def scanned(kv: client.Store, prefix=None):
    return dict([item async for item in kv.typed(JSON).scan(prefix)])


async def test_a_typed_scan_skips_the_keys_of_every_recipe(kv):
    await kv.typed(JSON).put("app/size", 7)
    await kv.typed(JSON).put("app/.hidden/size", 8)
    await paxoskv.Queue(kv, "app").put("not JSON")
    await paxoskv.RateLimiter(kv, "app", 5, 1e7).hit("ana")
    await paxoskv.PeriodicJob(kv, "app", 1e7).run(lambda: asyncio.sleep(0))
    async with AsyncExitStack() as stack:
        for recipe in (
            paxoskv.Lock(kv, "app"),
            paxoskv.Election(kv, "app", value="host7"),
            paxoskv.RWLock(kv, "app").read(),
            paxoskv.Semaphore(kv, "app/pool", 2),
            paxoskv.PeriodicJob(kv, "app", 60),
            paxoskv.Barrier(kv, "app", 1),
            paxoskv.Partitioner(kv, "app", ["a"]),
        ):
            await stack.enter_async_context(recipe)
        lease = await stack.enter_async_context(kv.lease())
        await kv.put(f"app/{lease.id:x}", "", lease=lease)  # a lock of etcd's clients
        assert await scanned(kv) == await scanned(kv, "app/") == {b"app/.hidden/size": 8, b"app/size": 7}
        assert await scanned(kv.scoped("app/")) == {b".hidden/size": 8, b"size": 7}


async def test_a_typed_scan_reads_a_directory_that_it_names(kv):
    await paxoskv.Queue(kv, "jobs").put('{"image": 7}')
    assert list((await scanned(kv, "jobs/.queue/items/")).values()) == [{"image": 7}]
    async with paxoskv.Election(kv, "jobs", value='"host7"'):
        assert list((await scanned(kv, "jobs/.election")).values()) == ["host7"]


async def test_a_typed_scan_reports_data_that_cannot_be_decoded(kv):
    await kv.put("app/empty", "")
    with pytest.raises(ValueError, match="app/empty"):
        await scanned(kv)


async def test_a_typed_watch_skips_the_keys_of_recipes(kv):
    async with paxoskv.Lock(kv, "app"):
        pass
    await kv.put("app/size", "7")
    async with aclosing(kv.typed(JSON).watch("app/", revision=1)) as events:
        assert (await anext(events))[:2] == (b"app/size", 7)
