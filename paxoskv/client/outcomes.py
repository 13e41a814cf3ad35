"""What the operations of a transaction return, checked field by field (H1): all here raise ProtocolError."""

from __future__ import annotations

from itertools import repeat
from typing import Any, NamedTuple

from paxoskv.client import answers
from paxoskv.client.results import Ballot, Entry, SortedResult, TxnResult
from paxoskv.kv import operations
from paxoskv.kv.operations import Operation
from paxoskv.net.checks import items, number
from paxoskv.net.protocol import ProtocolError


class Written(NamedTuple):
    """written: whether the condition held, if there was one. previous: the entry before, if asked for or failed."""

    written: bool = True
    previous: Entry | None = None


_WRITTEN = Written()


class Deleted(NamedTuple):
    """deleted: how many keys. more: keys are left in the range beyond the limit. previous: entries, if asked for."""

    deleted: int
    more: bool
    previous: tuple[Entry, ...]


class Page(NamedTuple):
    """keys: how many are told here. more: the range has others. entries: in the order asked for."""

    keys: int
    more: bool
    entries: tuple[Entry, ...]

    @property
    def key_count(self) -> int:
        """How many keys are told here."""
        return self.keys


Place = tuple[int, int, Ballot]
"""Revision, slot and ballot of a transaction, and of those nested in it."""


def carried_out(operation: Operation, raw: Any, scope: bytes, place: Place) -> TxnResult:
    """Return what `[succeeded, [result, ...]]` says of a transaction; its keys have `scope` before them."""
    succeeded, results = items(raw, 2)
    branch = operation[2 if number(succeeded) else 3]
    decoded = map(_result, branch, items(results, len(branch)), repeat(scope), repeat(place))
    return TxnResult(bool(succeeded), tuple(decoded), branch, *place)


def _result(operation: Operation, raw: Any, scope: bytes, place: Place) -> Any:
    """Return the result of one operation; their shapes are those of `paxoskv.kv.operations`."""
    match operation[0]:
        case operations.PUT:
            if raw is not None:
                raise ProtocolError(f"a put in a transaction was answered with {type(raw).__name__}")
            return _WRITTEN
        case operations.PUT_WITH:
            written, record = items(raw, 2)
            return Written(bool(number(written)), _entry(operation, record))
        case operations.GET:
            return _entry(operation, raw)
        case operations.DELETE:
            return bool(number(raw))
        case operations.DELETE_RANGE:
            count, more, records = items(raw, 3)
            return Deleted(number(count), bool(number(more)), _entries(records, scope))
        case operations.RANGE:
            count, more, records = items(raw, 3)
            return Page(number(count), bool(number(more)), _entries(records, scope))
        case operations.RANGE_WITH:
            total, more, records = items(raw, 3)
            return SortedResult(_entries(records, scope), number(total), bool(number(more)), *place)
        case operations.TXN:
            return carried_out(operation, raw, scope, place)
        case _:
            return answers.signed(raw)


def _entry(operation: Operation, record: Any) -> Entry | None:
    fields = answers.optional_record(record)
    return None if fields is None else Entry(operation[1], *fields)


def _entries(records: Any, scope: bytes) -> tuple[Entry, ...]:
    return tuple(entry._replace(key=entry.key[len(scope) :]) for entry in answers.entries(records))
