"""Transactions under a prefix."""

from __future__ import annotations

from typing import Any

import pytest

from paxoskv.client import ops
from paxoskv.client.steps import scoped

pytestmark = pytest.mark.core

SCOPED: list[tuple[ops.Operation[Any], ops.Operation[Any]]] = [
    (ops.put("k", "v"), ops.put("s/k", "v")),
    (ops.put("k", "v", lease=7, previous=True), ops.put("s/k", "v", lease=7, previous=True)),
    (ops.get("k"), ops.get("s/k")),
    (ops.delete("k"), ops.delete("s/k")),
    (ops.incr("k", 2), ops.incr("s/k", 2)),
    (ops.append("k", "v"), ops.append("s/k", "v")),
    (ops.range("k", limit=3), ops.range("s/k", limit=3)),
    (ops.range(""), ops.range("s/")),
    (ops.range(start="k", descending=True), ops.range(start="s/k", end="s0", descending=True)),
    (ops.delete_range(end="k", previous=True), ops.delete_range(start="s/", end="s/k", previous=True)),
    (ops.txn([ops.absent("k")]), ops.txn([ops.absent("s/k")])),
    (ops.txn([ops.value(ops.keys(""), "=", "v")]), ops.txn([ops.value(ops.keys("s/"), "=", "v")])),
    (ops.txn([ops.guard(b"k", 1)]), ops.txn([ops.guard(b"k", 1)])),
    (
        ops.txn((), [ops.txn([ops.present("k")], [ops.get("k")])], [ops.delete("k")]),
        ops.txn((), [ops.txn([ops.present("s/k")], [ops.get("s/k")])], [ops.delete("s/k")]),
    ),
]


@pytest.mark.parametrize(("operation", "expected"), SCOPED, ids=[str(operation) for operation, _ in SCOPED])
def test_a_prefix_goes_before_every_key_and_interval(
    operation: ops.Operation[Any], expected: ops.Operation[Any]
) -> None:
    assert scoped(operation, b"s/") == expected
    assert scoped(operation, b"") == operation
