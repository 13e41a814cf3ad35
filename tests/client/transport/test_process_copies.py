"""The copies of a process that start from one snapshot share a session, but no sequence numbers (P25)."""

import asyncio
import copy
from contextlib import AsyncExitStack
from random import Random

import pytest

from paxoskv import Lock, OutcomeUnknown, SessionExpired, Unavailable, aio
from paxoskv.kv import replies
from paxoskv.kv.limits import KvLimits
from tests.client.fake import FakeStore, apply_and_drop, drop, hold, serve
from tests.client.transport.numbering import draw_steps, writer_of
from tests.support import eventually, seeds

pytestmark = [pytest.mark.core, pytest.mark.usefixtures("each_client")]


@pytest.fixture
async def copies(node, each_client):
    """Three clients with the same session and numbers. As in a fresh copy, nothing has told them of any change."""
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(aio.connect(node.endpoint, timeout_s=60)) for _ in range(3)]
        for kv in clients:
            await kv.incr("starts")
        for kv in clients[1:]:
            writer_of(kv)._session = copy.deepcopy(writer_of(clients[0])._session)
        yield clients


async def test_each_write_of_each_copy_runs_once(copies):
    assert [bool(await kv.cas("owner", "me", absent=True)) for kv in copies] == [True, False, False]
    assert [(await kv.incr("count")).value for kv in copies * 3] == list(range(1, 10))


@pytest.mark.asyncio_client
async def test_only_one_copy_gets_a_lock(copies):
    held = await asyncio.gather(*(Lock(kv, "name").acquire(blocking=False) for kv in copies))
    assert sorted(held) == [False, False, True]


async def test_copies_differ_while_a_write_from_before_the_snapshot_is_open(node, copies):
    node.plan["put"].append(hold)
    slow = asyncio.create_task(copies[0].put("slow", "v"))
    await eventually(lambda: node.held)
    writer_of(copies[1])._session = copy.deepcopy(writer_of(copies[0])._session)
    assert [(await kv.incr("count")).value for kv in copies[:2] * 2] == [1, 2, 3, 4]
    node.release()
    assert (await slow).written


@pytest.mark.parametrize("steps", [(1000, 2000), (2000, 1000)], ids=["second is higher", "first is higher"])
async def test_the_first_write_of_a_copy_does_not_fail_that_of_another_on_a_dead_connection(
    node, copies, monkeypatch, steps
):
    draw_steps(monkeypatch, *steps)
    node.plan["incr"] += [drop, serve, drop, serve]
    assert [(await kv.incr("count")).value for kv in copies[:2]] == [1, 2]


async def test_a_copy_that_was_overtaken_moves_to_its_own_session_and_leaves_the_shared_one_open(
    node, copies, monkeypatch
):
    draw_steps(monkeypatch, 2000, 1, 1000)
    first, second, _ = copies
    assert [(await kv.incr("count")).value for kv in (first, first, second, first)] == [1, 2, 3, 4]
    assert [command[1] for command in node.commands("incr")[3:]] == [1, 1, 1, 4, 1]


async def test_a_write_in_doubt_is_not_repeated_after_another_copy_has_taken_the_session(node, copies, monkeypatch):
    draw_steps(monkeypatch, 1000, 2000)
    first, second, _ = copies
    node.plan["incr"] += [apply_and_drop, hold]
    counting = asyncio.create_task(first.incr("count"))
    await eventually(lambda: node.held)
    await second.put("k", "v")
    await second.put("k", "v")
    node.release()
    with pytest.raises(SessionExpired, match="taken over by a copy of this process"):
        await counting
    assert (await first.incr("count")).value == 2


@pytest.mark.asyncio_client
async def test_a_write_in_doubt_with_a_higher_number_than_the_other_copys_cannot_run_after_the_next_write(
    node, copies, monkeypatch
):
    """The refusal of the lower number ends the session for this copy, but the nodes would still take the higher one."""
    draw_steps(monkeypatch, 1000, 9000, 2000, 1)
    first, second, _ = copies
    node.plan["put"] += [hold, hold]
    low = asyncio.create_task(first.put("low", "v"))
    high = asyncio.create_task(first.with_timeout(0.5).put("k", "late"))
    await eventually(lambda: len(node.held) == 2)
    _, late = node.held.pop()
    await second.put("other", "v")
    await second.put("other", "v")
    node.release()
    with pytest.raises(OutcomeUnknown):
        await high
    await low
    await first.put("k", "next")
    node.store.apply(late[2])
    assert (await first.get("k")).value == b"next"
    assert 1 in node.store.machine.session_table


