"""Work that is divided among the living: evenly, and never in two hands."""

from __future__ import annotations

import asyncio
from collections import Counter
from random import Random

import pytest

from paxoskv import aio
from paxoskv.aio import Partitioner
from paxoskv.errors import BadRequest, GuardFailed, NotHeld
from paxoskv.net import protocol
from paxoskv.recipes.partitioner import share_of
from tests.client.fake import FakeNode, apply_and_drop, refuse
from tests.support import Clock

PATIENCE_S = 30.0
TTL_S = 10.0
FEEDS = ["a", "b", "c", "d", "e"]


def test_shares_are_even_and_only_as_many_parts_move_as_have_to() -> None:
    """Members come and go at random; after each change all agree, and one more look changes nothing."""
    random = Random(7)
    for _ in range(200):
        parts = [b"%d" % number for number in range(random.randrange(12))]
        owners: dict[bytes, int] = {}
        members: list[int] = []
        for newcomer in range(1, 9):
            members = [member for member in members if random.random() < 0.8] + [newcomer]
            before = {part: owner for part, owner in owners.items() if owner in members}
            shares = {member: share_of(member, parts, members, owners) for member in members}
            owners = {part: member for member, share in shares.items() for part in share}
            assert sum(map(len, shares.values())) == len(owners) == len(parts), "each part in one hand"
            sizes = [len(share) for share in shares.values()]
            assert max(sizes) - min(sizes) <= 1
            kept = Counter(before.values())
            surplus = sum(max(count - len(shares[member]), 0) for member, count in kept.items())
            assert sum(owners[part] != owner for part, owner in before.items()) == surplus
            assert shares == {member: share_of(member, parts, members, owners) for member in members}


async def test_a_part_moves_when_its_owner_has_ended_its_work_on_it(kv: aio.Client, other: aio.Client) -> None:
    async with Partitioner(kv, "feeds", FEEDS) as one:
        assert await one.share() == FEEDS
        assert not await one.changed(0)
        async with Partitioner(other, "feeds", FEEDS) as two:
            assert await asyncio.wait_for(one.changed(), PATIENCE_S)
            assert await two.share() == [], "the first one is still at it"
            changing = asyncio.ensure_future(two.changed())
            kept = await one.share()
            assert await asyncio.wait_for(changing, PATIENCE_S)
            gained = await two.share()
            assert (len(kept), len(gained), sorted(kept + gained)) == (3, 2, FEEDS)
            assert not await one.changed(0.01)
        assert await asyncio.wait_for(one.changed(), PATIENCE_S)
        assert await one.share() == FEEDS


async def test_a_member_whose_key_is_overwritten_joins_again_and_leaves_no_share_behind(kv, other):
    async with Partitioner(kv, "feeds", FEEDS) as one:
        await one.share()
        (member,) = (await other.range("feeds/.partitioner/members/")).entries
        await other.put(member.key, "without a lease")
        assert await one.share() == FEEDS
    async with Partitioner(other, "feeds", FEEDS) as two:
        assert await two.share() == FEEDS


async def test_a_share_can_be_guarded(kv: aio.Client, other: aio.Client) -> None:
    async with Partitioner(kv, "feeds", FEEDS) as one:
        await one.share()
        guard = one.guard("e")
        assert (await kv.guarded(guard).put("k", "v")).written
        async with Partitioner(other, "feeds", FEEDS) as two:
            await one.share()
            moved = (await two.share())[0]
            with pytest.raises(NotHeld, match=f"'{moved}' is not in our share of the partitioner 'feeds'"):
                one.guard(moved)
            assert (await other.guarded(two.guard(moved)).put("k", "v")).written
            with pytest.raises(GuardFailed):
                await kv.guarded(guard).put("k", "late")


async def test_the_parts_of_a_dead_member_go_to_the_others(
    node: FakeNode, frozen: tuple[aio.Client, Clock], other: aio.Client
) -> None:
    """And when it was not dead but stood still, it is told, and gets another share."""
    stopped, clock = frozen
    async with Partitioner(stopped, "feeds", FEEDS, ttl_s=TTL_S) as one:
        assert await one.share() == FEEDS
        node.store.pass_time(TTL_S + 0.001)
        async with Partitioner(other, "feeds", FEEDS) as two:
            assert await two.share() == FEEDS
            clock.now_s += TTL_S
            assert one.is_lost
            assert await one.changed(0)
            assert await asyncio.wait_for(one.share(), PATIENCE_S) == []
            assert len(await two.share()) == 3
            assert len(await one.share()) == 2
    assert (node.store.machine.leases, node.store.machine.keys) == (0, 0)


@pytest.mark.parametrize("wrong", [refuse(protocol.UNAVAILABLE), refuse(protocol.OUTCOME_UNKNOWN), apply_and_drop])
async def test_a_share_is_whole_through_lost_answers(node: FakeNode, kv: aio.Client, wrong: object) -> None:
    names = [f"{number:03}" for number in range(150)]
    async with Partitioner(kv, "feeds", names) as feeds:
        node.plan["txn"].extend([wrong, wrong])
        assert await feeds.share() == names


async def test_many_members_never_share_a_part(node: FakeNode, kv: aio.Client, other: aio.Client) -> None:
    at_work: set[str] = set()

    async def member(one: aio.Client, rounds: int) -> None:
        async with Partitioner(one, "feeds", FEEDS) as feeds:
            for _ in range(rounds):
                share = await feeds.share()
                assert not at_work & set(share)
                at_work.update(share)
                await asyncio.sleep(0)
                at_work.difference_update(share)

    members = [member(one, rounds) for one, rounds in zip([kv, other] * 4, range(3, 19, 2), strict=True)]
    await asyncio.wait_for(asyncio.gather(*members), PATIENCE_S)
    assert (node.store.machine.leases, node.store.machine.keys) == (0, 0)


async def test_misuse_is_told(kv: aio.Client) -> None:
    with pytest.raises(TypeError, match="a collection of names"):
        Partitioner(kv, "feeds", "abc")
    with pytest.raises(BadRequest, match="at most 4000 can be divided"):
        Partitioner(kv, "feeds", map(str, range(4001)))
    feeds = Partitioner(kv, "feeds", FEEDS)
    with pytest.raises(RuntimeError, match="the partitioner 'feeds' is not entered"):
        await feeds.share()
    async with feeds:
        with pytest.raises(RuntimeError, match="is already"):
            await feeds.__aenter__()


@pytest.mark.parametrize(("theirs", "warnings"), [(["c", b"ab", "c"], 0), (["a", "bc"], 2), (["ab"], 2)])
async def test_each_member_warns_once_if_the_lists_of_parts_differ(kv, other, caplog, theirs, warnings):
    async with Partitioner(kv, "name", ["ab", "c"]) as one, Partitioner(other, "name", theirs) as two:
        for member in (one, two, one, two):
            await member.share()
            await member.changed(0)
    assert caplog.text.count("the partitioner 'name': another member lists different parts") == warnings


async def test_a_member_without_a_digest_causes_no_warning_and_the_digest_never_changes(kv, caplog):
    async with Partitioner(kv, "name", ["a", "b"]) as member, kv.lease(10) as lease:
        assert [entry.value async for entry in kv.scan("name/")] == [b"facdde7abf1eac5b"]
        await kv.put(f"name/.partitioner/members/{lease.id:016x}", "", lease=lease)
        assert await member.share() == ["a"]
    assert not caplog.records
