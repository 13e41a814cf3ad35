"""One object in many hands: every task, and every thread of the blocking client, holds and waits for itself."""

from __future__ import annotations

import asyncio
import inspect
from contextlib import AsyncExitStack
from contextvars import Context
from unittest.mock import AsyncMock, MagicMock

import pytest

from paxoskv import aio, sync
from paxoskv.aio import Barrier, Lock, Semaphore
from paxoskv.client_process.caller_identity import present_holders
from paxoskv.errors import GuardFailed, LeaseLost, NotHeld
from tests.client.fake import FakeNode
from tests.support import eventually

PATIENCE_S = 30.0


async def test_tasks_take_turns_with_one_lock(node: FakeNode, kv: aio.Client) -> None:
    lock, tokens = Lock(kv, "name"), []

    async def visit() -> None:
        async with lock:
            tokens.append(lock.token)
            assert (await kv.guarded(lock.guard).put("k", "v")).written
            assert lock.token == tokens[-1]

    await asyncio.wait_for(asyncio.gather(*(visit() for _ in range(10))), PATIENCE_S)
    assert tokens == sorted(set(tokens))
    assert node.store.machine.leases == 0


async def test_tasks_share_the_room_of_one_semaphore(kv: aio.Client) -> None:
    semaphore, both = Semaphore(kv, "name", 2), asyncio.Barrier(2)

    async def visit() -> int:
        async with semaphore:
            await both.wait()
            return semaphore.token

    tokens = await asyncio.wait_for(asyncio.gather(*(visit() for _ in range(4))), PATIENCE_S)
    assert len(set(tokens)) == 4, "each sees its own"


async def test_tasks_are_parties_of_one_barrier(kv: aio.Client) -> None:
    barrier, inside = Barrier(kv, "name", 3), set[int]()

    async def party(number: int) -> None:
        async with barrier:
            inside.add(number)
            await eventually(lambda: len(inside) == 3, PATIENCE_S)

    await asyncio.wait_for(asyncio.gather(*map(party, range(3))), PATIENCE_S)
    with pytest.raises(RuntimeError, match="not entered"):
        await barrier.leave()


async def test_a_failed_acquire_does_not_release_another_holder(kv: aio.Client) -> None:
    lock = Lock(kv, "name", timeout_s=0)
    async with lock:

        async def fail() -> None:
            async with lock:
                pytest.fail("it is held")

        with pytest.raises(TimeoutError):
            await asyncio.create_task(fail())
        lock.check()


async def test_a_block_that_was_left_early_does_not_end_that_of_another(kv: aio.Client) -> None:
    lock, is_in, may_leave = Lock(kv, "name"), asyncio.Event(), asyncio.Event()

    async def follow() -> None:
        async with lock:
            is_in.set()
            await may_leave.wait()
            lock.check()

    await lock.__aenter__()
    following = asyncio.create_task(follow())
    await lock.release()
    await asyncio.wait_for(is_in.wait(), PATIENCE_S)
    with pytest.raises(RuntimeError, match="is not held"):
        await lock.__aexit__(None, None, None)
    may_leave.set()
    await following


async def test_a_lock_can_be_released_by_another_task(kv: aio.Client) -> None:
    lock = Lock(kv, "name")
    await asyncio.wait_for(lock.acquire(), PATIENCE_S)
    assert lock.token
    await asyncio.create_task(lock.release())
    assert not lock.is_held


async def test_a_lock_acquired_through_wait_for_can_be_entered_by_the_caller(node: FakeNode, kv: aio.Client) -> None:
    """`wait_for` may let a task of its own do it, which has ended when others want the same lock."""
    lock, may_leave = Lock(kv, "name"), asyncio.Event()

    async def visit() -> None:
        await asyncio.wait_for(lock.acquire(), PATIENCE_S)
        async with lock:
            await may_leave.wait()

    visiting = [asyncio.create_task(visit()) for _ in range(3)]
    await eventually(lambda: node.store.machine.leases == 3, PATIENCE_S)
    may_leave.set()
    await asyncio.wait_for(asyncio.gather(*visiting), PATIENCE_S)


async def test_a_mocked_lock_can_be_awaited() -> None:
    for method in ("acquire", "release"):
        assert isinstance(getattr(AsyncMock(spec=Lock), method), AsyncMock)
    assert await AsyncMock(spec=Lock).acquire()
    assert not inspect.iscoroutinefunction(sync.Lock.acquire)
    assert not isinstance(MagicMock(spec=sync.Lock).acquire, AsyncMock)


async def test_a_lock_stays_held_after_the_acquiring_task_ends(kv: aio.Client) -> None:
    lock = Lock(kv, "name")

    async def acquire() -> None:
        await lock.acquire()

    await asyncio.create_task(acquire())
    assert not lock.is_lost
    assert not await Lock(kv, "name").acquire(blocking=False)
    await lock.release()
    assert await lock.holder() is None


async def test_a_subtask_cannot_skip_acquire_or_end_the_block_of_its_task(kv: aio.Client) -> None:
    async def ensure() -> bool:
        return lock.is_held or await lock.acquire()

    async with Lock(kv, "name") as lock:
        with pytest.raises(RuntimeError, match=r"belongs to the task .* can ask `is_lost`"):
            await asyncio.create_task(ensure())
        with pytest.raises(RuntimeError, match=r"belongs to the task .* release it inside its block.*shield"):
            await asyncio.shield(lock.release())
        assert await kv.txn(compare=[lock.guard])


async def test_a_party_that_enters_through_another_task_can_leave_each_round(kv: aio.Client) -> None:
    barrier = aio.Barrier(kv, "name", 1)
    for _ in range(3):
        await asyncio.create_task(barrier.enter())
        await barrier.leave()


