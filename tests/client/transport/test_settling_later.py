"""`settle` covers the writes that a client made before it was closed and entered again, or before a fork."""

import asyncio
import math
import os

import pytest

from paxoskv import aio, sync
from paxoskv.client.transport import reply_validation
from paxoskv.client.transport.session import CONFIRM_S, LARGE_REPLY_BYTES
from paxoskv.errors import AnotherCluster, OutcomeUnknown, SessionExpired, Unavailable
from paxoskv.kv import commands, replies
from tests.client.fake import FakeStore, apply_and_drop, hold, reply
from tests.client.mishaps import found_again, left_open, put_and_see
from tests.support import eventually

pytestmark = pytest.mark.core


async def closed_in_doubt(node, writes_before=0):
    """Return a client that could not close its session, and a function that applies its last write."""
    async with aio.connect(node.endpoint) as kv:
        for _ in range(writes_before):
            await kv.put("other", "v")
        apply_late = await left_open(node, kv.put("k", "late"))
        node.always["close"] = hold
    del node.always["close"]
    node.payloads.clear()
    return kv, apply_late


@pytest.mark.parametrize("write", [lambda kv: kv.settle(), lambda kv: kv.put("other", "v")], ids=["settle", "put"])
async def test_a_client_that_is_entered_again_ends_its_old_session(node, write):
    kv, apply_late = await closed_in_doubt(node)
    async with kv:
        await write(kv)
        apply_late()
        assert not await kv.get("k")
    async with kv:
        await write(kv)
    assert [session for _, session, *_ in node.commands("close")] == [1, 2, 3], "each is closed once"


async def test_settling_is_unavailable_until_the_old_session_has_ended(node):
    kv, apply_late = await closed_in_doubt(node)
    await node.stop()
    with pytest.raises(Unavailable):
        await kv.open()
    await node.start()
    node.always["close"] = hold
    async with kv:
        for _ in range(2):
            with pytest.raises(Unavailable):
                await kv.settle()
        assert node.store.session_count == 2, "a retry opens no further session"
    del node.always["close"]
    node.plan["close"].append(apply_and_drop)
    async with kv:
        await asyncio.gather(kv.settle(), kv.scoped("view/").settle())
        apply_late()
        assert not await kv.get("k")


@pytest.mark.parametrize("answer", [hold, reply(replies.TOO_MANY_REPLIES)], ids=["silence", "no room"])
async def test_a_write_that_closing_has_cut_short_is_settled(node, answer):
    node.always |= {"put": hold, "close": answer}
    async with aio.connect(node.endpoint) as kv:
        writing = asyncio.create_task(kv.put("k", "late"))
        await eventually(lambda: node.held)
    with pytest.raises(OutcomeUnknown):
        await writing
    node.always.clear()
    async with kv:
        await kv.settle()
        node.store.apply(node.held[0][1][2])
        assert not await kv.get("k")


async def test_a_session_without_a_write_in_doubt_is_left_to_expire(node):
    node.always["close"] = hold
    async with aio.connect(node.endpoint) as kv:
        await kv.put("k", "v")
    async with kv:
        await kv.settle()


async def test_an_expired_session_counts_as_settled(node):
    kv, apply_late = await closed_in_doubt(node)
    node.store.expire_sessions()
    async with kv:
        await kv.settle()
        apply_late()
        assert not await kv.get("k")


@pytest.mark.parametrize(
    ("cluster", "sessions", "slots"),
    [("c2", 5, 50), ("c1", 5, 0), ("c1", 0, 50)],
    ids=["another token", "fewer slots", "fewer sessions"],
)
async def test_the_number_is_not_closed_in_a_cluster_that_was_founded_again(node, cluster, sessions, slots):
    kv, _ = await closed_in_doubt(node, writes_before=20)
    node.cluster, node.store = cluster, FakeStore()
    for _ in range(sessions):
        node.store.apply(commands.open_session())
    for _ in range(slots):
        node.store.pass_time(0.001)
    async with kv:
        await kv.settle()
        assert not node.received("close")


async def test_the_number_is_not_closed_in_a_wiped_cluster_that_has_overtaken_the_old_one(node):
    node.incarnations = {1: "old"}
    kv, _ = await closed_in_doubt(node)
    node.incarnations, node.store = {1: "new"}, FakeStore()
    for _ in range(50):
        node.store.apply(commands.open_session())
    async with kv:
        await kv.settle()
        assert not node.received("close")


