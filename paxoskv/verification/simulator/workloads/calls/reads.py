"""Reads of the past, of ranges with all options, and with a minimum revision."""

from __future__ import annotations

from paxoskv.client.ops import ORDERS
from paxoskv.client.results import Continuation, RangeResult
from paxoskv.errors import Compacted, FutureRevision
from paxoskv.verification.simulator.checks.client_replies import PendingOperation
from paxoskv.verification.simulator.reference.model_history import EVERYTHING, Interval, Question, Record
from paxoskv.verification.simulator.workloads.calls.context import (
    ANY,
    COUNTERS,
    KEYS,
    TEXTS,
    Call,
    CallContext,
    record_of,
    records_of,
)

_PAGES_MAX = 20
_ALL = [*KEYS, *COUNTERS, *TEXTS, *ANY]


async def past(context: CallContext) -> None:
    """Read what a key held."""
    revision = _some_revision(context)
    op = context.open(context.judge.ask("past", context.rng.choice(_ALL)))
    try:
        result = await context.client.get(op.key, revision=revision, consistency=context.strict)
    except Compacted as error:
        context.judge.cannot_read(op, revision, error.revision)
    except FutureRevision:
        context.judge.cannot_read(op, revision, None)
    else:
        context.judge.read_past(op, revision, result.slot, record_of(result.entry))


async def pages(context: CallContext) -> None:
    """Read a range, page by page, all of them at the revision of the first one."""
    question, continuation = _any_question(context), None
    entries: list[tuple[bytes, Record]] = []
    slot = last_slot = revision = 0
    op = context.open(context.judge.ask("range"))
    for _ in range(context.rng.choice((1, 2, _PAGES_MAX))):
        page = await _page(context, op, question, continuation)
        if page is None:
            return
        entries += records_of(page.entries)
        continuation, revision, slot = page.continuation, page.revision, slot or page.slot
        last_slot = page.slot
        if continuation is None:
            break
    whole = question._replace(limit=question.limit * _PAGES_MAX)
    bound = None if continuation is None else continuation.bound
    context.judge.paged(op, whole, revision, slot, entries, continuation is not None, last_slot, bound)


async def sorted_range(context: CallContext) -> None:
    """Read the first entries of a range in any order, and its total."""
    question = _any_question(context)._replace(by=context.rng.choice(ORDERS), revision=None)
    op, how = context.open(context.judge.ask("range")), question._asdict()
    start, end = how.pop("interval")
    try:
        result = await context.client.sorted_range(start=start, end=end, consistency=context.strict, **how)
    except Compacted as error:
        context.judge.cannot_read(op, error.revision - 1, error.revision)
        return
    context.judge.paged(op, question, result.revision, result.slot, list(records_of(result.entries)), result.more)
    if result.total != len(context.judge.model.past.range_in(result.revision, question.interval)):
        context.judge.complain(f"{question} at revision {result.revision} has no total of {result.total}")


async def count(context: CallContext) -> None:
    """Count the keys of a range."""
    question = Question(_any_interval(context), modified=_any_bounds(context))
    op = context.open(context.judge.ask("range"))
    start, end = question.interval
    try:
        result = await context.client.count(
            start=start, end=end, modified=question.modified, consistency=context.strict
        )
    except Compacted as error:
        context.judge.cannot_read(op, error.revision - 1, error.revision)
    else:
        context.judge.counted(op, question, result.revision, result.slot, result.keys)


async def many(context: CallContext) -> None:
    """Read several keys at one revision."""
    keys = context.rng.sample(_ALL, 3)
    op = context.open(context.judge.ask("range"))
    try:
        result = await context.client.get_many(keys, consistency=context.strict)
    except Compacted as error:
        context.judge.cannot_read(op, error.revision - 1, error.revision)
    else:
        context.judge.read_many(op, result.revision, result.slot, keys, result.entries)


async def recent(context: CallContext) -> None:
    """Read from any node, at a revision that includes all completed operations."""
    judge = context.judge
    least = judge.model.revision_at(judge.floor)
    op = context.open(judge.ask("get", context.rng.choice(_ALL), strict=False))
    result = await context.client.get(op.key, min_revision=least)
    judge.read(op, result.revision, result.slot, record_of(result.entry))
    if result.revision < least:
        judge.complain(f"a read of at least revision {least} was answered at {result.revision}")


async def _page(
    context: CallContext, op: PendingOperation, question: Question, continuation: Continuation | None
) -> RangeResult | None:
    """Read a page. If its revision cannot be read, report that to the judge and return None."""
    start, end = question.interval
    try:
        return await context.client.range(
            start=start,
            end=end,
            continuation=continuation,
            limit=question.limit,
            descending=question.descending,
            keys_only=question.keys_only,
            revision=question.revision,
            created=question.created,
            modified=question.modified,
            consistency=context.strict,
        )
    except Compacted as error:
        asked = continuation.revision if continuation is not None else question.revision
        context.judge.cannot_read(op, asked, error.revision)
    except FutureRevision:
        context.judge.cannot_read(op, question.revision, None)
    return None


def _any_question(context: CallContext) -> Question:
    rng = context.rng
    return Question(
        interval=_any_interval(context),
        revision=_some_revision(context) if rng.random() < 0.5 else None,
        limit=rng.choice((1, 2, 50)),
        descending=rng.random() < 0.5,
        keys_only=rng.random() < 0.3,
        created=_any_bounds(context),
        modified=_any_bounds(context),
    )


def _any_interval(context: CallContext) -> Interval:
    return context.rng.choice((EVERYTHING, Interval(b"x", b"y"), Interval(b"c", b"t2"), Interval(context.key(), b"")))


def _any_bounds(context: CallContext) -> tuple[int, int]:
    revision = _some_revision(context)
    return context.rng.choice(((0, 0), (0, 0), (revision, 0), (0, revision)))


def _some_revision(context: CallContext) -> int:
    """Return a revision, usually a recent one, sometimes a future one."""
    newest = context.judge.model.revision
    return max(1, newest - context.rng.choice((-3, 0, 0, 1, 3, 10, 30, newest)))


READS: dict[Call, int] = {past: 8, pages: 6, sorted_range: 2, count: 3, many: 3, recent: 4}
"""Kinds of calls, and how often each comes among those of a program."""
