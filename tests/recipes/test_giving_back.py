"""What was taken is given back, however often its user is cancelled, and whatever ends at the same time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Any

import pytest

from paxoskv import aio
from paxoskv.aio import Barrier, Election, Lock, Partitioner, Queue, Registration, Semaphore
from tests.client.fake import FakeNode, hold
from tests.support import eventually
from tests.virtual_time import VirtualLoop

pytestmark = pytest.mark.usefixtures("unwatched")

PATIENCE_S = 30.0

BLOCKS: dict[str, Callable[[aio.Store], AbstractAsyncContextManager[Any]]] = {
    "lease": lambda kv: kv.lease(600),
    "lock": lambda kv: Lock(kv, "name", ttl_s=600),
    "semaphore": lambda kv: Semaphore(kv, "name", 2, ttl_s=600),
    "election": lambda kv: Election(kv, "name", ttl_s=600),
    "barrier": lambda kv: Barrier(kv, "name", 1, ttl_s=600),
    "claim": lambda kv: Queue(kv, "name", ttl_s=600).claim(),
    "registration": lambda kv: Registration(kv, "name", "me", ttl_s=600),
    "partitioner": lambda kv: Partitioner(kv, "name", ["a"], ttl_s=600),
}


async def cancel_until_done(task: asyncio.Task[Any]) -> None:
    """Cancel a task as anyio does it, and with it Starlette and FastAPI: again in every turn of the loop."""
    while not task.done():
        task.cancel()
        await asyncio.sleep(0)


async def stay(block: AbstractAsyncContextManager[Any], is_in: asyncio.Event) -> None:
    """Enter a block, and stay there."""
    async with block:
        is_in.set()
        await asyncio.sleep(PATIENCE_S)


@pytest.mark.parametrize("kind", BLOCKS)
async def test_a_block_that_is_cancelled_again_and_again_gives_back(node: FakeNode, kv: aio.Client, kind: str) -> None:
    await Queue(kv, "name").put("1")
    is_in = asyncio.Event()
    staying = asyncio.create_task(stay(BLOCKS[kind](kv), is_in))
    await asyncio.wait_for(is_in.wait(), PATIENCE_S)
    node.plan["revoke"].append(hold)
    await cancel_until_done(staying)
    await eventually(lambda: node.held, PATIENCE_S)
    node.release()
    await eventually(lambda: node.store.machine.leases == 0, PATIENCE_S)


@pytest.mark.parametrize("kind", ["lock", "election", "barrier"])
async def test_a_waiter_that_is_cancelled_repeatedly_leaves_the_line(
    node: FakeNode, kv: aio.Client, other: aio.Client, kind: str
) -> None:
    holder = Barrier(other, "name", 2) if kind == "barrier" else BLOCKS[kind](other)
    entering = asyncio.create_task(stay(holder, asyncio.Event()))
    await eventually(lambda: node.store.machine.leases == 1, PATIENCE_S)
    waiter = Barrier(kv, "name", 3) if kind == "barrier" else BLOCKS[kind](kv)
    waiting = asyncio.create_task(stay(waiter, asyncio.Event()))
    await eventually(lambda: node.store.machine.leases == 2 and node.received("watch"), PATIENCE_S)
    await cancel_until_done(waiting)
    await eventually(lambda: node.store.machine.leases == 1, PATIENCE_S)
    await cancel_until_done(entering)


async def test_a_lease_granted_to_a_cancelled_caller_is_revoked(node: FakeNode, kv: aio.Client) -> None:
    node.plan["acquire"].append(hold)
    entering = asyncio.create_task(stay(Lock(kv, "name", ttl_s=600), asyncio.Event()))
    await eventually(lambda: node.held, PATIENCE_S)
    await cancel_until_done(entering)
    node.release()
    await eventually(lambda: node.received("revoke") and node.store.machine.leases == 0, PATIENCE_S)


async def test_a_value_is_put_back_for_somebody_who_is_cancelled_again_and_again(
    node: FakeNode, kv: aio.Client
) -> None:
    queue = Queue(kv, "name")
    await queue.put("1")
    node.plan["txn"].append(hold)
    getting = asyncio.create_task(queue.get())
    await eventually(lambda: node.held, PATIENCE_S)
    await cancel_until_done(getting)
    node.release()
    await eventually(lambda: node.received("put"), PATIENCE_S)
    assert await queue.get(PATIENCE_S) == b"1"


async def test_a_client_is_closed_when_all_is_given_back(node: FakeNode) -> None:
    """Its lock was released at that moment, and a value was being taken out."""
    kv = await aio.connect(node.endpoint).open()
    lock, queue = Lock(kv, "name", ttl_s=600), Queue(kv, "name")
    await lock.acquire()
    await queue.put("1")
    node.plan["revoke"].append(hold)
    node.plan["txn"].append(hold)
    leaving = [asyncio.create_task(lock.release()), asyncio.create_task(queue.get())]
    await eventually(lambda: len(node.held) == 2, PATIENCE_S)
    leaving[1].cancel()
    await asyncio.sleep(0)
    closing = asyncio.create_task(kv.close())
    await asyncio.sleep(0)
    node.release()
    await asyncio.wait([closing, *leaving])
    assert (node.store.machine.leases, len(node.received("put"))) == (0, 1)


async def test_a_client_without_a_connection_finds_one_to_give_back(node: FakeNode) -> None:
    """Its node was restarted, and it had nothing to say since."""
    async with aio.connect(node.endpoint) as kv:
        await Lock(kv, "name", ttl_s=600).acquire()
        node.cut()
        await eventually(lambda: kv._state.channel.connection is None, PATIENCE_S)
    assert node.store.machine.leases == 0
    assert not node.store.machine.sessions


async def test_a_lease_is_revoked_when_its_node_was_silent_for_longer_than_its_user_waits(trio: list[FakeNode]) -> None:
    for node in trio:
        node.always["revoke"] = hold
    async with aio.connect([node.endpoint for node in trio]) as kv:
        with pytest.raises(ZeroDivisionError):
            async with Lock(kv, "name", ttl_s=600):
                raise ZeroDivisionError
        assert trio[0].store.machine.leases == 1
        trio[1].always.clear()
        trio[1].point_to(trio[1])
        await eventually(lambda: trio[0].store.machine.leases == 0, PATIENCE_S)


def test_a_program_that_is_cancelled_as_a_whole_gives_back() -> None:
    """The event loop ends at once, and cancels every task that is left, ours included."""
    node = FakeNode()

    async def program() -> None:
        await node.start()
        is_in = asyncio.Event()

        async def work() -> None:
            async with aio.connect(node.endpoint) as kv, Lock(kv, "name", ttl_s=600):
                is_in.set()
                await asyncio.sleep(PATIENCE_S)

        working = asyncio.create_task(work())
        await is_in.wait()
        await cancel_until_done(working)

    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        runner.run(program())
    assert node.store.machine.leases == 0
