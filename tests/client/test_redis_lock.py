"""The lock of redis-py keeps its meaning through lost answers and late writes. `scripts.redis_py` tests the rest."""

import asyncio
import copy
import functools
import inspect
import math
import weakref
from contextlib import asynccontextmanager
from decimal import Decimal

import pytest

from paxoskv import BadRequest, GuardFailed, OutcomeUnknown, PermissionDenied, Unavailable, aio, sync
from paxoskv.compat.redis import AsyncLock, Lock, LockError, LockNotOwnedError
from paxoskv.net import protocol
from tests.client.fake import hold, refuse, serve
from tests.support import eventually

pytestmark = pytest.mark.core


def apply_silently(connection, request):
    connection.node.store.apply(request[2])


def if_creating(mishap, otherwise=serve):
    """Let something happen to the transaction that takes the lock, which alone looks at the other classes."""
    return lambda connection, request: (mishap if b"/.rwlock/" in request[2] else otherwise)(connection, request)


def apply_held(node):
    for _, request in node.held:
        node.store.apply(request[2])


async def test_the_key_outlasts_its_client_and_nothing_renews_it(node, kv):
    async with aio.connect(node.endpoint) as other:
        lock = AsyncLock(other, "files/.env", timeout=30)
        assert await lock.acquire()
        await asyncio.sleep(20)
    node.store.pass_time(29.9)
    assert (await kv.get("files/.env")).value == lock.local.token
    node.store.pass_time(0.2)
    assert await AsyncLock(kv, "files/.env").acquire(blocking=False)
    assert not node.received("keep_alive")


async def test_a_block_that_outlasts_its_client_keeps_the_key_until_it_ends(node, kv):
    async with AsyncLock(kv.scoped("app/"), "name"):
        await kv.close()
        assert node.store.machine.get(b"app/name")
    assert node.store.machine.keys == 0

    def block():
        with sync.connect(node.endpoint) as blocking, Lock(blocking.scoped("app/"), "name"):
            blocking.close()
            assert node.store.machine.get(b"app/name")

    await asyncio.to_thread(block)
    assert node.store.machine.keys == 0


async def test_a_release_after_the_close_leaves_the_key_of_the_next_holder(node, kv):
    await (lock := AsyncLock(kv, "name", timeout=1)).acquire()
    node.store.pass_time(2)
    await AsyncLock(kv, "name").acquire()
    await kv.close()
    with pytest.raises(LockNotOwnedError):
        await lock.release()
    assert node.store.machine.get(b"name")


@pytest.mark.parametrize(("given", "ttl_s"), [(1.0004, 1.001), (1e-9, 0.001), (1.1, 1.1), (Decimal("2.5"), 2.5)])
async def test_a_ttl_is_rounded_up(kv, given, ttl_s):
    lock = AsyncLock(kv, "name", timeout=given)
    for call in (lock.acquire, lock.reacquire, lambda: lock.extend(given, replace_ttl=True)):
        assert await call() is True
        assert await kv.ttl("name") == ttl_s


async def test_extend_adds_to_what_is_left_and_keeps_the_guard(node, kv):
    view = kv.scoped("app/")
    async with AsyncLock(view, "name", timeout=10) as lock:
        token, guard = lock.fencing_token, lock.guard
        node.store.pass_time(4)
        await asyncio.gather(lock.extend(30), lock.extend(100))
        assert (await view.ttl("name"), lock.fencing_token) == (136, token)
        assert await view.guarded(guard).put("data", "1")
    async with AsyncLock(view, "name") as successor:
        assert successor.fencing_token > token
        with pytest.raises(GuardFailed):
            await view.guarded(guard).put("data", "2")


