"""Answers of nodes, checked field by field before a caller sees them (H1), and refusals in the words of errors.

Checks raise ProtocolError. Shapes: `paxoskv.net.protocol`. Fields are append-only, so more than we know are welcome.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from paxoskv.client.results import Ballot, Entry, LeaseInfo, LeaseNumber
from paxoskv.errors import (
    FutureRevision,
    LeaseExists,
    LeaseNotFound,
    NotANumber,
    NumberOverflow,
    PaxoskvError,
    PermissionDenied,
    Refused,
    TooLarge,
    TooManyLeaseKeys,
    TooManyLeases,
)
from paxoskv.kv import replies
from paxoskv.kv.limits import KvLimits
from paxoskv.net import protocol
from paxoskv.net.checks import NUMBER_BITS, NUMBER_MAX, blob, items, lease_number, number, text, words
from paxoskv.net.protocol import ProtocolError
from paxoskv.untrusted import shown

WriteAnswer = tuple[Ballot, replies.Reply]
"""The reply is (code, revision, slot, ...) as the state machine made it, the first three checked."""

GetAnswer = tuple[Any, ...]
"""(ballot, revision, slot, record), and age_s if the node told it. The record is None if the key does not exist."""


class RangeAnswer(NamedTuple):
    """entries: in the order asked for. matches: how many. resume: the bound of the next page, None for the last."""

    ballot: Ballot
    revision: int
    slot: int
    entries: tuple[Entry, ...]
    matches: int
    resume: bytes | None
    age_s: float | None


class SyncAnswer(NamedTuple):
    """Where the store stands."""

    ballot: Ballot
    revision: int
    slot: int


class Refusal(NamedTuple):
    """An error status and what the node says about it. detail: the number that some statuses come with."""

    status: int
    message: str
    retry_after_s: float
    detail: int = 0


def write_answer(answer: tuple[Any, ...], has_condition: bool = False) -> WriteAnswer:
    """`[number, OK, ballot, reply]`. has_condition: whether the write has one, so that a reply may say it failed."""
    ballot, reply = _at_least(answer, 4)[2:4]
    code, revision, slot = _at_least(items(reply), 3)[:3]
    if not type(code) is type(revision) is type(slot) is int or (code | revision | slot) >> NUMBER_BITS:
        _numbers(reply[:3])
    if code == replies.COMPARE_FAILED and not has_condition:
        raise ProtocolError("the condition of a write that has none cannot fail")
    return _ballot(ballot), reply


def delete_answer(answer: tuple[Any, ...]) -> WriteAnswer:
    """A write answer; when applied, its reply goes on with 0 or 1: whether the key existed."""
    return _with_number(write_answer(answer))


def session_answer(answer: tuple[Any, ...]) -> WriteAnswer:
    """A write answer; when applied, its reply goes on with the id of the new session."""
    return _with_number(write_answer(answer))


def signed_answer(answer: tuple[Any, ...]) -> WriteAnswer:
    """A write answer; when applied, its reply goes on with a signed number."""
    ballot, reply = write_answer(answer)
    if reply[0] == replies.APPLIED:
        signed(_at_least(reply, 4)[3])
    return ballot, reply


def put_with_answer(answer: tuple[Any, ...]) -> WriteAnswer:
    """A write answer; applied or not, its reply goes on with a record or nil."""
    ballot, reply = write_answer(answer, has_condition=True)
    if reply[0] in (replies.APPLIED, replies.COMPARE_FAILED):
        optional_record(_at_least(reply, 4)[3])
    return ballot, reply


def delete_range_answer(answer: tuple[Any, ...]) -> WriteAnswer:
    """A write answer; when applied, its reply goes on with a count, 0 or 1, and records."""
    ballot, reply = write_answer(answer)
    if reply[0] == replies.APPLIED:
        _numbers(_at_least(reply, 6)[3:5])
        entries(reply[5])
    return ballot, reply


def grant_answer(answer: tuple[Any, ...]) -> WriteAnswer:
    """A write answer; when applied, its reply goes on with the id of a lease and its time to live."""
    ballot, reply = write_answer(answer)
    if reply[0] == replies.APPLIED:
        number(_at_least(reply, 5)[4])
        lease_number(reply[3])
    return ballot, reply


def keep_alive_answer(answer: tuple[Any, ...]) -> WriteAnswer:
    """A write answer; when applied, its reply goes on with the times to live, 0 for a lease that does not exist."""
    ballot, reply = write_answer(answer)
    if reply[0] == replies.APPLIED:
        _numbers(items(_at_least(reply, 4)[3]))
    return ballot, reply


def txn_answer(answer: tuple[Any, ...]) -> WriteAnswer:
    """A write answer; when applied, its reply goes on with 0 or 1, and results that are checked one by one later."""
    ballot, reply = write_answer(answer)
    if reply[0] == replies.APPLIED:
        number(_at_least(reply, 5)[3])
        items(reply[4])
    return ballot, reply


def cas_answer(answer: tuple[Any, ...]) -> WriteAnswer:
    """A write answer; when the compare failed, its reply goes on with the present record or nil."""
    ballot, reply = write_answer(answer, has_condition=True)
    if reply[0] == replies.COMPARE_FAILED:
        optional_record(_at_least(reply, 4)[3])
    return ballot, reply


def get_answer(answer: tuple[Any, ...]) -> GetAnswer:
    """`[number, OK, ballot, revision, slot, record, age_ms]`."""
    _at_least(answer, 6)
    record = answer[5]
    fields = None if record is None else record_fields(record)
    checked = (_ballot(answer[2]), number(answer[3]), number(answer[4]), fields)
    return (*checked, _age_s(answer, 6)) if len(answer) > 6 else checked


def range_answer(answer: tuple[Any, ...]) -> RangeAnswer:
    """`[number, OK, ballot, revision, slot, [[key, record], ...], count, resume, age_ms]`."""
    _at_least(answer, 8)
    resume = None if answer[7] is None else blob(answer[7])
    ballot, revision, slot = sync_answer(answer)
    return RangeAnswer(ballot, revision, slot, entries(answer[5]), number(answer[6]), resume, _age_s(answer, 8))


def sync_answer(answer: tuple[Any, ...]) -> SyncAnswer:
    """`[number, OK, ballot, revision, slot]`: how the answers to all reads begin."""
    _at_least(answer, 5)
    return SyncAnswer(_ballot(answer[2]), number(answer[3]), number(answer[4]))


def lease_answer(answer: tuple[Any, ...]) -> tuple[LeaseInfo | None, bool]:
    """`[number, OK, ballot, revision, slot, lease, [key, ...], more]`; return the lease, and whether it has more."""
    _at_least(answer, 8)
    if answer[5] is None:
        return None, False
    keys = tuple(blob(key) for key in items(answer[6]))
    return _lease(answer[5])._replace(keys=keys), bool(answer[7])


def leases_answer(answer: tuple[Any, ...]) -> tuple[tuple[LeaseInfo, ...], bool]:
    """`[number, OK, ballot, revision, slot, [lease, ...], more]`; return the leases, and whether there are more."""
    _at_least(answer, 7)
    leases = tuple(_lease(raw) for raw in items(answer[5]))
    if answer[6] and not leases:
        raise ProtocolError("an empty page of leases says that more follow")
    return leases, bool(answer[6])


def backup_answer(answer: tuple[Any, ...]) -> tuple[int, int]:
    """`[number, OK, backup, size_bytes]`."""
    _at_least(answer, 4)
    return number(answer[2]), number(answer[3])


def part_answer(answer: tuple[Any, ...]) -> bytes:
    """`[number, OK, bytes]`, of which there are some."""
    data = blob(_at_least(answer, 3)[2])
    if not data:
        raise ProtocolError("a part of a backup is empty")
    return data


def transfer_answer(answer: tuple[Any, ...]) -> Ballot:
    """`[number, OK, ballot]`."""
    return _ballot(_at_least(answer, 3)[2])


def status_answer(answer: tuple[Any, ...]) -> dict[str, Any]:
    """`[number, OK, {field: value}]`: fields that others rely on are of their type, the rest can be said in JSON."""
    fields = _at_least(answer, 3)[2]
    if type(fields) is not dict or not _is_plain(fields):
        raise ProtocolError(f"a status is a map of names and what JSON knows, not {shown(fields)}")
    for name, check in _STATUS.items():
        if name in fields:
            check(fields[name])
    return fields


_DETAILED = (protocol.COMPACTED, protocol.FUTURE_REVISION)


def refusal(answer: tuple[Any, ...]) -> Refusal:
    """`[number, status, message, retry_after_ms, detail]`."""
    _at_least(answer, 4)
    detail = number(_at_least(answer, 5)[4]) if answer[1] in _DETAILED else 0
    return Refusal(number(answer[1]), words(answer[2]), number(answer[3]) / 1000, detail)


def entries(raw: Any) -> tuple[Entry, ...]:
    """`[[key, record], ...]`."""
    return tuple(_entry(one) for one in items(raw))


def optional_record(raw: Any) -> tuple[Any, ...] | None:
    """A record or nil."""
    return None if raw is None else record_fields(raw)


def signed(raw: Any) -> int:
    """Return `raw` if it is a number of 64 bits with its sign."""
    if type(raw) is not int or not -NUMBER_MAX - 1 <= raw <= NUMBER_MAX:
        raise ProtocolError(f"expected a signed number of 64 bits, got {shown(raw)}")
    return raw


def record_fields(record: Any) -> tuple[Any, ...]:
    """`[value, created, modified, version, lease]`: the fields of an entry after its key."""
    fields = record if type(record) is tuple and len(record) == 5 else _at_least(items(record), 5)[:5]
    value, created, modified, version, lease = fields
    are_numbers = type(created) is type(modified) is type(version) is type(lease) is int
    if type(value) is not bytes or not are_numbers or (created | modified | version | lease) >> NUMBER_BITS:
        blob(value)
        _numbers(fields[1:4])
        lease_number(lease)
    return fields


def _with_number(answer: WriteAnswer) -> WriteAnswer:
    _, reply = answer
    if reply[0] == replies.APPLIED:
        number(_at_least(reply, 4)[3])
    return answer


def _entry(raw: Any) -> Entry:
    pair = _at_least(items(raw), 2)
    return Entry(blob(pair[0]), *record_fields(pair[1]))


def _lease(raw: Any) -> LeaseInfo:
    """`[lease, ttl_ms, remaining_ms, key_count]`."""
    ttl_ms, remaining_ms, key_count = _numbers(_at_least(items(raw), 4)[1:4])
    return LeaseInfo(LeaseNumber(lease_number(raw[0])), ttl_ms / 1000, remaining_ms / 1000, key_count)


def _age_s(answer: tuple[Any, ...], at: int) -> float | None:
    """Return the age that follows the other fields of some reads, None without one."""
    return None if len(answer) <= at or answer[at] is None else number(answer[at]) / 1000


def _ballot(raw: Any) -> Ballot:
    round_, node = items(raw, 2)
    if not type(round_) is type(node) is int or (round_ | node) >> NUMBER_BITS:
        _numbers(raw)
    return round_, node


_STATUS: dict[str, Callable[[Any], Any]] = {
    "cluster": text,
    "node": number,
    "role": text,
    "leader": number,
    "ballot": _ballot,
    "phase2_quorum": number,
}


def _is_plain(value: Any) -> bool:
    """Whether JSON knows a value; a decoded one is not nested without end."""
    if type(value) is dict:
        return all(type(name) is str and _is_plain(one) for name, one in value.items())
    if type(value) is tuple:
        return all(map(_is_plain, value))
    return value is None or type(value) in (str, int, float, bool)


def _numbers(raws: tuple[Any, ...]) -> tuple[Any, ...]:
    """Return `raws` if all of them are natural numbers: in one call, since every answer has many of them."""
    for raw in raws:
        if type(raw) is not int or not 0 <= raw <= NUMBER_MAX:
            number(raw)
    return raws


def _at_least(array: tuple[Any, ...], count: int) -> tuple[Any, ...]:
    if len(array) < count:
        raise ProtocolError(f"an answer or a part of it has {len(array)} items where {count} are needed")
    return array


_LIMITS = KvLimits()
"""No configuration changes those that are named below as numbers alone."""

REFUSALS: dict[int, tuple[type[Refused | TooLarge], str]] = {
    replies.LEASE_NOT_FOUND: (LeaseNotFound, "the lease does not exist: it expired, was revoked, or never was"),
    replies.TOO_MANY_LEASES: (
        TooManyLeases,
        f"there are as many leases as leases_max of the nodes allows ({_LIMITS.leases_max:,} if it is not set): "
        "revoke some",
    ),
    replies.TOO_MANY_LEASE_KEYS: (
        TooManyLeaseKeys,
        f"the lease holds {_LIMITS.lease_keys_max:,} keys, and no lease holds more: use another one",
    ),
    replies.NOT_A_NUMBER: (NotANumber, "the value is not the decimal text of a signed number of 64 bits"),
    replies.NUMBER_OVERFLOW: (NumberOverflow, "the sum does not fit in a signed number of 64 bits"),
    replies.VALUE_TOO_LARGE: (
        TooLarge,
        f"the value would grow beyond {_LIMITS.grown_value_bytes_max:,} bytes: begin another one",
    ),
    replies.TOO_MANY_KEYS: (
        TooLarge,
        f"the write would look at more than {_LIMITS.command_keys_max:,} keys: do it in pieces, with a limit",
    ),
    replies.REPLY_TOO_LARGE: (
        TooLarge,
        f"the records asked for have more than the {_LIMITS.reply_bytes_max:,} bytes of a reply: read them without "
        "writing",
    ),
    replies.DENIED: (PermissionDenied, "no role of the user allows that, or nobody has logged in"),
    replies.NO_SUCH_USER: (Refused, "there is no such user, or no such role"),
    replies.ALREADY_EXISTS: (Refused, "a user or a role of that name exists"),
    replies.LEASE_EXISTS: (LeaseExists, "a lease with that number already exists"),
    replies.KEY_NOT_FOUND: (Refused, "the key does not exist"),
    replies.FUTURE_REVISION: (FutureRevision, "the revision does not exist yet"),
}
"""Reply code -> error and message."""

CROWDED = {
    replies.TOO_MANY_REPLIES: f"{_LIMITS.session_replies_max:,} writes of this client are unacknowledged",
    replies.TOO_MANY_SESSIONS: "as many clients have sessions as sessions_max of the nodes allows "
    f"({_LIMITS.sessions_max:,} if it is not set); idle ones end after session_idle_s",
}
"""Reply code -> why a write has to wait, although the store would allow it."""


def refused(reply: tuple[Any, ...]) -> PaxoskvError:
    """Return the error for `(code, revision, slot)`, or of a transaction `(code, revision, slot, operation)`."""
    kind, message = REFUSALS[reply[0]]
    operation = reply[3] if len(reply) > 3 else None
    if issubclass(kind, Refused):
        return kind(message, operation)
    return kind(message if operation is None else f"{message} (operation {operation} of the transaction)")
