"""Every recipe through the death of the leader, a pause longer than its lease, and the death of its user (P26, P27)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

import pytest

import paxoskv
from paxoskv import (
    Barrier,
    Cache,
    Counter,
    Election,
    Lock,
    Partitioner,
    Queue,
    Registration,
    RWLock,
    Semaphore,
    testing,
)
from paxoskv.recipes.locks import Holding
from tests.cluster.holder import KEY, Holder
from tests.support import eventually

PATIENCE_S = 60.0
SHORT_S = 1.5
MEDIUM_S = 5.0
"""For a lease that must last until the test lets it expire, even if the machine stalls or an election happens."""
LONG_S = 15.0
"""Long enough for any failover, on a machine as busy as this one may be."""

HOLDINGS: dict[str, Callable[[paxoskv.Store], Holding]] = {
    "lock": lambda kv: Lock(kv, "lock", ttl_s=LONG_S),
    "rwlock": lambda kv: RWLock(kv, "rwlock", ttl_s=LONG_S).write(),
    "semaphore": lambda kv: Semaphore(kv, "semaphore", 1, ttl_s=LONG_S),
    "election": lambda kv: Election(kv, "election", ttl_s=LONG_S),
}


@pytest.fixture(scope="module")
def shared() -> Iterator[testing.Cluster]:
    """Three nodes for all tests of this module."""
    with testing.cluster() as cluster:
        yield cluster


@pytest.fixture
def cluster(shared: testing.Cluster) -> Iterator[testing.AsyncCluster]:
    """The shared nodes, mended after each test and emptied before."""
    with shared.client(timeout_s=PATIENCE_S) as kv:
        kv.delete_range("", everything=True)
    yield shared.aio
    shared.restore()


async def kill_leader(cluster: testing.AsyncCluster) -> None:
    """Kill the leader, and wait for the next one."""
    await cluster.kill(await cluster.leader())
    await cluster.leader()


@asynccontextmanager
async def holders(cluster: testing.AsyncCluster, ttl_s: float) -> AsyncIterator[dict[str, Holder]]:
    """One program for each kind of holding. They suffer a fault together, so that a test waits for it only once."""
    async with AsyncExitStack() as stack:
        started = {}
        for kind in HOLDINGS:
            started[kind] = await stack.enter_async_context(Holder(cluster.endpoints, kind, kind, ttl_s))
            assert await started[kind].hears() == "held"
        yield started


async def test_held_recipes_survive_the_death_of_the_leader(cluster: testing.AsyncCluster) -> None:
    async with cluster.client(timeout_s=PATIENCE_S) as kv, holders(cluster, LONG_S) as started:
        waiting = {kind: asyncio.ensure_future(make(kv).acquire()) for kind, make in HOLDINGS.items()}
        await kill_leader(cluster)
        for kind, holder in started.items():
            assert await holder.asked("write", kind) == "done"
            assert await holder.asked("state") == "held", kind
            assert not waiting[kind].done()
            assert await holder.asked("leave") == "left", kind
            await asyncio.wait_for(waiting[kind], PATIENCE_S)
            assert (await kv.get(KEY)).value == kind.encode()


async def test_a_holder_that_is_paused_for_too_long_is_refused(cluster: testing.AsyncCluster) -> None:
    async with cluster.client(timeout_s=PATIENCE_S) as kv, holders(cluster, MEDIUM_S) as started:
        for kind, holder in started.items():
            assert await holder.asked("write", "before") == "done", kind
            holder.pause()
        for kind, holder in started.items():
            async with HOLDINGS[kind](kv) as held:
                await kv.guarded(held.guard).put(KEY, kind)
                holder.resume()
                assert await holder.asked("write", "late") == "refused", kind
                assert await holder.asked("state") == "lost", kind
                assert await holder.asked("leave") == "lost", kind
            assert (await kv.get(KEY)).value == kind.encode()


async def test_recipes_of_killed_holders_can_be_acquired(cluster: testing.AsyncCluster) -> None:
    async with cluster.client(timeout_s=PATIENCE_S) as kv, holders(cluster, SHORT_S) as started:
        for holder in started.values():
            holder.kill()
        for make in HOLDINGS.values():
            await asyncio.wait_for(make(kv).acquire(), PATIENCE_S)


async def test_a_waiting_candidate_survives_a_quorum_loss_longer_than_its_lease(
    cluster: testing.AsyncCluster,
) -> None:
    """The leader of the election knows that it may lead no more, and nobody says meanwhile that it does."""
    async with cluster.client(timeout_s=PATIENCE_S) as one, cluster.client(timeout_s=PATIENCE_S) as two:
        leading, standby = Election(one, "election", ttl_s=MEDIUM_S), Election(two, "election", ttl_s=MEDIUM_S)
        await leading.campaign()
        campaign = asyncio.ensure_future(standby.campaign())
        await eventually(lambda: has_contenders(leading, 2), PATIENCE_S)
        for number in cluster.nodes[:2]:
            await cluster.pause(number)
        await asyncio.wait_for(leading.lost.wait(), PATIENCE_S)
        with pytest.raises(paxoskv.NoAnswer):
            await Lock(two, "free").acquire(timeout_s=0)
        assert not standby.is_held
        for number in cluster.nodes[:2]:
            await cluster.resume(number)
        assert await asyncio.wait_for(campaign, PATIENCE_S)
        assert (standby.is_held, leading.is_held) == (True, False)


async def has_contenders(election: Election, count: int) -> bool:
    """Whether so many lead or stand in line."""
    return len(await election.contenders()) == count


async def test_shares_stay_apart_through_the_death_of_the_leader(cluster: testing.AsyncCluster) -> None:
    feeds = ["blogs", "news", "papers"]
    async with cluster.client(timeout_s=PATIENCE_S) as kv, Partitioner(kv, "feeds", feeds, ttl_s=LONG_S) as one:
        assert await one.share() == feeds
        async with Partitioner(kv, "feeds", feeds, ttl_s=LONG_S) as two:
            await kill_leader(cluster)
            assert await two.share() == []
            kept = await one.share()
            assert await two.changed(PATIENCE_S)
            assert sorted(kept + await two.share()) == feeds
        assert await one.changed(PATIENCE_S)
        assert await one.share() == feeds


async def test_many_work_under_one_lock_while_leaders_die(cluster: testing.AsyncCluster) -> None:
    """A read, a pause, and a write that only mutual exclusion makes right; and its guard is the judge."""

    async def work(kv: paxoskv.Store) -> None:
        for _ in range(5):
            async with Lock(kv, "work", ttl_s=LONG_S) as lock:
                before = int((await kv.get("sum")).value or b"0")
                await asyncio.sleep(0)
                await kv.guarded(lock.guard).put("sum", str(before + 1))

    async with cluster.client(timeout_s=PATIENCE_S) as one, cluster.client(timeout_s=PATIENCE_S) as two:
        working = [asyncio.ensure_future(work(kv)) for kv in (one, two, one, two)]
        killed = await cluster.leader()
        await kill_leader(cluster)
        await cluster.restart(killed)
        await asyncio.wait_for(asyncio.gather(*working), PATIENCE_S)
        assert (await one.get("sum")).value == b"20"


async def test_observers_see_one_leader_after_the_other(cluster: testing.AsyncCluster) -> None:
    async with cluster.client(timeout_s=PATIENCE_S) as kv:
        tokens: list[int] = []

        async def observe() -> None:
            async for leader in Election(kv, "election").observe():
                if leader is not None:
                    tokens.append(leader.created)
                    if leader.value == b"last":
                        return

        observing = asyncio.ensure_future(observe())
        async with Holder(cluster.endpoints, "election", "election", SHORT_S) as holder:
            assert await holder.hears() == "held"
            await kill_leader(cluster)
            holder.kill()
            async with Election(kv, "election", value="last", ttl_s=LONG_S) as election:
                await asyncio.wait_for(observing, PATIENCE_S)
                assert tokens == sorted(set(tokens))
                assert tokens[-1] == election.token


@pytest.mark.parametrize("disturb", [Holder.kill, Holder.pause])
async def test_a_barrier_does_not_wait_for_the_dead(
    cluster: testing.AsyncCluster, disturb: Callable[[Holder], None]
) -> None:
    async with cluster.client(timeout_s=PATIENCE_S) as kv, Holder(cluster.endpoints, "barrier", "b", SHORT_S) as holder:
        barrier = Barrier(kv, "b", 2, ttl_s=LONG_S)
        await asyncio.gather(barrier.enter(PATIENCE_S), holder.hears())
        await kill_leader(cluster)
        disturb(holder)
        await barrier.leave(PATIENCE_S)
        if disturb is Holder.pause:
            holder.resume()
            assert await holder.asked("leave") == "broken"


@pytest.mark.parametrize("disturb", [Holder.kill, Holder.pause])
async def test_the_claim_of_a_killed_or_paused_consumer_is_released(
    cluster: testing.AsyncCluster, disturb: Callable[[Holder], None]
) -> None:
    async with cluster.client(timeout_s=PATIENCE_S) as kv:
        queue = Queue(kv, "q", ttl_s=LONG_S)
        await queue.put("job")
        async with Holder(cluster.endpoints, "queue", "q", SHORT_S) as holder:
            assert await holder.hears() == "held"
            disturb(holder)
            async with queue.claim(PATIENCE_S) as item:
                assert item.value == b"job"
                if disturb is Holder.pause:
                    holder.resume()
                    assert await holder.asked("leave") == "lost"
        assert await queue.size() == 0


async def test_every_value_of_a_queue_comes_out_once_while_leaders_die(cluster: testing.AsyncCluster) -> None:
    async with cluster.client(timeout_s=PATIENCE_S) as one, cluster.client(timeout_s=PATIENCE_S) as two:
        queue, taken = Queue(one, "q"), list[bytes]()

        async def consume() -> None:
            while len(taken) < 60:
                async with Queue(two, "q", ttl_s=LONG_S).claim(PATIENCE_S) as item:
                    taken.append(item.value)

        consuming = asyncio.ensure_future(consume())
        for number in range(60):
            await queue.put(f"{number}")
            if number == 20:
                await kill_leader(cluster)
        await asyncio.wait_for(consuming, PATIENCE_S)
        assert taken == [f"{number}".encode() for number in range(60)]


async def test_work_over_several_keys_is_whole_for_all_who_observe_it_while_leaders_die(
    cluster: testing.AsyncCluster,
) -> None:
    """Money moves between accounts; every state that anybody sees has the same sum, and none is missed."""
    accounts, moves = ("account/a", "account/b"), 40

    async def move(transaction: paxoskv.Transaction) -> None:
        a, b = [int(await transaction.get(account) or 0) for account in accounts]
        assert a + b == moves
        transaction.put(accounts[0], str(a - 1))
        transaction.put(accounts[1], str(b + 1))

    async with cluster.client(timeout_s=PATIENCE_S) as one, cluster.client(timeout_s=PATIENCE_S) as two:
        await one.put_many({accounts[0]: str(moves), accounts[1]: "0"})
        states: list[tuple[int, ...]] = []

        async def observe() -> None:
            async for entries in two.observe_range("account/"):
                states.append(tuple(int(entry.value) for entry in entries.values()))
                if states[-1] == (0, moves):
                    return

        observing = asyncio.ensure_future(observe())
        await eventually(lambda: states, PATIENCE_S)
        moving = [asyncio.ensure_future(kv.transact(move)) for kv in (one, two) for _ in range(moves // 2)]
        await kill_leader(cluster)
        await asyncio.wait_for(asyncio.gather(observing, *moving), PATIENCE_S)
        assert states == [(moves - moved, moved) for moved in range(moves + 1)]


async def test_a_service_is_listed_again_after_a_pause_and_no_more_after_its_death(
    cluster: testing.AsyncCluster,
) -> None:
    async with cluster.client(timeout_s=PATIENCE_S) as kv, Holder(cluster.endpoints, "web", "web", SHORT_S) as holder:
        assert await holder.hears() == "held"

        async def listed() -> bool:
            return bool(await Registration.members(kv, "web"))

        async def gone() -> bool:
            return not await listed()

        await kill_leader(cluster)
        await eventually(listed, PATIENCE_S)
        holder.pause()
        await eventually(gone, PATIENCE_S)
        holder.resume()
        await eventually(listed, PATIENCE_S)
        holder.kill()
        await eventually(gone, PATIENCE_S)


async def test_a_counter_counts_every_addition_once_while_leaders_die(cluster: testing.AsyncCluster) -> None:
    """P25."""
    async with cluster.client(timeout_s=PATIENCE_S) as kv:
        counter, sums = Counter(kv, "hits"), []

        async def add() -> None:
            for _ in range(100):
                sums.append(await counter.add())

        adding = [asyncio.ensure_future(add()) for _ in range(4)]
        await kill_leader(cluster)
        await asyncio.wait_for(asyncio.gather(*adding), PATIENCE_S)
        assert sorted(sums) == list(range(1, 401))
        assert await counter.value() == 400


async def test_a_cache_follows_through_the_death_of_the_node_that_feeds_it(cluster: testing.AsyncCluster) -> None:
    async with cluster.client(timeout_s=PATIENCE_S) as kv, Cache(kv, "c/") as cache:
        for number in range(30):
            await kv.put_many({f"c/{number % 5}": f"{number}", "c/last": f"{number}"})
            if number == 10:
                await kill_leader(cluster)
        await asyncio.wait_for(cache.refreshed(), PATIENCE_S)
        found: Any = {entry.key: entry async for entry in kv.scan("c/")}
        assert dict(cache) == found
