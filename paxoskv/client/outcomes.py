"""The results of a transaction's operations, checked against the schema (H1)."""

from __future__ import annotations

from typing import Any, NamedTuple

from paxoskv.client.range_deletions import EmptyDeletion
from paxoskv.client.results import Ballot, Entry, SortedResult, TxnResult
from paxoskv.client.transport import reply_validation
from paxoskv.kv import operations
from paxoskv.kv.operations import Operation
from paxoskv.net.field_validation import items, number


class Written(NamedTuple):
    """written: False if a condition failed. previous: the old entry, if it was requested or failed the condition."""

    written: bool = True
    previous: Entry | None = None

    def __bool__(self) -> bool:
        return self.written


_WRITTEN = Written()


class Deleted(NamedTuple):
    """deleted: the number of keys. more: the limit left keys in the range. previous: the old entries, if requested."""

    deleted: int
    more: bool
    previous: tuple[Entry, ...]

    def __bool__(self) -> bool:
        return self.deleted > 0


class Page(NamedTuple):
    """keys: the number of keys in this result. more: the range has more. entries: in the requested order."""

    keys: int
    more: bool
    entries: tuple[Entry, ...]

    def __bool__(self) -> bool:
        return self.keys > 0 or self.more

    @property
    def key_count(self) -> int:
        """The number of keys in this result."""
        return self.keys


Place = tuple[int, int, Ballot]
"""Revision, slot and ballot of a transaction, and of those nested in it."""


def carried_out(operation: Operation, raw: Any, scope: bytes, place: Place) -> TxnResult:
    """Decode `[succeeded, [result, ...]]`, and remove `scope` from its keys. Raises: ProtocolError."""
    succeeded, results = items(raw, 2)
    _, _, then, otherwise = operation
    branch = then if number(succeeded) else otherwise
    decoded = []
    for at, result in enumerate(items(results, len(branch))):
        is_plain_put = result is None and branch[at][0] == operations.PUT
        decoded.append(_WRITTEN if is_plain_put else _result(branch[at], result, scope, place))
    return tuple.__new__(TxnResult, (bool(succeeded), tuple(decoded), branch, *place))  # quicker than the constructor


def _result(operation: Operation, raw: Any, scope: bytes, place: Place) -> Any:
    op, key, *_ = operation
    match op, reply_validation.result_of(op, raw):
        case operations.PUT_WITH, (written, previous, *_):
            return Written(bool(written), previous and Entry(key, *previous[:5]))
        case operations.GET, record:
            return record and Entry(key, *record[:5])
        case operations.DELETE, deleted:
            return bool(deleted)
        case operations.DELETE_RANGE, (deleted, more, found, *_):
            return Deleted(deleted, bool(more), reply_validation.entries(found, scope))
        case operations.RANGE, (keys, *_) if isinstance(operation, EmptyDeletion):
            return Deleted(0, keys > 0, ())
        case operations.RANGE, (keys, more, found, *_):
            return Page(keys, bool(more), reply_validation.entries(found, scope))
        case operations.RANGE_WITH, (total, more, found, *_):
            return SortedResult(reply_validation.entries(found, scope), total, bool(more), *place)
        case operations.TXN, _:
            return carried_out(operation, raw, scope, place)
        case _:
            return raw
