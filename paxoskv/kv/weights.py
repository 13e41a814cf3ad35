"""Estimates how much longer than a plain put a command takes to apply.

A slot is applied in one turn of the event loop, and heartbeats wait for it (P42). The leader uses these estimates to
keep a thousand small commands that each move a megabyte, or visit a hundred keys, out of the same slot. The estimates
depend on the current state, but the result of a command never depends on them.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from paxoskv.kv import schema
from paxoskv.kv.commands import GOVERN, KEEP_ALIVE, REVOKE
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.operations import (
    APPEND,
    DELETE_RANGE,
    KEEP_VALUE,
    PUT_WITH,
    RANGE,
    RANGE_WITH,
    TXN,
)
from paxoskv.kv.queries import Query
from paxoskv.kv.store import SKIPPED_KEYS_MAX, Store

COMPARES_PER_MS = 2_000
VISITS_PER_MS = 300
"""Keys that one command reads, writes or deletes in a millisecond."""
BYTES_PER_MS = 500_000
"""Bytes of a large value that are copied, digested and added to the history in a millisecond."""

RENEWALS_PER_MS = 1_000
"""Leases that one command keeps alive in a millisecond."""
GOVERN_MS = 1.0
"""The time for a change to thousands of users and roles, including the recomputation of permissions."""

_LIMITS = KvLimits()
"""Those that are used here cannot be configured."""


def weight_ms(store: Store, command: schema.Command) -> float:
    """Return the time that a command takes because of the data that it touches. It is 0 for most."""
    weigh = _WEIGHTS.get(command.op)
    return weigh(store, command) if weigh else 0.0


def skips_too_many(store: Store, command: schema.Command) -> bool:
    """Whether a write should wait, because it might have to skip too many overdue keys."""
    overdue = store.overdue_count()
    return sum(min(overdue, store.stored_count(*bounds)) for bounds in _intervals(command)) > SKIPPED_KEYS_MAX


def is_large(store: Store, command: schema.Command) -> bool:
    """Whether a write might be refused without LARGE_STORE. The margin is for the writes that are not applied yet."""
    intervals = _intervals(command)
    if not intervals:
        return False
    if 2 * sum(store.stored_count(*bounds) for bounds in intervals) > _LIMITS.command_keys_max:
        return True
    is_paged = isinstance(command, schema.Txn) and any(one.op == RANGE_WITH for one in command.then + command.otherwise)
    return is_paged and 2 * store.size_bytes > _LIMITS.reply_bytes_max


def _intervals(command: schema.Command) -> list[tuple[bytes, bytes]]:
    """Return the intervals that a command may visit, in any branch."""
    if not isinstance(command, schema.Txn):
        return [(command.start, command.end)] if isinstance(command, schema.Range | schema.DeleteRange) else []
    found = [(start, end) for _, _, start, end, _ in command.compares if end is not None]
    for step in command.then + command.otherwise:
        if step.op in _WEIGHTS:
            found += _intervals(step)
    return found


def _copying(store: Store, operation: schema.Append | schema.PutWith) -> float:
    return len(store.packed(operation.key) or b"") / BYTES_PER_MS


def _put_with(store: Store, put: schema.PutWith) -> float:
    return _copying(store, put) if put.options & KEEP_VALUE else 0.0


def _interval(store: Store, operation: schema.Range | schema.DeleteRange) -> float:
    found = store.stored_count(operation.start, operation.end)
    skipped = found if store.cutoff else 0
    return min(found, operation.limit or found) / VISITS_PER_MS + skipped / COMPARES_PER_MS


def _range(store: Store, operation: schema.Range) -> float:
    scanned = store.stored_count(operation.start, operation.end) if Query.of(operation).scans_all else 0
    return _interval(store, operation) + scanned / COMPARES_PER_MS


def _revoke(store: Store, command: schema.Revoke) -> float:
    return len(store.leased(command.lease)) / VISITS_PER_MS


def _keep_alive(_: Store, command: schema.KeepAlive) -> float:
    return len(command.leases) / RENEWALS_PER_MS


def _transaction(store: Store, txn: schema.Txn) -> float:
    """Count the longer branch, because it is not yet known which one will run."""
    compared = 0
    for _, _, start, end, _ in txn.compares:
        if end is not None:
            compared += store.stored_count(start, end)
    weight = _branch(store, txn.then)
    if txn.otherwise:
        weight = max(weight, _branch(store, txn.otherwise))
    return compared / COMPARES_PER_MS + weight


def _branch(store: Store, branch: Sequence[schema.Step]) -> float:
    """Count one key for each operation, plus the weight of those that cost more."""
    weight = len(branch) / VISITS_PER_MS
    for operation in branch:
        if operation.op in _WEIGHTS:
            weight += _WEIGHTS[operation.op](store, operation)
    return weight


_WEIGHTS: dict[int, Callable[[Store, Any], float]] = {
    APPEND: _copying,
    PUT_WITH: _put_with,
    DELETE_RANGE: _interval,
    RANGE: _range,
    RANGE_WITH: _range,
    REVOKE: _revoke,
    KEEP_ALIVE: _keep_alive,
    GOVERN: lambda _, __: GOVERN_MS,
    TXN: _transaction,
}

WEIGHTY = frozenset(_WEIGHTS)
"""The kinds of commands that can take more time than a plain put."""