async def test_a_late_extension_cannot_shorten_the_lock(node, kv):
    lock = AsyncLock(kv, "name", timeout=10)
    await lock.acquire()
    node.always["txn"] = hold
    with pytest.raises(OutcomeUnknown):
        await lock.extend(1, replace_ttl=True)
    node.always.clear()
    async with aio.connect(node.endpoint) as other:
        worker = AsyncLock(other, "name", timeout=10)
        worker.local.token = lock.local.token
        await worker.extend(600, replace_ttl=True)
    apply_held(node)
    assert await kv.ttl("name") == 600


async def test_only_a_known_acquisition_has_a_guard(kv):
    lock, receiver = AsyncLock(kv, "name"), AsyncLock(kv, "name")

    def has_none(one):
        for name in ("guard", "fencing_token"):
            with pytest.raises(LockError):
                getattr(one, name)

    has_none(lock)
    await lock.acquire(token="chosen")
    receiver.local.token = "chosen"
    has_none(receiver)
    assert await receiver.owned()
    await lock.release()
    has_none(lock)
    await receiver.acquire(token="chosen")
    lock.local.token = "chosen"
    has_none(lock)


async def test_a_waiter_only_reads_until_the_key_is_gone(node, kv):
    await kv.put("name", "another token")
    lock = AsyncLock(kv, "name")
    assert not await lock.acquire(blocking_timeout=1)
    waiting = asyncio.create_task(lock.acquire())
    await asyncio.sleep(1)
    assert not node.received("txn")
    await kv.delete("name")
    assert await waiting
    assert len(node.received("txn")) == 1


@pytest.mark.parametrize("mishap", [hold, apply_silently], ids=["late", "applied"])
@pytest.mark.parametrize("is_cancelled", [False, True], ids=["unknown", "cancelled"])
async def test_an_acquire_in_doubt_leaves_no_key(node, kv, mishap, is_cancelled, caplog):
    node.always["txn"] = if_creating(mishap)
    lock = AsyncLock(kv, "name")
    with pytest.raises(TimeoutError if is_cancelled else OutcomeUnknown):
        await asyncio.wait_for(lock.acquire(), 0.1 if is_cancelled else None)
    apply_held(node)
    assert (node.store.machine.keys, lock.local.token, caplog.messages) == (0, None, [])


async def test_an_acquire_in_doubt_spares_the_holder_of_a_chosen_token(node, kv):
    node.always["txn"] = if_creating(hold)
    failing = asyncio.create_task(AsyncLock(kv, "name").acquire(token="task 7"))
    await eventually(lambda: node.held)
    await kv.put("name", "task 7")
    with pytest.raises(OutcomeUnknown):
        await failing
    assert (await kv.get("name")).value == b"task 7"


async def test_a_cleanup_outlasts_its_caller_and_a_short_outage(node, kv, caplog):
    node.always["txn"] = if_creating(apply_silently, otherwise=hold)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(AsyncLock(kv, "name").acquire(), 0.1)
    assert node.store.machine.get(b"name")
    node.always.clear()
    node.release()
    await eventually(lambda: not node.store.machine.keys)
    assert not caplog.messages


async def test_a_cleanup_that_fails_warns(node, kv, caplog):
    node.always["txn"] = hold
    with pytest.raises(OutcomeUnknown):
        await AsyncLock(kv, "name").acquire()
    await eventually(lambda: "the lock 'name' may have been taken by a call that failed" in caplog.text)


async def test_a_release_keeps_its_token_through_an_outage(node, kv):
    lock = AsyncLock(kv, "name")
    await lock.acquire()
    await node.stop()
    with pytest.raises((Unavailable, OutcomeUnknown)):
        await lock.release()
    await node.start()
    assert await lock.owned()
    await lock.release()
    assert (lock.local.token, await lock.locked()) == (None, False)


async def test_an_expired_holder_changes_nothing_of_its_successor(node, kv, caplog):
    async with AsyncLock(kv, "name", timeout=1, raise_on_release_error=False) as first:
        node.store.pass_time(2)
        second = AsyncLock(kv, "name", timeout=5)
        assert await second.acquire(blocking=False)
        for call in (first.reacquire, lambda: first.extend(100)):
            with pytest.raises(LockNotOwnedError) as lost:
                await call()
    assert caplog.messages == ["the lock 'name' was lost before it was released"]
    assert (await second.owned(), await kv.ttl("name")) == (True, 5)
    assert copy.copy(lost.value).lock_name == "name"


