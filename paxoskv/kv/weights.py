"""About how long a command takes to apply, beyond a plain put.

A slot is applied in one turn of the event loop, and heartbeats wait for it (P42). Whoever fills a slot looks here, so
that a thousand small commands that each move a megabyte, or visit a hundred keys, do not end up in the same one.
An estimate from the present state; what a command does never depends on it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from paxoskv.kv import schema
from paxoskv.kv.commands import GOVERN, KEEP_ALIVE, REVOKE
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
from paxoskv.kv.store import Store

COMPARES_PER_MS = 2_000
VISITS_PER_MS = 300
"""Keys that one command reads, writes or deletes in a millisecond."""
BYTES_PER_MS = 500_000
"""Of a large value that one is moved in a millisecond: copied, counted in the digest, kept for the history."""

RENEWALS_PER_MS = 1_000
"""Leases that one command keeps alive in a millisecond."""
GOVERN_MS = 1.0
"""Of a change of users and roles, where there are thousands, and of who may do what is found anew after it."""


def weight_ms(store: Store, command: schema.Command) -> float:
    """Return the time that a command takes because of what it finds; 0 for most."""
    weigh = _WEIGHTS.get(command.op)
    return weigh(store, command) if weigh else 0.0


def _copying(store: Store, operation: schema.Append | schema.PutWith) -> float:
    return len(store.packed(operation.key) or b"") / BYTES_PER_MS


def _put_with(store: Store, put: schema.PutWith) -> float:
    return _copying(store, put) if put.options & KEEP_VALUE else 0.0


def _interval(store: Store, operation: schema.Range | schema.DeleteRange) -> float:
    found = store.count(operation.start, operation.end)
    return min(found, operation.limit or found) / VISITS_PER_MS


def _range(store: Store, operation: schema.Range) -> float:
    scanned = store.count(operation.start, operation.end) if Query.of(operation).scans_all else 0
    return _interval(store, operation) + scanned / COMPARES_PER_MS


def _revoke(store: Store, command: schema.Revoke) -> float:
    return len(store.leased(command.lease)) / VISITS_PER_MS


def _keep_alive(_: Store, command: schema.KeepAlive) -> float:
    return len(command.leases) / RENEWALS_PER_MS


def _transaction(store: Store, txn: schema.Txn) -> float:
    """The longer branch counts: which one it will be is not known yet."""
    compared = 0
    for _, _, start, end, _ in txn.compares:
        if end is not None:
            compared += store.count(start, end)
    weight = _branch(store, txn.then)
    if txn.otherwise:
        weight = max(weight, _branch(store, txn.otherwise))
    return compared / COMPARES_PER_MS + weight


def _branch(store: Store, branch: Sequence[schema.Step]) -> float:
    """Each operation has a key at least; for some that is not all."""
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
