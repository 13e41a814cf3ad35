"""The context of one call, and the conversion between the operations of the log and those of the client's API."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from random import Random
from typing import Any

from paxoskv.client import ops as client_ops
from paxoskv.client.calls.base import Consistency
from paxoskv.client.client import Client
from paxoskv.client.results import Entry, TxnResult
from paxoskv.errors import PermissionDenied, Refused, TooLarge
from paxoskv.kv import operations as raw
from paxoskv.kv.command_schema import OPERATIONS
from paxoskv.kv.replies import Result
from paxoskv.verification.simulator.checks.client_replies import Judge, PendingOperation
from paxoskv.verification.simulator.reference.model_history import Record

KEYS = [b"a", b"b", b"c", b"d", b"e", b"f", b"g", b"h"]
COUNTERS = [b"n1", b"n2"]
TEXTS = [b"t1", b"t2"]
ACCOUNTS = [b"m1", b"m2", b"m3"]
ANY = [b"x1", b"x2", b"x3", b"x4", b"x5"]


class CallContext:
    """What one call of one worker works with.

    keys: how many of KEYS are in use. mark: a value that no other call writes. strict: the mode of its fresh reads.
    value_bytes: of the largest values that are put.
    """

    def __init__(
        self,
        client: Client,
        judge: Judge,
        process: int,
        rng: Random,
        keys: int,
        mark: bytes,
        strict: Consistency = "linearizable",
        value_bytes: int = 0,
    ) -> None:
        self.client = client
        self.judge = judge
        self.process = process
        self.rng = rng
        self.mark = mark
        self.strict = strict
        self.op: PendingOperation | None = None
        self._keys = KEYS[:keys]
        self._values = 0
        self._value_bytes = value_bytes

    def key(self) -> bytes:
        """Return one of the keys in use."""
        return self.rng.choice(self._keys)

    def value(self) -> bytes:
        """Return a new value that no other call writes."""
        self._values += 1
        return b"%s/%d" % (self.mark, self._values)

    def large_value(self) -> bytes:
        """Return the mark, often padded to the largest size or to a random one."""
        if not self._value_bytes:
            return self.mark
        return self.mark.ljust(self.rng.choice((0, self.rng.randrange(self._value_bytes), self._value_bytes)), b".")

    def open(self, op: PendingOperation) -> PendingOperation:
        """Note which operation is under way."""
        self.op = op
        return op

    async def settle[T](self, op: PendingOperation, write: Awaitable[T]) -> T | None:
        """Return the result of a write. If the store has refused it, report that to the judge and return None."""
        try:
            return await write
        except PermissionDenied:
            raise
        except (Refused, TooLarge) as error:
            self.judge.refused(op, error)
            return None


Call = Callable[[CallContext], Awaitable[None]]
"""A kind of call. It makes one with random arguments, and reports it to the judge."""


# Converts between the operations of the log and those of the client's API


def record_of(entry: Entry | None) -> Record | None:
    """Return what an entry says of its key."""
    return None if entry is None else _record(entry)


def records_of(entries: Iterable[Entry]) -> tuple[tuple[bytes, Record], ...]:
    """Return keys and records of entries."""
    return tuple((entry.key, _record(entry)) for entry in entries)


def _record(entry: Entry) -> Record:
    return (entry.value, entry.created, entry.modified, entry.version, entry.lease)


def as_client_op(operation: raw.Operation) -> client_ops.Operation[Any]:
    """Return the operation as a user of the client writes it."""
    op, *arguments = operation
    match op:
        case raw.PUT:
            key, value, lease = arguments
            return client_ops.put(key, value, lease=lease)
        case raw.PUT_WITH:
            key, value, lease, options = arguments
            return client_ops.put(key, value, **put_options(lease, options))
        case raw.INCR_WITH:
            key, delta, ttl_ms = arguments
            return client_ops.incr(key, delta, ttl_s=ttl_ms / 1000)
        case raw.DELETE_RANGE:
            start, end, limit, options = arguments
            return client_ops.delete_range(start=start, end=end, limit=limit or None, previous=bool(options))
        case raw.RANGE | raw.RANGE_WITH:
            return _range(*arguments[:5])
        case raw.TXN:
            return client_ops.txn(*as_client_txn(operation))
        case _:
            make: Callable[..., client_ops.Operation[Any]] = getattr(client_ops, OPERATIONS[op].name)
            return make(*arguments)


def as_client_txn(operation: raw.Operation) -> tuple[Sequence[Any], Sequence[Any], Sequence[Any]]:
    """Return compares, then and otherwise of a transaction as a user of the client writes them."""
    _, compares, then, otherwise = operation
    return [_compare(*one) for one in compares], list(map(as_client_op, then)), list(map(as_client_op, otherwise))


def put_options(lease: int, options: int) -> dict[str, Any]:
    """Return lease and options of a put by name."""
    names = {
        "previous": raw.PREVIOUS,
        "keep_lease": raw.KEEP_LEASE,
        "if_absent": raw.IF_ABSENT,
        "if_present": raw.IF_PRESENT,
    }
    attached = {"ttl_s": lease / 1000} if options & raw.EXPIRES else {"lease": lease}
    return {**attached, **{name: bool(options & bit) for name, bit in names.items()}}


def as_raw_results(operation: raw.Operation, outcome: TxnResult) -> tuple[int, Result]:
    """Return what the reply of a transaction holds, given what the client made of it."""
    branch = operation[2] if outcome.succeeded else operation[3]
    pairs = zip(branch, outcome.results, strict=True)
    return int(outcome.succeeded), tuple(_raw_result(one, result) for one, result in pairs)


def _raw_result(operation: raw.Operation, result: Any) -> Any:
    match operation[0]:
        case raw.PUT:
            return None
        case raw.PUT_WITH:
            return int(result.written), record_of(result.previous)
        case raw.DELETE_RANGE:
            return result.deleted, int(result.more), records_of(result.previous)
        case raw.GET:
            return record_of(result)
        case raw.RANGE:
            return result.keys, int(result.more), records_of(result.entries)
        case raw.RANGE_WITH:
            return result.total, int(result.more), records_of(result.entries)
        case raw.TXN:
            return as_raw_results(operation, result)
        case _:
            return int(result)


def _range(start: bytes, end: bytes, limit: int, options: int, order: int | None = None) -> client_ops.Operation[Any]:
    how: dict[str, Any] = {"descending": bool(options & raw.DESCENDING), "keys_only": bool(options & raw.KEYS_ONLY)}
    if order is None:
        return client_ops.range(start=start, end=end, limit=limit, count_only=bool(options & raw.COUNT_ONLY), **how)
    return client_ops.sorted_range(start=start, end=end, limit=limit, by=client_ops.ORDERS[order], **how)


def _compare(target: int, relation: int, start: bytes, end: bytes | None, operand: Any) -> client_ops.Compare:
    where: Any = start if end is None else client_ops.keys(start=start, end=end)
    if target == raw.ABSENT:
        return client_ops.absent(where) if relation == raw.EQUAL else client_ops.present(where)
    return _TARGETS[target](where, _RELATIONS[relation], operand)


_TARGETS: dict[int, Callable[..., client_ops.Compare]] = {
    raw.VALUE: client_ops.value,
    raw.VERSION: client_ops.version,
    raw.CREATED: client_ops.created,
    raw.MODIFIED: client_ops.modified,
    raw.LEASE: client_ops.lease,
}
_RELATIONS = {raw.EQUAL: "=", raw.NOT_EQUAL: "!=", raw.LESS: "<", raw.GREATER: ">"}
