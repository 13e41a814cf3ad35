"""Which calls of etcd's API answer from a node's own state, and which need the word of a quorum first (P23)."""

import pytest

from paxoskv.etcd import client, messages as m, methods
from paxoskv.grpc.status import RpcError
from paxoskv.net import protocol
from paxoskv.node.keys.failover_retries import Retries
from paxoskv.node.request_types import Refusal

STRICT, LOCAL = (m.RequestOp(m.RangeRequest(b"k", serializable=flag)) for flag in (False, True))
PAST, PUT = m.RequestOp(m.RangeRequest(b"k", revision=2)), m.RequestOp(request_put=m.PutRequest(b"other"))
COMPARE = m.Compare(key=b"k")

NEED_A_QUORUM = [
    (methods.RANGE, m.RangeRequest(b"k")),
    (methods.RANGE, m.RangeRequest(b"k", b"l")),
    (methods.RANGE, m.RangeRequest(b"k", count_only=True)),
    (methods.TXN, m.TxnRequest([COMPARE])),
    (methods.TXN, m.TxnRequest([], [LOCAL, STRICT])),
    (methods.TXN, m.TxnRequest([COMPARE], [LOCAL], [STRICT])),
    (methods.TXN, m.TxnRequest([], [PAST, PUT])),
    (methods.COMPACT, m.CompactionRequest(99)),
    (methods.TIME_TO_LIVE, m.LeaseTimeToLiveRequest(7)),
    (methods.LEASES, m.Empty()),
    (methods.MEMBER_LIST, m.MemberListRequest(linearizable=True)),
    (methods.HASH_KV, m.HashKVRequest(99)),
    (methods.DEFRAGMENT, m.Empty()),
    (methods.AUTH_STATUS, m.Empty()),
    (methods.AUTH_DISABLE, m.Empty()),
    (methods.AUTHENTICATE, m.AuthenticateRequest("ana", "secret")),
    (methods.USER_GET, m.NameRequest("ana")),
    (methods.USER_LIST, m.Empty()),
    (methods.ROLE_GET, m.RoleRequest("team")),
    (methods.LOCK, m.LockRequest(b"name")),
    (methods.LEADER, m.LeaderRequest(b"name")),
    (methods.OBSERVE, m.LeaderRequest(b"held")),
]
NEED_NONE = [
    (methods.RANGE, m.RangeRequest(b"k", serializable=True)),
    (methods.RANGE, m.RangeRequest(b"k", b"l", serializable=True)),
    (methods.TXN, m.TxnRequest([COMPARE], [LOCAL], [LOCAL])),
    (methods.WATCH, m.WatchRequest(m.WatchCreateRequest(b"k"))),
    (methods.MEMBER_LIST, m.MemberListRequest()),
    (methods.STATUS, m.Empty()),
    (methods.ALARM, m.AlarmRequest()),
    (methods.HASH, m.Empty()),
    (methods.HASH_KV, m.HashKVRequest()),
]


async def outcome(etcd, method, request):
    try:
        if not method.has_responses:
            await client.call(etcd.channel, method, request)
        else:
            with client.stream(etcd.channel, method) as stream:
                stream.send(request)
                await stream.receive()
    except RpcError as error:
        return error.code.name
    return "OK"


@pytest.mark.parametrize(
    ("calls", "expected"),
    [(NEED_A_QUORUM, "UNAVAILABLE"), ([(methods.SNAPSHOT, m.Empty())], "FAILED_PRECONDITION"), (NEED_NONE, "OK")],
)
async def test_only_serializable_reads_and_reports_do_without_a_quorum(etcd, monkeypatch, calls, expected):
    read = Retries.read

    def without_quorum(retries, call, mode, done, *rest):
        if mode == protocol.STALE:
            read(retries, call, mode, done, *rest)
        else:
            done(Refusal(protocol.UNAVAILABLE, "no quorum"))

    for key in (b"k", b"held/1"):
        await etcd.put(key)
    monkeypatch.setattr(Retries, "read", without_quorum)
    assert [call for call in calls if await outcome(etcd, *call) != expected] == []
