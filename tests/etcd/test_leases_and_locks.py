"""The Lease, Lock and Election services."""

import asyncio

import pytest

from paxoskv.etcd import client, messages as m, methods
from tests.etcd.conftest import error_of
from tests.support import eventually


async def queued(etcd, count):
    async def has_count():
        return len(await etcd.keys()) == count

    await eventually(has_count, 20)


async def test_the_life_of_a_lease(etcd):
    assert (await etcd(methods.GRANT, 0)).TTL == 2
    lease = await etcd.grant(600, 0x694D << 48)
    assert await error_of(etcd.grant(5, lease)) == "FAILED_PRECONDITION lease already exists"
    assert await error_of(etcd.grant(9_000_000_001)) == "OUT_OF_RANGE too large lease TTL"
    await etcd.put(b"k", lease=lease)
    told = await etcd(methods.TIME_TO_LIVE, lease, keys=True)
    assert (told.grantedTTL, told.keys, 0 < told.TTL < 600) == (600, [b"k"], True)
    assert m.LeaseId(lease) in (await etcd(methods.LEASES)).leases
    with client.stream(etcd.channel, methods.KEEP_ALIVE) as stream:
        expected = [(lease, 600), (0, 0), (-7, 0), (1 << 62, 0)] * 300
        for one, _ in expected:
            stream.send(m.LeaseId(one))
        assert [(one.ID, one.TTL) for one in [await stream.receive() for _ in expected]] == expected
    await etcd(methods.REVOKE, lease)
    assert (await etcd.keys(), (await etcd(methods.TIME_TO_LIVE, lease)).TTL) == ([], -1)
    assert await error_of(etcd(methods.REVOKE, lease)) == "NOT_FOUND requested lease not found"


async def test_a_lock_goes_to_the_oldest_request_that_still_waits(etcd):
    held = await etcd(methods.LOCK, b"job", await etcd.grant(lease=0xFF))
    assert held.key == b"job/ff"
    waiting = []
    for lease in 4, 3, 2, 1:
        waiting.append(asyncio.create_task(etcd(methods.LOCK, b"job", await etcd.grant(lease=lease))))
        await queued(etcd, 1 + len(waiting))
    cancelled, revoked, second, third = waiting
    cancelled.cancel()
    await etcd(methods.REVOKE, 3)
    assert await error_of(revoked) == "UNKNOWN mutex: session is expired"
    await queued(etcd, 3)
    for task in second, third:
        released = await etcd(methods.UNLOCK, held.key)
        held = await task
        assert held.header.revision == released.header.revision


@pytest.mark.parametrize("method", [methods.LOCK, methods.CAMPAIGN])
async def test_a_waiter_whose_key_goes_with_the_holders_gets_nothing(etcd, method):
    """P27."""
    await etcd(method, b"job")
    waiting = asyncio.create_task(etcd(method, b"job"))
    await queued(etcd, 2)
    await etcd(methods.DELETE_RANGE, b"job/", b"job0")
    assert await error_of(waiting) == "UNKNOWN mutex: session is expired"


async def test_a_former_leader_changes_nothing_although_its_key_exists_again(etcd):
    lease = await etcd.grant()
    former = (await etcd(methods.CAMPAIGN, b"e", lease, b"1")).leader
    await etcd(methods.RESIGN, former)
    for value in (b"2", b"3"):  # a repeated campaign keeps its place
        present = (await etcd(methods.CAMPAIGN, b"e", lease, value)).leader
    for stale in (former, m.LeaderKey(b"e", b"e/absent", 0, lease)):
        assert await error_of(etcd(methods.PROCLAIM, stale, b"4")) == "UNKNOWN election: not leader"
        await etcd(methods.RESIGN, stale)
    await etcd(methods.PROCLAIM, present, b"5")
    [found] = (await etcd(methods.RANGE, b"e/", b"e0")).kvs
    assert (found.value, found.create_revision, found.version, found.lease) == (b"5", present.rev, 3, lease)


async def test_a_cancelled_request_leaves_the_key_to_its_repetition(etcd):
    held, lease = await etcd(methods.LOCK, b"job"), await etcd.grant(lease=1)
    with etcd.watch(b"job/1") as stream:
        attempts = []
        for _ in range(2):
            await stream.receive()
            attempts.append(asyncio.create_task(etcd(methods.LOCK, b"job", lease)))
        await stream.receive()
    attempts[0].cancel()
    await etcd.put(b"later")
    await etcd(methods.UNLOCK, held.key)
    assert [(await attempts[1]).key] == await etcd.keys(b"job/", b"job0")


async def test_an_observer_sees_every_leader_and_what_it_proclaims(etcd):
    assert await error_of(etcd(methods.LEADER, b"e")) == "UNKNOWN election: no leader"
    with client.stream(etcd.channel, methods.OBSERVE) as observer:
        observer.send(m.LeaderRequest(b"e"))
        first = (await etcd(methods.CAMPAIGN, b"e", await etcd.grant(), b"one")).leader
        assert (await observer.receive()).kv.value == b"one"
        second = asyncio.create_task(etcd(methods.CAMPAIGN, b"e", await etcd.grant(), b"two"))
        await etcd(methods.RESIGN, m.LeaderKey(b"e", first.key, -1))
        await etcd(methods.PROCLAIM, first, b"still one")
        await etcd(methods.RESIGN, first)
        assert [(await observer.receive()).kv.value for _ in range(2)] == [b"still one", b"two"]
    assert (await second).leader.key == (await etcd(methods.LEADER, b"e")).kv.key
    assert await error_of(etcd(methods.PROCLAIM, first, b"late")) == "UNKNOWN election: not leader"
