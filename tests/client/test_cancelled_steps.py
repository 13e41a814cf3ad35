"""Iterators over changes survive a step that `asyncio.wait_for` cancels, and otherwise behave like generators."""

import asyncio
import dataclasses
from contextlib import AsyncExitStack, aclosing, suppress

import pytest

from paxoskv import aio
from paxoskv.errors import Unavailable
from tests.client.fake import hold, serve
from tests.support import eventually

pytestmark = pytest.mark.core

KEY = "e/.election/a"
"""The key of a candidate, so that every kind of iterator can follow it."""


async def entered(kv, stack):
    return aiter(await stack.enter_async_context(kv.watch_key(KEY)))


async def cached(kv, stack):
    return (await stack.enter_async_context(aio.Cache(kv, KEY))).changes()


WATCHES = {
    "watch": (lambda kv: aiter(kv.watch_key(KEY)), lambda event: event.value),
    "batches": (lambda kv: kv.watch_key(KEY).batches(), lambda batch: batch.events[0].value),
}
OBSERVERS = {
    "observe": (lambda kv: kv.observe(KEY), lambda entry: entry and entry.value),
    "observe_range": (lambda kv: kv.observe_range(KEY), lambda entries: entries[KEY].value if entries else None),
    "typed": (lambda kv: kv.typed(int).observe(KEY), lambda number: None if number is None else b"%d" % number),
    "election": (lambda kv: aio.Election(kv, "e").observe(), lambda entry: entry and entry.value),
}
ALL = WATCHES | OBSERVERS
VALUES = [b"%d" % number for number in range(5)]


def watches(node):
    return sum(len(connection.watches) for connection in node.connections)


async def time_out(items):
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(anext(items), 0.001)


async def in_short_steps(kv, items, value_of):
    """Write VALUES, and return what is read meanwhile in steps that are cancelled after a few turns of the loop."""
    lease = await kv.grant(600)
    seen = []
    for value in VALUES:
        writing = asyncio.create_task(kv.put(KEY, value, lease=lease))
        for turns in range(30):
            step = asyncio.ensure_future(anext(items))
            for _ in range(min(turns, int(value) + 1)):
                await asyncio.sleep(0)
            step.cancel()
            with suppress(asyncio.CancelledError):
                seen.append(value_of(await step))
        await writing
    while seen[-1:] != VALUES[-1:]:
        seen.append(value_of(await asyncio.wait_for(anext(items), 60)))
    return seen


@pytest.mark.parametrize("kind", ALL)
async def test_no_change_is_lost_from_the_first_step_on_although_it_is_shorter_than_a_read(node, kv, kind):
    make, value_of = ALL[kind]
    answers = []

    def answer_late(connection, request):
        """Read now, as a distant node does whose answer is still on its way."""
        connection.send = lambda *items: answers.append(items)
        serve(connection, request)
        del connection.send

    node.plan["sync" if kind in WATCHES else "range" if kind in ("observe_range", "election") else "get"].append(
        answer_late
    )
    async with aclosing(make(kv)) as items:
        await time_out(items)
        await time_out(items)
        await kv.put(KEY, "99", lease=await kv.grant(600))
        node.connections[0].send(*answers[0])
        before = [b"99"] if kind in WATCHES else [None, b"99"]
        assert await in_short_steps(kv, items, value_of) == before + VALUES


@pytest.mark.parametrize("make", [entered, cached])
async def test_an_entered_watch_and_a_cache_lose_no_change(kv, make):
    async with AsyncExitStack() as stack:
        items = await make(kv, stack)
        await time_out(items)
        assert await in_short_steps(kv, items, lambda event: event.value) == VALUES


async def test_the_changes_of_settings_go_on(kv):
    @dataclasses.dataclass
    class Limits:
        users: int = 1

    async with aio.Settings(kv, "limits/", Limits) as settings:
        changes = settings.changes()
        await time_out(changes)
        await kv.put("limits/users", "2")
        assert await anext(changes) == Limits(2)


