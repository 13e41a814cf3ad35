"""`async with` on a view opens and closes its client."""

import asyncio

import pytest

from paxoskv import Unavailable, aio
from paxoskv.client.internals_for_recipes import why_closed

pytestmark = pytest.mark.core


async def test_the_last_block_closes_the_client_that_a_view_has_opened(node, kv):
    view = aio.connect(node.endpoint).scoped("shop/").with_timeout(9)

    async def visit(pause_s):
        async with view as entered:
            await asyncio.sleep(pause_s)
            await entered.incr("visits")

    for _ in range(2):
        await asyncio.gather(visit(0), visit(1))
        assert why_closed(view)
    assert (await kv.get("shop/visits")).value == b"4"


async def test_a_view_leaves_an_open_client_open(kv):
    async with kv.scoped("shop/") as view:
        await view.put("k", "v")
    assert (await kv.get("shop/k")).value == b"v"


async def test_a_view_can_be_entered_after_a_failed_attempt(node):
    view = aio.connect(node.endpoint).scoped("shop/")
    await node.stop()
    with pytest.raises(Unavailable):
        await view.__aenter__()
    await node.start()
    async with view:
        await view.put("k", "v")
    assert why_closed(view)