async def test_a_subtask_releases_each_acquisition_for_which_it_was_started(kv: aio.Client) -> None:
    lock = Lock(kv, "name")
    for _ in range(2):
        await lock.acquire()
        await asyncio.shield(lock.release())
        assert await lock.holder() is None


@pytest.mark.parametrize("depth", [0, 1, 2])
async def test_a_late_subtask_can_neither_use_nor_release_the_next_acquisition(kv: aio.Client, depth: int) -> None:
    """depth: how many tasks below the late one take an unrelated lock, and so become holders themselves."""
    lock, is_acquired_again = Lock(kv, "name"), asyncio.Event()

    async def work(left: int) -> None:
        await is_acquired_again.wait()
        if left:
            async with Lock(kv, "unrelated"):
                pass
            await asyncio.create_task(work(left - 1))
            return
        with pytest.raises(RuntimeError, match="asked for more than once"):
            lock.check()
        with pytest.raises(RuntimeError, match="asked for more than once"):
            await lock.release()

    async with lock:
        late = asyncio.create_task(work(depth))
    await lock.acquire()
    is_acquired_again.set()
    await late
    assert await kv.txn(compare=[lock.guard])


async def test_subtasks_with_locks_of_their_own_still_work_for_their_task(kv: aio.Client) -> None:
    lock = Lock(kv, "name")

    async def token_seen(depth: int) -> int:
        async with Lock(kv, "unrelated"):
            pass
        return await asyncio.create_task(token_seen(depth - 1)) if depth else lock.token

    for _ in range(2):
        async with lock:
            assert await asyncio.create_task(token_seen(2)) == lock.token


async def test_subtasks_hold_what_their_task_holds(kv: aio.Client, other: aio.Client) -> None:
    """P27: also when it is lost, and another task has got it with the same object. Neither gets the other's guard."""
    lock, second_is_in, may_leave = Lock(kv, "name", ttl_s=600), asyncio.Event(), asyncio.Event()

    async def follow() -> None:
        async with lock:
            second_is_in.set()
            await may_leave.wait()
            await asyncio.gather(write("second"))

    async def write(value: str) -> None:
        await kv.guarded(lock.guard).put("k", value)

    await lock.acquire()
    assert await asyncio.to_thread(lambda: lock.token) == lock.token
    following = asyncio.create_task(follow())
    (lease,) = {entry.lease async for entry in other.scan("") if entry.key == lock.key}
    await other.revoke(lease)
    await asyncio.wait_for(second_is_in.wait(), PATIENCE_S)
    for late in (write("late"), asyncio.wait_for(write("late"), PATIENCE_S), asyncio.gather(write("late"))):
        with pytest.raises(GuardFailed):
            await late
    with pytest.raises(LeaseLost):
        await lock.release()
    with pytest.raises(NotHeld):
        await write("after it was given back")
    may_leave.set()
    await following
    assert (await other.get("k")).value == b"second"


async def test_subtasks_see_their_own_place_of_a_semaphore(kv: aio.Client) -> None:
    semaphore, all_in = Semaphore(kv, "name", 3), asyncio.Barrier(3)

    async def visit() -> None:
        async with semaphore:
            await all_in.wait()
            token = semaphore.token
            assert await asyncio.gather(asyncio.create_task(see())) == [token]
            await all_in.wait()

    async def see() -> int:
        semaphore.check()
        return semaphore.token

    await asyncio.wait_for(asyncio.gather(*(visit() for _ in range(3))), PATIENCE_S)


async def test_a_block_that_a_helper_enters_is_waited_for(kv: aio.Client) -> None:
    """A second user waits for the first one, whichever task has acquired the lock for it."""
    lock, order = Lock(kv, "name"), list[str]()

    async def visit(name: str) -> None:
        async with AsyncExitStack() as stack:
            await asyncio.create_task(stack.enter_async_context(lock))
            order.append(name)
            await asyncio.sleep(0)
            order.append(name)

    await asyncio.wait_for(asyncio.gather(*map(visit, "abc")), PATIENCE_S)
    assert order[::2] == order[1::2]


async def test_a_chain_of_tasks_does_not_accumulate_inherited_holders(kv: aio.Client) -> None:
    """Each inherits what is known of the one before: for ever, if nobody forgets anything."""
    lock, lengths = Lock(kv, "name"), list[int]()

    async def visit(left: int) -> None:
        async with lock:
            lengths.append(len(list(present_holders())))
            following = asyncio.create_task(visit(left - 1)) if left else None
            await asyncio.sleep(0)
        if following is not None:
            await following

    await asyncio.wait_for(asyncio.create_task(visit(10), context=Context()), PATIENCE_S)
    assert max(lengths) <= 2


async def test_a_lock_that_was_lost_before_its_block_lets_nobody_in(node: FakeNode, kv: aio.Client) -> None:
    lock = Lock(kv, "name")
    await lock.acquire()
    node.store.pass_time(11)
    lock.lost.set()
    with pytest.raises(LeaseLost, match="lost before it was released"):
        await lock.__aenter__()
    async with lock:
        lock.check()


async def test_a_lost_lock_of_one_task_does_not_hide_that_of_the_next(node: FakeNode, kv: aio.Client) -> None:
    lock, is_lost, may_leave = Lock(kv, "name", ttl_s=600), asyncio.Event(), asyncio.Event()

    async def lose() -> None:
        async with lock:
            node.store.pass_time(601)
            is_lost.set()
            await may_leave.wait()

    losing = asyncio.create_task(lose())
    await is_lost.wait()
    async with lock:
        token = lock.token
        may_leave.set()
        with pytest.raises(LeaseLost, match="the lock 'name' was lost before it was released"):
            await losing
        assert lock.token == token
        lock.check()
