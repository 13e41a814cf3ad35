"""Standing in line: whoever does so holds nothing yet, waits no longer than it wants to, and survives any outage."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from itertools import product

import pytest

from paxoskv import aio
from paxoskv.aio import Barrier, Election, Lock, RWLock, Semaphore
from paxoskv.client import ops
from paxoskv.errors import BadRequest, LeaseLost, NoAnswer, NotHeld, Unavailable
from paxoskv.kv.recipe_keys.wait_queues import AHEAD_MAX
from paxoskv.net import protocol
from paxoskv.recipes.base import retry, wait_queue
from paxoskv.recipes.locks import Holding
from tests.client.fake import FakeNode, apply_and_drop, drop, hold, refuse
from tests.support import Clock, eventually

pytestmark = [pytest.mark.core, pytest.mark.usefixtures("unwatched")]

PATIENCE_S = 30.0
TTL_S = 10.0
POLL_S = 0.000_001
"""Over before any node can answer."""

KINDS: dict[str, Callable[..., Holding]] = {
    "lock": lambda kv, **more: Lock(kv, "name", **more),
    "reader": lambda kv, **more: RWLock(kv, "name", **more).read(),
    "writer": lambda kv, **more: RWLock(kv, "name", **more).write(),
    "semaphore": lambda kv, **more: Semaphore(kv, "name", 1, **more),
    "election": lambda kv, **more: Election(kv, "name", **more),
}
every_kind = pytest.mark.parametrize("make", KINDS.values(), ids=KINDS)


async def holder_of(make: Callable[..., Holding], kv: aio.Client) -> Holding:
    """Return something that is held and keeps others of its kind out."""
    holder = RWLock(kv, "name").write() if make is KINDS["reader"] else make(kv)
    await holder.acquire()
    return holder


def watches(node: FakeNode) -> int:
    """Return how many watches a node feeds."""
    return sum(len(connection.watches) for connection in node.connections)


async def waiter_of(node: FakeNode, holding: Holding) -> asyncio.Future[bool]:
    """Return the acquiring of something that somebody else holds, once it stands in line."""
    before = watches(node)
    waiting = asyncio.ensure_future(holding.acquire())
    await eventually(lambda: watches(node) == before + 1, PATIENCE_S)
    return waiting


@every_kind
async def test_a_waiter_is_not_taken_for_the_holder(
    node: FakeNode, kv: aio.Client, other: aio.Client, make: Callable[..., Holding]
) -> None:
    """A program that asks `do I lead?` must hear no from every candidate, and cannot write as if it did."""
    holder, waiter = await holder_of(make, kv), make(other)
    waiting = await waiter_of(node, waiter)
    assert (waiter.is_held, waiter.is_lost, holder.is_held, holder.is_lost) == (False, True, True, False)
    with pytest.raises(LeaseLost, match="not held yet: still waiting"):
        waiter.check()
    for use in (lambda: waiter.token, lambda: waiter.key, lambda: waiter.guard, lambda: waiter.lost):
        with pytest.raises(NotHeld, match="'name'"):
            use()
    if isinstance(waiter, Election):
        with pytest.raises(LeaseLost):
            await waiter.proclaim("we lead")
    await holder.release()
    assert await waiting
    waiter.check()
    assert (waiter.is_held, waiter.is_lost) == (True, False)
    assert (await other.guarded(waiter.guard).put("k", "v")).written


@every_kind
async def test_a_free_lock_is_acquired_however_short_the_timeout(kv: aio.Client, make: Callable[..., Holding]) -> None:
    for timeout_s in [POLL_S, 0] * 10:
        holding = make(kv)
        assert await holding.acquire(timeout_s) is True
        await holding.release()
    assert await make(kv).acquire(blocking=False) is True


@every_kind
async def test_a_non_blocking_acquire_of_a_held_lock_fails_at_once(
    node: FakeNode, kv: aio.Client, other: aio.Client, make: Callable[..., Holding]
) -> None:
    holder, late = await holder_of(make, kv), make(other)
    assert await late.acquire(blocking=False) is False
    assert await late.acquire(False) is False, "as `threading` has it"
    with pytest.raises(TimeoutError, match="'name' is held by somebody else after 0 s") as held:
        await late.acquire(0)
    assert not isinstance(held.value, NoAnswer)
    assert (late.is_held, node.store.machine.leases) == (False, 1)
    await holder.release()
    assert await late.acquire(True) is True


async def test_a_holder_that_leaves_at_the_last_moment_is_noticed(
    node: FakeNode, kv: aio.Client, other: aio.Client
) -> None:
    """The time for waiting is over, the news are under way: nobody may be told that a free lock is held."""
    holder = Lock(kv, "name")
    await holder.acquire()
    node.told_revision = 0
    waiting = asyncio.ensure_future(Lock(other, "name").acquire(0.2))
    await eventually(lambda: watches(node) == 1, PATIENCE_S)
    await holder.release()
    assert await waiting


@every_kind
async def test_a_block_has_a_limit_for_waiting(kv: aio.Client, other: aio.Client, make: Callable[..., Holding]) -> None:
    holder = await holder_of(make, kv)
    with pytest.raises(TimeoutError, match="held by somebody else"):
        await make(other, timeout_s=0.01).__aenter__()
    await holder.release()
    async with make(other, timeout_s=0.01) as held:
        assert held.is_held


async def test_a_barrier_has_a_limit_for_its_block(node: FakeNode, kv: aio.Client) -> None:
    with pytest.raises(TimeoutError, match="fewer than 2 parties arrived"):
        await Barrier(kv, "name", 2, timeout_s=0.01).__aenter__()
    async with Barrier(kv, "name", 1, timeout_s=0):
        pass
    one, two = (Barrier(kv, "name", 2, timeout_s=1) for _ in range(2))
    await asyncio.gather(one.enter(), two.enter())
    with pytest.raises(TimeoutError, match="other parties have not left"):
        await one.leave(0.01)
    await two.leave()
    assert (node.store.machine.leases, node.store.machine.keys) == (0, 0)


async def test_an_acquired_lock_can_be_entered_and_is_released_once(kv: aio.Client) -> None:
    """`if lock.acquire(timeout): with lock:` is how people combine a limit with a block."""
    lock = Lock(kv, "name")
    for _ in range(2):
        assert await lock.acquire(timeout_s=5)
        token = lock.token
        async with lock:
            assert lock.token == token
            with pytest.raises(RuntimeError, match="is already"):
                await lock.__aenter__()
        assert not lock.is_held
    async with lock:
        await lock.release()
        await lock.acquire()
    with pytest.raises(NotHeld, match="the lock is not held: acquire the lock 'name' first"):
        await lock.release()


@pytest.mark.parametrize(("limit", "more"), [(-1, {}), (float("nan"), {}), (1, {"blocking": False})])
async def test_an_invalid_timeout_is_refused(kv: aio.Client, limit: float, more: dict[str, bool]) -> None:
    with pytest.raises(BadRequest, match="timeout_s is"):
        await Lock(kv, "name").acquire(limit, **more)


class TestWithoutAQuorum:
    """No node can say whose turn it is, and nobody may say that it is somebody else's."""

    @pytest.mark.parametrize("wrong", [refuse(protocol.UNAVAILABLE), drop, hold])
    async def test_a_limited_wait_ends_with_the_reason(self, node: FakeNode, wrong: Callable[..., None]) -> None:
        node.always["acquire"] = wrong
        async with aio.connect(node.endpoint, timeout_s=PATIENCE_S) as kv:
            for limit in ({"timeout_s": 0.05}, {"blocking": False}):
                with pytest.raises(NoAnswer, match="the lock 'name': no node answered in time") as error:
                    await Lock(kv, "name").acquire(**limit)
                assert isinstance(error.value, TimeoutError)
                assert isinstance(error.value, Unavailable)
            node.always.clear()  # or closing would wait for what is to be given back

    async def test_a_lost_grant_fails_the_acquire_as_unavailable(self, node: FakeNode) -> None:
        node.always["acquire"] = drop
        async with aio.connect(node.endpoint, timeout_s=0.5) as kv:
            with pytest.raises(Unavailable, match="the lock 'name' was not acquired"):
                await Lock(kv, "name").acquire()

    async def test_a_waiter_gets_no_answer_when_the_line_cannot_be_read(
        self, node: FakeNode, kv: aio.Client, other: aio.Client
    ) -> None:
        await Lock(kv, "name").acquire()
        waiting = asyncio.ensure_future(Lock(other, "name").acquire(0.3))
        await eventually(lambda: watches(node) == 1, PATIENCE_S)
        node.always["range"] = refuse(protocol.UNAVAILABLE)
        with pytest.raises(NoAnswer):
            await waiting


