"""Checks the answers of nodes before a caller sees them (H1), and turns refusals into errors.

`paxoskv.net.protocol` describes the answers, and `paxoskv.kv.schema` the replies to writes. Checks raise ProtocolError.
Later versions may append fields, so extra ones are accepted.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from itertools import repeat
from operator import itemgetter
from struct import unpack
from types import GenericAlias
from typing import Annotated, Any, NamedTuple, TypeVar

from msgspec import Meta, Struct, ValidationError, convert, defstruct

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
from paxoskv.kv.operations import PUT, PUT_WITH
from paxoskv.kv.schema import KINDS, Found, Number, Record, Unsigned
from paxoskv.net import protocol
from paxoskv.net.checks import number, words
from paxoskv.net.protocol import ProtocolError
from paxoskv.net.shapes import Columns
from paxoskv.untrusted import prose, shown

WriteAnswer = tuple[Ballot, replies.Reply]
"""The reply is the state machine's (code, revision, slot, ...). The first three fields are checked."""

GetAnswer = tuple[Any, ...]
"""(ballot, revision, slot, record), and age_s if the node sent it. The record is None if the key does not exist."""

RangeAnswer = tuple[Any, ...]
"""(ballot, revision, slot, found, count, resume, age_s). `entries` reads `found`."""

T = TypeVar("T")

_TIME_MS_MAX = 10**14
"""A time within the range of `datetime`."""


class SyncAnswer(NamedTuple):
    """The store's current position."""

    ballot: Ballot
    revision: int
    slot: int


class Refusal(NamedTuple):
    """An error status and the node's message. detail: the number that some statuses come with."""

    status: int
    message: str
    retry_after_s: float
    detail: int = 0


class _Array(Struct, array_like=True):
    """Named fields at the start of an array."""


class _Answer(_Array):
    request: Any
    status: Number


class _Led(_Answer):
    ballot: tuple[Number, Number]


class _Reply(_Array):
    code: Number
    revision: Number
    slot: Number


class _Write(_Led):
    reply: _Reply


class _Failed(_Reply):
    record: Record | None


class _Read(_Led):
    revision: Number
    slot: Number


class _Get(_Read):
    record: Record | None
    age_ms: Number | None = None


class _Range(_Read):
    found: tuple[Found, ...] | Columns
    count: Number
    resume: bytes | None
    age_ms: Number | None = None


class _View(_Array):
    lease: Unsigned
    ttl_ms: Number
    remaining_ms: Number
    key_count: Number

    def info(self, keys: tuple[bytes, ...] = ()) -> LeaseInfo:
        return LeaseInfo(LeaseNumber(self.lease), self.ttl_ms / 1000, self.remaining_ms / 1000, self.key_count, keys)


class _Lease(_Read):
    view: _View | None
    keys: tuple[bytes, ...]
    more: Any


class _Leases(_Read):
    views: tuple[_View, ...]
    more: Any


class _Child(_Array):
    name: bytes
    keys: Number
    is_folder: bool


class LsAnswer(_Read):
    """A page of children. resume: where the next page starts, or None."""

    rows: tuple[_Child, ...]
    resume: bytes | None


class _Change(_Array):
    revision: Number
    record: Any
    has_expired: bool
    time_ms: Annotated[int, Meta(ge=0, le=_TIME_MS_MAX)] | None


class HistoryAnswer(_Read):
    """A page of changes. compacted: the revision after which the history begins."""

    rows: tuple[_Change, ...]
    more: bool
    compacted: Number


class _Backup(_Answer):
    backup: Number
    size_bytes: Number


class _Part(_Answer):
    data: Annotated[bytes, Meta(min_length=1)]


class _Refusal(_Answer):
    message: str
    retry_after_ms: Number
    detail: Any = None


class _Status(Struct):
    """The fields of a status that other code relies on. Each may be missing."""

    cluster: str = ""
    node: Number = 0
    role: str = ""
    leader: Number = 0
    ballot: tuple[Number, Number] = (0, 0)
    phase2_quorum: Number = 0


def _checked(raw: Any, shape: type[T]) -> T:
    try:
        return convert(raw, shape, builtin_types=(bytes,))  # without this, text would be read as base64
    except ValidationError as error:  # it may quote the name of a field that the node sent
        raise ProtocolError(f"invalid answer: {prose(str(error))}") from None


def _array_of(*types: Any) -> type[Struct]:
    return defstruct("Array", [(f"item{place}", one) for place, one in enumerate(types)], bases=(_Array,))


