"""Barriers."""

from __future__ import annotations

import asyncio
from functools import partial
from types import SimpleNamespace

import pytest

from paxoskv import aio
from paxoskv.aio import Barrier
from paxoskv.errors import BadRequest, LeaseLost
from tests.client.fake import FakeNode, hold
from tests.support import Clock, eventually

pytestmark = pytest.mark.usefixtures("unwatched")

PATIENCE_S = 30.0
LIMIT_S = 0.5
"""Long enough to get a place in line: a lease that is being granted when the time is over ends by itself, later."""


def everybody(parties: set[int]) -> bool:
    """Return whether all are there."""
    return len(parties) == 4


async def test_all_parties_enter_before_any_proceeds_and_leave_before_the_next_round(
    kv: aio.Client, other: aio.Client
) -> None:
    inside: list[set[int]] = [set(), set(), set()]
    left: list[set[int]] = [set(), set(), set()]

    async def party(one: aio.Client, number: int) -> None:
        barrier = Barrier(one, "name", 4)
        for step in range(3):
            assert not step or len(left[step - 1]) == 4, "nobody is in the step before"
            await barrier.enter()
            inside[step].add(number)
            await eventually(partial(everybody, inside[step]), PATIENCE_S)
            left[step].add(number)
            await barrier.leave()

    async with asyncio.timeout(PATIENCE_S):
        await asyncio.gather(*(party(one, number) for number, one in enumerate([kv, other, kv, other])))
    assert [entry async for entry in kv.scan("")] == []


async def test_a_party_waits_for_all_others(node: FakeNode, kv: aio.Client) -> None:
    with pytest.raises(TimeoutError):
        await Barrier(kv, "name", 2).enter(timeout_s=LIMIT_S)
    assert node.store.machine.leases == 0


async def test_a_party_that_gives_up_stays_in_a_round_that_has_begun(node: FakeNode, kv: aio.Client) -> None:
    """The last party comes after the last look of the first one, and before that one has left the line."""
    first, second, last = (Barrier(kv, "name", 3, party=name) for name in "abc")
    node.plan["txn"].append(hold)
    entering = [asyncio.create_task(first.enter(timeout_s=LIMIT_S)), asyncio.create_task(second.enter())]
    await eventually(lambda: node.held, PATIENCE_S)
    await asyncio.wait_for(last.enter(), PATIENCE_S)
    node.release()
    await asyncio.wait_for(asyncio.gather(*entering), PATIENCE_S)


async def test_a_late_party_joins_the_next_round(node: FakeNode, kv: aio.Client) -> None:
    first, second, late, later = (Barrier(kv, "name", 2) for _ in range(4))
    await asyncio.gather(first.enter(), second.enter())
    waiting = asyncio.ensure_future(late.enter())
    await eventually(lambda: any(one.watches for one in node.connections), PATIENCE_S)
    leaving = asyncio.ensure_future(first.leave())
    await eventually(lambda: sum(len(one.watches) for one in node.connections) == 2, PATIENCE_S)
    assert not waiting.done()
    assert not leaving.done(), "the other one is still in"
    await second.leave()
    await leaving
    await asyncio.gather(waiting, later.enter())
    await asyncio.gather(late.leave(), later.leave())


async def test_a_dead_party_counts_as_having_left(
    node: FakeNode, frozen: tuple[aio.Client, Clock], other: aio.Client
) -> None:
    stopped, clock = frozen
    dead, alive = Barrier(stopped, "name", 2, ttl_s=10.0), Barrier(other, "name", 2, ttl_s=600.0)
    await asyncio.gather(dead.enter(), alive.enter())
    leaving = asyncio.ensure_future(alive.leave())
    await eventually(lambda: any(one.watches for one in node.connections), PATIENCE_S)
    node.store.pass_time(10.001)
    await asyncio.wait_for(leaving, PATIENCE_S)
    clock.now_s += 10.001
    with pytest.raises(LeaseLost):
        await dead.leave(timeout_s=PATIENCE_S)


async def test_a_round_of_dead_parties_does_not_block_the_next_round(
    node: FakeNode, frozen: tuple[aio.Client, Clock], other: aio.Client
) -> None:
    stopped, _ = frozen
    dead = [Barrier(stopped, "name", 2, ttl_s=10.0) for _ in range(2)]
    await asyncio.gather(*(one.enter() for one in dead))
    node.store.pass_time(10.001)
    alive = [Barrier(other, "name", 2, ttl_s=600.0) for _ in range(2)]
    await asyncio.wait_for(asyncio.gather(*(one.enter() for one in alive)), PATIENCE_S)
    await asyncio.gather(*(one.leave() for one in alive))


async def test_misuse_is_told(kv: aio.Client) -> None:
    for parties in (0, 121):
        with pytest.raises(BadRequest, match="parties"):
            Barrier(kv, "name", parties)
    barrier = Barrier(kv, "name", 1)
    with pytest.raises(RuntimeError, match="not entered"):
        await barrier.leave()
    async with barrier:
        with pytest.raises(RuntimeError, match="is already"):
            await barrier.enter()


async def test_an_error_after_leaving_early_passes_through_the_block(kv):
    async def fail():
        async with Barrier(kv, "name", 1) as barrier:
            await barrier.leave()
            raise KeyError

    with pytest.raises(KeyError):
        await fail()


@pytest.mark.parametrize("rounds", [0, 2])
async def test_the_rounds_of_other_parties_do_not_count_as_missed(kv, rounds):
    barrier = Barrier(kv, "name", 1)
    seen = SimpleNamespace(key=b"absent", revision=(await kv.put("k", "v")).revision)
    for _ in range(rounds):
        await barrier.enter()
        await barrier.leave()
    assert not await barrier._has_begun_without(seen)
