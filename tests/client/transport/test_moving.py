"""What a move to the leader does to writes (P25)."""

import asyncio
from unittest.mock import Mock

import pytest

from paxoskv import aio
from paxoskv.client import internals_for_recipes
from paxoskv.client.client import SILENCE_S_MAX
from paxoskv.client.transport.session import SILENT_S_MAX
from paxoskv.errors import SessionExpired
from paxoskv.kv import commands
from paxoskv.net import protocol
from tests.client.fake import hold
from tests.support import eventually

pytestmark = pytest.mark.core


async def put_before_a_move(kv, trio, *, leader, idle_s=2 * SILENT_S_MAX, is_woken=False):
    """Return a put whose answer the first node owes when it names the second as the leader."""
    await kv.put("key", "old")
    trio[0].tell(protocol.LEADER, leader, "")  # Without an address, the client cannot move yet.
    await asyncio.sleep(idle_s)
    if is_woken:
        woken = internals_for_recipes.consumers(kv)[1] = asyncio.get_running_loop().create_future()
        trio[0].tell(protocol.WOKEN, 1)
        assert await woken
    trio[0].plan["put"].append(hold)
    putting = asyncio.create_task(kv.put("key", "new"))
    await eventually(lambda: trio[0].held)
    for node in trio:
        node.point_to(trio[1])
    return putting


@pytest.mark.parametrize("is_woken", [False, True], ids=["silent", "woken for a queue"])
async def test_a_write_under_an_expired_session_gets_the_answer_of_its_follower_before_the_client_moves(trio, is_woken):
    async with aio.connect(trio[0].endpoint) as kv:
        putting = await put_before_a_move(kv, trio, leader=2, is_woken=is_woken)
        trio[0].store.expire_sessions()
        await asyncio.sleep(0.3)
        trio[0].release()
        await putting
        await eventually(lambda: not trio[0].connections)
        assert (await kv.get("key")).entry.version == 2


async def test_the_outcome_is_unknown_if_that_follower_never_answers(trio):
    async with aio.connect(trio[0].endpoint) as kv:
        putting = await put_before_a_move(kv, trio, leader=2)
        trio[0].store.expire_sessions()
        with pytest.raises(SessionExpired):
            await asyncio.wait_for(putting, SILENCE_S_MAX + 0.1)


@pytest.mark.parametrize(
    ("leader", "idle_s"), [(1, 2), (0, 2), (2, 0.1)], ids=["deposed", "stepped down", "no silence"]
)
async def test_no_other_write_delays_the_move(trio, leader, idle_s):
    async with aio.connect(trio[0].endpoint) as kv:
        assert await asyncio.wait_for(await put_before_a_move(kv, trio, leader=leader, idle_s=idle_s), 0.005)


async def test_a_busy_client_encodes_a_write_once_after_a_move(trio, monkeypatch):
    async with aio.connect(trio[0].endpoint) as kv:
        trio[1].plan["put"].append(hold)
        putting = await put_before_a_move(kv, trio, leader=1, idle_s=0)
        await eventually(lambda: trio[1].held)
        monkeypatch.setattr(commands, "write", encode := Mock(wraps=commands.write))
        await kv.incr("other")
        trio[1].release()
        await putting
        assert encode.call_count == 1
