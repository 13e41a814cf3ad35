"""Calls that fill a store with a small quota, empty it again, and change the quota."""

from __future__ import annotations

from paxoskv.client.transport.reply_validation import write_answer
from paxoskv.kv import commands, operations as raw, replies
from paxoskv.verification.simulator.workloads.calls.context import Call, CallContext

_FILLERS = [b"q%d" % number for number in range(12)]
_FILLER_BYTES = 600
"""More than a leader with such a quota proposes without a check."""


async def fill(context: CallContext) -> None:
    """Put a large value under a key that is mostly new."""
    judge, value = context.judge, context.mark.ljust(_FILLER_BYTES, b".")
    key = context.rng.choice([key for key in _FILLERS if judge.last_value(key) is None] or _FILLERS)
    op = context.open(judge.attempt("write", key, value, raw.put(key, value)))
    result = await context.client.put(key, value)
    judge.wrote(op, (replies.APPLIED, result.revision, result.slot))
    assert judge.quota is not None, "only a run with a quota fills the store"
    judge.quota.admitted(key, op.floor, result.slot)


async def empty(context: CallContext) -> None:
    """Delete some of the large values."""
    start, end, limit = b"q", b"r", context.rng.choice((1, 2, 5))
    op = context.open(context.judge.attempt("write", b"", b"", raw.delete_range(start, end, limit)))
    result = await context.settle(op, context.client.delete_range(start=start, end=end, limit=limit))
    if result is not None:
        context.judge.wrote(op, (replies.APPLIED, result.revision, result.slot, result.deleted, int(result.more), ()))


async def set_quota(context: CallContext) -> None:
    """Set a quota near that of the nodes, or go back to theirs."""
    limit = "quota_bytes", context.judge.model.limits.quota_bytes * context.rng.choice((0, 3, 6)) // 4
    op = context.open(context.judge.attempt("write", b"", b"", (commands.SET_LIMIT, *limit)))
    _, reply = await context.client._write(write_answer, commands.set_limit, *limit)
    context.judge.wrote(op, reply)


WRITES: dict[Call, int] = {fill: 12, empty: 2, set_quota: 1}
"""Kinds of calls, and how often each comes among these."""