@pytest.mark.parametrize("kind", ALL)
@pytest.mark.parametrize("how", ["aclose", "athrow", "dropped", "cancelled loop"])
async def test_the_watch_ends_with_its_iterator(node, kv, kind, how):
    held = [ALL[kind][0](kv)]

    async def loop():
        async for _ in held.pop() if how == "cancelled loop" else held[0]:
            pass

    looping = asyncio.create_task(loop())
    await eventually(lambda: watches(node))
    looping.cancel()
    await asyncio.wait([looping])  # The task keeps its error, with the traceback.
    if how == "aclose":
        await held[0].aclose()
        await held[0].aclose()
    elif how == "athrow":
        with pytest.raises(KeyError):
            await held[0].athrow(KeyError())
    elif how == "dropped":
        held.clear()
    await eventually(lambda: not watches(node))
    for items in held:
        assert await anext(items, "ended") == "ended"


async def test_closing_gives_up_a_read_that_is_under_way(node, kv):
    node.always["get"] = hold
    tasks = asyncio.all_tasks()
    async with aclosing(kv.with_timeout(600).observe(KEY)) as items:
        await time_out(items)
    await eventually(lambda: asyncio.all_tasks() <= tasks)


async def test_a_step_whose_own_read_fails_raises_and_ends_the_iterator(node, kv):
    node.always["get"] = hold
    items = kv.observe(KEY)
    await time_out(items)
    await asyncio.sleep(10)
    with pytest.raises(Unavailable):
        await anext(items)
    assert await anext(items, "ended") == "ended"


async def test_a_second_task_can_neither_step_nor_close_while_the_first_waits(node, kv):
    items = kv.observe(KEY)
    assert await items.asend(None) is None
    waiting = asyncio.ensure_future(anext(items))
    await eventually(lambda: watches(node))
    for call in (items.__anext__, items.aclose):
        with pytest.raises(RuntimeError, match="another task is waiting"):
            await call()
    await kv.put(KEY, "v")
    assert (await waiting).value == b"v"


@pytest.mark.parametrize("kind", ALL)
@pytest.mark.parametrize("pause_s", [0, 60])
async def test_a_loop_polls_through_an_outage_that_begins_before_its_first_step(node, kv, kind, pause_s):
    make, value_of = ALL[kind]
    node.always.update(sync=hold, get=hold, range=hold)
    async with aclosing(make(kv.with_timeout(2.5))) as items:
        for _ in range(10):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(items), 1)
            await asyncio.sleep(pause_s)
        node.always.clear()
        with suppress(TimeoutError):
            assert not await asyncio.wait_for(anext(items), 60)
        await kv.put(KEY, "1", lease=await kv.grant(600))
        assert value_of(await anext(items)) == b"1"


@pytest.mark.parametrize("kind", ALL)
async def test_closing_the_client_fails_a_step_that_waits_for_an_earlier_read(node, kv, kind):
    node.always.update(sync=hold, get=hold, range=hold)
    items = ALL[kind][0](kv)
    await time_out(items)
    waiting = asyncio.ensure_future(anext(items))
    await eventually(lambda: items.ag_running)
    await kv.close()
    with pytest.raises(Unavailable, match="closed"):
        await waiting


@pytest.mark.parametrize("kind", ALL)
async def test_ag_running_is_true_only_during_a_step(node, kv, kind):
    async with aclosing(ALL[kind][0](kv)) as items:
        assert items.ag_running is False
        if kind in OBSERVERS:
            await anext(items)
            assert items.ag_running is False
        waiting = asyncio.ensure_future(anext(items))
        await eventually(lambda: watches(node))
        assert items.ag_running is True
        waiting.cancel()
        await asyncio.wait([waiting])
        assert items.ag_running is False
    assert items.ag_running is False
    assert not hasattr(items, "ag_frame")
