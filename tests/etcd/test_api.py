"""The way of a call to its handler: the first one, those that require a leader, their counts, and their end."""

import asyncio
from unittest.mock import Mock

import pytest

from paxoskv.etcd import messages as m, methods
from paxoskv.etcd.api import DRAIN_S, LEADERLESS_S, REQUEST_BYTES_MAX
from paxoskv.etcd.call_context import FIELDS_MAX
from paxoskv.grpc.protobuf import encode
from paxoskv.kv import permissions
from paxoskv.kv.limits import KvLimits
from paxoskv.net import protocol
from paxoskv.paxos.ballot import Ballot
from tests.etcd.direct import Direct, create, get, put, ready
from tests.node.live import idle
from tests.virtual_time import on_virtual_time

pytestmark = pytest.mark.core

NO_LEADER = "UNAVAILABLE no leader"


# The first calls


@on_virtual_time
async def test_probes_leave_an_empty_store_alone():
    node = Direct()
    for method in (methods.MEMBER_LIST, methods.HEALTH_CHECK, methods.HEALTH_WATCH, *methods.NOT_OFFERED):
        assert (await node.begin(method)).responses or method in methods.NOT_OFFERED
    assert node.machine.revision == 0
    assert (await node(methods.STATUS)).header.revision == 1


@on_virtual_time
async def test_a_node_that_was_never_current_reports_its_status_and_serves_no_keys():
    """P23."""
    node = await ready()
    node.etcd, node.api.freshness = type(node.etcd)(node.api), Mock(age_ms=lambda: None)
    regain = node.lose_quorum()
    assert (await node(methods.STATUS)).leader == 1
    calls = [await node.begin(methods.RANGE, b"k", serializable=True), await node.begin(methods.PUT, b"k")]
    assert [call.outcome for call in calls] == [None, None]
    regain()
    await idle()
    assert [call.outcome for call in calls] == ["OK", "OK"]


@pytest.mark.parametrize("method", [methods.RANGE, methods.WATCH])
@on_virtual_time
async def test_a_node_catches_up_before_it_refuses_a_token(method):
    node = await ready()
    await node.enforce()
    regain = node.lose_quorum()
    node.metadata[b"token"] = node.api.logins._signed("ana", node.machine.rights.changes + 1, 1 << 40).encode()
    call = await node.begin(method, *[b"a/k"] * (method is methods.RANGE))
    assert await call.request(create(b"a/k")) == []
    await node.govern((permissions.SET_USER, "ana", b"another", b""))
    regain()
    [response] = await call.news()
    assert not getattr(response, "canceled", False)


# Requests and responses


@on_virtual_time
async def test_a_request_that_cannot_be_served_fails_alone(caplog):
    node = await ready()
    unknown = methods.Method("/etcdserverpb.KV/None", m.Empty, m.Empty)
    assert node.dispatch(unknown).outcome == "UNIMPLEMENTED unknown method /etcdserverpb.KV/None"
    assert node.dispatch(methods.PUT, b"\x0a\x05k").outcome.startswith("INTERNAL grpc: error unmarshalling")
    assert node.dispatch(methods.PUT, b"\x20\x01" * (FIELDS_MAX + 1)).outcome.startswith("INTERNAL grpc: error")
    assert node.dispatch(methods.PUT, bytes(REQUEST_BYTES_MAX + 1)).outcome.endswith("request is too large")
    assert not [record for record in caplog.records if record.exc_info]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(node.api, "write", Mock(side_effect=KeyError("secret")))
        for method in (methods.PUT, methods.DELETE_RANGE):  # without and with a task
            assert await node(method, b"k") == "INTERNAL paxoskv: unexpected KeyError: see the log of the node"
    assert len([record for record in caplog.records if record.exc_info]) == 2
    assert (await node(methods.PUT, b"k")).header.revision == 2


@pytest.mark.parametrize(("quota_mib", "requests_mib"), [(1, 24), (200, 50)])
@on_virtual_time
async def test_open_requests_get_a_share_of_the_quota(quota_mib, requests_mib):
    assert Direct(KvLimits(quota_bytes=quota_mib << 20)).etcd.grpc.request_bytes_max == requests_mib << 20


