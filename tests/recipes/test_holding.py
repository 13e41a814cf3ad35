"""Locks, reader-writer locks and semaphores: who holds them, in which order, and how one is lost."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from paxoskv import aio
from paxoskv.aio import Lock, Queue, RWLock, Semaphore
from paxoskv.client import ops
from paxoskv.errors import BadRequest, GuardFailed, LeaseLost
from paxoskv.kv.recipe_keys.wait_queues import count_holders
from paxoskv.net import protocol
from paxoskv.recipes.base.retry import asking
from paxoskv.recipes.base.wait_queue import NEAR_MAX
from paxoskv.recipes.locks import Holding
from tests.client.fake import FakeNode, apply_and_drop, drop, hold, refuse
from tests.support import Clock, eventually

pytestmark = [pytest.mark.core, pytest.mark.usefixtures("unwatched")]

PATIENCE_S = 30.0
TTL_S = 10.0
LIMIT_S = 0.5
"""Long enough to get a place in line: a lease that is being granted when the time is over ends by itself, later."""

Frozen = tuple[aio.Client, Clock]
KINDS: list[Callable[[aio.Store], Holding]] = [
    lambda kv: Lock(kv, "name", ttl_s=TTL_S),
    lambda kv: RWLock(kv, "name", ttl_s=TTL_S).write(),
    lambda kv: Semaphore(kv, "name", 1, ttl_s=TTL_S),
]


def watches(node: FakeNode) -> int:
    """Return how many watches a node feeds."""
    return sum(len(connection.watches) for connection in node.connections)


class Room:
    """Counts who is in it."""

    def __init__(self) -> None:
        self.inside = 0
        self.most = 0
        self.order: list[Any] = []

    async def visit(self, holding: Holding, name: Any = None) -> None:
        """Be inside for some turns of the loop, while the holding is held."""
        async with holding:
            self.order.append(name)
            self.inside += 1
            self.most = max(self.most, self.inside)
            for _ in range(5):
                await asyncio.sleep(0)
            self.inside -= 1


@pytest.mark.parametrize("make", KINDS)
async def test_one_at_a_time_and_tokens_grow(
    kv: aio.Client, other: aio.Client, make: Callable[[aio.Store], Holding]
) -> None:
    room, tokens = Room(), []

    async def visit(holding: Holding) -> None:
        async with holding:
            tokens.append(holding.token)
            assert not holding.is_lost
            room.inside += 1
            assert room.inside == 1
            await asyncio.sleep(0)
            room.inside -= 1

    await asyncio.gather(*(visit(make(one)) for one in [kv, other] * 10))
    assert len(tokens) == 20
    assert tokens == sorted(set(tokens)), "P27"


async def test_a_lock_is_granted_in_order_of_arrival(node: FakeNode, kv: aio.Client) -> None:
    room = Room()
    first = Lock(kv, "name")
    await first.acquire()
    waiting = []
    for number in range(5):
        waiting.append(asyncio.ensure_future(room.visit(Lock(kv, "name"), number)))
        await eventually(lambda: watches(node) == len(waiting), PATIENCE_S)
    await first.release()
    await asyncio.gather(*waiting)
    assert room.order == [0, 1, 2, 3, 4]


async def test_a_waiter_far_back_watches_only_its_predecessor(node: FakeNode, kv: aio.Client) -> None:
    """No herd: a release wakes a few, however long the line is."""
    holder = Lock(kv, "name")
    await holder.acquire()
    waiting = [asyncio.ensure_future(Lock(kv, "name").acquire()) for _ in range(NEAR_MAX + 10)]
    await eventually(lambda: watches(node) == len(waiting), PATIENCE_S)
    watched = {(watch.start, watch.end) for one in node.connections for watch in one.watches.values()}
    assert sum(end == start + b"\0" for start, end in watched) == 10
    for task in waiting:
        task.cancel()
    await asyncio.wait(waiting)
    await holder.release()
    assert node.store.machine.leases == 0


async def test_a_waiter_that_leaves_does_not_let_the_next_one_in(node: FakeNode, kv: aio.Client) -> None:
    holder, impatient, patient = Lock(kv, "name"), Lock(kv, "name"), Lock(kv, "name")
    await holder.acquire()
    leaving = asyncio.ensure_future(impatient.acquire())
    await eventually(lambda: watches(node) == 1, PATIENCE_S)
    waiting = asyncio.ensure_future(patient.acquire())
    await eventually(lambda: watches(node) == 2, PATIENCE_S)
    leaving.cancel()
    await asyncio.wait([leaving])
    await asyncio.sleep(1)
    assert not waiting.done()
    await holder.release()
    await waiting
    await patient.release()


async def test_a_time_limit_gives_the_place_back(node: FakeNode, kv: aio.Client, other: aio.Client) -> None:
    async with Lock(other, "name"):
        with pytest.raises(TimeoutError):
            await Lock(kv, "name").acquire(timeout_s=LIMIT_S)
        assert node.store.machine.leases == 1
    await Lock(kv, "name").acquire(timeout_s=PATIENCE_S)


async def leave_by_time(kv: aio.Client) -> None:
    """Stand in line for a moment."""
    await Lock(kv, "name").acquire(timeout_s=0.05)


async def leave_by_error(kv: aio.Client) -> None:
    """Fail under a lock."""
    async with Lock(kv, "another name"):
        raise TimeoutError


async def leave_a_lease(kv: aio.Client) -> None:
    """Fail under a lease."""
    async with kv.lease(TTL_S):
        raise TimeoutError


async def leave_a_queue(kv: aio.Client) -> None:
    """Wait for a moment where nothing comes."""
    await Queue(kv, "name").claim(timeout_s=0.05).__aenter__()


@pytest.mark.parametrize("leave", [leave_by_time, leave_by_error, leave_a_lease, leave_a_queue])
async def test_giving_up_does_not_wait_for_a_lost_cluster(
    node: FakeNode, other: aio.Client, leave: Callable[[aio.Client], Coroutine[Any, Any, None]]
) -> None:
    """What it leaves behind ends by itself; its client's timeout is for calls whose answer it needs."""
    await Lock(other, "name").acquire()
    node.always["revoke"] = hold
    async with aio.connect(node.endpoint, timeout_s=100 * PATIENCE_S) as kv:
        leaving = asyncio.ensure_future(leave(kv))
        await asyncio.wait([leaving], timeout=PATIENCE_S)
        assert leaving.done()
        with pytest.raises(TimeoutError):
            await leaving
        node.always.clear()
        node.release()


