"""`max_hold_s`: a holder that shows no progress loses its lock, and knows that before anybody else gets it (P27)."""

import asyncio
import math
from concurrent.futures import ThreadPoolExecutor

import pytest

from paxoskv import BadRequest, LeaseLost, Lock, NotHeld, RWLock, Semaphore, aio, sync
from tests.client.fake import hold, serve
from tests.support import eventually
from tests.virtual_time import in_thread, suspend

pytestmark = pytest.mark.core

KINDS = {
    "lock": lambda kv, **options: Lock(kv, "name", **options),
    "reader": lambda kv, **options: RWLock(kv, "name", **options).read(),
    "writer": lambda kv, **options: RWLock(kv, "name", **options).write(),
    "semaphore": lambda kv, **options: Semaphore(kv, "name", 1, **options),
}


def now_s():
    return asyncio.get_running_loop().time()


@pytest.mark.parametrize("kind", KINDS)
async def test_a_hung_holder_loses_its_lock_to_the_next_waiter(kv, other, kind):
    hung = KINDS[kind](kv, max_hold_s=25)
    await hung.acquire()
    began_s = now_s()
    async with KINDS[kind.replace("reader", "writer")](other) as successor:
        assert now_s() - began_s == pytest.approx(25, abs=0.1)
        assert (hung.lost.is_set(), hung.is_lost, hung.is_held, hung.left_s) == (True, True, False, 0)
        for call in (hung.check, hung.extend):
            with pytest.raises(LeaseLost, match="max_hold_s=25"):
                call()
        assert not await kv.txn(compare=[hung.guard])
        with pytest.raises(LeaseLost, match="max_hold_s=25"):
            await hung.release()
        assert await kv.txn(compare=[successor.guard])


async def test_the_holder_is_told_before_its_lease_is_revoked(node, kv):
    lock, was_told = Lock(kv, "name", max_hold_s=2), []
    await lock.acquire()
    lost = lock.lost
    node.plan["revoke"].append(lambda *request: (was_told.append(lost.is_set()), serve(*request)))
    await eventually(lambda: was_told)
    assert was_told == [True]


async def test_left_s_promises_no_more_than_the_limit_leaves(kv):
    async with Lock(kv, "name", ttl_s=10, max_hold_s=4) as lock:
        await asyncio.sleep(3.5)
        assert lock.left_s == pytest.approx(0.5, abs=0.01)
        lock.extend()
        assert lock.left_s == pytest.approx(4)
    async with Lock(kv, "name", ttl_s=10, max_hold_s=600) as lock:
        assert lock.left_s <= 10


async def test_a_holder_that_extends_keeps_its_lock_without_a_request(node, kv):
    lock = Lock(kv, "name", ttl_s=600, max_hold_s=2)
    await lock.acquire()
    await asyncio.sleep(1)
    node.payloads.clear()
    for _ in range(20):
        lock.extend()
        await asyncio.sleep(1.5)
    assert lock.is_held
    assert {name for name, _ in node.payloads} <= {"follow"}  # Every holder asks to be told of a deletion.
    await asyncio.sleep(0.6)
    assert (lock.is_held, await lock.holder()) == (False, None)


async def test_the_count_begins_when_the_wait_ends_and_anew_for_each_acquisition(kv, other):
    first, lock = Lock(other, "name"), Lock(kv, "name", max_hold_s=2)
    await first.acquire()
    waiting = asyncio.ensure_future(lock.acquire())
    await asyncio.sleep(30)
    await first.release()
    await waiting
    await asyncio.sleep(1.9)
    await lock.release()
    async with lock:
        await asyncio.sleep(1.9)
        assert lock.is_held


async def test_extend_does_not_revive_a_lock_whose_limit_passed_during_a_pause(kv):
    lock = Lock(kv, "name", ttl_s=60, max_hold_s=2)
    await lock.acquire()
    suspend(3)
    with pytest.raises(LeaseLost, match="max_hold_s=2"):
        lock.extend()
    assert lock.is_lost
    await Lock(kv, "name").acquire(timeout_s=2.1)


async def test_a_frozen_holder_frees_the_lock_after_its_ttl(node, frozen, other):
    await Lock(frozen[0], "name", ttl_s=2, max_hold_s=600).acquire()
    node.store.pass_time(2.1)
    assert await Lock(other, "name").acquire(blocking=False)


async def test_the_revocation_is_repeated_after_an_outage(node, kv, other):
    lock = Lock(kv, "name", ttl_s=600, max_hold_s=2)
    await lock.acquire()
    await node.stop()
    await lock.lost.wait()
    await asyncio.sleep(20)
    await node.start()
    assert await Lock(other, "name").acquire(timeout_s=10)


async def test_a_release_in_time_succeeds_even_if_its_answer_comes_after_the_limit(node, kv):
    node.plan["revoke"].append(hold)
    async with Lock(kv, "name", max_hold_s=2):
        await asyncio.sleep(1.9)
        asyncio.get_running_loop().call_later(0.2, node.release)
    await asyncio.sleep(5)
    assert len(node.received("revoke")) == 1


async def test_a_loss_keeps_its_first_reason(kv):
    lock = Lock(kv, "name", max_hold_s=2)
    await lock.acquire()
    await kv.delete(lock.key)
    await asyncio.sleep(3)
    with pytest.raises(LeaseLost, match="its key was deleted"):
        lock.extend()


async def test_a_limit_that_passes_after_the_client_was_closed_sends_nothing(node):
    async with aio.connect(node.endpoint) as kv:
        await Lock(kv, "name", max_hold_s=2).acquire()
    requests = len(node.payloads)
    await asyncio.sleep(3)
    assert len(node.payloads) == requests


async def test_extend_only_checks_a_lock_without_a_limit(kv):
    lock = Lock(kv, "name")
    with pytest.raises(NotHeld):
        lock.extend()
    async with lock:
        lock.extend()


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    ("limit", "error"), [(0, BadRequest), (-1, BadRequest), (math.nan, BadRequest), ("2", TypeError)]
)
async def test_a_bad_limit_is_refused(kv, kind, limit, error):
    with pytest.raises(error, match=r"max_hold_s|limit on holding"):
        KINDS[kind](kv, max_hold_s=limit)


@pytest.mark.parametrize("is_block", [True, False])
@in_thread
def test_the_late_release_of_one_thread_leaves_the_lock_to_the_other(node, is_block):
    with sync.connect(node.endpoint) as kv, ThreadPoolExecutor(1) as second:
        lock = sync.Lock(kv, "name", max_hold_s=5)
        lock.__enter__() if is_block else lock.acquire()
        token = lock.token
        assert lock.lost.wait(10)
        second.submit(lock.__enter__ if is_block else lock.acquire).result()
        assert (lock.token, lock.is_held) == (token, False)
        with pytest.raises(LeaseLost, match="max_hold_s=5"):
            lock.extend()
        with pytest.raises(LeaseLost, match="max_hold_s=5"):
            lock.__exit__(None, None, None) if is_block else lock.release()
        assert lock.holder().created == second.submit(lambda: lock.token).result() > token
        second.submit(lock.extend).result()
        second.submit(lock.release).result()


async def test_a_task_of_a_lost_hold_cannot_extend_the_next(kv):
    lock = Lock(kv, "name", max_hold_s=2)

    async def hang():
        await asyncio.sleep(3)
        lock.extend()

    await lock.acquire()
    worker = asyncio.create_task(hang())
    await lock.lost.wait()
    await lock.acquire()
    assert lock.is_held
    with pytest.raises(RuntimeError, match="asked for more than once"):
        await worker
