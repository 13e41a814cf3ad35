"""The end of a client: by `close`, by a block, or by nobody who refers to it any more."""

from __future__ import annotations

import asyncio
import contextlib
import gc

import pytest

from paxoskv import aio
from paxoskv.errors import Unavailable, WrongLoop
from tests.client.fake import FakeNode, hold
from tests.support import eventually

pytestmark = pytest.mark.core

PATIENCE_S = 30.0


async def test_a_client_is_opened_and_closed_without_a_block(node: FakeNode, each_client: str) -> None:
    """As applications do whose life does not fit into one: both ways do the same."""
    kv = aio.connect(node.endpoint)
    await kv.close()
    assert node.accepted == 0, "there was nothing to close"
    await kv.open()
    assert (await kv.put("k", "v")).revision == 1
    await kv.close()
    await kv.aclose()
    await eventually(lambda: not node.connections, PATIENCE_S)
    assert len(node.received("close")) == 1
    with pytest.raises(RuntimeError, match="closed"):
        await kv.get("k")
    async with kv:
        assert await kv.put("k", "again")


async def test_a_client_that_cannot_be_opened_leaves_nothing(each_client: str) -> None:
    kv = aio.connect("127.0.0.1:1", timeout_s=0.05)
    with pytest.raises(Unavailable):
        await kv.open()
    await kv.close()


async def test_open_returns_the_client_and_aclosing_closes_it(node: FakeNode) -> None:
    async with contextlib.aclosing(await aio.connect(node.endpoint).open()) as kv:
        await kv.put("k", "v")
    assert len(node.received("close")) == 1


async def test_closing_in_another_loop_is_refused_and_closes_nothing(node: FakeNode) -> None:
    async with aio.connect(node.endpoint) as kv:

        def close_elsewhere() -> None:
            with pytest.raises(WrongLoop):
                asyncio.run(kv.close())

        await asyncio.to_thread(close_elsewhere)
        await kv.put("k", "v")


async def test_a_close_that_is_cancelled_still_ends_the_client(node: FakeNode) -> None:
    kv = await aio.connect(node.endpoint, timeout_s=PATIENCE_S).open()
    await kv.put("k", "v")
    node.plan["close"].append(hold)
    closing = asyncio.ensure_future(kv.close())
    await eventually(lambda: node.held, PATIENCE_S)
    closing.cancel()
    with pytest.raises(asyncio.CancelledError):
        await closing
    assert len(asyncio.all_tasks()) == 1
    await eventually(lambda: not node.connections, PATIENCE_S)


@pytest.mark.parametrize("has_session", [False, True])
async def test_several_tasks_may_close_a_client_at_once(node, has_session):
    kv = await aio.connect(node.endpoint).open()
    put = asyncio.create_task(kv.put("k", "v"))
    await (put if has_session else asyncio.sleep(0))
    await asyncio.gather(kv.close(), kv.close(), kv.close())
    assert (await put).revision == 1
    assert len(node.received("close")) == 1
    assert len(asyncio.all_tasks()) == 1


async def test_a_close_that_ends_late_leaves_a_reopened_client_open(node):
    kv = await aio.connect(node.endpoint, wait=False).open()

    async def reopen():
        await kv.close()
        await kv.open()

    await asyncio.gather(kv.close(), reopen(), kv.close())
    assert (await kv.put("k", "v")).revision == 1
    await kv.close()


async def test_a_dropped_client_ends_with_the_last_of_its_views(node: FakeNode) -> None:
    view = (await aio.connect(node.endpoint).open()).scoped("app/")
    gc.collect()
    await view.put("k", "v")
    assert node.connections
    del view
    gc.collect()
    await eventually(lambda: not node.connections and len(asyncio.all_tasks()) == 1, PATIENCE_S)
    assert len(node.received("close")) == 1


async def test_nothing_is_left_of_attempts_to_connect_that_were_given_up(trio: list[FakeNode]) -> None:
    for node in trio:
        node.greeting = b""
    before = asyncio.all_tasks()
    with pytest.raises(Unavailable):
        await aio.connect([node.endpoint for node in trio], timeout_s=0.3).open()
    ours = [task for task in asyncio.all_tasks() - before if "paxoskv/client" in task.get_coro().cr_code.co_filename]
    assert not ours
