"""A client moves to a new session before the numbers of its writes run out (P25)."""

import asyncio
import math

import pytest

from paxoskv import OutcomeUnknown, Unavailable, aio
from paxoskv.client.transport import reply_validation, session_numbers
from paxoskv.kv import commands
from tests.client.fake import apply_and_drop, hold
from tests.client.transport.numbering import draw_steps, writer_of
from tests.support import eventually

pytestmark = [pytest.mark.core, pytest.mark.usefixtures("each_client")]


async def exhaust(kv):
    """Leave a number for only one more write in the client's session."""
    await kv.put("first", "v")
    session = writer_of(kv)._session
    session.acked = session.begun = session_numbers.EXHAUSTED_ABOVE


async def test_the_write_after_the_last_number_opens_a_session_and_closes_the_old_one(node):
    async with aio.connect(node.endpoint) as kv:
        await exhaust(kv)
        assert [(await kv.incr("count")).value for _ in range(3)] == [1, 2, 3]
        assert [command[1] for command in node.commands("incr")] == [1, 2, 2]
        assert node.store.machine.sessions == 1


async def test_closing_the_client_closes_an_exhausted_session(node):
    async with aio.connect(node.endpoint) as kv:
        await exhaust(kv)
        await kv.put("last", "v")
    assert (node.store.session_count, node.store.machine.sessions) == (1, 0)


async def test_the_last_write_of_a_session_still_gets_its_lost_answer(node):
    async with aio.connect(node.endpoint, timeout_s=60) as kv:
        await exhaust(kv)
        node.plan["incr"] += [apply_and_drop, hold]
        last = asyncio.create_task(kv.incr("count"))
        await eventually(lambda: node.held)
        following = asyncio.create_task(kv.incr("count"))
        await eventually(lambda: writer_of(kv)._openers)
        node.release()
        assert [(await last).value, (await following).value] == [1, 2]


@pytest.mark.asyncio_client
async def test_a_write_that_cannot_wait_for_the_old_session_is_not_applied(node):
    async with aio.connect(node.endpoint) as kv:
        await exhaust(kv)
        node.plan["put"].append(hold)
        last = asyncio.create_task(kv.put("k", "last"))
        await eventually(lambda: node.held)
        with pytest.raises(Unavailable, match=r"not applied: .* an earlier write of this client is not done"):
            await kv.with_timeout(0.1).put("k", "hasty")
        node.release()
        await last
        await kv.put("other", "v")
        assert (await kv.get("k")).value == b"last"


@pytest.mark.asyncio_client
@pytest.mark.parametrize("is_reopened", [False, True])
async def test_a_write_in_doubt_cannot_run_after_the_first_write_of_the_next_session(node, is_reopened):
    async with aio.connect(node.endpoint) as kv:
        await exhaust(kv)
        node.plan["put"].append(hold)
        with pytest.raises(OutcomeUnknown):
            await kv.with_timeout(0.1).put("k", "late")
        if is_reopened:
            node.plan["close"].append(hold)
            await kv.close()
            await kv.__aenter__()
        await kv.put("k", "next")
        node.store.apply(node.held[0][1][2])
        assert (await kv.get("k")).value == b"next"


@pytest.mark.asyncio_client
async def test_a_burst_runs_each_write_once_across_many_sessions(node, monkeypatch):
    draw_steps(monkeypatch)
    monkeypatch.setattr(session_numbers, "EXHAUSTED_ABOVE", 299)
    async with aio.connect(node.endpoint) as kv:
        counts = await asyncio.gather(*(kv.incr("count") for _ in range(1400)))
        assert sorted(count.value for count in counts) == list(range(1, 1401))
        assert (node.store.session_count, node.store.machine.sessions) == (5, 1)


@pytest.mark.asyncio_client
async def test_a_write_that_does_not_wait_draws_one_step_and_is_encoded_once(node, monkeypatch):
    encoded = []

    def encode(session, seq, acked):
        encoded.append(seq)
        return commands.put(session, seq, acked, b"k", b"v")

    async with aio.connect(node.endpoint) as kv:
        draw_steps(monkeypatch)
        await kv.put("k", "v")
        draw_steps(monkeypatch, 100, 20)
        for _ in range(2):
            await writer_of(kv).write(math.inf, reply_validation.write_answer, encode, ())
    assert encoded == [101, 121]
