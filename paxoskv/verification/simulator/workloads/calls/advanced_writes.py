"""Writes beyond put, cas and delete."""

from __future__ import annotations

from random import Random

from paxoskv.client.transport.reply_validation import write_answer
from paxoskv.kv import commands, operations as raw, replies
from paxoskv.kv.replies import Result
from paxoskv.verification.simulator.workloads.calls.context import (
    ACCOUNTS,
    ANY,
    COUNTERS,
    TEXTS,
    Call,
    CallContext,
    as_client_txn,
    as_raw_results,
    put_options,
    record_of,
    records_of,
)

_HUGE = (1 << 63) - 3
_DEPTH_MAX = 3
_FIELDS = (raw.CREATED, raw.MODIFIED, raw.VERSION, raw.LEASE)


async def incr(context: CallContext) -> None:
    """Add to a counter."""
    key, delta = context.rng.choice(COUNTERS), context.rng.choice((1, 1, 5, -2, _HUGE))
    op = context.open(context.judge.attempt("incr", key, b"", raw.incr(key, delta)))
    result = await context.settle(op, context.client.incr(key, delta))
    if result is not None:
        context.judge.wrote(op, (replies.APPLIED, result.revision, result.slot, result.value))


async def append(context: CallContext) -> None:
    """Append to a text."""
    key, text = context.rng.choice(TEXTS), b"<%s>" % context.mark
    op = context.open(context.judge.attempt("append", key, text, raw.append(key, text)))
    result = await context.settle(op, context.client.append(key, text))
    if result is not None:
        context.judge.wrote(op, (replies.APPLIED, result.revision, result.slot, result.size_bytes))


async def transfer(context: CallContext) -> None:
    """Move an amount between two accounts, or only look at all of them."""
    giver, taker = context.rng.sample(ACCOUNTS, 2)
    amount = context.rng.randrange(1, 100)
    moves: list[raw.Operation] = (
        [raw.incr(giver, -amount), raw.incr(taker, amount)] if context.rng.random() < 0.7 else []
    )
    everything = raw.read_range(ACCOUNTS[0], ACCOUNTS[-1] + b"\0")
    results = await _transact(context, raw.txn((), [*moves, everything]))
    if results is not None:
        total = sum(int(record[0]) for _, record in results[1][-1][2])
        if total and not results[1][-1][1]:
            context.judge.complain(f"the accounts add up to {total}: {results}")


async def txn(context: CallContext) -> None:
    """Run a random transaction. If a slot removes few expired keys, often let more than those expire just before."""
    if context.judge.model.limits.expiry_keys_max < len(ANY) and context.rng.random() < 0.3:
        ttl_ms = context.rng.choice((1, 20))
        await _transact(context, raw.txn((), [raw.put_with(key, context.value(), ttl_ms, raw.EXPIRES) for key in ANY]))
    await _transact(context, _any_txn(context))


async def single(context: CallContext) -> None:
    """Put under conditions, or delete a range."""
    if context.rng.random() < 0.6:
        await _put_with(context)
    else:
        await _delete_range(context)


async def compact(context: CallContext) -> None:
    """Compact the history: rarely all of it, and sometimes at a future revision."""
    revision = max(0, context.judge.model.revision - context.rng.choice((-50, 0, 5, 20, 50)))
    op = context.open(context.judge.attempt("write", b"", b"", (commands.COMPACT, revision)))
    result = await context.settle(op, context.client.compact(revision))
    if result is not None:
        context.judge.wrote(op, (replies.APPLIED, result.revision, result.slot))


async def raise_revision(context: CallContext) -> None:
    """Let the revision jump, as an import does. Often the store is already there."""
    revision = max(0, context.judge.model.revision + context.rng.choice((-20, -1, 0, 1, 40)))
    op = context.open(context.judge.attempt("write", b"", b"", (commands.RAISE_REVISION, revision)))
    answer = await context.settle(op, context.client._write(write_answer, commands.raise_revision, revision))
    if answer is not None:
        context.judge.wrote(op, answer[1])


async def _transact(context: CallContext, deed: raw.Operation) -> tuple[int, Result] | None:
    """Carry out a transaction; return succeeded and results, None if it was refused."""
    op = context.open(context.judge.attempt("write", b"", b"", deed))
    compare, then, otherwise = as_client_txn(deed)
    result = await context.settle(op, context.client.txn(compare=compare, then=then, otherwise=otherwise))
    if result is None:
        return None
    results = as_raw_results(deed, result)
    context.judge.wrote(op, (replies.APPLIED, result.revision, result.slot, *results))
    return results