@pytest.mark.parametrize("given", [-1, math.nan, math.inf, "10"])
async def test_a_bad_timeout_is_refused_by_name(kv, given):
    with pytest.raises((BadRequest, TypeError), match=r"^timeout "):
        AsyncLock(kv, "name", timeout=given)
    await kv.put("name", "another token")
    lock = AsyncLock(kv, "name")
    lock.timeout = given
    with pytest.raises((BadRequest, TypeError), match=r"^timeout "):
        await lock.acquire()


async def test_the_wrong_kind_of_client_is_refused(node, kv):
    with pytest.raises(TypeError, match="AsyncLock is for asyncio"):
        Lock(kv, "name")
    with pytest.raises(TypeError, match="Lock is for blocking code"):
        AsyncLock(sync.connect(node.endpoint), "name")


async def test_the_work_of_transact_may_take_and_extend_the_lock(kv):
    async def work(txn):
        async with AsyncLock(kv.scoped("app/"), "name", timeout=10) as lock:
            assert (await lock.extend(1), await lock.reacquire()) == (True, True)
        assert await lock.do_acquire("token")
        txn.put("done", "yes")

    await kv.transact(work)
    assert (await kv.get("done")).value == b"yes"


SCRIPTS = {"lua_extend": "replace_ttl=True", "lua_release": "do_release", "lua_reacquire": "do_reacquire"}


@pytest.mark.parametrize(("name", "remedy"), SCRIPTS.items())
async def test_a_script_that_would_be_ignored_is_refused_with_the_remedy(kv, name, remedy):
    lock = AsyncLock(kv, "name")
    setattr(lock, name, None)
    with pytest.raises(TypeError, match=f"{name}: .*{remedy}"):
        setattr(lock, name, "script")
    assert getattr(lock, name) is None
    with pytest.raises(TypeError, match=f"{name}: .*{remedy}"):
        type("Scripted", (AsyncLock,), {name: "script"})(kv, "name")


@pytest.mark.parametrize(("method", "args"), [("extend", [5]), ("release", []), ("reacquire", [])])
async def test_a_script_that_a_class_gets_later_is_refused_when_it_would_run(node, kv, method, args):
    kind = type("Scripted", (AsyncLock,), {})
    lock = kind(kv, "name", timeout=10)
    await lock.acquire()
    setattr(kind, f"lua_{method}", "script")
    revision = node.store.machine.revision
    with pytest.raises(TypeError, match=f"lua_{method}"):
        await getattr(lock, method)(*args)
    assert node.store.machine.revision == revision


@pytest.mark.parametrize("name", SCRIPTS)
async def test_a_script_is_accepted_only_if_its_own_method_is_overridden(kv, name):
    method = name.replace("lua_", "do_")

    @functools.wraps(getattr(AsyncLock, method))
    async def override(self, *args):
        return await getattr(AsyncLock, method)(self, *args)

    async with type("Overriding", (AsyncLock,), {name: "script", method: override})(kv, "name", timeout=10) as lock:
        setattr(lock, name, "another script")
        assert (await lock.extend(1), await lock.reacquire()) == (True, True)
        for other in SCRIPTS.keys() - {name}:
            with pytest.raises(TypeError):
                setattr(lock, other, "script")


@pytest.mark.parametrize("method", ["extend", "release", "reacquire"])
async def test_the_source_of_a_script_and_its_registration_are_refused_too(kv, method):
    for name in (f"LUA_{method.upper()}_SCRIPT", "register_scripts"):
        scripted = type("Scripted", (AsyncLock,), {name: "script"})
        with pytest.raises(TypeError, match=f"{name}: .*do_{method}"):
            scripted(kv, "name")
        type("Overriding", (scripted,), {f"do_{method}": lambda *_: True})(kv, "name")


