"""The model's operations and transactions. They run on a copy of all keys, which is kept if they succeed."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from msgspec import convert

from paxoskv.kv import commands, operations as ops, replies
from paxoskv.kv.command_schema import KINDS
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.operations import Operation
from paxoskv.kv.queues import rules
from paxoskv.kv.replies import Result
from paxoskv.verification.simulator.reference.model_history import Interval, Record
from paxoskv.verification.simulator.reference.model_queues import ModelQueue

EXPIRES_BY_ITSELF = 1 << 62
"""Stored in place of a lease, added to the log time up to which the key lives."""
DEADLINES = range(EXPIRES_BY_ITSELF, EXPIRES_BY_ITSELF + 2**48)
GONE_BY_ITSELF = 1 << 61
"""Added to that number in the event for the key's expiry."""

_COST_OF_A_RECORD = 48
_NUMBER = re.compile(rb"0|-?[1-9][0-9]*")
_FIELD = {ops.VALUE: 0, ops.CREATED: 1, ops.MODIFIED: 2, ops.VERSION: 3, ops.LEASE: 4}


class Refusal(Exception):
    """The command is refused, and changes nothing. outcome: the code, and what follows revision and slot."""

    def __init__(self, code: int, *more: Any) -> None:
        super().__init__(code)
        self.outcome = (code, *more)


