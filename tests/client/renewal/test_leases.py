"""Leases: kept alive in the background, lost by our own clock when that fails, never believed in for too long (P24)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from paxoskv import aio
from paxoskv.client.renewal.kept_lease import KeptLease
from paxoskv.errors import (
    BadRequest,
    LeaseLost,
    LeaseNotFound,
    OutcomeUnknown,
    Overloaded,
    TooManyLeaseKeys,
    TooManyLeases,
    Unavailable,
)
from paxoskv.kv import replies
from paxoskv.kv.limits import KvLimits
from paxoskv.net import protocol
from tests.client.fake import FakeNode, FakeStore, apply_and_drop, drop, hold, refuse, reply
from tests.support import Clock, eventually

pytestmark = pytest.mark.core

PATIENCE_S = 30.0
LONG_S = 600.0
"""A lease of such a length is not due for renewal during a test."""


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    """The clock of all clients that are entered after this."""
    clock = Clock()
    monkeypatch.setattr("paxoskv.client.client.boot_s", clock)
    return clock


def wake(kv: aio.Client) -> None:
    """Let the keeper of a client look at the clock."""
    kv._state.keeper._look()


class TestByHand:
    """Grant, keep alive, revoke, look: by both clients."""

    pytestmark = pytest.mark.usefixtures("each_client")

    async def test_a_lease_is_granted_inspected_and_revoked(self, node: FakeNode) -> None:
        async with aio.connect(node.endpoint) as kv:
            granted = await kv.grant(7.5)
            await kv.put("a", "v", lease=granted.lease)
            await kv.put_many({"b": "v", "c": "v"}, lease=granted.lease)
            await kv.put("c", "w")
            assert (granted.lease, granted.ttl_s) == (1, 7.5)
            assert await kv.keep_alive(granted.lease) == 7.5
            node.store.pass_time(2.5)
            assert await kv.time_to_live(1) == aio.LeaseInfo(1, 7.5, 5.0, 2, (b"a", b"b"))
            assert [lease async for lease in kv.leases()] == [aio.LeaseInfo(1, 7.5, 5.0, 2)]
            assert (await kv.revoke(1)).deleted == 2
            assert (await kv.get("a")).entry is None
            assert (await kv.get("c")).value == b"w", "it was attached to no lease any more"

    async def test_the_result_of_grant_is_accepted_wherever_a_lease_is(self, node: FakeNode) -> None:
        async with aio.connect(node.endpoint) as kv:
            granted = await kv.grant(60)
            await kv.put("a", "v", lease=granted)
            await kv.put_many({"b": "v"}, lease=granted)
            await kv.put_all({"c": "v"}, lease=granted)
            await kv.put("e", "v")
            await kv.attach("e", granted)
            await kv.txn(compare=[aio.ops.lease("a", "=", granted)], then=[aio.ops.put("f", "v", lease=granted)])
            assert await kv.keep_alive(granted) == 60
            assert (await kv.time_to_live(granted)).keys == (b"a", b"b", b"c", b"e", b"f")
            assert [(await kv.revoke(one)).deleted async for one in kv.leases()] == [5]
            with pytest.raises(LeaseNotFound):
                await kv.revoke(granted)

    async def test_a_missing_lease_raises_lease_not_found(self, node: FakeNode) -> None:
        async with aio.connect(node.endpoint) as kv:
            for call in (kv.keep_alive, kv.revoke, kv.time_to_live):
                with pytest.raises(LeaseNotFound, match="does not exist"):
                    await call(9)
            with pytest.raises(LeaseNotFound):
                await kv.put("k", "v", lease=9)
            assert node.store.machine.keys == 0

    async def test_a_key_may_keep_its_lease(self, node: FakeNode) -> None:
        async with aio.connect(node.endpoint) as kv:
            lease = (await kv.grant(10)).lease
            await kv.put("k", "v", lease=lease)
            await kv.put("k", "w", keep_lease=True)
            found = (await kv.get("k")).entry
            assert found is not None
            assert (found.value, found.lease) == (b"w", lease)
            with pytest.raises(BadRequest, match="present one is kept"):
                await kv.put("k", "x", keep_lease=True, lease=lease)

    @pytest.mark.parametrize(("keep_lease", "keys_left"), [(True, 0), (False, 1)])
    async def test_a_cas_takes_a_key_out_of_its_lease_unless_told_to_keep_it(
        self, node: FakeNode, keep_lease: bool, keys_left: int
    ) -> None:
        async with aio.connect(node.endpoint) as kv:
            lease = (await kv.grant(10)).lease
            await kv.put("k", "v", lease=lease)
            assert (await kv.cas("k", "w", expect="v", keep_lease=keep_lease)).succeeded
            failed = await kv.cas("k", "x", expect="v", keep_lease=keep_lease)
            assert failed.current is not None
            assert (failed.succeeded, failed.current.value) == (False, b"w")
            await kv.revoke(lease)
            assert node.store.machine.keys == keys_left

    async def test_many_leases_and_many_keys_come_in_pages(self, node: FakeNode) -> None:
        async with aio.connect(node.endpoint) as kv:
            for _ in range(250):
                await kv.grant(10)
            assert [lease.lease async for lease in kv.leases()] == list(range(1, 251))
            for page in range(11):
                await kv.put_many({f"{page:02}/{number:03}": "v" for number in range(100)}, lease=7)
            info = await kv.time_to_live(7)
            assert (info.key_count, len(info.keys), info.keys[-1]) == (1100, 1100, b"10/099")

    @pytest.mark.parametrize("ttl_s", [0, -1, float("nan"), float("inf"), 1e300])
    async def test_impossible_times_to_live(self, node: FakeNode, ttl_s: float) -> None:
        async with aio.connect(node.endpoint) as kv:
            with pytest.raises(BadRequest, match="time to live"):
                await kv.grant(ttl_s)

    async def test_times_beyond_the_nodes_limits_are_refused_by_it(self, node: FakeNode) -> None:
        async with aio.connect(node.endpoint) as kv:
            with pytest.raises(BadRequest, match="the TTL of a lease must be 500 to"):
                await kv.grant(0.1)

    async def test_room_for_leases_and_their_keys_is_limited(self, node: FakeNode) -> None:
        node.store = FakeStore(KvLimits(leases_max=1, lease_keys_max=1))
        async with aio.connect(node.endpoint) as kv:
            lease = (await kv.grant(10)).lease
            with pytest.raises(TooManyLeases):
                await kv.grant(10)
            await kv.put("a", "v", lease=lease)
            with pytest.raises(TooManyLeaseKeys):
                await kv.put("b", "v", lease=lease)

    async def test_a_grant_whose_answer_is_lost_is_made_once(self, node: FakeNode) -> None:
        """P25: else every failover would leave leases that nobody knows."""
        node.plan["grant"].append(apply_and_drop)
        async with aio.connect(node.endpoint) as kv:
            assert (await kv.grant(10)).lease == 1
            assert node.store.machine.leases == 1

    async def test_a_renewal_may_be_repeated(self, node: FakeNode) -> None:
        node.plan["keep_alive"].extend([apply_and_drop, drop, refuse(protocol.OUTCOME_UNKNOWN)])
        async with aio.connect(node.endpoint) as kv:
            lease = (await kv.grant(10)).lease
            assert await kv.keep_alive(lease) == 10
        assert len(node.received("keep_alive")) == 4


async def test_a_block_holds_a_lease(node: FakeNode) -> None:
    async with aio.connect(node.endpoint) as kv:
        async with kv.lease(LONG_S) as lease:
            await kv.put("k", "v", lease=lease)
            assert (lease.id, lease.ttl_s, lease.is_lost, lease.lost.is_set()) == (1, LONG_S, False, False)
            lease.check()
            with pytest.raises(RuntimeError, match="entered once"):
                await lease.__aenter__()
        assert node.store.machine.leases == 0
        assert node.store.machine.keys == 0
        assert lease.is_lost
        with pytest.raises(RuntimeError, match="not entered"):
            _ = kv.lease(1).id


async def test_renewals_of_many_leases_travel_together(node: FakeNode, clock: Clock) -> None:
    async with aio.connect(node.endpoint) as kv:
        leases = [kv.lease(LONG_S) for _ in range(100)]
        await asyncio.gather(*(lease.__aenter__() for lease in leases))
        clock.now_s += LONG_S / 2
        wake(kv)

        def renewed() -> set[int]:
            return {lease for fields in map(decoded, node.received("keep_alive")) for lease in fields}

        await eventually(lambda: renewed() == set(range(1, 101)), PATIENCE_S)
        assert len(node.received("keep_alive")) == 1
        await asyncio.gather(*(lease.end() for lease in leases))
        assert not any([lease async for lease in kv.leases()])


def decoded(payload: bytes) -> tuple[int, ...]:
    """Return the leases that a command keeps alive."""
    command = protocol.decode(protocol.decode(payload)[2])
    leases: tuple[int, ...] = command[4]
    return leases


async def test_a_renewal_goes_before_all_that_waits(node: FakeNode) -> None:
    """P24: a program that asks for more than the cluster can do at once would lose its locks to its own reads."""
    async with aio.connect(node.endpoint, max_in_flight=1) as kv:
        lease = (await kv.grant(LONG_S)).lease
        node.plan["get"].append(hold)
        gets = [asyncio.create_task(kv.get("k")) for _ in range(10)]
        await eventually(lambda: node.held, PATIENCE_S)
        renewal = asyncio.create_task(kv.keep_alive(lease))
        await eventually(lambda: len(kv._state.channel._waiting) == 10, PATIENCE_S)
        node.release()
        await asyncio.gather(renewal, *gets)
    names = [name for name, _ in node.payloads]
    assert names.index("keep_alive") == names.index("get") + 1


async def test_a_renewal_passes_the_limit_if_no_request_ends(node: FakeNode) -> None:
    async with aio.connect(node.endpoint, max_in_flight=1) as kv:
        lease = (await kv.grant(LONG_S)).lease
        node.plan["get"].append(hold)
        get = asyncio.create_task(kv.get("k"))
        await eventually(lambda: node.held, PATIENCE_S)
        await kv.keep_alive(lease)
        assert (get.done(), node.accepted) == (False, 1)
        node.release()
        await get


async def test_a_lease_lives_through_failovers(trio: list[FakeNode]) -> None:
    async with aio.connect(",".join(node.endpoint for node in trio)) as kv, kv.lease(0.9) as lease:
        await eventually(lambda: trio[0].received("keep_alive"), PATIENCE_S)
        trio[1].point_to(trio[1])
        trio[2].point_to(trio[1])
        await trio[0].stop()
        await eventually(lambda: len(trio[1].received("keep_alive")) >= 2, PATIENCE_S)
        assert not lease.is_lost


async def test_without_a_renewal_it_is_lost_by_our_own_clock(node: FakeNode, clock: Clock) -> None:
    """P24: counted from before the grant was sent, whatever the store says, and before anybody had time to notice."""
    node.always["keep_alive"] = refuse(protocol.UNAVAILABLE)
    async with aio.connect(node.endpoint) as kv:
        lease = await kv.lease(10).__aenter__()
        clock.now_s += 9.9
        assert not has_run_out(lease)
        clock.now_s += 0.1
        assert has_run_out(lease), "a program that stood still asks before it goes on"
        assert not lease.lost.is_set()
        wake(kv)
        await asyncio.wait_for(lease.lost.wait(), PATIENCE_S)
        with pytest.raises(LeaseLost, match="ran out without a renewal"):
            await lease.__aexit__(None, None, None)


def has_run_out(lease: aio.Lease) -> bool:
    """Return what `is_lost` and `check` say, which is the same."""
    try:
        lease.check()
    except LeaseLost:
        return lease.is_lost
    return lease.is_lost


async def test_a_grant_counts_from_when_it_was_asked_for(node: FakeNode, clock: Clock) -> None:
    """P24: the answer was under way for 4 s, and nobody knows for how much of them the lease has lived."""
    node.plan["grant"].append(hold)
    async with aio.connect(node.endpoint) as kv:
        lease = kv.lease(10)
        entering = asyncio.ensure_future(lease.__aenter__())
        await eventually(lambda: node.held, PATIENCE_S)
        clock.now_s += 4
        node.release()
        await entering
        clock.now_s += 5.9
        assert not has_run_out(lease)
        clock.now_s += 0.2
        assert has_run_out(lease)


async def test_a_renewal_counts_from_when_it_was_sent(node: FakeNode, clock: Clock) -> None:
    node.always["keep_alive"] = hold
    async with aio.connect(node.endpoint) as kv:
        lease = await kv.lease(10).__aenter__()
        clock.now_s += 4
        wake(kv)
        await eventually(lambda: node.held, PATIENCE_S)
        clock.now_s += 5
        node.release()
        await eventually(lambda: kept(lease).expires_s == 1014, PATIENCE_S)
        clock.now_s += 4.9
        assert not has_run_out(lease), "9.9 s after the renewal was sent"
        clock.now_s += 0.2
        assert has_run_out(lease)


def kept(lease: aio.Lease) -> KeptLease:
    """Return what the keeper knows of a lease."""
    assert lease._kept is not None
    return lease._kept


async def test_a_lease_that_the_store_does_not_know_is_lost_at_once(node: FakeNode, clock: Clock) -> None:
    async with aio.connect(node.endpoint) as kv:
        lease = await kv.lease(10).__aenter__()
        node.store.pass_time(10.001)
        clock.now_s += 3.4
        wake(kv)
        await asyncio.wait_for(lease.lost.wait(), PATIENCE_S)


async def test_other_leases_are_renewed_while_one_renewal_hangs(node: FakeNode, clock: Clock) -> None:
    async with aio.connect(node.endpoint) as kv, kv.lease(30) as slow:
        clock.now_s += 10
        node.plan["keep_alive"].append(hold)
        wake(kv)
        await eventually(lambda: node.held, PATIENCE_S)
        async with kv.lease(3) as quick:
            clock.now_s += 1.1
            wake(kv)
            await eventually(lambda: len(node.received("keep_alive")) == 2, PATIENCE_S)
            assert decoded(node.received("keep_alive")[1]) == (quick.id,)
            await eventually(lambda: kept(quick).expires_s == clock.now_s + 3, PATIENCE_S)
        node.release()
        await eventually(lambda: kept(slow).expires_s == kept(slow).awaited_s, PATIENCE_S)


async def test_an_error_of_the_block_is_not_hidden_by_a_lost_lease(node: FakeNode, clock: Clock) -> None:
    async def story(kv: aio.Client) -> None:
        async with kv.lease(10):
            clock.now_s += 11
            raise ZeroDivisionError

    async with aio.connect(node.endpoint) as kv:
        with pytest.raises(ZeroDivisionError):
            await story(kv)


async def test_a_lease_that_has_ended_in_the_store_is_lost_at_the_end_of_the_block(node: FakeNode) -> None:
    async with aio.connect(node.endpoint) as kv:
        lease = await kv.lease(LONG_S).__aenter__()
        node.store.pass_time(LONG_S + 0.001)
        assert not lease.is_lost
        with pytest.raises(LeaseLost):
            await lease.__aexit__(None, None, None)


async def test_a_lease_that_cannot_be_revoked_ends_by_itself(node: FakeNode) -> None:
    node.always["revoke"] = refuse(protocol.UNAVAILABLE)
    async with aio.connect(node.endpoint, timeout_s=1) as kv, kv.lease(LONG_S):
        pass
    assert node.store.machine.leases == 1


async def test_closing_the_client_loses_its_leases_and_leaves_no_task(node: FakeNode) -> None:
    async with aio.connect(node.endpoint) as kv:
        lease = kv.lease(LONG_S)
        await lease.__aenter__()
        wake(kv)
        assert len(asyncio.all_tasks()) == 3, "the test, the navigator, the keeper"
    assert lease.lost.is_set()
    assert asyncio.all_tasks() == {asyncio.current_task()}


async def test_the_keeper_goes_with_the_last_lease(node: FakeNode) -> None:
    async with aio.connect(node.endpoint) as kv:
        for _ in range(3):
            async with kv.lease(LONG_S):
                wake(kv)
                assert len(asyncio.all_tasks()) >= 3
            await eventually(lambda: len(asyncio.all_tasks()) == 2, PATIENCE_S)


async def test_a_lease_that_its_owner_has_ended_is_not_lost(node: FakeNode) -> None:
    async with aio.connect(node.endpoint) as kv, kv.lease(LONG_S) as lease:
        assert await lease.end()
    assert len(node.received("revoke")) == 1


async def test_a_cancelled_entry_keeps_nothing_alive(node: FakeNode) -> None:
    node.plan["grant"].append(hold)
    async with aio.connect(node.endpoint) as kv:
        entering = asyncio.ensure_future(kv.lease(10).__aenter__())
        await eventually(lambda: node.held, PATIENCE_S)
        entering.cancel()
        await asyncio.wait([entering])
        node.release()
        await kv.get("k")
        assert node.received("keep_alive") == []


@pytest.mark.parametrize(
    ("wrong", "raised"),
    [(refuse(protocol.OVERLOADED, 60_000), Overloaded), (reply(replies.TOO_MANY_LEASES), TooManyLeases)],
)
async def test_an_entry_that_fails_says_why(
    node: FakeNode, wrong: Callable[..., None], raised: type[Exception]
) -> None:
    """The deadline falls into the pause before the next attempt; within one the outcome would be unknown."""
    node.always["grant"] = wrong
    async with aio.connect(node.endpoint, timeout_s=0.5) as kv:
        with pytest.raises(raised):
            await kv.lease(10).__aenter__()


async def test_a_grant_in_doubt_is_told_as_such(node: FakeNode) -> None:
    node.always["grant"] = drop
    async with aio.connect(node.endpoint, timeout_s=0.3) as kv:
        with pytest.raises(OutcomeUnknown):
            await kv.grant(10)


class TestTakingOver:
    """A lease may outlive the block, and the program, that made it."""

    async def test_a_lease_made_by_hand_is_kept_alive_by_a_block(self, node: FakeNode, clock: Clock) -> None:
        async with aio.connect(node.endpoint) as kv:
            granted = await kv.grant(10)
            async with kv.lease(existing=granted.lease) as lease:
                assert (lease.id, lease.ttl_s) == (granted.lease, 10)
                clock.now_s += 4
                wake(kv)
                await eventually(lambda: len(node.received("keep_alive")) == 2, PATIENCE_S)
            assert node.store.machine.leases == 0
            with pytest.raises(LeaseNotFound):
                await kv.lease(existing=granted.lease).__aenter__()

    async def test_a_lease_that_was_detached_lives_on_for_whoever_takes_it_over(self, node: FakeNode) -> None:
        async with aio.connect(node.endpoint) as kv, kv.lease(10) as lease:
            await kv.put("k", "v", lease=lease)
            node.store.pass_time(9)
            await lease.detach()
            assert (lease.is_lost, lease.lost.is_set()) == (True, True)
            with pytest.raises(LeaseLost):
                await lease.detach()
        node.store.pass_time(9)
        async with aio.connect(node.endpoint) as other, other.lease(existing=lease):
            node.store.pass_time(9)
            assert (await other.get("k")).value == b"v"

    async def test_a_lease_that_cannot_be_renewed_is_not_detached(self, node: FakeNode) -> None:
        async with aio.connect(node.endpoint, timeout_s=0.3) as kv:
            lease = await kv.lease(LONG_S).__aenter__()
            node.plan["keep_alive"].extend([refuse(protocol.UNAVAILABLE)] * 100)
            with pytest.raises(Unavailable):
                await lease.detach()
            assert not lease.is_lost
            node.plan["keep_alive"].clear()
            node.store.pass_time(LONG_S + 0.001)
            with pytest.raises(LeaseLost):
                await lease.detach()

    async def test_the_number_of_a_lease_is_not_taken_for_seconds(self, node: FakeNode) -> None:
        async with aio.connect(node.endpoint) as kv:
            granted: Any = await kv.grant(10)
            lease = granted.lease
            with pytest.raises(TypeError, match="1 is the number of a lease, not a time to live"):
                await kv.grant(lease)
            for wrong in (lease, granted):
                with pytest.raises(TypeError, match="take it over with `existing=1`"):
                    kv.lease(wrong)
            assert str(lease) == "1"
            assert (await kv.put("k", "v", lease=lease)).written


async def test_a_lease_that_nothing_refers_to_is_kept_and_the_log_says_so(
    node: FakeNode, clock: Clock, caplog: pytest.LogCaptureFixture
) -> None:
    """In an event loop it cannot be known whether its holder has failed, or relies on it."""
    async with aio.connect(node.endpoint) as kv:
        await kv.lease(10).__aenter__()
        clock.now_s += 4
        wake(kv)
        await eventually(lambda: len(node.received("keep_alive")) == 1, PATIENCE_S)
        clock.now_s += 4
        wake(kv)
        await eventually(lambda: len(node.received("keep_alive")) == 2, PATIENCE_S)
    (record,) = caplog.records
    assert record.message == "lease 1 is kept until the client is closed, although nothing refers to it any more"


async def test_closing_the_client_revokes_its_leases(node: FakeNode) -> None:
    """Also many of them; nobody has to wait until they end."""
    async with aio.connect(node.endpoint) as kv:
        leases = [await kv.lease(LONG_S).__aenter__() for _ in range(50)]
        by_hand = (await kv.grant(LONG_S)).lease
    assert all(lease.lost.is_set() for lease in leases)
    assert node.store.machine.leases == 1
    async with aio.connect(node.endpoint) as kv:
        assert await kv.revoke(by_hand)


async def test_closing_the_client_does_not_wait_for_a_cluster_that_is_lost(node: FakeNode) -> None:
    async with aio.connect(node.endpoint, timeout_s=100 * PATIENCE_S) as kv:
        await kv.lease(LONG_S).__aenter__()
        node.always["revoke"] = hold
        await asyncio.wait_for(kv.close(), PATIENCE_S)


async def test_ending_a_lost_lease_revokes_it_in_the_store(node: FakeNode, clock: Clock) -> None:
    """Time stood still for the store: what its owner has lost by the clock others would wait for, for nothing."""
    async with aio.connect(node.endpoint) as kv:
        lease = await kv.lease(10).__aenter__()
        clock.now_s += 10
        assert not await lease.end()
        assert node.store.machine.leases == 0


async def test_a_key_changes_its_lease_and_keeps_its_value(node: FakeNode) -> None:
    async with aio.connect(node.endpoint) as kv:
        app = kv.scoped("app/")
        first, second = (await kv.grant(600)).lease, (await kv.grant(600)).lease
        assert not (await app.attach("k", first)).written, "there is no such key"
        await app.put("k", "v")
        assert (await app.attach("k", first)).written
        again = await app.attach("k", first)
        assert (again.written, again.revision) == (True, 2), "nothing was left to change"
        await app.attach("k", second)
        await kv.revoke(first)
        assert (await app.get("k")).value == b"v"
        await app.attach("k", None)
        await kv.revoke(second)
        found = (await app.get("k")).entry
        assert found is not None
        assert (found.value, found.lease) == (b"v", 0)
        with pytest.raises(LeaseNotFound):
            await app.attach("k", second)


async def test_a_change_of_lease_never_brings_an_old_value_back(node: FakeNode) -> None:
    async with aio.connect(node.endpoint) as kv:
        await kv.put("k", "old")
        lease = (await kv.grant(600)).lease
        node.plan["txn"].append(hold)
        attaching = asyncio.ensure_future(kv.attach("k", lease))
        await eventually(lambda: node.held, PATIENCE_S)
        await kv.put("k", "new")
        node.release()
        assert (await attaching).written
        found = (await kv.get("k")).entry
        assert found is not None
        assert (found.value, found.lease) == (b"new", lease)
