"""What settles a write after OutcomeUnknown. A node holds the write, as an old vote does, and applies it later."""

import asyncio

import pytest

from paxoskv import aio
from paxoskv.errors import SessionExpired, Unavailable
from tests.client.fake import hold
from tests.client.mishaps import left_open
from tests.support import eventually

pytestmark = pytest.mark.core


async def test_a_read_does_not_settle_a_write(node, kv):
    apply_late = await left_open(node, kv.put("k", "late"))
    assert not await kv.get("k")
    apply_late()
    assert (await kv.get("k")).value == b"late"


@pytest.mark.parametrize("write", [lambda kv: kv.put("other", "v"), lambda kv: kv.settle()], ids=["put", "settle"])
async def test_a_later_write_of_the_same_client_settles_it(node, kv, write):
    apply_late = await left_open(node, kv.put("k", "late"))
    await write(kv)
    apply_late()
    assert not await kv.get("k")


async def test_a_later_write_neither_waits_nor_settles_while_an_older_one_is_open(node, kv):
    node.always["delete"] = hold
    older = asyncio.create_task(kv.with_timeout(600).delete("older"))
    await eventually(lambda: node.held)
    apply_late = await left_open(node, kv.put("k", "late"))
    await kv.put("other", "v")
    assert (await kv.txn()).succeeded
    assert not older.done()
    apply_late()
    assert (await kv.get("k")).value == b"late"
    older.cancel()


async def test_another_client_settles_a_conditional_write_by_making_its_condition_false(node, kv):
    revision = (await kv.put("k", "first")).revision
    apply_late = await left_open(node, kv.cas("k", "late", revision=revision))
    async with aio.connect(node.endpoint) as other:
        assert await other.cas("k", "newer", revision=revision)
    apply_late()
    assert (await kv.get("k")).value == b"newer"


@pytest.mark.parametrize(("write", "final"), [(("put", "k", "7"), b"7"), (("incr", "k"), b"3")], ids=["put", "incr"])
async def test_another_client_cannot_settle_a_plain_write(node, kv, write, final):
    """The next command of a script is another client."""
    name, *arguments = write
    revision = (await kv.put("k", "1")).revision
    apply_late = await left_open(node, getattr(kv, name)(*arguments))
    async with aio.connect(node.endpoint) as other:
        assert await other.cas("k", "2", revision=revision)
    apply_late()
    assert (await kv.get("k")).value == final


async def test_a_read_settles_a_write_whose_session_has_expired(node, kv):
    node.plan["put"].append(hold)
    writing = asyncio.create_task(kv.put("k", "late"))
    await eventually(lambda: node.held)
    node.store.expire_sessions()
    node.cut()
    with pytest.raises(SessionExpired, match="read before you continue"):
        await writing
    node.release()
    assert not await kv.get("k")


async def test_settling_waits_for_a_release_that_the_client_retries_in_the_background(node, kv):
    """The program has seen all its calls end, and cannot know of that older write."""
    lock = aio.Lock(kv, "lock")
    await lock.acquire()
    node.always["revoke"] = hold
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(lock.release(), 0.1)
    await eventually(lambda: len(node.held) == 2)
    apply_late = await left_open(node, kv.put("k", "late"))
    with pytest.raises(Unavailable, match="an earlier write of this client is not done"):
        await kv.scoped("view/").settle()
    settling = asyncio.create_task(kv.settle())
    await asyncio.sleep(0.1)
    del node.always["revoke"]
    node.held.clear()
    node.cut()
    await settling
    apply_late()
    assert not await kv.get("k")


async def test_settling_waits_for_nothing_if_no_write_is_in_doubt(node, kv):
    node.always["delete"] = hold
    older = asyncio.create_task(kv.with_timeout(600).delete("older"))
    await eventually(lambda: node.held)
    await kv.settle()
    assert not older.done()
    older.cancel()


async def held(node, name, write):
    """Start a write that the node holds. Return its task."""
    node.always[name], before = hold, len(node.held)
    task = asyncio.create_task(write)
    await eventually(lambda: len(node.held) > before)
    return task


async def cancel(task):
    task.cancel()
    await asyncio.wait([task])


async def assert_settled_only_after(older, kv, apply_late):
    with pytest.raises(Unavailable, match="an earlier write of this client is not done"):
        await kv.settle()
    await cancel(older)
    await kv.settle()
    apply_late()
    assert not await kv.get("k")


async def test_a_cancelled_write_is_in_doubt(node, kv):
    older = await held(node, "delete", kv.with_timeout(600).delete("older"))
    await cancel(await held(node, "put", kv.put("k", "late")))
    _, request = node.held[-1]
    await assert_settled_only_after(older, kv, lambda: node.store.apply(request[2]))


async def test_a_write_stays_in_doubt_when_an_earlier_one_ends_after_it(node, kv):
    oldest = await held(node, "delete", kv.with_timeout(600).delete("oldest"))
    older = await held(node, "delete", kv.with_timeout(600).delete("older"))
    apply_late = await left_open(node, kv.put("k", "late"))
    await cancel(oldest)
    await assert_settled_only_after(older, kv, apply_late)