async def test_a_holder_whose_lease_ends_makes_way_and_is_told(
    node: FakeNode, frozen: Frozen, other: aio.Client
) -> None:
    """P27: the program stood still for longer than its lease; others went on; whatever it guarded is refused."""
    stopped, clock = frozen
    lock = Lock(stopped, "name", ttl_s=TTL_S)
    await lock.acquire()
    token, guard = lock.token, lock.guard
    assert (await stopped.txn(compare=[guard], then=[ops.put("k", "held")])).succeeded
    node.store.pass_time(TTL_S + 0.001)
    async with Lock(other, "name", ttl_s=TTL_S) as next_lock:
        assert next_lock.token > token
        assert not lock.is_lost, "it does not know, and that is why there are guards"
        assert not (await stopped.txn(compare=[guard], then=[ops.put("k", "late")])).succeeded
        with pytest.raises(GuardFailed):
            await stopped.guarded(guard).put("k", "late")
        await other.guarded(next_lock.guard).put("k", "next")
    clock.now_s += TTL_S + 0.001
    with pytest.raises(LeaseLost):
        lock.check()
    with pytest.raises(LeaseLost, match="before it was released"):
        await lock.release()
    assert (await other.get("k")).value == b"next"


async def test_a_waiter_rejoins_after_an_outage_longer_than_its_lease(
    node: FakeNode, frozen: Frozen, other: aio.Client
) -> None:
    stopped, clock = frozen
    holder = Lock(other, "name", ttl_s=600.0)
    await holder.acquire()
    waiting = asyncio.ensure_future(Lock(stopped, "name", ttl_s=TTL_S).acquire())
    await eventually(lambda: watches(node) == 1, PATIENCE_S)
    node.store.pass_time(TTL_S + 0.001)
    clock.now_s += TTL_S + 0.001
    stopped._state.keeper._look()
    await eventually(lambda: node.store.machine.leases == 2, PATIENCE_S)
    assert not waiting.done()
    await holder.release()
    assert await asyncio.wait_for(waiting, PATIENCE_S)


