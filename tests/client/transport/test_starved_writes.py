"""A refused write goes to the end of the node's queue. Later writes of its client must not keep it out for ever."""

from __future__ import annotations

import asyncio

import pytest

from paxoskv import Client, Overloaded
from paxoskv.net import protocol
from paxoskv.node.request_types import RETRY_AFTER_MS
from tests.client.fake import FakeNode, refuse, serve

pytestmark = pytest.mark.core

NO_ROOM = refuse(protocol.OVERLOADED, 250)


def serve_slowly(node: FakeNode, each_s: float) -> None:
    """Serve one put at a time. As a leader does, refuse a put that has been queued for 2 s."""
    loop, free_s = asyncio.get_running_loop(), 0.0

    def queue(connection, request):
        nonlocal free_s
        if free_s > loop.time() + 2:
            loop.call_later(2, NO_ROOM, connection, request)
        else:
            free_s = max(free_s, loop.time()) + each_s
            loop.call_at(free_s, serve, connection, request)

    node.always["put"] = queue


async def test_every_write_gets_through_although_there_are_too_many_writers(kv: Client, node: FakeNode):
    serve_slowly(node, each_s=0.1)
    loop, numbers = asyncio.get_running_loop(), iter(range(1500))
    began_s = loop.time()

    async def write():
        for _ in numbers:
            await kv.with_timeout(40).put("key", "value")

    assert await asyncio.gather(*(write() for _ in range(100)), return_exceptions=True) == [None] * 100
    assert 1500 / (loop.time() - began_s) >= 0.8 * 10, "the node, which serves ten puts a second, was rarely idle"


@pytest.mark.parametrize("is_cancelled", [True, False])
async def test_later_writes_go_on_when_the_starved_write_gives_up(kv: Client, node: FakeNode, is_cancelled):
    node.always["put"] = NO_ROOM
    starved = asyncio.create_task(kv.with_timeout(8).put("key", "value"))

    # At first, a later write may pass.
    await asyncio.sleep(4)
    await kv.with_timeout(0.1).delete("key")

    # After five seconds, only reads pass.
    await asyncio.sleep(2)
    later = asyncio.create_task(kv.delete("key"))
    await kv.get("key")
    await asyncio.sleep(1)
    assert not later.done()

    if is_cancelled:
        starved.cancel()
    with pytest.raises(asyncio.CancelledError if is_cancelled else Overloaded):
        await starved
    await later


async def test_later_writes_pass_one_that_is_refused_for_a_reason_of_its_own(kv: Client, node: FakeNode):
    """An example is a write to a range in which many keys have expired. It never reaches the leader's queue."""
    node.always["put"] = refuse(protocol.OVERLOADED, RETRY_AFTER_MS)
    refused = asyncio.create_task(kv.with_timeout(30).put("key", "value"))

    await asyncio.sleep(10)
    await kv.with_timeout(0.1).delete("key")

    with pytest.raises(Overloaded):
        await refused
