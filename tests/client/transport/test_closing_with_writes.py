"""Closing a client lets the writes leave that were started before, within its usual time, and then releases locks."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import pytest

from paxoskv import Lock, Queue, aio
from paxoskv.client.client import CLOSE_S_MAX, GOODBYE_S
from paxoskv.errors import LeaseLost, OutcomeUnknown, Unavailable
from paxoskv.net import protocol
from tests.client.fake import FakeNode, hold, refuse, serve
from tests.support import eventually

pytestmark = pytest.mark.core

MB = 1_000_000


async def start_puts(kv: aio.Client, count: int, size_bytes: int) -> asyncio.Future[list[object]]:
    puts = asyncio.gather(*(kv.put(f"{at}", bytes(size_bytes)) for at in range(count)), return_exceptions=True)
    await asyncio.sleep(0)
    return puts


@pytest.mark.parametrize(("count", "size_bytes"), [(1, 10), (1100, 10), (300, 30_000), (10, MB)])
@pytest.mark.parametrize("idle_s", [None, 0, 2], ids=["without a session", "busy", "idle"])
async def test_writes_that_were_started_before_the_close_are_stored(node: FakeNode, count, size_bytes, idle_s):
    """P74."""
    async with aio.connect(node.endpoint) as kv:
        await (kv.get("key") if idle_s is None else kv.put("key", "value"))
        await asyncio.sleep(idle_s or 0)
        puts = await start_puts(kv, count, size_bytes)
    assert [end for end in await puts if isinstance(end, Exception)] == []
    assert len(node.received("close")) == 1


async def test_the_session_outlasts_a_large_write_that_has_to_wait_at_the_node(node: FakeNode):
    async with aio.connect(node.endpoint) as kv:
        await kv.put("key", "value")
        node.plan["put"].append(refuse(protocol.OVERLOADED, 200))
        puts = await start_puts(kv, 1, MB)
    assert not isinstance((await puts)[0], Exception)


async def test_a_lock_is_renewed_until_the_large_writes_are_answered_and_only_then_released(node: FakeNode):
    loop, kv = asyncio.get_running_loop(), aio.connect(node.endpoint)
    async with kv, aio.connect(node.endpoint) as other:
        lock = Lock(kv, "lock", ttl_s=1)
        await lock.acquire()
        node.always["put"] = lambda *request: loop.call_later(1.2, serve, *request)
        puts = await start_puts(kv, 8, MB)
        closing = asyncio.create_task(kv.close())
        async with Lock(other, "lock"):
            assert node.store.machine.keys == 9
        await closing
    assert all(put.written for put in await puts)
    assert len(node.received("keep_alive")) >= 6


async def test_no_large_write_is_applied_after_the_release_even_if_it_is_late(node: FakeNode):
    loop, kv = asyncio.get_running_loop(), aio.connect(node.endpoint)
    async with kv, aio.connect(node.endpoint) as other:
        await Lock(kv, "lock").acquire()
        node.always["put"] = node.always["close"] = hold
        puts = await start_puts(kv, 8, MB)
        began_s, closing = loop.time(), asyncio.create_task(kv.close())
        async with Lock(other, "lock"):
            assert loop.time() - began_s == pytest.approx(CLOSE_S_MAX, abs=0.05)
            for _, request in node.held:
                if len(request[2]) > MB:
                    node.store.apply(request[2])
        await closing
        assert loop.time() - began_s == pytest.approx(2 * CLOSE_S_MAX, abs=0.05)
        del node.always["close"]
    assert [type(end) for end in await puts] == [OutcomeUnknown] * 6 + [Unavailable] * 2
    assert node.store.machine.keys == 0


async def test_small_writes_and_a_lock_do_not_prolong_the_close(node: FakeNode):
    loop = asyncio.get_running_loop()
    async with aio.connect(node.endpoint) as kv:
        await Lock(kv, "lock").acquire()
        node.always["put"] = node.always["revoke"] = node.always["close"] = hold
        puts = await start_puts(kv, 8, 30_000)
        began_s = loop.time()
    assert loop.time() - began_s == pytest.approx(CLOSE_S_MAX, abs=0.05)
    await puts


@pytest.mark.parametrize("cancelled", ["close", "waiter"])
async def test_a_close_with_waiting_writes_leaves_no_lease_behind(node: FakeNode, cancelled):
    async with aio.connect(node.endpoint) as kv, aio.connect(node.endpoint) as other:
        await Lock(kv, "own", ttl_s=60).acquire()
        async with Lock(other, "other", ttl_s=60):
            waiter = asyncio.create_task(Lock(kv, "other", ttl_s=60).acquire())
            await eventually(lambda: node.store.machine.keys == 3)
            node.always["put"] = hold
            puts = await start_puts(kv, 8, MB)
            if cancelled == "waiter":
                waiter.cancel()
            with suppress(TimeoutError):
                await asyncio.wait_for(kv.close(), 0.1 if cancelled == "close" else None)
            await asyncio.gather(puts, waiter, return_exceptions=True)
        assert node.store.machine.keys == 0


async def test_a_large_item_that_a_cancelled_get_puts_back_survives_the_wait_for_other_writes(node: FakeNode):
    loop = asyncio.get_running_loop()
    async with aio.connect(node.endpoint) as kv:
        await Queue(kv, "queue").put(bytes(100_000))
        await Lock(kv, "lock").acquire()
        node.always["txn"] = node.always["put"] = lambda *request: loop.call_later(0.5, serve, *request)
        getting = asyncio.create_task(Queue(kv, "queue").get())
        await asyncio.sleep(0.1)
        puts = await start_puts(kv, 1, MB)
        getting.cancel()
    await asyncio.gather(puts, getting, return_exceptions=True)
    async with aio.connect(node.endpoint) as kv:
        assert await Queue(kv, "queue").size() == 1


async def test_closing_does_not_wait_long_for_a_first_session(node: FakeNode):
    loop = asyncio.get_running_loop()
    node.always["open"] = hold
    async with aio.connect(node.endpoint) as kv:
        puts = await start_puts(kv, 1, 10)
        began_s = loop.time()
    assert loop.time() - began_s == pytest.approx(GOODBYE_S, abs=0.05)
    assert [type(end) for end in await puts] == [Unavailable]


async def test_a_task_that_keeps_writing_does_not_prolong_the_close(node: FakeNode):
    loop = asyncio.get_running_loop()
    node.always["put"] = lambda *request: loop.call_later(0.1, serve, *request)

    async def keep_writing() -> None:
        with suppress(Unavailable):
            while True:
                await kv.put("key", bytes(MB))

    async with aio.connect(node.endpoint) as kv:
        writer = asyncio.create_task(keep_writing())
        await asyncio.sleep(0.25)
        began_s = loop.time()
    assert loop.time() - began_s < 0.2
    await writer


async def test_a_cancelled_close_fails_the_waiting_writes_at_once(node: FakeNode):
    node.always["put"] = hold
    async with aio.connect(node.endpoint) as kv:
        puts = await start_puts(kv, 8, MB)
        await eventually(lambda: len(node.held) == 6)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(kv.close(), 0.1)
    ends = await asyncio.wait_for(puts, 0.1)
    assert [type(end) for end in ends] == [OutcomeUnknown] * 6 + [Unavailable] * 2


async def test_a_close_that_waits_for_large_writes_takes_no_item_from_a_queue(node: FakeNode):
    """At the exit, the thread that waits for the item would never get it."""
    async with aio.connect(node.endpoint) as kv, aio.connect(node.endpoint) as other:
        await Lock(kv, "lock").acquire()
        getting = asyncio.create_task(Queue(kv, "queue").get())
        node.always["put"] = lambda near, request: (hold if len(request[2]) > MB else serve)(near, request)
        puts = await start_puts(kv, 1, MB)
        closing = asyncio.create_task(kv.close())
        await asyncio.sleep(0.5)
        await Queue(other, "queue").put("item")
        await asyncio.gather(closing, puts, getting, return_exceptions=True)
        assert await Queue(other, "queue").size() == 1


async def test_a_holder_that_stops_during_the_close_does_not_release_before_the_large_writes(node: FakeNode):
    async with aio.connect(node.endpoint) as kv:
        await (lock := Lock(kv, "lock")).acquire()
        node.always["put"] = hold
        puts = await start_puts(kv, 1, MB)
        closing = asyncio.create_task(kv.close())
        await asyncio.sleep(0.5)
        with suppress(LeaseLost):
            await lock.release()
        assert not node.received("revoke")
        node.release()
        await asyncio.gather(closing, puts)
    assert len(node.received("revoke")) == 1


async def test_a_large_write_that_is_unsent_after_an_outage_is_not_sent_with_the_release(node: FakeNode):
    async with aio.connect(node.endpoint) as kv:
        await Lock(kv, "lock", ttl_s=60).acquire()
        await asyncio.sleep(2)  # The next writes first test the connection.
        await node.stop()
        puts = await start_puts(kv, 4, MB)
        closing = asyncio.create_task(kv.close())
        await asyncio.sleep(CLOSE_S_MAX + 0.5)
        await node.start()
        await closing
    assert [type(end) for end in await puts] == [Unavailable] * 4
    assert (len(node.received("put")), len(node.received("revoke"))) == (0, 1)


@pytest.mark.parametrize("has_lock", [False, True])
async def test_a_waiting_write_that_closing_refuses_says_so(node: FakeNode, has_lock):
    async with aio.connect(node.endpoint, timeout_s=30) as kv:
        lock = Lock(kv, "lock")
        await (lock.acquire() if has_lock else kv.put("key", "value"))
        node.always["put"] = hold
        puts = await start_puts(kv, 10, MB)
    assert {str(end) for end in await puts if isinstance(end, Unavailable)} == {"not applied: the client was closed"}