@pytest.mark.parametrize(
    "wrong", [refuse(protocol.UNAVAILABLE), refuse(protocol.OUTCOME_UNKNOWN), drop, apply_and_drop]
)
@pytest.mark.parametrize("name", ["acquire", "range", "keep_alive"])
async def test_a_waiter_stands_in_line_again_through_whatever_goes_wrong(
    node: FakeNode,
    frozen: tuple[aio.Client, Clock],
    other: aio.Client,
    name: str,
    wrong: Callable[..., None],
) -> None:
    stopped, clock = frozen
    holder, late = Lock(other, "name", ttl_s=600.0), Lock(stopped, "name", ttl_s=TTL_S)
    await holder.acquire()
    waiting = await waiter_of(node, late)
    if name != "range" or wrong is not apply_and_drop:
        node.plan[name].extend([wrong] * 2)
    node.store.pass_time(TTL_S + 0.001)
    clock.now_s += TTL_S
    stopped._state.keeper._look()
    await eventually(lambda: len(node.received("acquire")) >= 3, PATIENCE_S)
    assert not waiting.done()
    await holder.release()
    assert await asyncio.wait_for(waiting, PATIENCE_S)
    await late.release()
    assert (node.store.machine.leases, node.store.machine.keys) == (0, 0)


async def test_a_waiter_keeps_its_place_if_no_time_has_passed_for_the_store(
    node: FakeNode, frozen: tuple[aio.Client, Clock], other: aio.Client
) -> None:
    """Without a quorum log time stands still: what a client gave up is still there afterwards, in front of others."""
    stopped, clock = frozen
    holder, first = Lock(other, "name", ttl_s=600.0), Lock(stopped, "name", ttl_s=TTL_S)
    await holder.acquire()
    waiting = await waiter_of(node, first)
    following = await waiter_of(node, Lock(other, "name"))
    clock.now_s += TTL_S
    stopped._state.keeper._look()
    await eventually(lambda: node.received("keep_alive"), PATIENCE_S)
    await holder.release()
    assert await asyncio.wait_for(waiting, PATIENCE_S)
    assert (node.store.machine.leases, following.done()) == (2, False)
    assert first.is_held


