"""The Lease service at its limits."""

import asyncio

from paxoskv.etcd import leases, messages as m, methods
from paxoskv.kv import operations as ops
from paxoskv.kv.key_records import LEASE
from paxoskv.net import protocol
from tests.etcd.direct import ready
from tests.node.live import BUDGET_BYTES, idle
from tests.virtual_time import on_virtual_time


@on_virtual_time
async def test_a_lease_gets_the_id_and_the_time_that_its_response_names():
    node = await ready()
    for asked_s, granted_s, lease in ((-1, 2, 1), (1, 2, -1), (3, 3, -(1 << 63)), (9_000_000_000, 9_000_000_000, 2)):
        granted = await node(methods.GRANT, asked_s, lease)
        assert (lease, granted_s) == (granted.ID, granted.TTL)
        assert node.machine.lease(lease % (1 << 64)).ttl_ms == granted_s * 1000
        told = await node(methods.TIME_TO_LIVE, lease)
        assert (told.ID, told.grantedTTL, told.TTL) == (lease, granted_s, granted_s - 1)
    assert {one.ID for one in (await node(methods.LEASES)).leases} == {1, -1, -(1 << 63), 2}
    assert (await node.begin(methods.REVOKE, -1)).outcome == "OK"
    assert (await node(methods.GRANT, 60)).ID >= 1 << 60, "programs choose the small ones"


@on_virtual_time
async def test_the_time_that_is_left_is_rounded_down_and_keys_come_only_on_request():
    """P30."""
    node = await ready()
    await node(methods.GRANT, 10, 7)
    await node.put(b"k", lease=7)
    for pause_s, left_s in ((3.2, 6), (20, 0)):
        await asyncio.sleep(pause_s)
        told = await node(methods.TIME_TO_LIVE, 7)
        assert (told.TTL, told.keys) == (left_s, ())


@on_virtual_time
async def test_the_deadline_of_a_key_is_no_lease_for_etcds_clients():
    node = await ready()
    await node.write(ops.put_with(b"k", b"", 60_000, ops.EXPIRES))
    deadline = node.api.reader.get(None, b"k")[LEASE]
    assert (await node(methods.TIME_TO_LIVE, deadline, keys=True)).TTL == -1
    assert await node(methods.REVOKE, deadline) == "NOT_FOUND requested lease not found"
    assert [one.TTL for one in await node.dispatch(methods.KEEP_ALIVE).request(m.LeaseId(deadline))] == [0]
    assert (await node(methods.RANGE, b"k")).kvs[0].lease == 0


@on_virtual_time
async def test_renewals_that_wait_together_share_bounded_commands(monkeypatch):
    monkeypatch.setattr(leases, "_RENEWALS_MAX", 3)
    node = await ready()
    short, long = await node.grant(500), await node.grant(60_000)
    call, slot = node.dispatch(methods.KEEP_ALIVE), node.machine.applied_slot
    told = await call.request(*map(m.LeaseId, [short, long, 99] * 2 + [long]), None)
    assert [one.TTL for one in told] == [1, 60, 0, 1, 60, 0, 60], "0 would say that a lease has ended"
    assert (node.machine.applied_slot - slot, call.outcome) == (3, "OK")
    assert node.counted() == {(protocol.WRITE, protocol.OK): 3}


@on_virtual_time
async def test_renewals_stop_when_too_many_responses_are_unread(monkeypatch):
    """P33."""
    monkeypatch.setattr(leases, "_UNREAD_MAX", 2)
    node = await ready()
    call, renewal = node.dispatch(methods.KEEP_ALIVE), m.LeaseId(await node.grant())
    for is_writable, answered in ((False, [1, 1]), (True, [1]), (False, [1, 1, 1, 0])):
        call.is_writable = is_writable
        assert [len(await call.request(renewal)) for _ in answered] == answered
    call.make_room()
    assert len(await call.news()) == 1


@on_virtual_time
async def test_long_lists_of_leases_and_of_their_keys_wait_for_memory_and_are_complete(monkeypatch):
    """H5."""
    monkeypatch.setattr(leases, "_PAGE", 2)
    monkeypatch.setattr("paxoskv.node.reads.view.PAGE_KEYS_MAX", 2)
    node = await ready()
    ids, keys = [await node.grant() for _ in range(5)], [b"a", b"b", b"c"]
    await node.put(*keys, lease=ids[0])
    with await node.backlog.reserve(BUDGET_BYTES):
        listed, asked = await node.begin(methods.LEASES), await node.begin(methods.TIME_TO_LIVE, ids[0], True)
        assert (listed.outcome, asked.outcome) == (None, None)
        assert (await node(methods.TIME_TO_LIVE, ids[0])).grantedTTL == 600
    await idle()
    assert ([one.ID for one in listed.responses[0].leases], sorted(asked.responses[0].keys)) == (ids, keys)
    assert node.backlog.used_bytes == 0


@on_virtual_time
async def test_a_lease_that_ends_while_its_keys_wait_for_memory_is_reported_as_gone(monkeypatch):
    monkeypatch.setattr(leases, "_PAGE", 0)
    node = await ready()
    await node.put(b"k", lease=(await node(methods.GRANT, 60, 7)).ID)
    with await node.backlog.reserve(BUDGET_BYTES):
        call = await node.begin(methods.TIME_TO_LIVE, 7, True)
        await node(methods.REVOKE, 7)
    assert [one.TTL for one in await call.news()] == [-1]