async def test_a_waiter_whose_lease_has_expired_does_not_get_the_lock(
    node: FakeNode, frozen: Frozen, other: aio.Client
) -> None:
    """The one before leaves, but our place is gone as well: we must not believe that nobody is before us."""
    stopped, _ = frozen
    holder, next_lock, late = Lock(other, "name", ttl_s=600.0), Lock(other, "name"), Lock(stopped, "name", ttl_s=TTL_S)
    await holder.acquire()
    waiting = asyncio.ensure_future(late.acquire())
    await eventually(lambda: watches(node) == 1, PATIENCE_S)
    node.store.pass_time(TTL_S + 0.001)
    following = asyncio.ensure_future(next_lock.acquire())
    await eventually(lambda: watches(node) == 2, PATIENCE_S)
    await holder.release()
    await asyncio.wait_for(following, PATIENCE_S)
    await eventually(lambda: node.store.machine.leases == 2, PATIENCE_S)
    assert not late.is_held
    await next_lock.release()
    await asyncio.wait_for(waiting, PATIENCE_S)
    assert late.is_held


async def test_a_lost_lock_is_told_at_the_end_of_the_block(node: FakeNode, frozen: Frozen) -> None:
    stopped, clock = frozen

    async def story() -> None:
        async with Lock(stopped, "name", ttl_s=TTL_S) as lock:
            clock.now_s += TTL_S
            stopped._state.keeper._look()
            await asyncio.wait_for(lock.lost.wait(), PATIENCE_S)

    with pytest.raises(LeaseLost):
        await story()


async def test_a_lock_that_somebody_else_got_is_told_even_before_the_next_renewal(
    node: FakeNode, kv: aio.Client, other: aio.Client
) -> None:
    """Only the store knows yet that the lease has ended, and says so when it is to be revoked."""
    lock = Lock(kv, "name", ttl_s=600.0)
    await lock.acquire()
    (lease,) = [lease.lease async for lease in other.leases()]
    await other.revoke(lease)
    async with Lock(other, "name"):
        assert not lock.is_lost
        with pytest.raises(LeaseLost, match="was revoked"):
            await lock.release()


@pytest.mark.parametrize("disturb", [apply_and_drop, drop, refuse(protocol.OUTCOME_UNKNOWN)])
async def test_a_lost_answer_leaves_one_place_in_line(node: FakeNode, kv: aio.Client, disturb: Any) -> None:
    """P25: neither the lease nor the place is made twice."""
    node.plan["grant"].append(disturb)
    node.plan["txn"].append(disturb)
    async with Lock(kv, "name") as lock:
        assert [entry.created async for entry in kv.scan("")] == [lock.token]
        assert node.store.machine.leases == 1
    assert (node.store.machine.leases, node.store.machine.keys) == (0, 0)


async def test_the_holder_can_be_asked_for(kv: aio.Client) -> None:
    lock = Lock(kv, "name", value="host7")
    assert await lock.holder() is None
    async with lock:
        holder = await Lock(kv, "name").holder()
        assert holder is not None
        assert (holder.value, holder.created) == (b"host7", lock.token)


async def test_misuse_is_told(kv: aio.Client) -> None:
    lock = Lock(kv, "name")
    for use in (lambda: lock.token, lambda: lock.guard, lambda: lock.is_lost, lambda: lock.lost, lock.check):
        with pytest.raises(RuntimeError, match="the lock is not held"):
            use()
    async with lock:
        with pytest.raises(RuntimeError, match="is already"):
            await lock.acquire()
    async with lock:
        """It may be used again."""
    for name in ("a/.lock", ".hidden", "a/.lock/b"):
        with pytest.raises(BadRequest, match="begins with a dot"):
            Lock(kv, name)
    with pytest.raises(BadRequest, match="empty"):
        Lock(kv, "")
    with pytest.raises(BadRequest, match="at least 1"):
        Semaphore(kv, "name", 0)