async def test_a_party_that_lost_its_lease_before_the_round_enters_it_again(
    node: FakeNode, frozen: tuple[aio.Client, Clock], other: aio.Client
) -> None:
    stopped, clock = frozen
    entering = asyncio.ensure_future(Barrier(stopped, "name", 2, ttl_s=TTL_S).enter())
    await eventually(lambda: watches(node) == 1, PATIENCE_S)
    node.store.pass_time(TTL_S + 0.001)
    clock.now_s += TTL_S
    stopped._state.keeper._look()
    await eventually(lambda: node.store.machine.leases == 1, PATIENCE_S)
    await asyncio.wait_for(Barrier(other, "name", 2).enter(), PATIENCE_S)
    await asyncio.wait_for(entering, PATIENCE_S)


async def test_a_party_that_lost_its_lease_during_the_round_gets_lease_lost(
    node: FakeNode, frozen: tuple[aio.Client, Clock], other: aio.Client
) -> None:
    """It was counted, and fell out before it knew: the next round may never come."""
    stopped, clock = frozen
    entering = asyncio.ensure_future(Barrier(stopped, "name", 2, ttl_s=TTL_S, party="a").enter())
    await eventually(lambda: watches(node) == 1, PATIENCE_S)
    node.told_revision = 0
    barrier = Barrier(other, "name", 2)
    node.always["watch"] = hold
    await asyncio.wait_for(barrier.enter(), PATIENCE_S)
    node.store.pass_time(TTL_S + 0.001)
    clock.now_s += TTL_S
    node.told_revision = None
    del node.always["watch"]
    stopped._state.keeper._look()
    with pytest.raises(LeaseLost, match="the others continued"):
        await asyncio.wait_for(entering, PATIENCE_S)


