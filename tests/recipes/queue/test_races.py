"""A key of a queue changes while the write of a consumer or a put is on its way."""

import asyncio
from datetime import UTC, datetime

import pytest

from paxoskv import Queue
from tests.client.fake import hold
from tests.recipes.queue.queues import request_of
from tests.support import eventually

PAST = datetime(2000, 1, 1, tzinfo=UTC)

pytestmark = pytest.mark.usefixtures("either_way")


async def held(node, call, request="txn"):
    """Begin a call, and return its task once its first such request waits in the node."""
    node.plan[request].append(hold)
    task = asyncio.create_task(call)
    await eventually(lambda: node.held)
    return task


async def test_a_move_makes_no_item_of_a_key_that_was_removed_meanwhile(node, kv, other):
    queue = Queue(kv, "name")
    for key in ("dropped", "kept"):
        await queue.put(key, key=key, at=PAST)
    getting = await held(node, Queue(other, "name").get(60))
    assert await queue.remove("dropped")
    node.release()
    assert (await getting, await queue.size()) == (b"kept", 0)


async def test_a_put_withdraws_no_item_that_was_claimed_meanwhile(node, kv, other):
    queue = Queue(kv, "name")
    await queue.put("old", key="k")
    putting = await held(node, Queue(other, "name").put("new", key="k", at=PAST), request_of(node, "schedule"))
    async with queue.claim(0) as item:  # Leaving would raise LeaseLost.
        node.release()
        await putting
        assert await kv.get(queue._keys.item(item.number))
    assert (item.value, await queue.get(60)) == (b"old", b"new")
