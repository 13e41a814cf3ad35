"""The errors of etcd's API. Clients recognise them by their exact text, so these texts never change."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from paxoskv.grpc.status import Code, RpcError
from paxoskv.kv import replies
from paxoskv.net import protocol


def _error(code: Code, text: str) -> Callable[[], RpcError]:
    return partial(RpcError, code, f"etcdserver: {text}")


empty_key = _error(Code.INVALID_ARGUMENT, "key is not provided")
key_not_found = _error(Code.INVALID_ARGUMENT, "key not found")
value_provided = _error(Code.INVALID_ARGUMENT, "value is provided")
lease_provided = _error(Code.INVALID_ARGUMENT, "lease is provided")
too_many_operations = _error(Code.INVALID_ARGUMENT, "too many operations in txn request")
duplicate_key = _error(Code.INVALID_ARGUMENT, "duplicate key given in txn request")
invalid_sort = _error(Code.INVALID_ARGUMENT, "invalid sort option")
too_large = _error(Code.INVALID_ARGUMENT, "request is too large")
compacted = _error(Code.OUT_OF_RANGE, "mvcc: required revision has been compacted")
future_revision = _error(Code.OUT_OF_RANGE, "mvcc: required revision is a future revision")
no_space = _error(Code.RESOURCE_EXHAUSTED, "mvcc: database space exceeded")
too_many_requests = _error(Code.RESOURCE_EXHAUSTED, "too many requests")

lease_not_found = _error(Code.NOT_FOUND, "requested lease not found")
lease_exists = _error(Code.FAILED_PRECONDITION, "lease already exists")
ttl_too_large = _error(Code.OUT_OF_RANGE, "too large lease TTL")

no_root_user = _error(Code.FAILED_PRECONDITION, "root user does not exist")
no_root_role = _error(Code.FAILED_PRECONDITION, "root user does not have root role")
user_exists = _error(Code.FAILED_PRECONDITION, "user name already exists")
empty_user = _error(Code.INVALID_ARGUMENT, "user name is empty")
user_not_found = _error(Code.FAILED_PRECONDITION, "user name not found")
role_exists = _error(Code.FAILED_PRECONDITION, "role name already exists")
empty_role = _error(Code.INVALID_ARGUMENT, "role name is empty")
role_not_found = _error(Code.FAILED_PRECONDITION, "role name not found")
role_not_granted = _error(Code.FAILED_PRECONDITION, "role is not granted to the user")
no_permission_given = _error(Code.INVALID_ARGUMENT, "permission not given")
permission_not_granted = _error(Code.FAILED_PRECONDITION, "permission is not granted to the role")
login_failed = _error(Code.INVALID_ARGUMENT, "authentication failed, invalid user ID or password")
denied = _error(Code.PERMISSION_DENIED, "permission denied")
auth_not_enabled = _error(Code.FAILED_PRECONDITION, "authentication is not enabled")
invalid_token = _error(Code.UNAUTHENTICATED, "invalid auth token")
invalid_management = _error(Code.INVALID_ARGUMENT, "invalid auth management")

no_leader = _error(Code.UNAVAILABLE, "no leader")
stopped = _error(Code.UNAVAILABLE, "server stopped")
timed_out = _error(Code.UNAVAILABLE, "request timed out")
bad_transferee = _error(Code.FAILED_PRECONDITION, "bad leader transferee")


def own(code: Code, text: str) -> RpcError:
    """Return an error that etcd does not have."""
    return RpcError(code, f"paxoskv: {text}")


def rights_changed() -> RpcError:
    """Return the error that ends an open stream whose login or permission has ended.

    UNAVAILABLE is the only code after which Go's client logs in and resumes. If it still lacks the permission then, its
    new request is refused with a reason that the program sees.
    """
    return own(Code.UNAVAILABLE, "users or permissions have changed: log in again, and resume")


def resume_later() -> RpcError:
    """Return the error that ends a stream on an overloaded node. After RESOURCE_EXHAUSTED, clients would give it up."""
    return RpcError(Code.UNAVAILABLE, too_many_requests().message)


_BY_REPLY = {
    replies.LEASE_NOT_FOUND: lease_not_found,
    replies.LEASE_EXISTS: lease_exists,
    replies.KEY_NOT_FOUND: key_not_found,
    replies.FUTURE_REVISION: future_revision,
    replies.DENIED: denied,
}
_LIMITS = {
    replies.TOO_MANY_SESSIONS: "the cluster has no room for another session: close unused clients",
    replies.TOO_MANY_LEASES: "the cluster has no room for another lease: revoke some, or raise leases_max with"
    " `paxoskv limit set`",
    replies.TOO_MANY_LEASE_KEYS: "the lease holds as many keys as it can: grant another one",
    replies.TOO_MANY_KEYS: "the write covers too many keys and changed nothing: split it into smaller ranges",
    replies.REPLY_TOO_LARGE: "the write would return too many bytes and changed nothing: read the keys separately",
}


def of_reply(code: int) -> RpcError:
    """Return the error for a command that the state machine refused."""
    if code in _LIMITS:
        return own(Code.RESOURCE_EXHAUSTED, _LIMITS[code])
    return _BY_REPLY[code]() if code in _BY_REPLY else own(Code.UNKNOWN, f"the write was refused with code {code}")


def of_status(status: int, message: str) -> RpcError:
    """Return the error for a request that the node refused. status: of `paxoskv.net.protocol`."""
    if status in (protocol.BAD_REQUEST, protocol.TOO_LARGE):
        return own(Code.INVALID_ARGUMENT, message)
    if status in (protocol.DISK_FULL, protocol.NOT_CHANGED):  # for a write, the latter means the quota
        return no_space()
    known = {protocol.OVERLOADED: too_many_requests, protocol.COMPACTED: compacted}
    return known.get(status, timed_out)()


_STATUS_BY_TEXT = {
    too_large().message: protocol.TOO_LARGE,
    too_many_operations().message: protocol.TOO_LARGE,
    compacted().message: protocol.COMPACTED,
    future_revision().message: protocol.FUTURE_REVISION,
    no_space().message: protocol.DISK_FULL,
    too_many_requests().message: protocol.OVERLOADED,
    empty_user().message: protocol.DENIED,
    login_failed().message: protocol.DENIED,
    key_not_found().message: protocol.OK,
}
_STATUS_BY_CODE = {
    Code.UNAVAILABLE: protocol.UNAVAILABLE,
    Code.DEADLINE_EXCEEDED: protocol.UNAVAILABLE,
    Code.RESOURCE_EXHAUSTED: protocol.OVERLOADED,
    Code.PERMISSION_DENIED: protocol.DENIED,
    Code.UNAUTHENTICATED: protocol.DENIED,
    Code.NOT_FOUND: protocol.OK,
    Code.FAILED_PRECONDITION: protocol.OK,
    Code.UNKNOWN: protocol.OK,
}


def status_of(error: RpcError) -> int:
    """Return the status that the client port has for an error. A result such as "lease not found" is OK there."""
    return _STATUS_BY_TEXT.get(error.message, _STATUS_BY_CODE.get(error.code, protocol.BAD_REQUEST))
