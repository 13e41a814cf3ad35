"""Callers that do not wait, or wait only briefly, never keep each other from a free lock (P27)."""

from __future__ import annotations

import asyncio
import random
from collections import deque
from functools import partial

import pytest

from paxoskv import BadRequest, Election, Lock, NoAnswer, PeriodicJob, RWLock, Semaphore
from paxoskv.client.lease import GIVE_UP_S
from paxoskv.kv.recipe_keys.wait_queues import AHEAD_MAX
from paxoskv.net import protocol
from tests.client.fake import hold, refuse, serve
from tests.support import eventually

WRITES = ("acquire", "release", "revoke", "grant", "put", "txn")
WRITE_S, WORK_S, RATE, SECONDS = 0.01, 0.05, 500, 1.0

RECIPES = {
    "lock": lambda kv: Lock(kv, "name"),
    "election": lambda kv: Election(kv, "name"),
    "job": lambda kv: PeriodicJob(kv, "name", 60),
    "writer": lambda kv: RWLock(kv, "name").write(),
    "semaphore of 1": lambda kv: Semaphore(kv, "name", 1),
}


def writes(node):
    return [name for name, _ in node.payloads if name in WRITES]


def slow_writes(node):
    """Let each write take some time, as on a real cluster. Writes keep their order."""
    queue = deque()

    def delay(*request):
        queue.append(request)
        asyncio.get_running_loop().call_later(WRITE_S, lambda: serve(*queue.popleft()))

    node.always.update(dict.fromkeys(WRITES, delay))


async def try_once(lock, timeout_s, work_s=WORK_S):
    """Return the token with which the work has run, or None."""
    try:
        await lock.acquire(timeout_s)
    except NoAnswer:
        raise
    except TimeoutError:
        return None
    token = lock.token
    await asyncio.sleep(work_s)
    await lock.release()
    return token


async def count_runs(make, timeout_s, rate=RATE):
    rng, callers = random.Random(1), []
    for _ in range(int(rate * SECONDS)):
        await asyncio.sleep(rng.expovariate(rate))
        callers.append(asyncio.create_task(try_once(make(), timeout_s)))
    return sum(map(bool, await asyncio.gather(*callers)))


@pytest.mark.parametrize("timeout_s", [0, 0.1])
@pytest.mark.parametrize(
    ("make", "holders"),
    [(RECIPES["lock"], 1), (RECIPES["writer"], 1), (lambda kv: Semaphore(kv, "name", 3), 3)],
    ids=["lock", "writer", "semaphore"],
)
async def test_many_impatient_callers_keep_a_lock_busy(node, kv, make, holders, timeout_s):
    slow_writes(node)
    runs = await count_runs(partial(make, kv), timeout_s)
    assert runs >= holders * SECONDS / WORK_S / 2
    assert node.store.machine.keys == 0


async def test_refused_tries_of_one_client_do_not_keep_each_other_from_a_semaphore(node, kv):
    slow_writes(node)
    assert await count_runs(partial(Semaphore, kv, "name", 3), 0, rate=1600) >= 3 * SECONDS / WORK_S / 2


async def test_a_lasting_holder_does_not_let_the_other_places_of_a_semaphore_starve(node, kv):
    async with Semaphore(kv, "name", 2):
        slow_writes(node)
        assert await count_runs(partial(Semaphore, kv, "name", 2), 0.1) >= SECONDS / WORK_S / 2


@pytest.mark.parametrize("make", RECIPES.values(), ids=RECIPES)
async def test_a_caller_that_will_not_wait_is_refused_without_a_write(node, kv, other, make):
    holder = make(other)
    await holder.acquire()
    before = writes(node)
    assert not await make(kv).acquire(blocking=False)
    with pytest.raises(TimeoutError, match="held by somebody else after 0 s"):
        await make(kv).acquire(0)
    assert (writes(node), node.store.session_count) == (before, 1)
    await holder.release()
    assert await make(kv).acquire(blocking=False)


@pytest.mark.parametrize("limit", [3, AHEAD_MAX, AHEAD_MAX + 1, 2 * AHEAD_MAX])
async def test_a_semaphore_of_any_size_refuses_without_a_write_exactly_when_it_is_full(node, kv, limit):
    holders = [Semaphore(kv, "name", limit) for _ in range(limit)]
    assert all([await one.acquire(blocking=False) for one in holders])
    before = writes(node)
    assert not await Semaphore(kv, "name", limit).acquire(blocking=False)
    assert writes(node) == before


