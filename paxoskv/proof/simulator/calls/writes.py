"""Writes beyond put, cas and delete."""

from __future__ import annotations

from random import Random

from paxoskv.client.transport.answers import write_answer
from paxoskv.kv import commands, operations as raw, replies
from paxoskv.kv.replies import Result
from paxoskv.proof.simulator.calls.desk import (
    ACCOUNTS,
    ANY,
    COUNTERS,
    TEXTS,
    Call,
    Desk,
    as_client_txn,
    as_raw_results,
    put_options,
    record_of,
    records_of,
)

_HUGE = (1 << 63) - 3
_DEPTH_MAX = 3
_FIELDS = (raw.CREATED, raw.MODIFIED, raw.VERSION, raw.LEASE)


async def incr(desk: Desk) -> None:
    """Add to a counter."""
    key, delta = desk.rng.choice(COUNTERS), desk.rng.choice((1, 1, 5, -2, _HUGE))
    op = desk.open(desk.judge.attempt("incr", key, b"", raw.incr(key, delta)))
    result = await desk.settle(op, desk.client.incr(key, delta))
    if result is not None:
        desk.judge.wrote(op, (replies.APPLIED, result.revision, result.slot, result.value))


async def append(desk: Desk) -> None:
    """Append to a text."""
    key, text = desk.rng.choice(TEXTS), b"<%s>" % desk.mark
    op = desk.open(desk.judge.attempt("append", key, text, raw.append(key, text)))
    result = await desk.settle(op, desk.client.append(key, text))
    if result is not None:
        desk.judge.wrote(op, (replies.APPLIED, result.revision, result.slot, result.size_bytes))


async def transfer(desk: Desk) -> None:
    """Move an amount between two accounts, or only look at all of them."""
    giver, taker = desk.rng.sample(ACCOUNTS, 2)
    amount = desk.rng.randrange(1, 100)
    moves: list[raw.Operation] = [raw.incr(giver, -amount), raw.incr(taker, amount)] if desk.rng.random() < 0.7 else []
    everything = raw.read_range(ACCOUNTS[0], ACCOUNTS[-1] + b"\0")
    results = await _transact(desk, raw.txn((), [*moves, everything]))
    if results is not None:
        total = sum(int(record[0]) for _, record in results[1][-1][2])
        if total and not results[1][-1][1]:
            desk.judge.complain(f"the accounts add up to {total}: {results}")


async def txn(desk: Desk) -> None:
    """Run a random transaction. If a slot removes few expired keys, often let more than those expire just before."""
    if desk.judge.model.limits.expiry_keys_max < len(ANY) and desk.rng.random() < 0.3:
        ttl_ms = desk.rng.choice((1, 20))
        await _transact(desk, raw.txn((), [raw.put_with(key, desk.value(), ttl_ms, raw.EXPIRES) for key in ANY]))
    await _transact(desk, _any_txn(desk))


async def single(desk: Desk) -> None:
    """Put under conditions, or delete a range."""
    if desk.rng.random() < 0.6:
        await _put_with(desk)
    else:
        await _delete_range(desk)


async def compact(desk: Desk) -> None:
    """Compact the history: rarely all of it, and sometimes at a future revision."""
    revision = max(0, desk.judge.model.revision - desk.rng.choice((-50, 0, 5, 20, 50)))
    op = desk.open(desk.judge.attempt("write", b"", b"", (commands.COMPACT, revision)))
    result = await desk.settle(op, desk.client.compact(revision))
    if result is not None:
        desk.judge.wrote(op, (replies.APPLIED, result.revision, result.slot))


async def raise_revision(desk: Desk) -> None:
    """Let the revision jump, as an import does. Often the store is already there."""
    revision = max(0, desk.judge.model.revision + desk.rng.choice((-20, -1, 0, 1, 40)))
    op = desk.open(desk.judge.attempt("write", b"", b"", (commands.RAISE_REVISION, revision)))
    answer = await desk.settle(op, desk.client._write(write_answer, commands.raise_revision, revision))
    if answer is not None:
        desk.judge.wrote(op, answer[1])


