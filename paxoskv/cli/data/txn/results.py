"""Formats the results of a transaction's operations."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from paxoskv.aio import Entry, SortedResult, TxnResult
from paxoskv.cli.common.output import entry_document, format_key, format_value, optional_document
from paxoskv.cli.data.txn.operation_fields import OPERATIONS, Plan, TxnStep
from paxoskv.client.outcomes import Deleted, Page, Written


def documents(plan: Plan, outcome: TxnResult) -> list[dict[str, Any]]:
    """Return a document for each operation of the branch that was carried out."""
    steps = plan.branch(outcome.succeeded)
    return [_document(step, result) for step, result in zip(steps, outcome.results, strict=True)]


def lines(plan: Plan, outcome: TxnResult) -> Iterator[bytes]:
    """Yield the results as lines of text."""
    for step, result in zip(plan.branch(outcome.succeeded), outcome.results, strict=True):
        yield from _lines(step, result)


def found_by_prefix(plan: Plan, outcome: TxnResult) -> Iterator[tuple[bytes, int]]:
    """Yield the prefix of each operation on a range that was carried out, and how many keys it has found."""
    for step, result in zip(plan.branch(outcome.succeeded), outcome.results, strict=True):
        match result:
            case TxnResult() if step.plan is not None:
                yield from found_by_prefix(step.plan, result)
            case Deleted():
                yield step.prefix, result.deleted or result.more
            case Page():
                yield step.prefix, result.keys
            case SortedResult():
                yield step.prefix, result.total


def _document(step: TxnStep, result: Any) -> dict[str, Any]:
    op = {"op": step.op}
    match result:
        case TxnResult():
            assert step.plan is not None, f"{step.op} has no outcome"
            return {**op, "succeeded": result.succeeded, "results": documents(step.plan, result)}
        case Written():
            return {**op, "written": result.written, "previous": optional_document(result.previous)}
        case Deleted():
            previous = [entry_document(entry) for entry in result.previous]
            return {**op, "deleted": result.deleted, "more": result.more, "previous": previous}
        case Page():
            entries = [entry_document(entry) for entry in result.entries]
            return {**op, "count": result.keys, "more": result.more, "entries": entries}
        case SortedResult():
            entries = [entry_document(entry) for entry in result.entries]
            return {**op, "count": len(entries), "total": result.total, "more": result.more, "entries": entries}
        case bool():
            return {**op, "deleted": int(result)}
        case int():
            return {**op, OPERATIONS[step.op].result: result}
        case _:
            return {**op, "entry": optional_document(result)}


def _lines(step: TxnStep, result: Any) -> Iterator[bytes]:
    op = step.op.encode()
    match result:
        case TxnResult():
            assert step.plan is not None, f"{step.op} has no outcome"
            yield op + (b": succeeded" if result.succeeded else b": failed")
            for line in lines(step.plan, result):
                yield b"  " + line
        case Written():
            yield op + (b": ok" if result.written else b": not written")
            yield from _entries([result.previous])
        case Deleted():
            yield b"%b: %d%b" % (op, result.deleted, _rest(result.more))
            yield from _entries(result.previous)
        case Page():
            yield b"%b: %d%b" % (op, result.keys, _rest(result.more))
            yield from _entries(result.entries)
        case int():
            yield b"%b: %d" % (op, result)
        case SortedResult():
            yield b"%b: %d of %d" % (op, len(result.entries), result.total)
            yield from _entries(result.entries)
        case None:
            yield op + b": does not exist"
        case Entry():
            yield op + b": " + format_value(result.value)


def _entries(entries: Any) -> Iterator[bytes]:
    for entry in entries:
        if entry is not None:
            yield b"  " + format_key(entry.key) + b"\t" + format_value(entry.value)


def _rest(more: bool) -> bytes:
    return b", and there are more" if more else b""
