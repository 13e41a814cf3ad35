"""A deletion of a range removes what its caller means: nothing for a limit of 0, and nothing after a slip."""

from __future__ import annotations

from copy import deepcopy

import pytest

from paxoskv import Barrier, Election, Lock, PeriodicJob, Queue, Registration, RWLock, Semaphore, ops, sync
from paxoskv.errors import BadRequest, GuardFailed, LeaseLost
from tests.virtual_time import in_thread

pytestmark = pytest.mark.core

EVERY_KEY = [{"prefix": ""}, {"prefix": b""}, {"start": ""}, {"end": ""}, {"start": "", "end": "", "limit": 1}]

HOLDINGS = {
    "lock": lambda kv: Lock(kv, "name"),
    "lock in a view": lambda kv: Lock(kv.scoped("name/"), "inner"),
    "reader": lambda kv: RWLock(kv, "name").read(),
    "semaphore": lambda kv: Semaphore(kv, "name", 2),
    "election": lambda kv: Election(kv, "name"),
    "job": lambda kv: PeriodicJob(kv, "name", 60),
}


async def test_a_limit_of_zero_deletes_nothing_and_tells_whether_keys_are_left(kv):
    written = await kv.put_many({"log/1": "", "log/2": ""})
    for view, prefix in (kv, "log/"), (kv.scoped("log/"), ""):
        result = await view.delete_range(prefix, limit=0, previous=True)
        assert (result.deleted, result.more, result.previous, result.revision) == (0, True, (), written.revision)
        steps = [ops.delete_range(prefix, limit=0), ops.delete_range("none/", limit=0)]
        done = await view.txn(then=[ops.txn(then=deepcopy(steps))])
        assert done.results[0].results == (ops.Deleted(0, True, ()), ops.Deleted(0, False, ()))
    assert (await kv.delete_range("log/", limit=None)).deleted == 2


async def test_a_limit_of_zero_still_checks_the_guard(kv):
    with pytest.raises(GuardFailed):
        await kv.guarded(ops.present("owner")).delete_range("log/", limit=0)


@pytest.mark.parametrize("where", EVERY_KEY, ids=str)
async def test_every_key_is_deleted_only_if_the_caller_says_so(kv, where):
    await kv.put("users/ana", "1")
    for view in kv, kv.scoped(""), kv.with_timeout(5):
        with pytest.raises(BadRequest, match=r"nothing was deleted.*everything=True"):
            await view.delete_range(**where)
        with pytest.raises(BadRequest, match="everything=True"):
            await view.txn(then=[ops.put("k", "")], otherwise=[ops.txn(then=[ops.delete_range(**where)])])
    assert [entry.key async for entry in kv.scan()] == [b"users/ana"]
    assert (await kv.delete_range(**where, everything=True)).deleted == 1


async def test_an_empty_prefix_clears_a_scope_and_one_bound_is_enough(kv):
    await kv.put_many({"a": "", "m/1": "", "n": "", "z": ""})
    assert (await kv.scoped("m/").delete_range("")).deleted == 1
    assert (await kv.delete_range(end="b")).deleted == 1
    assert (await kv.delete_range(start="y")).deleted == 1
    done = await kv.txn(then=[deepcopy(ops.delete_range("", everything=True))])
    assert done.results[0].deleted == 1


@pytest.mark.parametrize("make", HOLDINGS.values(), ids=HOLDINGS)
async def test_a_holder_does_not_delete_its_own_lock_by_accident(kv, make):
    await kv.put("name/data", "")
    holding = make(kv)
    await holding.acquire()
    slips = (
        lambda: kv.delete_range("name/"),
        lambda: kv.delete_range(start="a"),
        lambda: kv.delete_range("", everything=True),
        lambda: kv.scoped("name/").delete_range(""),
        lambda: kv.txn(then=[ops.delete_range("name/")]),
    )
    for slip in slips:
        with pytest.raises(BadRequest, match=r"nothing was deleted.* the key of the \w+ '(name|inner)'.*with_locks"):
            await slip()
    holding.check()
    assert not await kv.delete_range(end="name/")
    assert (await kv.delete_range("name/data")).deleted == 1
    await holding.release()
    await kv.put("name/data", "")
    assert await kv.delete_range("name/")


async def test_a_claim_and_a_place_at_a_barrier_count_as_locks(kv):
    await Queue(kv, "name").put("item")
    for block in Queue(kv, "name").claim(), Barrier(kv, "name", 1):
        async with block:
            with pytest.raises(BadRequest, match="with_locks=True"):
                await kv.delete_range("name/")
    await kv.put("name/data", "")
    assert await kv.delete_range("name/")


async def test_a_lock_that_is_meant_is_deleted_and_then_protects_nothing(kv):
    lock = Lock(kv, "name")
    await lock.acquire()
    assert (await kv.delete_range("name/", with_locks=True)).deleted == 1
    await lock.lost.wait()
    assert not await kv.delete_range("name/")
    with pytest.raises(LeaseLost):
        await lock.release()


async def test_a_registration_is_no_lock(kv):
    async with Registration(kv, "services/web", "one"):
        assert await kv.delete_range("services/")


@in_thread
def test_the_blocking_client_refuses_the_same_slips(node):
    with sync.connect(node.endpoint, timeout_s=30) as kv:
        kv.put("cache/page", "")
        assert not kv.delete_range("cache/", limit=0)
        with pytest.raises(BadRequest, match="everything=True"):
            kv.delete_range("")
        with sync.Lock(kv, "cache"), pytest.raises(BadRequest, match="with_locks=True"):
            kv.delete_range("cache/")
        assert kv.delete_range("", everything=True).deleted == 1
