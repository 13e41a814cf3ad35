"""`settle` covers every write that has ended without a known outcome, however and whenever it ended (P25)."""

import asyncio

import pytest

from paxoskv.errors import Unavailable
from tests.client.fake import hold
from tests.client.mishaps import left_open
from tests.support import eventually


async def held(node, name, write):
    """Start a write that the node holds. Return its task."""
    node.always[name], before = hold, len(node.held)
    task = asyncio.create_task(write)
    await eventually(lambda: len(node.held) > before)
    return task


async def cancel(task):
    task.cancel()
    await asyncio.wait([task])


async def assert_settled_only_after(older, kv, apply_late):
    with pytest.raises(Unavailable, match="an earlier write of this client is not done"):
        await kv.settle()
    await cancel(older)
    await kv.settle()
    apply_late()
    assert not await kv.get("k")


async def test_a_cancelled_write_is_in_doubt(node, kv):
    older = await held(node, "delete", kv.with_timeout(600).delete("older"))
    await cancel(await held(node, "put", kv.put("k", "late")))
    _, request = node.held[-1]
    await assert_settled_only_after(older, kv, lambda: node.store.apply(request[2]))


async def test_a_write_stays_in_doubt_when_an_earlier_one_ends_after_it(node, kv):
    oldest = await held(node, "delete", kv.with_timeout(600).delete("oldest"))
    older = await held(node, "delete", kv.with_timeout(600).delete("older"))
    apply_late = await left_open(node, kv.put("k", "late"))
    await cancel(oldest)
    await assert_settled_only_after(older, kv, apply_late)
