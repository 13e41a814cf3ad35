"""Elections."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing

import pytest

from paxoskv import aio
from paxoskv.aio import Election
from paxoskv.errors import LeaseLost, Unavailable
from paxoskv.net import protocol
from tests.client.fake import FakeNode, refuse
from tests.support import Clock, eventually

pytestmark = [pytest.mark.core, pytest.mark.usefixtures("unwatched")]

PATIENCE_S = 30.0
TTL_S = 10.0


async def value_of(leaders: AsyncIterator[aio.Entry | None]) -> bytes | None:
    """Return the value of the next leader, None if there is none."""
    leader = await asyncio.wait_for(anext(leaders), PATIENCE_S)
    return None if leader is None else leader.value


async def test_one_leads_and_everybody_sees_who(kv: aio.Client, other: aio.Client) -> None:
    one, two = Election(kv, "name", value="one"), Election(other, "name", value="two")
    assert await two.leader() is None
    async with aclosing(two.observe()) as leaders:
        assert await value_of(leaders) is None
        async with one:
            assert await value_of(leaders) == b"one"
            await one.proclaim("uno")
            assert await value_of(leaders) == b"uno"
            campaign = asyncio.ensure_future(two.campaign())
            leader = await two.leader()
            assert leader is not None
            assert (leader.value, leader.created) == (b"uno", one.token)

            async def is_waiting() -> bool:
                return len(await one.contenders()) == 2

            await eventually(is_waiting, PATIENCE_S)
        await asyncio.wait_for(campaign, PATIENCE_S)
        assert await value_of(leaders) == b"two"
        assert two.token > 0
        await two.resign()
        assert await value_of(leaders) is None


async def test_a_leader_that_stands_still_for_too_long_is_replaced_and_proclaims_nothing(
    node: FakeNode, frozen: tuple[aio.Client, Clock], other: aio.Client
) -> None:
    stopped, _ = frozen
    old, new = Election(stopped, "name", value="old", ttl_s=TTL_S), Election(other, "name", value="new", ttl_s=TTL_S)
    await old.campaign()
    campaign = asyncio.ensure_future(new.campaign())
    await eventually(lambda: any(one.watches for one in node.connections), PATIENCE_S)
    node.store.pass_time(TTL_S + 0.001)
    await other.put("tick", "the fake node tells watches after a slot")
    assert await asyncio.wait_for(campaign, PATIENCE_S)
    leader = await old.leader()
    assert leader is not None
    assert leader.value == b"new"
    with pytest.raises(LeaseLost, match="nothing was proclaimed"):
        await old.proclaim("older")
    assert new.token > old.token


async def test_observing_goes_on_through_a_compaction(node: FakeNode, kv: aio.Client, other: aio.Client) -> None:
    async with aclosing(Election(kv, "name").observe()) as leaders:
        assert await value_of(leaders) is None
        following = asyncio.ensure_future(value_of(leaders))
        await eventually(lambda: any(one.watches for one in node.connections), PATIENCE_S)
        connection = next(one for one in node.connections if one.watches)
        (number,) = connection.watches
        connection.watches.clear()
        connection.send(number, protocol.COMPACTED, "too slow", 0, 5)
        async with Election(other, "name", value="one"):
            assert await following == b"one"


async def test_a_proclaimed_value_lasts_into_the_next_term(kv: aio.Client) -> None:
    election = Election(kv, "name", value="old")
    async with election:
        await election.proclaim("new")
    async with election:
        assert (await election.leader()).value == b"new"


async def test_an_observer_follows_a_candidate_of_etcd_and_ignores_data(node: FakeNode, kv: aio.Client) -> None:
    lease, small = await kv.grant(600, id=0x2ABC << 48, shared=True), await kv.grant(600)
    async with aclosing(Election(kv, "name").observe()) as leaders:
        assert await value_of(leaders) is None
        await kv.put("name/data", "data")
        await kv.put(f"name/{small.id:x}", "data that matches its lease", lease=small)
        await kv.put(key := f"name/{lease.id:x}", "first", lease=lease)
        assert await value_of(leaders) == b"first"
        reads = len(node.received("range"))
        await kv.put(key, "second", lease=lease)
        assert await value_of(leaders) == b"second"
        await kv.put(key, "without its lease")
        assert (await value_of(leaders), len(node.received("range"))) == (None, reads)


async def test_an_observer_raises_in_an_outage_only_at_its_start(node: FakeNode, kv: aio.Client) -> None:
    election = Election(kv.with_timeout(0.5), "name")
    async with aclosing(election.observe()) as leaders:
        assert await value_of(leaders) is None
        await Election(kv, "name", value="one").campaign()
        await kv.compact((await kv.put("other", "")).revision)
        node.always["range"] = refuse(protocol.UNAVAILABLE)
        following = asyncio.ensure_future(value_of(leaders))
        for _ in range(2):
            with pytest.raises(Unavailable):
                await value_of(election.observe())
        node.always.clear()
        assert await following == b"one"