@on_virtual_time
async def test_the_term_in_a_header_follows_leaders_and_not_candidates():
    node, terms = await ready(), []
    for leader, term in ((1, 4), (None, 9), (2, 6), (2, 5)):
        node.leadership.leader, node.leadership.ballot = leader, Ballot(term, 2)
        status = await node(methods.STATUS)
        terms.append((status.header.raft_term, status.raftTerm, status.header.member_id))
    assert terms == [(4, 4, 1), (4, 4, 1), (6, 6, 1), (6, 6, 1)]
    node.api.cluster = "another"
    node.etcd = type(node.etcd)(node.api)
    assert 0 != (await node(methods.STATUS)).header.cluster_id != status.header.cluster_id


@on_virtual_time
async def test_each_write_of_a_batch_hears_its_own_revision():
    """P28."""
    node = await ready()
    lease = await node.grant()
    await node.put(b"leased", lease=lease)
    writes = [
        (methods.PUT, m.PutRequest(b"a"), 3),
        (methods.PUT, m.PutRequest(b"b", prev_kv=True), 4),
        (methods.TXN, m.TxnRequest([], [put(b"c")]), 5),
        (methods.DELETE_RANGE, m.DeleteRangeRequest(b"a"), 6),
        (methods.GRANT, m.LeaseGrantRequest(60), 6),
        (methods.UNLOCK, m.UnlockRequest(b"b"), 7),
        (methods.REVOKE, m.LeaseId(lease), 8),
        (methods.UNLOCK, m.UnlockRequest(b"c"), 9),
    ]
    calls = [node.dispatch(method, encode(request)) for method, request, _ in writes]
    await idle()
    assert [call.responses[0].header.revision for call in calls] == [revision for _, _, revision in writes]


# Counts


@on_virtual_time
async def test_each_call_is_counted_once_as_its_kind():
    node = await ready()
    for kind, status, *call in (
        (protocol.GET, protocol.OK, methods.RANGE, b"k"),
        (protocol.RANGE, protocol.OK, methods.RANGE, b"k", b"l"),
        (protocol.RANGE, protocol.OK, methods.TXN, [], [get(b"k")]),
        (protocol.WRITE, protocol.OK, methods.TXN, [], [get(b"k"), put(b"k")]),
        (protocol.WRITE, protocol.OK, methods.REVOKE, 7),
        (protocol.WRITE, protocol.BAD_REQUEST, methods.PUT, b""),
        (protocol.WRITE, protocol.TOO_LARGE, methods.TXN, [], [get(b"k")] * 129),
        (protocol.RANGE, protocol.FUTURE_REVISION, methods.RANGE, b"k", b"", 0, 99),
        (protocol.LEASE, protocol.OK, methods.TIME_TO_LIVE, 7),
        (protocol.LEASES, protocol.OK, methods.LEASES),
        (protocol.MEMBERS, protocol.OK, methods.MEMBER_LIST),
        (protocol.STATUS, protocol.OK, methods.ALARM),
        (protocol.RIGHTS, protocol.OK, methods.USER_LIST),
        (protocol.LOGIN, protocol.OK, methods.AUTHENTICATE, "ana", "secret"),
        (protocol.RANGE, protocol.OK, methods.LEADER, b"name"),
    ):
        await node(*call)
        assert node.counted() == {(kind, status): 1}, call


@pytest.mark.parametrize("leader", [1, None])
@pytest.mark.parametrize("has_deadline", [False, True])
@on_virtual_time
async def test_an_abandoned_call_counts_as_unavailable_unless_it_was_meant_to_wait(leader, has_deadline):
    node = await ready()
    await node.put(b"name/1")
    node.metadata |= {b"grpc-timeout": b"1S"} if has_deadline else {}
    calls = [await node.begin(method, b"name") for method in (methods.LOCK, methods.CAMPAIGN, methods.OBSERVE)]
    node.lose_quorum()
    calls.append(await node.begin(methods.LEASES))
    node.leadership.leader = leader
    await asyncio.sleep(2)
    assert {call.outcome for call in calls} == {"DEADLINE_EXCEEDED context deadline exceeded" if has_deadline else None}
    for call in calls:
        call.disconnect()
    await idle()
    waiters = {} if leader else {(protocol.WRITE, protocol.UNAVAILABLE): 2, (protocol.WATCH, protocol.UNAVAILABLE): 1}
    assert node.counted() == {(protocol.LEASES, protocol.UNAVAILABLE): 1, **waiters}


