"""About how long a command takes to apply, beyond a plain put.

A slot is applied in one turn of the event loop, and heartbeats wait for it (P42). Whoever fills a slot looks here, so
that a thousand small commands that each move a megabyte, or visit a hundred keys, do not end up in the same one.
An estimate from the present state; what a command does never depends on it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from paxoskv.kv.commands import GOVERN, KEEP_ALIVE, REVOKE, Fields
from paxoskv.kv.operations import GROWING, KEEP_VALUE, OPERATIONS, PUT_WITH, RANGE_WITH, TXN, Operation, argument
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


def weight_ms(store: Store, fields: Fields) -> float:
    """Return the time that a command takes because of what it finds; 0 for most."""
    weigh = _WEIGHTS.get(fields[0])
    return weigh(store, (fields[0], *fields[4:])) if weigh else 0.0


def _growing(store: Store, operation: Operation) -> float:
    return len(store.packed(operation[1]) or b"") / BYTES_PER_MS


def _put_with(store: Store, operation: Operation) -> float:
    return _growing(store, operation) if operation[4] & KEEP_VALUE else 0.0


def _interval(store: Store, operation: Operation) -> float:
    found, limit = store.count(operation[1], operation[2]), argument(operation, "limit")
    return (min(found, limit) if limit else found) / VISITS_PER_MS


def _range_with(store: Store, operation: Operation) -> float:
    scanned = store.count(operation[1], operation[2]) if any(operation[5:]) else 0
    return _interval(store, operation) + scanned / COMPARES_PER_MS


def _revoke(store: Store, command: Operation) -> float:
    return len(store.leased(command[1])) / VISITS_PER_MS


def _keep_alive(_: Store, command: Operation) -> float:
    return len(command[1]) / RENEWALS_PER_MS


def _transaction(store: Store, transaction: Operation) -> float:
    """The longer branch counts: which one it will be is not known yet."""
    _, compares, then, otherwise = transaction
    compared = 0
    for _, _, start, end, _ in compares:
        if end is not None:
            compared += store.count(start, end)
    return compared / COMPARES_PER_MS + max(_branch(store, then), _branch(store, otherwise))


def _branch(store: Store, branch: Sequence[Any]) -> float:
    """Each operation has a key at least; for some that is not all."""
    weight = len(branch) / VISITS_PER_MS
    for operation in branch:
        if operation[0] in _WEIGHTS:
            weight += _WEIGHTS[operation[0]](store, operation)
    return weight


_WEIGHTS: dict[int, Callable[[Store, Any], float]] = {
    **dict.fromkeys(GROWING, _growing),
    PUT_WITH: _put_with,
    **{op: _interval for op, shape in OPERATIONS.items() if shape.is_on_interval},
    RANGE_WITH: _range_with,
    REVOKE: _revoke,
    KEEP_ALIVE: _keep_alive,
    GOVERN: lambda _, __: GOVERN_MS,
    TXN: _transaction,
}

WEIGHTY = frozenset(_WEIGHTS)
"""The kinds of commands that can take more time than a plain put."""
