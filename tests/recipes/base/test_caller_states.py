"""What a shared object tells a caller in each of its states, as the table in `acquisitions_by_caller` says."""

from __future__ import annotations

import asyncio
import inspect
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from contextvars import Context

import pytest

from paxoskv import aio, sync
from paxoskv.errors import LeaseLost, NotHeld
from paxoskv.recipes import locks
from tests.support import eventually

pytestmark = pytest.mark.real_time

RECIPES = {
    "lock": lambda api, kv: api.Lock(kv, "name", ttl_s=600),
    "semaphore": lambda api, kv: api.Semaphore(kv, "name", 1, ttl_s=600),
    "rwlock": lambda api, kv: api.RWLock(kv, "name", ttl_s=600).write(),
    "election": lambda api, kv: api.Election(kv, "name", ttl_s=600),
    "job": lambda api, kv: api.PeriodicJob(kv, "name", 3600, ttl_s=600),
}
EXCLUSIVE = ["lock", "semaphore", "rwlock"]
FOR_ALL = ["election", "job"]
REUSED = "asked for more than once.* Create a new object for each use"
NOTHING = {"is_held": False, "is_lost": True} | dict.fromkeys(["token", "key", "guard", "lost", "left_s"], NotHeld)


class World:
    """One of the two clients, and callers of it."""

    def __init__(self, api, kv, stack):
        self.api = api
        self.kv = kv
        self.stack = stack

    def caller(self):
        """Return a function that runs its argument in a new task or thread, always the same one."""
        loop = asyncio.get_running_loop()
        if self.api is sync:
            thread = ThreadPoolExecutor(1)
            self.stack.callback(thread.shutdown, wait=False)
            return lambda *call: loop.run_in_executor(thread, *call)
        calls = asyncio.Queue()

        async def serve():
            while True:
                outcome, function, arguments = await calls.get()
                try:
                    result = function(*arguments)
                    outcome.set_result(await result if inspect.isawaitable(result) else result)
                except Exception as error:  # noqa: BLE001 - the future raises it
                    outcome.set_exception(error)

        def submit(function, *arguments):
            calls.put_nowait((outcome := loop.create_future(), function, arguments))
            return outcome

        self.stack.callback(asyncio.create_task(serve(), context=Context()).cancel)
        return submit

    def enter(self, recipe):
        return recipe.__enter__() if self.api is sync else recipe.__aenter__()

    def exit(self, recipe):
        return (recipe.__exit__ if self.api is sync else recipe.__aexit__)(None, None, None)


@pytest.fixture(params=[aio, sync], ids=["asyncio", "sync"])
async def world(request, node):
    async with AsyncExitStack() as stack:
        kv = request.param.connect(node.endpoint, timeout_s=60)
        if request.param is sync:
            stack.push_async_callback(asyncio.to_thread, kv.close)
        else:
            await stack.enter_async_context(kv)
        yield World(request.param, kv, stack)


@pytest.fixture(params=RECIPES)
def lock(request, world):
    return RECIPES[request.param](world.api, world.kv)


def look(lock):
    seen = {}
    for name in NOTHING:
        try:
            seen[name] = getattr(lock, name)
        except NotHeld:
            seen[name] = NotHeld
    return seen


def ensure(lock):
    return lock.is_held or lock.acquire()


async def test_a_stranger_sees_nothing_while_the_object_is_free(world, lock):
    assert await world.caller()(look, lock) == NOTHING | {"is_lost": NotHeld}


async def test_a_stranger_uses_and_releases_the_first_acquisition(world, lock):
    me, holder = world.caller(), world.caller()
    await holder(ensure, lock)
    assert await me(lambda: (lock.is_lost, lock.guard)) == (False, await holder(lambda: lock.guard))
    await me(lock.release)
    assert await me(lock.contenders) == []


@pytest.mark.parametrize("lock", EXCLUSIVE, indirect=True)
async def test_only_the_owner_asks_is_held_or_releases_inside_its_block(world, lock):
    me, holder = world.caller(), world.caller()
    await holder(world.enter, lock)
    with pytest.raises(RuntimeError, match=r"belongs to the (task|thread) .* can ask `is_lost`"):
        await me(ensure, lock)
    with pytest.raises(RuntimeError, match=r"belongs to the (task|thread) .* release it inside its block"):
        await me(lock.release)
    assert await holder(lambda: lock.is_held)
    await holder(world.exit, lock)


@pytest.mark.parametrize("lock", EXCLUSIVE, indirect=True)
@pytest.mark.parametrize("second_request", ["of the owner", "of the next holder", "that was refused"])
async def test_a_stranger_is_refused_once_the_object_has_been_asked_for_again(world, lock, second_request):
    me, holder, other = world.caller(), world.caller(), world.caller()
    await holder(lock.acquire)
    if second_request == "that was refused":
        assert not await other(lock.acquire, False)
    else:
        await holder(lock.release)
        holder = holder if second_request == "of the owner" else other
        await holder(lock.acquire)
    for name in NOTHING:
        with pytest.raises(RuntimeError, match=REUSED):
            await me(getattr, lock, name)
    for call in lock.check, lock.extend, lock.release:
        with pytest.raises(RuntimeError, match=REUSED):
            await me(call)
    await holder(lock.release)


@pytest.mark.parametrize("lock", FOR_ALL, indirect=True)
async def test_an_election_or_a_job_serves_its_whole_process(world, lock):
    me, holder = world.caller(), world.caller()
    for _ in range(2):
        await holder(lock.acquire)
        assert await me(lambda: (lock.is_held, lock.guard)) == (True, await holder(lambda: lock.guard))
        await me(lock.release)
        assert await me(lock.contenders) == []


