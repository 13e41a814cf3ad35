"""The waiters of locks and the observers of elections, when something happens at the worst moment (P27, P29)."""

import pytest

from paxoskv.etcd import locks, messages as m, methods
from paxoskv.kv import commands, operations as ops, permissions
from tests.etcd.direct import ready
from tests.node.live import BOTH, BUDGET_BYTES, idle
from tests.virtual_time import on_virtual_time

EXPIRED = "UNKNOWN mutex: session is expired"


async def with_leases(**settings):
    node = await ready(**settings)
    for lease in (1, 2, 3):
        await node(methods.GRANT, 600, lease)
    return node


def after_the_next_read(monkeypatch, change):
    """Make a change between the next read of a queue and the watch that follows it."""
    find = locks._find

    async def overtaken(*arguments):
        monkeypatch.setattr(locks, "_find", find)
        found = await find(*arguments)
        await change()
        return found

    monkeypatch.setattr(locks, "_find", overtaken)


async def values(call):
    return [one.kv.value for one in await call.news()]


@on_virtual_time
async def test_wrong_requests_get_the_errors_of_etcd_and_leave_no_key():
    node = await ready()
    assert await node(methods.LOCK, b"job", 9) == "NOT_FOUND requested lease not found"
    assert await node(methods.UNLOCK) == "INVALID_ARGUMENT key is not provided"
    assert await node(methods.PROCLAIM) == await node(methods.RESIGN) == 'UNKNOWN "leader" field must be provided'
    assert await node.keys() == []


@on_virtual_time
async def test_a_name_has_only_its_own_keys_and_the_oldest_one_leads():
    node = await with_leases()
    await node.put(b"job", b"job2/1", b"job.", b"job0")
    first = (await node(methods.CAMPAIGN, b"job", 3, b"first")).leader
    waiters = [await node.begin(methods.CAMPAIGN, b"job", lease) for lease in (2, 1)]
    await node(methods.PROCLAIM, first, b"later")
    assert (first, (await node(methods.LEADER, b"job")).kv.key) == (m.LeaderKey(b"job", b"job/3", 6, 3), b"job/3")
    await node(methods.RESIGN, first)
    assert [call.outcome for call in waiters] == ["OK", None]


@on_virtual_time
async def test_a_lock_without_a_lease_gets_one_for_a_minute():
    node = await ready()
    [held] = (await node(methods.RANGE, (await node(methods.LOCK, b"job")).key)).kvs
    assert node.machine.lease(held.lease).ttl_ms == 60_000


@on_virtual_time
async def test_a_node_catches_up_before_it_denies_a_lock_without_a_lease():
    node = await ready()
    await node.enforce()
    node.log_in("ana")
    regain = node.lose_quorum()
    allowed, denied = [await node.begin(methods.LOCK, name) for name in (b"b", b"c")]
    await node.govern(
        (permissions.ALLOW, "team", b"b/", b"b0", BOTH), (permissions.ALLOW, "team", b"c/", b"c0", permissions.WRITE)
    )
    regain()
    await idle()
    assert (allowed.outcome, denied.outcome, node.machine.leases) == ("OK", "PERMISSION_DENIED permission denied", 1)


@on_virtual_time
async def test_a_waiter_hears_a_release_between_its_read_and_its_watch(monkeypatch):
    node = await with_leases()
    await node(methods.LOCK, b"job", 1)
    after_the_next_read(monkeypatch, lambda: node.write(ops.delete(b"job/1")))
    assert (await node(methods.LOCK, b"job", 2)).key == b"job/2"


@pytest.mark.parametrize("is_led", [False, True])
@on_virtual_time
async def test_an_observer_hears_a_change_between_its_read_and_its_watch(monkeypatch, is_led):
    node = await ready()
    await node.put(b"e/1" if is_led else b"other", value=b"old")
    after_the_next_read(monkeypatch, lambda: node.put(b"e/1", value=b"new"))
    assert await values(await node.begin(methods.OBSERVE, b"e")) == [b"old"] * is_led + [b"new"]