async def test_a_waiter_that_withdraws_does_not_rejoin(node: FakeNode, kv: aio.Client) -> None:
    holder, candidate = Election(kv, "name"), Election(kv, "name")
    await holder.campaign()
    campaign = await waiter_of(node, candidate)
    await candidate.resign()
    with pytest.raises(LeaseLost):
        await asyncio.wait_for(campaign, PATIENCE_S)
    assert node.store.machine.leases == 1


async def test_closing_the_client_fails_its_waiters(node: FakeNode, kv: aio.Client) -> None:
    async with Lock(kv, "name"):
        async with aio.connect(node.endpoint) as leaving:
            waiting = await waiter_of(node, Lock(leaving, "name"))
            entering = asyncio.ensure_future(Barrier(leaving, "name", 2).enter())
            await eventually(lambda: watches(node) == 2, PATIENCE_S)
        for gone in (waiting, entering):
            with pytest.raises(Unavailable, match="the client was closed"):
                await asyncio.wait_for(gone, PATIENCE_S)
        assert node.store.machine.leases == 1


def has_granted(node: FakeNode, count: int) -> bool:
    """Whether a node was asked for so many leases."""
    return len(node.received("acquire")) == count


@every_kind
async def test_a_cancelled_waiter_leaves_nothing_wherever_it_stood(
    node: FakeNode, kv: aio.Client, other: aio.Client, make: Callable[..., Holding]
) -> None:
    """In every turn of the loop from the granting of its lease on."""
    holder = await holder_of(make, kv)
    before = len(node.received("acquire"))
    for number, turns in enumerate(range(0, 60, 3), start=1):
        waiting = asyncio.ensure_future(make(other).acquire())
        await eventually(partial(has_granted, node, before + number), PATIENCE_S)
        for _ in range(turns):
            await asyncio.sleep(0)
        waiting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiting
        await other.get("k")
        assert node.store.machine.keys == 1, f"cancelled {turns} turns after its lease was asked for"
    await holder.release()


@pytest.mark.parametrize("is_gone", [True, False], ids=["place gone", "place still there"])
async def test_a_waiter_cancelled_on_its_way_back_leaves_nothing(
    node: FakeNode,
    frozen: tuple[aio.Client, Clock],
    other: aio.Client,
    is_gone: bool,
) -> None:
    """In every turn of the loop from the moment on in which it notices that its lease has run out."""
    stopped, clock = frozen
    holder = Lock(other, "name", ttl_s=6000.0)
    await holder.acquire()
    for pause_s, turns in product((0, retry.RETRY_S), range(0, 60, 3)):
        waiting = await waiter_of(node, Lock(stopped, "name", ttl_s=TTL_S))
        if is_gone:
            node.store.pass_time(TTL_S + 0.001)
        clock.now_s += TTL_S
        stopped._state.keeper._look()
        await asyncio.sleep(pause_s)
        for _ in range(turns):
            await asyncio.sleep(0)
        waiting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiting
        await eventually(lambda: watches(node) == 0, PATIENCE_S)
        await stopped.get("k")
        assert node.store.machine.keys == 1, f"cancelled after {pause_s} s and {turns} turns"
    await holder.release()


async def test_all_who_hold_and_wait_are_shown(node: FakeNode, kv: aio.Client, other: aio.Client) -> None:
    seats = [Semaphore(one, "name", 2, value=f"{number}") for number, one in enumerate([kv, other, kv, other])]
    assert await seats[0].contenders() == []
    for seat in seats[:2]:
        await seat.acquire()
    waiting = [await waiter_of(node, seat) for seat in seats[2:]]
    shown = await seats[3].contenders()
    assert [(one.value, one.is_holder) for one in shown] == [(b"0", True), (b"1", True), (b"2", False), (b"3", False)]
    assert [one.token for one in shown[:2]] == [seat.token for seat in seats[:2]]
    for seat in seats[:2]:
        await seat.release()
    await asyncio.gather(*waiting)
    assert [one.is_holder for one in await seats[0].contenders()] == [True, True]


