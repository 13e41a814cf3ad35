"""Hits of a rate limiter that cost more than 1, or nothing."""

import asyncio
import random

import pytest

from paxoskv.aio import RateLimiter
from paxoskv.client import ops
from paxoskv.errors import BadRequest
from paxoskv.recipes.base import clock_periods
from tests.client.fake import apply_and_drop

HOUR_S = 3600.0


@pytest.fixture(autouse=True)
def _one_period(monkeypatch):
    monkeypatch.setattr(clock_periods.time, "time", lambda: 1000 * HOUR_S)


async def test_a_hit_takes_all_of_its_cost_or_nothing(node, kv):
    limiter = RateLimiter(kv, "name", 100, HOUR_S)
    hits = [(await limiter.hit("ana", cost=cost))[:2] for cost in (101, 60, 41, 1, 30, 10, 9, 1)]
    assert hits == [(False, 100), (True, 40), (False, 40), (True, 39), (True, 9), (False, 9), (True, 0), (False, 0)]
    await limiter.reset("ana")
    assert (await limiter.hit("ana", cost=100)).allowed
    node.store.pass_time(2 * HOUR_S + 1)
    assert node.store.machine.keys == 0


async def test_a_look_and_a_refused_cost_write_nothing(node, kv):
    limiter = RateLimiter(kv, "name", 2, HOUR_S)
    assert (await limiter.hit("ana", cost=0))[:2] == (True, 2)
    assert not await limiter.hit("ana", cost=3)
    assert not node.received("txn")
    await limiter.hit("ana", cost=2)
    assert (await limiter.hit("ana", cost=0))[:2] == (False, 0)


@pytest.mark.parametrize("seed", range(5))
async def test_concurrent_costs_never_exceed_the_limit_and_none_is_refused_that_fits(kv, other, seed):
    rng = random.Random(seed)
    costs = rng.choices([1, 1, 2, 7, 30], k=60)
    limiters = [RateLimiter(one, "name", 200, HOUR_S) for one in (kv, other)]
    hits = await asyncio.gather(*(rng.choice(limiters).hit(cost=cost) for cost in costs))
    left = 200 - sum(cost for cost, hit in zip(costs, hits, strict=True) if hit)
    assert (await limiters[0].hit(cost=0)).left == left >= 0
    assert all(cost > left for cost, hit in zip(costs, hits, strict=True) if not hit)


async def test_concurrent_costs_do_not_conflict(node, kv):
    limiter = RateLimiter(kv, "name", 10_000, HOUR_S)
    await limiter.hit(cost=5)
    assert all(await asyncio.gather(*(limiter.hit(cost=5) for _ in range(100))))
    assert len(node.received("txn")) == 101


async def test_a_cost_counts_once_and_beside_the_hits_of_released_clients(node, kv):
    limiter = RateLimiter(kv, "name", 100, HOUR_S)
    await limiter.hit("ana", cost=10)
    await kv.txn(then=[ops.put("name/.rate/1000/ana", "", ttl_s=HOUR_S)])
    node.plan["txn"].append(apply_and_drop)
    assert (await limiter.hit("ana", cost=10)).left == 79


@pytest.mark.parametrize(("cost", "error"), [(-1, BadRequest), (10**19, BadRequest), (1.5, TypeError)])
async def test_a_wrong_cost_is_refused(kv, cost, error):
    with pytest.raises(error, match="cost"):
        await RateLimiter(kv, "name", 1, HOUR_S).hit(cost=cost)


@pytest.mark.parametrize("first", [1, 2])
@pytest.mark.parametrize("costs", [(1, 1, 1, 1), (2, 2, 2), (3, 1, 1), (1, 1, 3), (2, 1, 2, 1), (1, 2, 2)], ids=str)
async def test_hits_that_have_all_read_the_same_usage_stop_exactly_at_the_limit(kv, first, costs):
    for limit in range(first + 1, first + sum(costs) + 1):
        limiter = RateLimiter(kv, str(limit), limit, HOUR_S)
        await limiter.hit(cost=first)
        hits = await asyncio.gather(*(limiter.hit(cost=cost) for cost in costs))
        left = limit - first - sum(cost for cost, hit in zip(costs, hits, strict=True) if hit)
        assert 0 <= left < min((cost for cost, hit in zip(costs, hits, strict=True) if not hit), default=1)