async def test_the_number_is_not_closed_after_a_watch_has_noticed_a_new_cluster(node):
    kv, _ = await closed_in_doubt(node, writes_before=2)
    async with kv, kv.watch("k") as watch:
        async with aio.connect(node.endpoint) as other:
            await put_and_see(other, watch, 1)
        node.payloads.clear()
        found_again(node)
        for _ in range(10):
            node.store.apply(commands.open_session())
        with pytest.raises(AnotherCluster):
            await watch.next(60)
        await kv.settle()
        assert not node.received("close")


async def test_the_blocking_client_ends_its_old_session(node):
    kv = sync.connect(node.endpoint, timeout_s=60)
    node.plan["put"].append(hold)
    node.plan["close"].append(reply(replies.TOO_MANY_REPLIES))

    def program():
        with pytest.raises(OutcomeUnknown), kv:  # noqa: PT012
            kv.settle()
            kv.with_timeout(0.1).put("k", "late")
        with kv:
            kv.settle()

    await asyncio.to_thread(program)
    assert node.store.apply(node.held[0][1][2])[0] == replies.SESSION_EXPIRED


async def as_in_a_child(kv, monkeypatch):
    """Enter an open client as a forked child does. Return the parts that its parent goes on using."""
    parts = kv._parts
    monkeypatch.setattr("paxoskv.client.client._INHERITED", [])
    monkeypatch.setattr(parts, "pid", os.getpid() + 1)
    kv._leave_to_parent()
    await kv.open()
    return parts


@pytest.mark.parametrize("was_applied", [False, True])
async def test_a_forked_child_settles_and_leaves_the_session_to_its_parent(node, kv, monkeypatch, was_applied):
    apply_first = await left_open(node, kv.put("k", "late"))
    apply_last = await left_open(node, kv.cas("k", "late", expect="other"))
    if was_applied:
        assert apply_last()[0] == replies.COMPARE_FAILED
    parent = await as_in_a_child(kv, monkeypatch)
    await kv.settle()
    apply_first()
    assert not await kv.get("k")
    await kv.put("k", "other")
    apply_last()
    assert (await kv.get("k")).value == b"other"
    await parent.writer.settle(asyncio.get_running_loop().time() + 5)
    assert node.store.applied[-1][1] == 1, "the parent still has its session"
    await parent.close()


async def test_a_forked_child_settles_a_write_behind_one_that_its_parent_still_waits_for(node, kv, monkeypatch):
    node.always["delete"] = hold
    older = asyncio.create_task(kv.with_timeout(600).delete("older"))
    await eventually(lambda: node.held)
    apply_late = await left_open(node, kv.put("k", "late"))
    parent = await as_in_a_child(kv, monkeypatch)
    await parent.writer.write(math.inf, reply_validation.write_answer, commands.put, (b"parent", b"goes on"))
    await kv.settle()
    apply_late()
    assert not await kv.get("k")
    del node.always["delete"]
    node.cut()
    with pytest.raises(SessionExpired):
        await older
    await parent.close()


async def test_only_settling_lets_a_forked_child_close_the_session_of_its_parent(node, kv, monkeypatch):
    """Any other write need not settle one that ended while an older one was open."""
    node.always["delete"] = hold
    older = asyncio.create_task(kv.with_timeout(600).delete("older"))
    await eventually(lambda: node.held)
    apply_late = await left_open(node, kv.put("k", "late"))
    parent = await as_in_a_child(kv, monkeypatch)
    await kv.put("large", "v" * LARGE_REPLY_BYTES)
    await kv.put("large", "v", previous=True)
    await asyncio.sleep(2 * CONFIRM_S)
    del node.always["delete"]
    node.cut()
    await older
    await kv.close()
    async with kv:
        await kv.settle()
        apply_late()
        assert not await kv.get("k")
    await parent.close()


async def test_a_forked_child_does_not_touch_a_session_that_has_no_write_in_doubt(node, kv, monkeypatch):
    node.always["delete"] = hold
    running = asyncio.create_task(kv.with_timeout(600).delete("k"))
    await eventually(lambda: node.held)
    parent = await as_in_a_child(kv, monkeypatch)
    await kv.settle()
    node.release()
    await running
    assert node.store.session_count == 2
    assert not node.received("close")
    await parent.close()