class Trial:
    """One command.

    keys: the current keys, and after `run` the resulting ones.
    wrote: whether a key was written or removed, which makes a revision.
    values: the written values, in order. An appended text counts as one.
    index: of the current operation, in the order of execution. leases: how many keys each one may hold.
    is_large: whether the log has the feature LARGE_STORE. overdue: the keys that have expired, and are still stored.
    """

    def __init__(
        self,
        keys: Mapping[bytes, Record],
        revision: int,
        leases: Mapping[int, int],
        limits: KvLimits,
        now_ms: int,
        is_large: bool,
        overdue: Mapping[bytes, Record],
    ) -> None:
        self._overdue = overdue
        self.keys = dict(keys)
        self.wrote = False
        self.values: list[bytes] = []
        self.index = -1
        self._before = keys
        self._revision = revision + 1
        self._leases = leases
        self._limits = limits
        self._now_ms = now_ms
        self._is_large = is_large
        self._keys_left = limits.command_keys_max
        self._bytes_left = limits.reply_bytes_max

    def run(self, command: Operation) -> Result:
        """Carry out a command, `(op, argument, ...)`; return code and rest of its reply. Raises: Refusal."""
        op, *arguments = command
        if op == commands.CAS:
            return self._cas(*arguments)
        if op == ops.TXN:
            return self._whole_txn(*arguments)
        result = self._operate(command)
        if op in (ops.PUT, ops.SCHEDULE):
            return (replies.APPLIED,)
        if op == ops.PUT_WITH:
            return (replies.APPLIED if result[0] else replies.COMPARE_FAILED, result[1])
        has_fields = op in (ops.DELETE_RANGE, ops.EXCHANGE, ops.AMEND)
        return (replies.APPLIED, *result) if has_fields else (replies.APPLIED, result)

    # Transactions

    def _whole_txn(self, compares: Any, then: Any, otherwise: Any) -> Result:
        try:
            plan = self._choose(compares, then, otherwise)
            return (replies.APPLIED, *self._follow(*plan))
        except Refusal as refusal:
            raise Refusal(*refusal.outcome, self.index) from None

    def _choose(self, compares: Any, then: Any, otherwise: Any) -> tuple[int, list[Any]]:
        """Return (succeeded, branch), with what is nested in the branch chosen as well, all on the state before."""
        succeeded = 1
        for one in compares:
            if not self._holds(*one):
                succeeded = 0
                break
        branch = then if succeeded else otherwise
        return succeeded, [(ops.TXN, *self._choose(*one[1:])) if one[0] == ops.TXN else one for one in branch]

    def _follow(self, succeeded: int, branch: list[Any]) -> tuple[int, Result]:
        results = []
        for one in branch:
            if one[0] == ops.TXN:
                self.index += 1
                results.append(self._follow(*one[1:]))
            else:
                results.append(self._operate(one))
        return succeeded, tuple(results)

    def _holds(self, target: int, relation: int, start: bytes, end: bytes | None, operand: Any) -> bool:
        if end is None:
            return _compare(self._before.get(start), target, relation, operand)
        found = [key for key in self._before if key in Interval(start, end)]
        if target == ops.ABSENT:
            return bool(found) == (relation == ops.NOT_EQUAL)
        self._count(found)
        records: list[Record | None] = [self._before[key] for key in found]
        return all(_compare(record, target, relation, operand) for record in records or [None])

    # Single operations

    def _operate(self, operation: Operation) -> Any:
        self.index += 1
        return OPERATIONS[operation[0]].run(self, *operation[1:])

    def _cas(self, key: bytes, value: bytes, condition: int, operand: Any) -> Result:
        record = self.keys.get(key)
        if condition == commands.ABSENT:
            is_met = record is None
        else:
            is_met = record is not None and record[0 if condition == commands.EXPECT_VALUE else 2] == operand
        if not is_met:
            raise Refusal(replies.COMPARE_FAILED, record)
        self._put(key, value, 0)
        return (replies.APPLIED,)

    def _put(self, key: bytes, value: bytes, lease: int) -> None:
        self.values.append(value)
        self._write(key, value, lease)

    def _delete(self, key: bytes) -> int:
        if self.keys.pop(key, None) is None:
            return 0
        self.wrote = True
        return 1

    def _get(self, key: bytes) -> Record | None:
        return self._tell(key, self.keys.get(key))

    def _incr(self, key: bytes, delta: int, ttl_ms: int = 0) -> int:
        value, lease = self._held(key, b"0")
        if ttl_ms and key not in self.keys:
            lease = EXPIRES_BY_ITSELF + self._now_ms + ttl_ms
        if not _NUMBER.fullmatch(value) or not -(2**63) <= int(value) < 2**63:
            raise Refusal(replies.NOT_A_NUMBER)
        total = int(value) + delta
        if not -(2**63) <= total < 2**63:
            raise Refusal(replies.NUMBER_OVERFLOW)
        self._write(key, str(total).encode(), lease)
        return total

    def _append(self, key: bytes, suffix: bytes) -> int:
        value, lease = self._held(key, b"")
        if len(value) + len(suffix) > self._limits.grown_value_bytes_max:
            raise Refusal(replies.VALUE_TOO_LARGE)
        self.values.append(suffix)
        self._write(key, value + suffix, lease)
        return len(value) + len(suffix)

    def _put_with(self, key: bytes, value: bytes, lease: int, options: int) -> tuple[int, Record | None]:
        record = self.keys.get(key)
        if options & ops.MUST_EXIST and not record:
            raise Refusal(replies.KEY_NOT_FOUND)
        if (options & ops.IF_ABSENT and record) or (options & ops.IF_PRESENT and not record):
            return 0, self._tell(key, record)
        if options & ops.KEEP_LEASE:
            lease = record[4] if record else 0
        if options & ops.EXPIRES:
            lease += EXPIRES_BY_ITSELF + self._now_ms
        if options & ops.KEEP_VALUE and record:
            self._write(key, record[0], lease)
        else:
            self._put(key, value, lease)
        return 1, self._tell(key, record) if options & ops.PREVIOUS else None

    def _delete_range(self, start: bytes, end: bytes, limit: int, options: int) -> Result:
        found = self._found(start, end)
        is_bulk = options & ops.BULK or (self._is_large and not (limit and options & ops.PREVIOUS))
        if not limit and len(found) > self._keys_left and not is_bulk:
            raise Refusal(replies.TOO_MANY_KEYS)
        chosen = found[: limit or None] if is_bulk else self._look_at(found, limit)
        told = [(key, self._tell(key, self.keys[key])) for key in chosen] if options & ops.PREVIOUS else []
        for key in chosen:
            self._delete(key)
        return len(chosen), int(len(chosen) < len(found)), tuple(told)

    def _range(self, start: bytes, end: bytes, limit: int, options: int) -> Result:
        found = self._found(start, end)
        if options & ops.COUNT_ONLY:
            return len(found), 0, ()
        told = self._fitting(self._look_at(found[::-1] if options & ops.DESCENDING else found, limit), options)
        return len(told), int(len(told) < len(found)), tuple(told)

    def _range_with(self, start: bytes, end: bytes, limit: int, options: int, order: int, *bounds: int) -> Any:
        """No simulation has enough keys to reach BULK_KEYS_MAX."""
        found = [(key, self.keys[key]) for key in self._found(start, end)]
        if options & ops.COUNT_ONLY:
            return len(found), 0, ()
        passed = [one for one in found if bounds[0] <= one[1][2] <= (bounds[1] or 2**63)]
        passed = [one for one in passed if bounds[2] <= one[1][1] <= (bounds[3] or 2**63)]
        passed.sort(
            key=lambda one: (one[0], one[1][3], one[1][1], one[1][2], one[1][0])[order],
            reverse=bool(options & ops.DESCENDING),
        )
        chosen = [key for key, _ in passed[: limit or None]]
        self._count(chosen)
        told = self._fitting(chosen, options)
        if len(told) < len(chosen) and not (self._is_large and limit):
            raise Refusal(replies.REPLY_TOO_LARGE)
        return len(found), int(len(told) < len(passed)), tuple(told)

    # Queues

    def _on_queue(self, *fields: Any, op: int) -> Any:
        now = EXPIRES_BY_ITSELF + self._now_ms
        keys = ModelQueue(fields[0], self.keys, self._overdue, self._write, self._delete, self._draw, now)
        operation: Any = convert((op, *fields), KINDS[op])
        return rules.carry_out(keys, operation)

    def _draw(self, key: bytes, count: int) -> int:
        before = self._revision - 1
        first = max(self._incr(key, 0) + 1, before if before >= 10**15 else 1)
        if first + count > 2**63:
            raise Refusal(replies.NUMBER_OVERFLOW)
        self._write(key, b"%d" % (first + count - 1), 0)
        return first

    # Helpers

    def _count(self, keys: list[bytes]) -> None:
        self._keys_left -= 0 if self._is_large else len(keys)
        if self._keys_left < 0:
            raise Refusal(replies.TOO_MANY_KEYS)

    def _fitting(self, keys: list[bytes], options: int) -> list[Any]:
        """Put the first records into the reply, until one does not fit."""
        told = []
        with suppress(Refusal):
            for key in keys:
                record = self.keys[key]
                told.append((key, self._tell(key, (b"", *record[1:]) if options & ops.KEYS_ONLY else record)))
        return told

    def _held(self, key: bytes, absent: bytes) -> tuple[bytes, int]:
        """Return value and lease of a key."""
        record = self.keys.get(key)
        return (absent, 0) if record is None else (record[0], record[4])

    def _write(self, key: bytes, value: bytes, lease: int) -> None:
        before = self.keys.get(key)
        if lease and lease not in DEADLINES and (before is None or before[4] != lease):
            if lease not in self._leases:
                raise Refusal(replies.LEASE_NOT_FOUND)
            if not self._is_large and sum(record[4] == lease for record in self.keys.values()) >= self._leases[lease]:
                raise Refusal(replies.TOO_MANY_LEASE_KEYS)
        created, version = (self._revision, 1) if before is None else (before[1], before[3])
        if before is not None and before[2] != self._revision:
            version += 1
        self.keys[key] = (value, created, self._revision, version, lease)
        self.wrote = True

    def _found(self, start: bytes, end: bytes) -> list[bytes]:
        return sorted(key for key in self.keys if key in Interval(start, end))

    def _look_at(self, found: list[bytes], limit: int) -> list[bytes]:
        """Return as many keys as were requested, within the command's remaining budget."""
        chosen = found[: min(limit or len(found), self._keys_left)]
        self._keys_left -= len(chosen)
        return chosen

    def _tell(self, key: bytes, record: Record | None) -> Record | None:
        """Put a record into the reply."""
        if record is not None:
            cost = len(key) + len(record[0]) + _COST_OF_A_RECORD
            is_first = self._bytes_left == self._limits.reply_bytes_max
            if cost > self._bytes_left and not (self._is_large and is_first):
                raise Refusal(replies.REPLY_TOO_LARGE)
            self._bytes_left -= cost
        return record


