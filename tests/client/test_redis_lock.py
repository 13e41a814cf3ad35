"""The lock of redis-py keeps its meaning through lost answers and late writes. `scripts.redis_py` tests the rest."""

import asyncio
import copy
import math
from decimal import Decimal

import pytest

from paxoskv import BadRequest, GuardFailed, Lock as OwnLock, OutcomeUnknown, Unavailable, client, sync
from paxoskv.compat.redis import AsyncLock, Lock, LockError, LockNotOwnedError, _warn_of_script
from tests.client.fake import hold
from tests.support import eventually

pytestmark = pytest.mark.core


def apply_silently(connection, request):
    connection.node.store.apply(request[2])


def apply_held(node):
    for _, request in node.held:
        node.store.apply(request[2])


async def test_the_key_outlasts_its_client_and_nothing_renews_it(node, kv):
    async with client.connect(node.endpoint) as other:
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
        assert node.store.machine.keys == 1
    assert node.store.machine.keys == 0

    def block():
        with sync.connect(node.endpoint) as blocking, Lock(blocking.scoped("app/"), "name"):
            blocking.close()
            assert node.store.machine.keys == 1

    await asyncio.to_thread(block)
    assert node.store.machine.keys == 0


async def test_a_release_after_the_close_leaves_the_key_of_the_next_holder(node, kv):
    await (lock := AsyncLock(kv, "name", timeout=1)).acquire()
    node.store.pass_time(2)
    await AsyncLock(kv, "name").acquire()
    await kv.close()
    with pytest.raises(LockNotOwnedError):
        await lock.release()
    assert node.store.machine.keys == 1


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
    async with client.connect(node.endpoint) as other:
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
    assert not node.received("put_with")
    await kv.delete("name")
    assert await waiting
    assert len(node.received("put_with")) == 1


@pytest.mark.parametrize("mishap", [hold, apply_silently], ids=["late", "applied"])
@pytest.mark.parametrize("is_cancelled", [False, True], ids=["unknown", "cancelled"])
async def test_an_acquire_in_doubt_leaves_no_key(node, kv, mishap, is_cancelled, caplog):
    node.always["put_with"] = mishap
    lock = AsyncLock(kv, "name")
    with pytest.raises(TimeoutError if is_cancelled else OutcomeUnknown):
        await asyncio.wait_for(lock.acquire(), 0.1 if is_cancelled else None)
    apply_held(node)
    assert (await lock.locked(), lock.local.token, caplog.messages) == (False, None, [])


async def test_an_acquire_in_doubt_spares_the_holder_of_a_chosen_token(node, kv):
    node.always["put_with"] = hold
    failing = asyncio.create_task(AsyncLock(kv, "name").acquire(token="task 7"))
    await eventually(lambda: node.held)
    await kv.put("name", "task 7")
    with pytest.raises(OutcomeUnknown):
        await failing
    assert (await kv.get("name")).value == b"task 7"


async def test_a_cleanup_outlasts_its_caller_and_a_short_outage(node, kv, caplog):
    node.always["put_with"], node.always["txn"] = apply_silently, hold
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(AsyncLock(kv, "name").acquire(), 0.1)
    assert node.store.machine.keys == 1
    node.always.clear()
    node.release()
    await eventually(lambda: not node.store.machine.keys)
    assert not caplog.messages


async def test_a_cleanup_that_fails_warns(node, kv, caplog):
    node.always["put_with"] = node.always["txn"] = hold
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


async def test_it_does_not_exclude_our_own_lock(kv):
    async with OwnLock(kv, "name"):
        assert await AsyncLock(kv, "name").acquire(blocking=False)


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


@pytest.mark.parametrize("is_on_class", [False, True])
@pytest.mark.parametrize(
    ("name", "remedy"),
    [("lua_extend", "replace_ttl=True"), ("lua_release", "do_release"), ("lua_reacquire", "do_reacquire")],
)
async def test_an_assigned_script_gets_one_warning_with_the_remedy(kv, caplog, name, remedy, is_on_class):
    _warn_of_script.cache_clear()
    setattr(AsyncLock(kv, "name"), name, None)
    assert not caplog.messages
    kind = type("Scripted", (AsyncLock,), {name: "script"} if is_on_class else {})
    for _ in range(2):
        async with kind(kv, "name", timeout=10) as lock:
            if not is_on_class:
                setattr(lock, name, "script")
            assert getattr(lock, name) == "script"
    [warning] = caplog.messages
    assert name in warning
    assert remedy in warning