@pytest.mark.parametrize("state", ["refused", "timed out", "refused earlier", "released"])
async def test_a_caller_without_a_place_cannot_use_that_of_the_holder(world, lock, state):
    me, holder = world.caller(), world.caller()
    if state == "released":
        await me(lock.acquire)
        await me(lock.release)
    else:
        await holder(lock.acquire)
        if state == "timed out":
            with pytest.raises(TimeoutError):
                await me(lock.acquire, 0)
        else:
            assert not await me(lock.acquire, False)
    if state == "refused earlier":
        await holder(lock.release)
    if state in ("released", "refused earlier"):
        await holder(world.enter, lock)
    assert await me(look, lock) == NOTHING
    for call in lock.check, lock.release:
        with pytest.raises(NotHeld, match="is not held: acquire"):
            await me(call)
    await holder(lock.release)
    await me(ensure, lock)
    await me(lock.check)


@pytest.mark.parametrize("recipe", RECIPES.values(), ids=RECIPES)
async def test_a_waiter_does_not_see_the_place_of_the_holder(node, kv, recipe):
    """Only a task can look while it waits, because it can leave the wait to another one."""
    lock = recipe(aio, kv)
    async with AsyncExitStack() as stack:
        holder = World(aio, kv, stack).caller()
        await holder(lock.acquire)
        waiting = asyncio.create_task(lock.acquire())
        await eventually(lambda: node.store.machine.leases == 2)
        assert look(lock) == NOTHING
        with pytest.raises(NotHeld, match="still waiting"):
            lock.check()
        await holder(lock.release)
        assert await waiting
        lock.check()


@pytest.mark.parametrize("in_block", [False, True])
async def test_a_caller_that_has_lost_its_place_keeps_its_guard_until_it_acquires_anew(world, lock, kv, in_block):
    me, holder = world.caller(), world.caller()
    await (me(world.enter, lock) if in_block else me(lock.acquire))
    before = await me(look, lock)
    await kv.delete(before["key"])
    await eventually(before["lost"].is_set)
    await holder(lock.acquire)
    seen = await me(look, lock)
    assert (seen["is_held"], seen["is_lost"], seen["left_s"], seen["guard"]) == (False, True, 0, before["guard"])
    with pytest.raises(LeaseLost, match="was lost"):
        await me(lock.check)
    await holder(lock.release)
    for _ in range(2):
        await me(ensure, lock)
        assert (await me(look, lock))["token"] > before["token"]
    await (me(world.exit, lock) if in_block else me(lock.release))
    assert await me(lock.contenders) == []


async def test_a_holder_cannot_enter_again_and_its_release_reports_a_loss(world, lock, kv):
    me = world.caller()
    await me(world.enter, lock)
    with pytest.raises(RuntimeError, match="not reentrant"):
        await me(lock.acquire)
    await kv.delete(lock.key)
    await eventually(lambda: lock.is_lost)
    with pytest.raises(LeaseLost, match="lost before it was released"):
        await me(lock.release)


async def test_a_refused_subtask_does_not_inherit_the_lock(kv):
    async def ask():
        assert not await lock.acquire(blocking=False)
        assert look(lock) == NOTHING

    async with aio.Lock(kv, "name") as lock:
        await asyncio.create_task(ask())


async def test_a_party_that_timed_out_cannot_leave_for_another(world):
    me, party = world.caller(), world.caller()
    barrier = world.api.Barrier(world.kv, "name", 1, ttl_s=600)
    await party(world.enter, barrier)
    with pytest.raises(TimeoutError):
        await me(barrier.enter, 0)
    with pytest.raises(RuntimeError, match="not entered"):
        await me(barrier.leave)
    await party(world.exit, barrier)


async def test_only_the_owner_leaves_a_barrier_inside_its_block(world):
    me, party = world.caller(), world.caller()
    barrier = world.api.Barrier(world.kv, "name", 1, ttl_s=600)
    await party(world.enter, barrier)
    with pytest.raises(RuntimeError, match="leave it inside its block"):
        await me(barrier.leave)
    await party(world.exit, barrier)


async def test_recipes_with_one_user_refuse_a_second_and_stay_held(world, node):
    me, holder = world.caller(), world.caller()
    queue = world.api.Queue(world.kv, "queue")
    await me(queue.put, "item")
    for one in queue.claim(), world.api.Partitioner(world.kv, "p", ["a"]), world.api.Registration(world.kv, "r", ""):
        await holder(world.enter, one)
        with pytest.raises(RuntimeError, match="entered"):
            await me(world.enter, one)
        assert node.store.machine.leases == 1
        await holder(world.exit, one)


@pytest.mark.parametrize("recipe", RECIPES.values(), ids=RECIPES)
async def test_only_a_caller_that_waits_for_itself_gets_a_warning(world, recipe, monkeypatch, caplog):
    monkeypatch.setattr(locks, "SELF_WAIT_S", 0.01)
    me, waiter = world.caller(), world.caller()
    name = await me(lambda: threading.current_thread().name if world.api is sync else asyncio.current_task().get_name())
    await me(world.enter, outer := recipe(world.api, world.kv))
    await waiter(world.enter, unrelated := recipe(world.api, world.kv.scoped("other/")))
    for caller in waiter, me:
        with pytest.raises(TimeoutError):
            await caller(recipe(world.api, world.kv).acquire, 0.05)
    [message] = [message for message in caplog.messages if "'name' is not reentrant" in message]
    assert repr(name) in message
    await me(outer.release)
    await waiter(unrelated.release)