async def test_locks_with_nested_names_are_independent(kv: aio.Client) -> None:
    async with Lock(kv, "a"), Lock(kv, "a/b"), Semaphore(kv, "a/d", 1), Lock(kv.scoped("a/"), "c"):
        assert await Lock(kv, "a/c").holder() is not None


async def test_guards_hold_in_every_view(kv: aio.Client) -> None:
    scope = kv.scoped("app/")
    async with Lock(scope, "name") as lock:
        assert (await kv.txn(compare=[lock.guard], then=[ops.put("k", "v")])).succeeded
        assert (await scope.guarded(lock.guard).put("k", "v")).written
        assert (await kv.scoped("elsewhere/").guarded(lock.guard).incr("n")).value == 1


async def test_readers_share_and_writers_do_not(node: FakeNode, kv: aio.Client) -> None:
    order, both_in = [], asyncio.Barrier(2)

    async def read(name: str) -> None:
        async with RWLock(kv, "name").read():
            await both_in.wait()
            order.append(name)

    async def write() -> None:
        async with RWLock(kv, "name").write():
            order.append("w")

    async def read_last() -> None:
        async with RWLock(kv, "name").read():
            order.append("last")

    tasks: list[asyncio.Future[None]] = []
    gate = RWLock(kv, "name").write()
    await gate.acquire()
    for visit in (read("r"), read("r"), write(), read_last()):
        tasks.append(asyncio.ensure_future(visit))
        await eventually(lambda: watches(node) == len(tasks), PATIENCE_S)
    await gate.release()
    await asyncio.wait_for(asyncio.gather(*tasks), PATIENCE_S)
    assert order == ["r", "r", "w", "last"], "nobody overtakes a writer"


async def test_a_semaphore_lets_so_many_in(node: FakeNode, kv: aio.Client, other: aio.Client) -> None:
    room = Room()
    await asyncio.gather(*(room.visit(Semaphore(one, "name", 3)) for one in [kv, other] * 8))
    assert 1 <= room.most <= 3
    held = [Semaphore(kv, "name", 3) for _ in range(3)]
    for semaphore in held:
        await semaphore.acquire(timeout_s=PATIENCE_S)
    waiting = asyncio.ensure_future(Semaphore(other, "name", 3).acquire())
    await eventually(lambda: watches(node) == 1, PATIENCE_S)
    await held[1].release()
    await asyncio.wait_for(waiting, PATIENCE_S)


def test_a_semaphore_is_shown_whatever_else_has_put_a_key_into_its_line() -> None:
    """Anybody who may write there can, and everybody looks at it on the page."""
    assert count_holders(b"name/.semaphore/", [b"name/.semaphore/x", b"name/.semaphore/y.0"]) == 1


async def test_a_waiter_reads_the_line_again_after_a_compaction(node: FakeNode, kv: aio.Client) -> None:
    holder, next_lock = Lock(kv, "name"), Lock(kv, "name")
    await holder.acquire()
    waiting = asyncio.ensure_future(next_lock.acquire())
    await eventually(lambda: watches(node) == 1, PATIENCE_S)
    connection = next(one for one in node.connections if one.watches)
    (number,) = connection.watches
    connection.watches.clear()
    connection.send(number, protocol.COMPACTED, "too slow", 0, 5)
    await eventually(lambda: watches(node) == 1, PATIENCE_S)
    await holder.release()
    await asyncio.wait_for(waiting, PATIENCE_S)
    await next_lock.release()


async def test_an_error_after_an_early_release_passes_through_the_block(kv):
    async def fail():
        async with Lock(kv, "name") as lock:
            await lock.release()
            raise KeyError

    with pytest.raises(KeyError):
        await fail()


async def test_another_timeout_during_a_wait_is_not_taken_for_an_outage(kv):
    with pytest.raises(TimeoutError, match=r"^its own$"):
        async with asking(kv, "the lock", asyncio.get_running_loop().time() + PATIENCE_S):
            raise TimeoutError("its own")