async def test_settling_succeeds_although_another_copy_has_taken_the_session(node, copies, monkeypatch):
    draw_steps(monkeypatch, 2000, 1, 1000)
    first, second, _ = copies
    await first.put("k", "v")
    await first.put("k", "v")
    node.plan["txn"].append(drop)
    await second.settle()
    assert [command[1] for command in node.commands("txn")] == [1, 1, 4]


async def test_a_copy_can_write_when_the_replies_to_others_have_filled_the_session(node, copies, monkeypatch):
    draw_steps(monkeypatch, 1000, 2000, 3000)
    node.store.machine.session_table._limits = KvLimits(session_replies_max=2)
    assert [(await kv.incr("count")).value for kv in copies] == [1, 2, 3]
    assert len(node.received("incr")) == 3 + 4  # the starts, and one refusal


async def test_a_full_session_admits_its_oldest_write_across_a_gap(node):
    node.store = FakeStore(KvLimits(session_replies_max=2))
    async with aio.connect(node.endpoint) as kv:
        node.plan["put"].append(hold)
        oldest = asyncio.create_task(kv.put("oldest", "v"))
        await eventually(lambda: node.held)
        await kv.put("second", "v")
        await kv.put("third", "v")
        assert node.store.apply(node.held[0][1][2])[0] == replies.TOO_MANY_REPLIES
        node.release()
        assert (await oldest).written


@pytest.mark.asyncio_client
@pytest.mark.parametrize("seed", seeds(10))
async def test_among_lost_requests_and_answers_no_write_is_lost_or_runs_twice_or_runs_after_settling(
    node, copies, monkeypatch, seed
):
    random, outcomes, delayed = Random(seed), {}, []
    draw_steps(monkeypatch, *(random.randrange(1, 1 << 32) for _ in range(1000)))

    def delay(connection, request):
        delayed.append(request[2])

    node.always["incr"] = lambda *sent: random.choice([serve] * 12 + [drop, apply_and_drop, delay])(*sent)

    async def count(kv, key):
        await asyncio.sleep(random.choice((0, 0, random.random())))
        try:
            assert (await kv.with_timeout(2).incr(key)).value == 1
            outcomes[key] = "written"
        except OutcomeUnknown:
            outcomes[key] = "unknown"
        except Unavailable:
            outcomes[key] = "refused"

    await asyncio.gather(*(count(kv, f"{at}/{n}") for at, kv in enumerate(copies) for n in range(15)))
    for kv in copies:
        await kv.settle()
    settled = {key: (await copies[0].get(key)).value for key in outcomes}
    for command in delayed:
        node.store.apply(command)
    assert {key: (await copies[0].get(key)).value for key in outcomes} == settled
    allowed = {"written": {b"1"}, "unknown": {b"1", None}, "refused": {None}}
    assert [key for key, outcome in outcomes.items() if settled[key] not in allowed[outcome]] == []
    assert "written" in outcomes.values()


@pytest.mark.asyncio_client
async def test_a_reconnect_costs_no_commit_and_a_close_waits_for_the_next_write(node):
    loop = asyncio.get_running_loop()
    async with aio.connect(node.endpoint) as kv:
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


@pytest.mark.asyncio_client
async def test_settling_a_write_of_the_snapshot_does_not_answer_it_for_a_copy_that_still_waits(
    node, copies, monkeypatch
):
    """Two writes are open in the snapshot. One copy gives up the later one, and finds the earlier one acknowledged."""
    draw_steps(monkeypatch, 1000, 1000, 1000, 1000, 1000)
    first, second, _ = copies
    node.plan["put"] += [hold] * 4
    low, given_up = (asyncio.create_task(first.put(key, "v")) for key in ("low", "high"))
    await eventually(lambda: len(node.held) == 2)
    shared_low, awaited = (asyncio.create_task(second.put(key, "v")) for key in ("low", "high"))
    await eventually(lambda: len(node.held) == 4)
    serve(*node.held[2])
    await shared_low
    await second.put("other", "v")
    given_up.cancel()
    serve(*node.held[0])
    await low
    serve(*node.held[3])
    assert (await awaited).written
    assert await second.get("high")