async def test_a_denial_names_the_whole_prefix_that_a_role_needs(node, kv):
    node.always["txn"] = refuse(protocol.DENIED)
    with pytest.raises(PermissionDenied, match="the key 'app/name' and the prefix 'app/name/'"):
        await AsyncLock(kv.scoped("app/"), "name").acquire()
    assert node.store.machine.keys == 0


def in_another_task(call):
    """Return a task for a plain function, or for one of asyncio."""

    async def run():
        result = call()
        return await result if inspect.isawaitable(result) else result

    return asyncio.create_task(run())


@asynccontextmanager
async def held_by_another_task(lock):
    """Give the fencing token of a task that holds the lock. The end of its block raises if it has lost the lock."""
    entered, may_leave = asyncio.Future(), asyncio.Event()

    async def work():
        async with lock:
            entered.set_result(lock.fencing_token)
            await may_leave.wait()

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(work())
        yield await entered
        may_leave.set()


@pytest.mark.parametrize("thread_local", [True, False])
async def test_an_expired_task_gets_nothing_of_the_next_task_that_shares_its_object(node, kv, thread_local):
    lock = AsyncLock(kv, "name", timeout=10, thread_local=thread_local)
    await lock.acquire()
    own = lock.local.token, lock.fencing_token
    node.store.pass_time(11)
    async with held_by_another_task(lock) as next_token:
        assert (lock.local.token, lock.fencing_token, await lock.owned()) == (*own, False)
        with pytest.raises(GuardFailed):
            await kv.guarded(lock.guard).put("data", "stale")
        for call in (lock.reacquire, lambda: lock.extend(100), lock.release):
            with pytest.raises(LockNotOwnedError):
                await call()
        assert (await kv.ttl("name"), await in_another_task(lambda: lock.fencing_token)) == (10, next_token)


@pytest.mark.parametrize("run", [lambda call: call, asyncio.shield], ids=["directly", "under shield"])
async def test_a_task_that_has_released_gets_nothing_of_the_next_task_that_shares_its_object(kv, run):
    lock = AsyncLock(kv, "name")
    await lock.acquire()
    await run(lock.release())
    async with held_by_another_task(lock):
        assert (lock.local.token, await lock.owned()) == (None, False)
        for call in (lambda: lock.guard, lock.release):
            with pytest.raises(LockError, match="was released"):
                await call()


async def test_a_task_that_has_not_acquired_uses_the_token_and_the_guard_of_the_object(kv):
    lock = AsyncLock(kv, "name", timeout=10)
    await lock.acquire()
    assert await in_another_task(lambda: kv.guarded(lock.guard).put("data", "1"))
    assert await asyncio.shield(lock.extend(5))
    await asyncio.shield(lock.release())
    assert (lock.local.token, await lock.locked()) == (None, False)


async def test_a_task_may_acquire_directly_and_under_shield_in_turns(kv):
    lock = AsyncLock(kv, "name")
    for acquire in (lock.acquire, lambda: asyncio.shield(lock.acquire())) * 2:
        assert await acquire()
        assert await kv.guarded(lock.guard).put("data", "1")
        await lock.release()
    assert not await lock.locked()


@pytest.mark.parametrize("thread_local", [True, False])
async def test_another_thread_sees_the_token_of_a_task_only_if_threads_share_it(kv, thread_local):
    async with AsyncLock(kv, "name", thread_local=thread_local) as lock:
        assert await asyncio.to_thread(lambda: lock.local.token) == (None if thread_local else lock.local.token)


async def test_a_shared_object_keeps_no_task_alive(kv):
    lock = AsyncLock(kv, "name")
    task = weakref.ref(acquiring := asyncio.create_task(lock.acquire()))
    await acquiring
    del acquiring
    await eventually(lambda: task() is None)
    await lock.release()