async def test_a_reader_that_will_not_wait_joins_readers_but_passes_no_writer(node, kv):
    rwlock = RWLock(kv, "name")
    readers = [rwlock.read() for _ in range(AHEAD_MAX + 5)]
    assert all([await one.acquire(blocking=False) for one in readers])
    waiting = [asyncio.create_task(one.acquire()) for one in (rwlock.write(), *(rwlock.read() for _ in range(20)))]
    await eventually(lambda: node.store.machine.keys == len(readers) + len(waiting))
    before = writes(node)
    assert not await rwlock.read().acquire(blocking=False)
    assert writes(node) == before
    for task in waiting:
        task.cancel()
    await asyncio.gather(*waiting, return_exceptions=True)


async def test_a_key_that_the_same_client_is_removing_does_not_refuse_a_try(node, kv):
    lock = Lock(kv, "name")
    await lock.acquire()
    slow_writes(node)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(lock.release(), WRITE_S / 10)
    assert await Lock(kv, "name").acquire(blocking=False)


@pytest.mark.parametrize("make", RECIPES.values(), ids=RECIPES)
async def test_a_try_follows_a_release_that_another_task_of_the_client_has_begun(node, kv, make):
    done = asyncio.Event()

    async def work():
        lock = make(kv)
        await lock.acquire()
        done.set()
        await lock.release()

    slow_writes(node)
    worker = asyncio.create_task(work())
    await done.wait()
    is_acquired = await make(kv).acquire(blocking=False)
    await worker
    assert is_acquired


async def test_the_read_grants_nothing(node, kv):
    slow_writes(node)
    locks = [Lock(kv, "name") for _ in range(10)]
    assert sum(await asyncio.gather(*(lock.acquire(blocking=False) for lock in locks))) == 1
    assert len(node.received("acquire")) == len(locks)


async def test_arguments_are_checked_although_the_lock_is_taken(kv, other):
    async with Lock(other, "name"):
        with pytest.raises(BadRequest, match="time to live"):
            await Lock(kv, "name", ttl_s=-1).acquire(blocking=False)


async def test_waiters_that_time_out_behind_one_holder_leave_with_one_write_each(node, kv, other):
    async with Lock(other, "name"):
        slow_writes(node)
        assert not any(await asyncio.gather(*(try_once(Lock(kv, "name"), 0.1) for _ in range(20))))
        assert sorted(writes(node)) == ["acquire"] * 21 + ["release"] * 20
        assert len([lease async for lease in kv.leases()]) == 1


async def test_a_waiter_whose_turn_comes_while_it_leaves_takes_the_lock(node, kv, other, caplog):
    holder, lock = Lock(other, "name"), Lock(kv, "name")
    await holder.acquire()
    assert await try_once(Lock(kv, "name"), 0.1) is None
    node.plan["release"].append(hold)
    waiting = asyncio.create_task(try_once(lock, 0.1))
    await eventually(lambda: node.held)
    token = holder.token
    await holder.release()
    node.release()
    assert await waiting > token
    assert (node.store.machine.keys, [lease async for lease in kv.leases()], caplog.messages) == (0, [], [])


async def test_a_timeout_is_kept_behind_holders_that_change_quickly(node, kv):
    slow_writes(node)
    patient = [asyncio.create_task(try_once(Lock(kv, "name"), None, 0)) for _ in range(50)]
    await asyncio.sleep(0)
    began_s = asyncio.get_running_loop().time()
    assert await try_once(Lock(kv, "name"), 0.1) is None
    assert asyncio.get_running_loop().time() - began_s < 0.1 + 4 * WRITE_S
    tokens = await asyncio.gather(*patient)
    assert tokens == sorted(tokens)


@pytest.mark.parametrize("trouble", [hold, refuse(protocol.OVERLOADED)], ids=["silence", "overload"])
async def test_a_waiter_that_cannot_leave_times_out_as_soon_as_before(node, kv, other, trouble):
    async with Lock(other, "name"):
        node.always["release"] = node.always["revoke"] = trouble
        began_s = asyncio.get_running_loop().time()
        assert await try_once(Lock(kv, "name"), 0.1) is None
        assert asyncio.get_running_loop().time() - began_s < 0.11 + GIVE_UP_S
        node.always.clear()
        node.release()
        await eventually(lambda: node.store.machine.keys == 1)
