"""Single keys, put, read, deleted and compared: the black-box checker judges these as well."""

from __future__ import annotations

from paxoskv.client.results import CasResult
from paxoskv.kv import replies
from paxoskv.verification.simulator.workloads.calls.context import Call, CallContext, record_of, records_of


async def put(context: CallContext) -> None:
    """Put a value."""
    op = context.open(context.judge.invoke(context.process, "put", context.key(), context.large_value()))
    result = await context.client.put(op.key, op.value)
    context.judge.wrote(op, (replies.APPLIED, result.revision, result.slot))


async def delete(context: CallContext) -> None:
    """Delete a key."""
    op = context.open(context.judge.invoke(context.process, "delete", context.key()))
    result = await context.client.delete(op.key)
    context.judge.wrote(op, (replies.APPLIED, result.revision, result.slot, int(result.deleted)))


async def cas(context: CallContext) -> None:
    """Compare and set a key, with a guess at its value."""
    key = context.key()
    expected = context.rng.choice([None, b"1.1", context.judge.last_value(key)])
    op = context.open(context.judge.invoke(context.process, "cas", key, context.mark, expected))
    if expected is None:
        result = await context.client.cas(op.key, op.value, absent=True)
    else:
        result = await context.client.cas(op.key, op.value, expect=expected)
    context.judge.wrote(op, _cas_reply(result))


async def get(context: CallContext) -> None:
    """Read a key."""
    op = context.open(context.judge.invoke(context.process, "get", context.key()))
    result = await context.client.get(op.key, consistency=context.strict)
    context.judge.read(op, result.revision, result.slot, record_of(result.entry))


async def stale(context: CallContext) -> None:
    """Read a key from the local state of the connected node."""
    op = context.open(context.judge.invoke(context.process, "get", context.key(), strict=False))
    result = await context.client.get(op.key, consistency="stale")
    context.judge.read(op, result.revision, result.slot, record_of(result.entry))


async def some(context: CallContext) -> None:
    """Read the first keys of all."""
    limit, strict = context.rng.choice((1, 3, 100)), context.rng.random() < 0.8
    op = context.open(context.judge.invoke(context.process, "range", b"", strict=strict))
    result = await context.client.range(limit=limit, consistency=context.strict if strict else "stale")
    context.judge.ranged(op, result.slot, list(records_of(result.entries)), limit, result.more)


def _cas_reply(result: CasResult) -> replies.Reply:
    if result.succeeded:
        return (replies.APPLIED, result.revision, result.slot)
    return (replies.COMPARE_FAILED, result.revision, result.slot, record_of(result.current))


READS: dict[Call, int] = {get: 55, stale: 8, some: 12}
WRITES: dict[Call, int] = {put: 36, cas: 12, delete: 9}
"""Kinds of calls, and how often each comes among those of a program."""