class Definition(NamedTuple):
    """What the model knows of an operation. It does not read the schema, so that it can find mistakes there.

    reveals: its reply always shows what was stored. revealing_options: the options with which it does.
    """

    run: Callable[..., Any]
    writes: bool
    reveals: bool
    revealing_options: int = 0
    has_interval: bool = False
    is_on_queue: bool = False


OPERATIONS = {
    ops.PUT: Definition(Trial._put, writes=True, reveals=False),
    ops.DELETE: Definition(Trial._delete, writes=True, reveals=False),
    ops.CAS: Definition(Trial._cas, writes=True, reveals=True),
    ops.GET: Definition(Trial._get, writes=False, reveals=True),
    ops.INCR: Definition(Trial._incr, writes=True, reveals=True),
    ops.INCR_WITH: Definition(Trial._incr, writes=True, reveals=True),
    ops.APPEND: Definition(Trial._append, writes=True, reveals=False),
    ops.PUT_WITH: Definition(
        Trial._put_with, writes=True, reveals=False, revealing_options=ops.PREVIOUS | ops.IF_ABSENT | ops.IF_PRESENT
    ),
    ops.DELETE_RANGE: Definition(
        Trial._delete_range, writes=True, reveals=False, revealing_options=ops.PREVIOUS, has_interval=True
    ),
    ops.RANGE: Definition(Trial._range, writes=False, reveals=True, has_interval=True),
    ops.RANGE_WITH: Definition(Trial._range_with, writes=False, reveals=True, has_interval=True),
    **{
        op: Definition(partial(Trial._on_queue, op=op), writes=True, reveals=True, is_on_queue=True)
        for op in (ops.ENQUEUE, ops.SCHEDULE, ops.UNSCHEDULE, ops.EXCHANGE, ops.AMEND)
    },
}


def _compare(record: Record | None, target: int, relation: int, operand: Any) -> bool:
    if target == ops.ABSENT:
        return (record is None) == (relation == ops.EQUAL)
    if record is None and target == ops.VALUE:
        return False
    present: Any = 0 if record is None else record[_FIELD[target]]
    if relation == ops.EQUAL:
        return bool(present == operand)
    if relation == ops.NOT_EQUAL:
        return bool(present != operand)
    return bool(present < operand) if relation == ops.LESS else bool(present > operand)