# Calls that require a leader


@on_virtual_time
async def test_only_streams_that_require_a_leader_end_in_a_long_outage():
    node = await ready()
    await node.put(b"name/1")
    others = [await node.watch(b"k")]
    node.metadata[b"hasleader"] = b"false"
    others.append(await node.watch(b"k"))
    node.metadata[b"hasleader"] = b"true"
    others.append(await node.begin(methods.LOCK, b"name"))
    streams = [await node.watch(b"k"), await node.begin(methods.OBSERVE, b"name")]
    for leader, seconds in ((1, 5), (None, LEADERLESS_S - 1), (1, 1), (None, LEADERLESS_S - 1)):
        node.leadership.leader = leader
        await asyncio.sleep(seconds)
    assert [call.outcome for call in streams] == [None, None], "short elections do not add up"
    await asyncio.sleep(1.5)
    assert [call.outcome for call in (*streams, *others)] == [NO_LEADER] * 2 + [None] * 3
    assert len(node.service.watches) == 4, "the two other watches, and those of the lock"


@on_virtual_time
async def test_a_call_that_requires_a_leader_waits_only_for_the_rest_of_an_election():
    node = await ready()
    node.leadership.leader, node.metadata[b"hasleader"], regain = None, b"true", node.lose_quorum()
    first = await node.begin(methods.PUT, b"k")
    await asyncio.sleep(LEADERLESS_S - 0.2)
    assert first.outcome is None
    await asyncio.sleep(5)
    assert first.outcome == await node(methods.PUT, b"k") == NO_LEADER
    node.leadership.leader = 1
    regain()
    assert (await node(methods.PUT, b"k")).header.revision == 2


# The end


@on_virtual_time
async def test_a_call_whose_client_has_left_already_waits_for_nothing():
    """P39."""
    node = await ready()
    node.dispatch(methods.WATCH).disconnect()
    await idle()
    assert not node.etcd._tasks


@on_virtual_time
async def test_a_state_from_a_peer_ends_observers_and_no_other_call():
    node = await ready()
    await node.put(b"name/1")
    calls = [await node.begin(method, b"name") for method in (methods.OBSERVE, methods.LOCK)]
    calls.append(await node.watch(b"k"))
    for tell in node.api.on_state_replaced:
        tell("a test")
    await idle()
    assert [call.outcome and call.outcome.split()[0] for call in calls] == ["UNAVAILABLE", None, None]


@pytest.mark.parametrize("write_s", [0, DRAIN_S / 2, 60])
@on_virtual_time
async def test_a_node_that_stops_waits_a_while_for_open_writes_and_then_ends_all_calls(write_s):
    """P37."""
    node, loop = await ready(), asyncio.get_running_loop()
    node.etcd.grpc.connections[connection := Mock()] = None
    watch, node.lab.disk.is_quick = await node.watch(b"k"), False
    write, began_s = await node.begin(methods.DELETE_RANGE, b"k"), loop.time()
    loop.call_later(write_s, node.lab.disk.sync)
    for retire in node.api.before_retiring:
        await retire()
    assert loop.time() - began_s == pytest.approx(min(write_s, DRAIN_S), abs=0.1)
    assert (connection.send_goaway.called, node.etcd.grpc.is_leaving) == (True, True)
    await node.etcd.close()
    stopped = "UNAVAILABLE server stopped"
    assert (watch.outcome, write.outcome) == (stopped, stopped if write_s > DRAIN_S else "OK")
    assert (connection.close.called, len(node.service.watches)) == (True, 0)
