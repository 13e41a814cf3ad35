"""Another cluster answers where ours did, as after a restore: whoever waits for ours hears of it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from paxoskv import Cache, Election, Lock, aio, errors
from paxoskv.client.transport import endpoint_selection
from tests.client.fake import FakeNode, fake_cluster

pytestmark = pytest.mark.core


async def _watch(kv: Any, begun: asyncio.Event) -> None:
    async with kv.watch("a/") as events:
        begun.set()
        await events.next()


async def _observe(kv: Any, begun: asyncio.Event) -> None:
    async for _ in kv.observe("b"):
        begun.set()


async def _cache(kv: Any, begun: asyncio.Event) -> None:
    async with Cache(kv, "c/") as cache:
        begun.set()
        async for _ in cache.changes():
            pass


async def _wait_for_lock(kv: Any, begun: asyncio.Event) -> None:
    async with Lock(kv, "d"):
        waiting = asyncio.create_task(Lock(kv, "d").acquire())
        begun.set()
        await waiting


async def _watch_leaders(kv: Any, begun: asyncio.Event) -> None:
    async for _ in Election(kv, "e").observe():
        begun.set()


async def restore(nodes: list[FakeNode]) -> None:
    """Let the nodes end, and others of another cluster begin at their addresses."""
    for node in nodes:
        await node.stop()
    for node in nodes:
        node.cluster = "c2"
        await node.start()


@pytest.mark.parametrize("work", [_watch, _observe, _cache, _wait_for_lock, _watch_leaders])
async def test_waiting_calls_fail_when_the_cluster_is_replaced_by_a_restored_one(
    work: Callable[[Any, asyncio.Event], Awaitable[None]],
) -> None:
    async with fake_cluster(2) as nodes, aio.connect([node.endpoint for node in nodes]) as kv:
        begun = asyncio.Event()
        task = asyncio.ensure_future(work(kv, begun))
        async with asyncio.timeout(20):
            await begun.wait()
            await restore(nodes)
            with pytest.raises(errors.ProtocolMismatch, match=r"belongs to cluster c2, not c1: .* restored"):
                await task
            with pytest.raises(errors.ProtocolMismatch):
                await kv.get("a")


async def test_a_lease_tells_why_it_was_lost() -> None:
    async with fake_cluster() as [node], aio.connect(node.endpoint) as kv:
        lease = await kv.lease(1).__aenter__()
        await restore([node])
        async with asyncio.timeout(20):
            await lease.lost.wait()
        with pytest.raises(errors.LeaseLost, match="another cluster has replaced its own"):
            lease.check()


async def test_one_unreachable_host_does_not_hide_a_cluster_mismatch() -> None:
    """It could still be of our cluster, but not for ever."""
    async with (
        fake_cluster(2) as nodes,
        aio.connect([node.endpoint for node in nodes]) as kv,
        kv.watch("a/") as events,
    ):
        for node in nodes:
            await node.stop()
        nodes[0].cluster = "c2"
        await nodes[0].start()
        async with asyncio.timeout(20):
            with pytest.raises(errors.ProtocolMismatch):
                await events.next()


async def test_an_endpoint_of_another_cluster_does_not_end_a_watch_during_an_outage() -> None:
    """Somebody has named a node of a test system as well: our own may be away for as long as it likes."""
    async with fake_cluster() as [node], fake_cluster() as [other]:
        other.cluster = "c2"
        async with aio.connect([node.endpoint, other.endpoint]) as kv, kv.watch("a/") as events:
            before = other.accepted
            await node.stop()
            await asyncio.sleep(2 * endpoint_selection.STRANGERS_S)
            assert other.accepted >= before + 8
            await node.start()
            await kv.put("a/1", "x")
            assert (await events.next(timeout_s=20)).value == b"x"
