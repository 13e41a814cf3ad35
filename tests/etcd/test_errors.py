"""Each refusal of the node reaches etcd's clients as the error that makes them do the right thing."""

import pytest

from paxoskv.etcd import methods
from paxoskv.kv import replies
from paxoskv.net import protocol
from paxoskv.node.api import WriteResult
from paxoskv.node.request_types import Refusal
from tests.etcd.direct import put, ready
from tests.virtual_time import on_virtual_time

TIMED_OUT, NO_SPACE = "UNAVAILABLE request timed out", "RESOURCE_EXHAUSTED mvcc: database space exceeded"
OF_THE_NODE = [
    (protocol.BAD_REQUEST, "INVALID_ARGUMENT paxoskv: why", protocol.BAD_REQUEST),
    (protocol.TOO_LARGE, "INVALID_ARGUMENT paxoskv: why", protocol.BAD_REQUEST),
    (protocol.DISK_FULL, NO_SPACE, protocol.DISK_FULL),
    (protocol.NOT_CHANGED, NO_SPACE, protocol.DISK_FULL),
    (protocol.OVERLOADED, "RESOURCE_EXHAUSTED too many requests", protocol.OVERLOADED),
    (protocol.COMPACTED, "OUT_OF_RANGE mvcc: required revision has been compacted", protocol.COMPACTED),
    (protocol.DENIED, "INVALID_ARGUMENT user name is empty", protocol.DENIED),
    (protocol.UNAVAILABLE, TIMED_OUT, protocol.UNAVAILABLE),
    (protocol.OUTCOME_UNKNOWN, TIMED_OUT, protocol.UNAVAILABLE),
    (protocol.SHUTTING_DOWN, TIMED_OUT, protocol.UNAVAILABLE),
]
OF_THE_STORE = [
    (replies.LEASE_NOT_FOUND, "NOT_FOUND requested lease not found", protocol.OK),
    (replies.LEASE_EXISTS, "FAILED_PRECONDITION lease already exists", protocol.OK),
    (replies.KEY_NOT_FOUND, "INVALID_ARGUMENT key not found", protocol.OK),
    (replies.FUTURE_REVISION, "OUT_OF_RANGE mvcc: required revision is a future", protocol.FUTURE_REVISION),
    (replies.DENIED, "INVALID_ARGUMENT user name is empty", protocol.DENIED),
    (replies.TOO_MANY_SESSIONS, "RESOURCE_EXHAUSTED paxoskv: the cluster has no room for another session", None),
    (replies.TOO_MANY_LEASES, "RESOURCE_EXHAUSTED paxoskv: the cluster has no room for another lease", None),
    (replies.TOO_MANY_LEASE_KEYS, "RESOURCE_EXHAUSTED paxoskv: the lease holds as many keys", None),
    (replies.TOO_MANY_KEYS, "RESOURCE_EXHAUSTED paxoskv: the write covers too many keys", None),
    (replies.VALUE_TOO_LARGE, "UNKNOWN paxoskv: the write was refused with code 11", protocol.OK),
]


@pytest.mark.parametrize(
    "call",
    [
        (methods.PUT, b"k"),
        (methods.DELETE_RANGE, b"k"),
        (methods.TXN, [], [put(b"k")]),
        (methods.TXN, [], [put(b"%d" % number) for number in range(5)]),
        (methods.GRANT, 60),
        (methods.LOCK, b"name", 7),
    ],
    ids=["put", "delete", "short txn", "txn", "grant", "lock"],
)
@on_virtual_time
async def test_a_refused_write_has_one_error_and_one_count_whatever_its_method(call):
    node = await ready()
    await node(methods.GRANT, 60, 7)
    node.counted()
    refusals = [(Refusal(status, "why"), *rest) for status, *rest in OF_THE_NODE]
    for outcome, error, status in refusals + [(WriteResult(code, 1, 1, ()), *rest) for code, *rest in OF_THE_STORE]:
        node.api.write = lambda caller, command, call, done, has_session=True, outcome=outcome: done(outcome)
        assert (await node(*call)).startswith(error)
        assert node.counted() == {(protocol.WRITE, protocol.OVERLOADED if status is None else status): 1}, error


@pytest.mark.parametrize(
    ("status", "error"),
    [
        (protocol.BAD_REQUEST, "FAILED_PRECONDITION paxoskv: why"),
        (protocol.NOT_CHANGED, "FAILED_PRECONDITION paxoskv: why"),
        (protocol.UNAVAILABLE, "UNAVAILABLE paxoskv: why"),
        (protocol.DENIED, "INVALID_ARGUMENT user name is empty"),
    ],
)
@on_virtual_time
async def test_a_refused_change_of_the_cluster_keeps_its_reason(status, error):
    node = await ready()
    node.api.admin.transfer = lambda caller, successor, done: done(Refusal(status, "why"))
    assert await node(methods.MOVE_LEADER, 1) == error


@on_virtual_time
async def test_a_busy_node_does_not_call_a_password_wrong():
    node = await ready()
    await node.enforce()
    node.api.logins.log_in = lambda *attempt: attempt[-1](Refusal(protocol.OVERLOADED, "why"))
    assert await node(methods.AUTHENTICATE, "ana", "secret") == "RESOURCE_EXHAUSTED too many requests"