async def _transact(desk: Desk, deed: raw.Operation) -> tuple[int, Result] | None:
    """Carry out a transaction; return succeeded and results, None if it was refused."""
    op = desk.open(desk.judge.attempt("write", b"", b"", deed))
    compare, then, otherwise = as_client_txn(deed)
    result = await desk.settle(op, desk.client.txn(compare=compare, then=then, otherwise=otherwise))
    if result is None:
        return None
    results = as_raw_results(deed, result)
    desk.judge.wrote(op, (replies.APPLIED, result.revision, result.slot, *results))
    return results


async def _put_with(desk: Desk) -> None:
    key, (ttl_ms, options) = desk.rng.choice(ANY), _time(desk.mark, _options(desk.rng))
    op = desk.open(desk.judge.attempt("write", key, desk.mark, raw.put_with(key, desk.mark, ttl_ms, options)))
    result = await desk.settle(op, desk.client.put(key, desk.mark, **put_options(ttl_ms, options)))
    if result is not None:
        code = replies.APPLIED if result.written else replies.COMPARE_FAILED
        desk.judge.wrote(op, (code, result.revision, result.slot, record_of(result.previous)))


async def _delete_range(desk: Desk) -> None:
    (start, end), limit, previous = _interval(desk.rng), desk.rng.choice((0, 0, 2)), desk.rng.random() < 0.5
    op = desk.open(desk.judge.attempt("write", b"", b"", raw.delete_range(start, end, limit, int(previous))))
    deletion = desk.client.delete_range(start=start, end=end, limit=limit, previous=previous)
    result = await desk.settle(op, deletion)
    if result is not None:
        told = result.deleted, int(result.more), records_of(result.previous)
        desk.judge.wrote(op, (replies.APPLIED, result.revision, result.slot, *told))


# Random transactions


def _any_txn(desk: Desk, depth: int = 1) -> raw.Operation:
    then, otherwise = ([_any_operation(desk, depth) for _ in range(desk.rng.randrange(5))] for _ in range(2))
    return raw.txn([_any_compare(desk) for _ in range(desk.rng.choice((0, 1, 1, 2)))], then, otherwise)


def _any_operation(desk: Desk, depth: int) -> raw.Operation:
    rng, key = desk.rng, desk.rng.choice(ANY)
    if depth < _DEPTH_MAX and rng.random() < 0.1:
        return _any_txn(desk, depth + 1)
    match rng.randrange(9):
        case 0 | 1:
            return raw.put(key, desk.value(), rng.choice((0, 0, *list(desk.judge.leases)[-3:])))
        case 2:
            text = desk.value()
            return raw.put_with(key, text, *_time(text, _options(rng)))
        case 3:
            return raw.delete(key)
        case 4:
            return raw.delete_range(*_interval(rng), rng.choice((0, 1)), rng.randrange(2))
        case 5:
            return raw.append(key, desk.value())
        case 6:
            return raw.get(key)
        case 7:
            plain, order = raw.read_range(*_interval(rng), rng.choice((0, 2)), rng.randrange(8)), sum(desk.mark) % 8
            is_sorted = order <= raw.BY_VALUE and not plain[4] & raw.COUNT_ONLY
            return (raw.RANGE_WITH, *plain[1:], order, 0, 0, 0, 0) if is_sorted else plain
        case _:
            return raw.incr(rng.choice((key, b"x0", b"x0")), rng.choice((1, -3, _HUGE)), sum(desk.mark) % 2 * 200)


def _any_compare(desk: Desk) -> raw.Compare:
    rng = desk.rng
    key, target = rng.choice(ANY), rng.randrange(6)
    end = rng.choice((None, None, key + b"\0", b"y"))
    if target == raw.ABSENT:
        return raw.compare(target, rng.randrange(2), key, None, end)
    record = desk.judge.model.record_at(key, desk.judge.applied_slot)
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