async def test_readers_are_shown_as_holders_up_to_the_first_writer(node: FakeNode, kv: aio.Client) -> None:
    lock = RWLock(kv, "name")
    async with lock.read(), lock.read():
        waiting = [await waiter_of(node, half) for half in (lock.write(), lock.read())]
        assert [one.is_holder for one in await lock.read().contenders()] == [True, True, False, False]
        for task in waiting:
            task.cancel()
        await asyncio.wait(waiting)


class TestSemaphoresOfDifferentLimits:
    """As while a new limit is being rolled out: nobody is in together with more than any of them allows."""

    @pytest.mark.parametrize("limits", [(1, 2, 3), (3, 2, 1), (2, 3, 1)])
    async def test_the_smallest_limit_counts(self, node: FakeNode, kv: aio.Client, limits: tuple[int, ...]) -> None:
        inside: list[int] = []
        tasks = [asyncio.ensure_future(self.visit(kv, limit, inside)) for limit in limits * 6]
        await asyncio.wait_for(asyncio.gather(*tasks), PATIENCE_S)
        assert node.store.machine.leases == 0

    async def visit(self, kv: aio.Client, limit: int, inside: list[int]) -> None:
        """Be in, and look around all the time."""
        async with Semaphore(kv, "name", limit):
            inside.append(limit)
            for _ in range(5):
                assert len(inside) <= min(inside)
                await asyncio.sleep(0)
            inside.remove(limit)

    async def test_a_holder_of_an_earlier_version_counts_but_sets_no_limit(self, kv: aio.Client) -> None:
        lease = (await kv.grant(600)).lease
        await kv.put(f"name/.semaphore/{lease:016x}", b"", lease=lease)
        assert await Semaphore(kv, "name", 2).acquire(blocking=False)
        assert not await Semaphore(kv, "name", 2).acquire(blocking=False)
        assert (await kv.txn(compare=[ops.present(f"name/.semaphore/{lease:016x}")], then=[])).succeeded


@pytest.mark.parametrize("near_max", [0, wait_queue.NEAR_MAX], ids=["far back", "near"])
async def test_a_waiter_gets_the_room_of_any_holder_and_of_no_other_waiter(node, kv, monkeypatch, near_max) -> None:
    monkeypatch.setattr(wait_queue, "NEAR_MAX", near_max)
    holders = [Semaphore(kv, "name", 2) for _ in range(2)]
    for holder in holders:
        await holder.acquire()
    first, second, last = [await waiter_of(node, Semaphore(kv, "name", 2)) for _ in range(3)]
    last.cancel()
    for holder, done in zip(reversed(holders), ([True, False], [True, True]), strict=True):
        await holder.release()
        await asyncio.sleep(1)
        assert [first.done(), second.done()] == done


async def test_a_waiter_behind_more_than_a_reply_lists_reads_the_line(kv) -> None:
    await kv.put_all({f"name/.lock/{number}": "" for number in range(AHEAD_MAX + 1)})
    assert not await Lock(kv, "name").acquire(blocking=False)


async def test_a_waiter_behind_a_client_of_etcd_gets_its_turn(node, kv) -> None:
    lease = await kv.grant(600, id=0x2ABC << 48, shared=True)
    await kv.put(f"name/{lease.id:x}", "", lease=lease)
    waiting = await waiter_of(node, Lock(kv, "name"))
    await kv.revoke(lease)
    assert await asyncio.wait_for(waiting, 1)


async def test_a_release_between_the_read_and_the_watch_of_a_waiter_is_seen(node, kv, other) -> None:
    await (holder := Lock(other, "name")).acquire()
    node.plan["watch"].append(hold)
    waiting = asyncio.create_task(Lock(kv, "name").acquire())
    await eventually(lambda: node.held, PATIENCE_S)
    await holder.release()
    node.release()
    assert await asyncio.wait_for(waiting, 1)
