"""The copies of a process that start from one snapshot share a session, but no sequence numbers (P25)."""

import asyncio
import copy

import pytest

from paxoskv import Lock, OutcomeUnknown, SessionExpired, Unavailable, client
from paxoskv.kv.commands import NUMBER_MAX
from tests.client.fake import apply_and_drop, hold, serve
from tests.support import eventually

pytestmark = pytest.mark.core


@pytest.fixture
async def copies(node, kv):
    """Two clients that have the same session and numbers, and whose connections have ended."""
    async with client.connect(node.endpoint) as other:
        await kv.incr("starts")
        await other.incr("starts")
        other._state.writer._session = copy.deepcopy(kv._state.writer._session)
        node.cut()
        await asyncio.sleep(2)
        yield kv, other


def skip_by(monkeypatch, *counts):
    left = list(counts)
    monkeypatch.setattr("paxoskv.client.transport.session.urandom", lambda size: left.pop(0).to_bytes(size))


@pytest.mark.parametrize("counts", [(1000, 2000), (2000, 1000)], ids=["second is higher", "first is higher"])
async def test_each_write_of_each_copy_runs_once(node, copies, monkeypatch, counts):
    skip_by(monkeypatch, *counts)
    assert [bool(await kv.cas("owner", "me", absent=True)) for kv in copies] == [True, False]
    assert [(await kv.incr("count")).value for kv in copies * 3] == [1, 2, 3, 4, 5, 6]
    assert node.store.session_count == 3


async def test_only_one_copy_gets_a_lock(copies):
    assert sorted(await asyncio.gather(*(Lock(kv, "name").acquire(blocking=False) for kv in copies))) == [False, True]


async def test_a_write_in_doubt_is_not_repeated_after_the_other_copy_has_taken_the_session(node, copies, monkeypatch):
    skip_by(monkeypatch, 1000, 2000)
    first, second = copies
    node.plan["incr"] += [apply_and_drop, hold]
    counting = asyncio.create_task(first.incr("count"))
    await eventually(lambda: node.held)
    await second.put("k", "v")
    node.release()
    with pytest.raises(SessionExpired, match="taken over by a copy of this process"):
        await counting
    assert (await first.incr("count")).value == 2


async def test_no_numbers_are_skipped_while_a_write_is_unfinished(node, kv, monkeypatch):
    skip_by(monkeypatch, 1000)
    node.plan["incr"] += [apply_and_drop, hold]
    counting = asyncio.create_task(kv.incr("count"))
    await eventually(lambda: node.held)
    await kv.put("k", "beside")
    node.release()
    assert (await counting).value == 1
    await kv.put("k", "after")
    await kv.put("k", "later")
    assert [command[1:4] for command in node.commands("put")] == [(1, 2, 0), (1, 1003, 1002), (1, 1004, 1003)]


async def test_a_session_whose_numbers_run_out_is_replaced(node, kv):
    await kv.put("k", "v")
    session = kv._state.writer._session
    session.acked = session.begun = NUMBER_MAX // 2
    node.cut()
    await kv.get("k")
    await kv.put("k", "v")
    assert node.commands("put")[-1][1:4] == (2, 1, 0)


async def test_a_reconnect_costs_no_commit_and_a_close_waits_for_the_next_write(node):
    loop = asyncio.get_running_loop()
    async with client.connect(node.endpoint) as kv:
        await kv.put("key", "old")
        for name in ("open", "close", "put"):
            node.always[name] = lambda *request: loop.call_later(0.2, serve, *request)
        node.cut()
        await asyncio.sleep(2)
        await kv.with_timeout(0.3).put("key", "new")
        node.cut()
        await asyncio.sleep(2)
        put = asyncio.create_task(kv.put("key", "last"))
        await asyncio.sleep(0.05)
    assert (await put).written
    assert node.store.session_count == 1


async def test_a_session_that_was_opened_but_not_used_yet_skips_numbers_too(node, monkeypatch):
    skip_by(monkeypatch, 1000)
    node.always["put"] = node.always["close"] = hold
    async with client.connect(node.endpoint) as kv:
        with pytest.raises(OutcomeUnknown):
            await kv.with_timeout(0.1).put("k", "in doubt")
    async with kv:
        with pytest.raises(Unavailable):  # The old session cannot be ended.
            await kv.with_timeout(0.1).put("k", "unsent")
        node.always.clear()
        node.cut()
        await kv.put("k", "v")
    assert node.commands("put")[-1][1:4] == (2, 1001, 1000)