@cache
def reply_to(op: int) -> Callable[[tuple[Any, ...]], WriteAnswer]:
    """Return the function that checks the answer to a command."""
    kind = KINDS[op]
    applied = _array_of(Any, Any, Any, *kind.reply)

    def parse(answer: tuple[Any, ...]) -> WriteAnswer:
        code = _checked(answer, _Write).reply.code
        if code == replies.COMPARE_FAILED:
            if not kind.is_conditional:
                raise ProtocolError("the condition of a write that has none cannot fail")
            _checked(answer[3], _Failed)
        elif code == replies.APPLIED and kind.reply:
            _checked(answer[3], applied)
        return answer[2], answer[3]

    return parse


write_answer = reply_to(PUT)
"""Checks the answer to any command whose reply is only code, revision and slot."""
put_with_answer = reply_to(PUT_WITH)


def result_of(op: int, raw: Any) -> Any:
    """Check and return the result of an operation inside a transaction."""
    _checked((raw,), _result_shape(op))
    return raw


@cache
def _result_shape(op: int) -> type[Struct]:
    kind = KINDS[op]
    types = (Number, *kind.reply) if kind.is_conditional else kind.reply or (None,)
    return _array_of(types[0] if len(types) == 1 else GenericAlias(tuple, types))


def get_answer(answer: tuple[Any, ...]) -> GetAnswer:
    """Check the answer to a GET."""
    age_ms = _checked(answer, _Get).age_ms
    return *answer[2:5], answer[5] and answer[5][:5], None if age_ms is None else age_ms / 1000


def range_answer(answer: tuple[Any, ...]) -> RangeAnswer:
    """Check the answer to a RANGE."""
    page = _checked(answer, _Range)
    found = page.found if isinstance(page.found, Columns) else answer[5]
    return *answer[2:5], found, page.count, page.resume, None if page.age_ms is None else page.age_ms / 1000


def sync_answer(answer: tuple[Any, ...]) -> SyncAnswer:
    """Check the start of the answer to any read."""
    read = _checked(answer, _Read)
    return SyncAnswer(read.ballot, read.revision, read.slot)


def lease_answer(answer: tuple[Any, ...]) -> tuple[LeaseInfo | None, bool]:
    """Return the lease, and whether it has more keys."""
    read = _checked(answer, _Lease)
    return (None, False) if read.view is None else (read.view.info(read.keys), bool(read.more))


def leases_answer(answer: tuple[Any, ...]) -> tuple[tuple[LeaseInfo, ...], bool]:
    """Return the leases, and whether there are more."""
    read = _checked(answer, _Leases)
    if read.more and not read.views:
        raise ProtocolError("an empty page of leases says that more follow")
    return tuple(view.info() for view in read.views), bool(read.more)


def ls_answer(answer: tuple[Any, ...]) -> LsAnswer:
    """Check the answer to an LS."""
    page = _checked(answer, LsAnswer)
    if page.resume is not None and not (page.rows and page.rows[-1].name < page.resume):
        raise ProtocolError("a page of children does not lead to the next one")
    return page


def history_answer(answer: tuple[Any, ...]) -> HistoryAnswer:
    """Check the answer to a HISTORY."""
    page = _checked(answer, HistoryAnswer)
    if page.more and not page.rows:
        raise ProtocolError("an empty page of changes says that more follow")
    for row in page.rows:
        row.record = None if row.record is None else record_fields(row.record)
    return page


def backup_answer(answer: tuple[Any, ...]) -> tuple[int, int]:
    """Return the number of a backup, and its size."""
    begun = _checked(answer, _Backup)
    return begun.backup, begun.size_bytes


def part_answer(answer: tuple[Any, ...]) -> bytes:
    """Return a part of a backup."""
    return _checked(answer, _Part).data


def transfer_answer(answer: tuple[Any, ...]) -> Ballot:
    """Return the ballot of the new leader."""
    return _checked(answer, _Led).ballot


def status_answer(answer: tuple[Any, ...]) -> dict[str, Any]:
    """Check `[number, OK, {field: value}]`. Known fields must have their types, and all must be JSON values."""
    fields = answer[2] if len(answer) > 2 else None
    if type(fields) is not dict or not _is_plain(fields):
        raise ProtocolError(f"a status is a map of names and what JSON knows, not {shown(fields)}")
    _checked(fields, _Status)
    return fields


_DETAILED = (protocol.COMPACTED, protocol.FUTURE_REVISION)


def refusal(answer: tuple[Any, ...]) -> Refusal:
    """Check an answer with an error status."""
    told = _checked(answer, _Refusal)
    is_over_quota = told.status == protocol.NOT_CHANGED and told.detail == protocol.OVER_QUOTA
    detail = number(told.detail) if told.status in _DETAILED or is_over_quota else 0
    return Refusal(told.status, words(told.message), told.retry_after_ms / 1000, detail)