@pytest.mark.parametrize("is_ended", [False, True])
@on_virtual_time
async def test_a_node_that_may_lag_hands_out_no_lock(is_ended):
    node = await with_leases()
    await node(methods.LOCK, b"job", 1)
    waiter, regain = await node.begin(methods.LOCK, b"job", 2), node.lose_quorum()
    await node(methods.UNLOCK, b"job/1")
    assert waiter.outcome is None
    if is_ended:
        await node.write((commands.REVOKE, 2))
    regain()
    await idle()
    assert waiter.outcome == (EXPIRED if is_ended else "OK")


@on_virtual_time
async def test_a_waiter_whose_key_was_created_again_gets_nothing():
    node = await with_leases()
    await node(methods.LOCK, b"job", 1)
    waiter, regain = await node.begin(methods.LOCK, b"job", 2), node.lose_quorum()
    await node(methods.DELETE_RANGE, b"job/", b"job0")
    await node.put(b"job/2", lease=2)
    regain()
    await idle()
    assert (waiter.outcome, await node.keys()) == (EXPIRED, [b"job/2"])


@on_virtual_time
async def test_a_cancelled_request_takes_back_only_a_key_that_no_other_call_has_put():
    node = await with_leases()
    await node(methods.LOCK, b"job", 1)
    for cancelled in (0, 1):
        attempts = [await node.begin(methods.LOCK, b"job", 2) for _ in range(2)]
        attempts[cancelled].disconnect()
        await idle()
        assert (await node.keys(), attempts[1 - cancelled].outcome) == ([b"job/1", b"job/2"], None)
        await node(methods.UNLOCK, b"job/2")


@on_virtual_time
async def test_a_request_that_is_cancelled_before_its_put_is_applied_leaves_no_key():
    """P39."""
    node = await with_leases()
    node.lab.disk.is_quick = False
    (await node.begin(methods.LOCK, b"job", 1)).disconnect()
    await idle()
    node.lab.disk.is_quick = True
    node.lab.settle()
    await idle()
    assert (await node.keys(), node.machine.revision) == ([], 3)


@on_virtual_time
async def test_a_waiter_whose_login_ends_leaves_the_queue():
    node = await with_leases()
    await node(methods.LOCK, b"a/job", 1)
    await node.enforce()
    node.log_in("ana")
    waiter = await node.begin(methods.LOCK, b"a/job", 2)
    await node.govern((permissions.SET_USER, "ana", b"another", b""))
    await idle()
    assert (waiter.outcome, node.machine.keys) == ("UNAUTHENTICATED invalid auth token", 1)


@on_virtual_time
async def test_a_waiter_for_which_no_watch_is_left_is_told_so_and_leaves_the_queue():
    """H16."""
    node = await with_leases(watches_max=1)
    await node(methods.LOCK, b"job", 1)
    assert (await node(methods.LOCK, b"job", 2)).startswith("RESOURCE_EXHAUSTED paxoskv: this node serves at most")
    assert (await node.keys(), len(node.service.watches)) == ([b"job/1"], 0)


@on_virtual_time
async def test_an_observer_waits_for_its_client_and_for_memory_and_misses_nothing():
    """H5."""
    node, large = await ready(), bytes(100_000)
    await node.put(b"e/1", value=large)
    with await node.backlog.reserve(BUDGET_BYTES):
        observer = await node.begin(methods.OBSERVE, b"e")
        assert await values(observer) == []
        observer.is_writable = False
    for value in (b"1", b"2", b"3"):
        await node.put(b"e/1", value=value)
        await idle()
    assert await values(observer) == [large]
    observer.make_room()
    assert [(one.header.revision, one.kv.value) for one in await observer.news()] == [(3, b"1"), (4, b"2"), (5, b"3")]