async def _put_with(context: CallContext) -> None:
    key, (ttl_ms, options) = context.rng.choice(ANY), _time(context.mark, _options(context.rng))
    op = context.open(
        context.judge.attempt("write", key, context.mark, raw.put_with(key, context.mark, ttl_ms, options))
    )
    result = await context.settle(op, context.client.put(key, context.mark, **put_options(ttl_ms, options)))
    if result is not None:
        code = replies.APPLIED if result.written else replies.COMPARE_FAILED
        context.judge.wrote(op, (code, result.revision, result.slot, record_of(result.previous)))


async def _delete_range(context: CallContext) -> None:
    (start, end), limit, previous = _interval(context.rng), context.rng.choice((0, 0, 2)), context.rng.random() < 0.5
    op = context.open(context.judge.attempt("write", b"", b"", raw.delete_range(start, end, limit, int(previous))))
    deletion = context.client.delete_range(start=start, end=end, limit=limit or None, previous=previous)
    result = await context.settle(op, deletion)
    if result is not None:
        told = result.deleted, int(result.more), records_of(result.previous)
        context.judge.wrote(op, (replies.APPLIED, result.revision, result.slot, *told))


# Random transactions


def _any_txn(context: CallContext, depth: int = 1) -> raw.Operation:
    then, otherwise = ([_any_operation(context, depth) for _ in range(context.rng.randrange(5))] for _ in range(2))
    return raw.txn([_any_compare(context) for _ in range(context.rng.choice((0, 1, 1, 2)))], then, otherwise)


def _any_operation(context: CallContext, depth: int) -> raw.Operation:
    rng, key = context.rng, context.rng.choice(ANY)
    if depth < _DEPTH_MAX and rng.random() < 0.1:
        return _any_txn(context, depth + 1)
    match rng.randrange(9):
        case 0 | 1:
            return raw.put(key, context.value(), rng.choice((0, 0, *list(context.judge.leases)[-3:])))
        case 2:
            text = context.value()
            return raw.put_with(key, text, *_time(text, _options(rng)))
        case 3:
            return raw.delete(key)
        case 4:
            return raw.delete_range(*_interval(rng), rng.choice((0, 1)), rng.randrange(2))
        case 5:
            return raw.append(key, context.value())
        case 6:
            return raw.get(key)
        case 7:
            plain, order = raw.read_range(*_interval(rng), rng.choice((0, 2)), rng.randrange(8)), sum(context.mark) % 8
            is_sorted = order <= raw.BY_VALUE and not plain[4] & raw.COUNT_ONLY
            return (raw.RANGE_WITH, *plain[1:], order, 0, 0, 0, 0) if is_sorted else plain
        case _:
            return raw.incr(rng.choice((key, b"x0", b"x0")), rng.choice((1, -3, _HUGE)), sum(context.mark) % 2 * 200)


def _any_compare(context: CallContext) -> raw.Compare:
    rng = context.rng
    key, target = rng.choice(ANY), rng.randrange(6)
    end = rng.choice((None, None, key + b"\0", b"y"))
    if target == raw.ABSENT:
        return raw.compare(target, rng.randrange(2), key, None, end)
    record = context.judge.model.record_at(key, context.judge.applied_slot)
    if target == raw.VALUE:
        return raw.compare(target, rng.randrange(4), key, record[0] if record else b"?", end)
    present = record[1:][_FIELDS.index(target)] if record else 0
    return raw.compare(target, rng.randrange(4), key, max(0, present + rng.choice((0, 0, -1))), end)


def _interval(rng: Random) -> tuple[bytes, bytes]:
    start = rng.choice(ANY)
    return start, rng.choice((start + b"\0", ANY[2], ANY[-1], b"y"))


def _options(rng: Random) -> int:
    condition = rng.choice((0, raw.IF_ABSENT, raw.IF_PRESENT))
    return condition | rng.choice((0, raw.PREVIOUS)) | rng.choice((0, raw.KEEP_LEASE)) or raw.PREVIOUS


def _time(text: bytes, options: int) -> tuple[int, int]:
    """Return a time to live for some texts, with its options. It draws nothing, so that seeds keep their runs."""
    is_short = not options & raw.KEEP_LEASE and not sum(text) % 3
    return (50 + 7 * text[-1], options | raw.EXPIRES) if is_short else (0, options)


WRITES: dict[Call, int] = {incr: 8, append: 6, transfer: 6, txn: 8, single: 5, compact: 2, raise_revision: 1}
"""Kinds of calls, and how often each comes among those of a program."""