def entries(found: tuple[Any, ...] | Columns, scope: bytes) -> tuple[Entry, ...]:
    """Return the entries for keys and records that are already checked, with `scope` removed from each key."""
    cut, new = len(scope), tuple.__new__  # the constructor of a named tuple takes twice as long
    if isinstance(found, Columns):
        keys = map(itemgetter(slice(cut, None)), found.keys) if cut else found.keys
        numbers = iter(unpack(f"<{4 * len(found.keys)}Q", found.numbers))
        rows = zip(keys, found.values, numbers, numbers, numbers, numbers, strict=True)
        return tuple(map(new, repeat(Entry), rows))
    try:
        return tuple(
            [
                new(Entry, (key[cut:] if cut else key, value, created, modified, version, lease))
                for key, (value, created, modified, version, lease) in found
            ]
        )
    except ValueError:  # a later version has appended fields
        return tuple([Entry(one[0][cut:], *one[1][:5]) for one in found])


def record_fields(record: Any) -> tuple[Any, ...]:
    """Check a record; return the fields of an entry after its key."""
    _checked(record, Record)
    return tuple(record[:5])


def _is_plain(value: Any) -> bool:
    """Whether a value can be written as JSON. The decoder has already limited its depth."""
    if type(value) is dict:
        return all(type(name) is str and _is_plain(one) for name, one in value.items())
    if type(value) is tuple:
        return all(map(_is_plain, value))
    return value is None or type(value) in (str, int, float, bool)


_LIMITS = KvLimits()
"""The limits that the messages below give without a setting's name cannot be configured."""

REFUSALS: dict[int, tuple[type[Refused | TooLarge], str]] = {
    replies.LEASE_NOT_FOUND: (LeaseNotFound, "the lease does not exist: it expired, was revoked, or never existed"),
    replies.TOO_MANY_LEASES: (
        TooManyLeases,
        f"the number of leases has reached leases_max ({_LIMITS.leases_max:,} by default): revoke some",
    ),
    replies.TOO_MANY_LEASE_KEYS: (
        TooManyLeaseKeys,
        f"the lease has the maximum of {_LIMITS.lease_keys_max:,} keys: use another lease",
    ),
    replies.NOT_A_NUMBER: (NotANumber, "the value is not a signed 64-bit integer in decimal"),
    replies.NUMBER_OVERFLOW: (NumberOverflow, "the sum does not fit in a signed 64-bit integer"),
    replies.VALUE_TOO_LARGE: (
        TooLarge,
        f"the value would grow beyond {_LIMITS.grown_value_bytes_max:,} bytes: use another key",
    ),
    replies.TOO_MANY_KEYS: (
        TooLarge,
        f"the write would examine more than {_LIMITS.command_keys_max:,} keys: use a limit to split it",
    ),
    replies.REPLY_TOO_LARGE: (
        TooLarge,
        f"the requested records exceed the reply limit of {_LIMITS.reply_bytes_max:,} bytes: read them separately from"
        " the write",
    ),
    replies.DENIED: (PermissionDenied, "no role of the user allows that, or the client is not logged in"),
    replies.NO_SUCH_USER: (Refused, "there is no such user, or no such role"),
    replies.ALREADY_EXISTS: (Refused, "a user or a role of that name exists"),
    replies.LEASE_EXISTS: (LeaseExists, "a lease with that number already exists"),
    replies.KEY_NOT_FOUND: (Refused, "the key does not exist"),
    replies.FUTURE_REVISION: (FutureRevision, "the revision does not exist yet"),
}
"""Reply code -> error and message."""

CROWDED = {
    replies.TOO_MANY_REPLIES: f"{_LIMITS.session_replies_max:,} writes of this client are unacknowledged",
    replies.TOO_MANY_SESSIONS: f"the number of sessions has reached sessions_max ({_LIMITS.sessions_max:,} by default);"
    " idle sessions expire"
    " after session_idle_s",
}
"""Reply code -> why a write has to wait, although the store would allow it."""


def refused(reply: tuple[Any, ...]) -> PaxoskvError:
    """Return the error for `(code, revision, slot)`, or for a transaction's `(code, revision, slot, operation)`."""
    kind, message = REFUSALS[reply[0]]
    operation = reply[3] if len(reply) > 3 else None
    if issubclass(kind, Refused):
        return kind(message, operation)
    return kind(message if operation is None else f"{message} (operation {operation} of the transaction)")
