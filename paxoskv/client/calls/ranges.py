"""Calls on all keys of a range: those with a prefix, or between two bounds."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from operator import attrgetter

from paxoskv.client import answers, ops
from paxoskv.client.answers import RangeAnswer
from paxoskv.client.arguments import Interval, Revisions, interval, to_bounds, to_int, to_limit, to_revision
from paxoskv.client.calls.base import Calls, Consistency, Text, explained, read_mode
from paxoskv.client.results import (
    Continuation,
    CountOfKeys,
    DeleteRangeResult,
    Entry,
    RangeResult,
    SortedResult,
    WriteResult,
)
from paxoskv.client.steps import range_options, scoped
from paxoskv.errors import BadRequest, Unavailable
from paxoskv.kv import commands, operations
from paxoskv.net import protocol
from paxoskv.net.checks import NUMBER_MAX
from paxoskv.untrusted import shown

_ANY: Revisions = (0, 0)


class RangeCalls(Calls):
    """Reading, counting and deleting the keys of a range, and forgetting old revisions."""

    async def range(
        self,
        prefix: Text | None = None,
        *,
        start: Text | None = None,
        end: Text | None = None,
        after: Text | None = None,
        continuation: Continuation | None = None,
        limit: int = 1000,
        descending: bool = False,
        keys_only: bool = False,
        revision: int | None = None,
        created: Revisions = _ANY,
        modified: Revisions = _ANY,
        consistency: Consistency = "linearizable",
        min_revision: int | None = None,
    ) -> RangeResult:
        """Return one page of the keys that begin with `prefix`, or of the keys `start <= key < end`, in their order.

        The prefix "config/app" means "config/apple" as well, here and wherever there is a prefix: end it with a "/".
        after: only what comes after this key, in the order asked for.
        limit: entries at most, at least 1. A page has 2,000 at most, fewer when they are large or few pass the filters:
        `more` says whether there are others, and `scan` goes on by itself.
        continuation: of the page before, all else being equal; the next page is read at the same revision, so that
        all pages together are what the range held then. descending: the last keys first. revision: what the range
        held then. created, modified: filters, the first and the last revision. consistency, min_revision: as in `get`.
        Raises: Compacted, FutureRevision.
        """
        if not 1 <= to_int("limit", limit) <= NUMBER_MAX:
            raise BadRequest(f"the limit is {shown(limit)}: it must be at least 1 and less than 2**63")
        where = interval(prefix, start, end, self._prefix)
        mode, least = read_mode(consistency, min_revision)
        at = 0 if revision is None else to_revision("revision", revision)
        if after is not None:
            where = _beyond(where, self.whole_key(after), descending)
        if continuation is not None:
            where = _rest(where, continuation, descending)
            mode, least, at = protocol.AT_LEAST, continuation.revision, continuation.revision
        options = range_options(descending, keys_only)
        return self._page(await self._ask(mode, where, limit, options, at, least, modified, created))

    async def scan(
        self,
        prefix: Text | None = None,
        *,
        start: Text | None = None,
        end: Text | None = None,
        limit: int | None = None,
        descending: bool = False,
        keys_only: bool = False,
        revision: int | None = None,
        created: Revisions = _ANY,
        modified: Revisions = _ANY,
        consistency: Consistency = "linearizable",
        page_size: int = 1000,
    ) -> AsyncIterator[Entry]:
        """Yield all entries of a range, or the first `limit`, as they were at one revision; `page_size` at a time.

        Raises: Compacted if that revision is forgotten before the last page is read.
        """
        pages = self._pages(
            prefix, start, end, limit, descending, keys_only, revision, created, modified, consistency, page_size
        )
        async for page in pages:
            for entry in page:
                yield entry

    async def _pages(
        self,
        prefix: Text | None = None,
        start: Text | None = None,
        end: Text | None = None,
        limit: int | None = None,
        descending: bool = False,
        keys_only: bool = False,
        revision: int | None = None,
        created: Revisions = _ANY,
        modified: Revisions = _ANY,
        consistency: Consistency = "linearizable",
        page_size: int = 1000,
    ) -> AsyncIterator[Sequence[Entry]]:
        """Yield what `scan` does, in pages: the blocking client changes threads once for each of them."""
        continuation: Continuation | None = None
        left = NUMBER_MAX if limit is None else to_int("limit", limit)
        page_size = to_int("page size", page_size)
        while left > 0:
            page = await self.range(
                prefix,
                start=start,
                end=end,
                continuation=continuation,
                limit=min(left, page_size),
                descending=descending,
                keys_only=keys_only,
                revision=revision,
                created=created,
                modified=modified,
                consistency=consistency,
            )
            yield page.entries
            left -= len(page.entries)
            continuation = page.continuation
            if continuation is None:
                return

    async def sorted_range(
        self,
        prefix: Text | None = None,
        *,
        start: Text | None = None,
        end: Text | None = None,
        by: ops.Order = "key",
        limit: int = 0,
        descending: bool = False,
        keys_only: bool = False,
        revision: int | None = None,
        created: Revisions = _ANY,
        modified: Revisions = _ANY,
        consistency: Consistency = "linearizable",
    ) -> SortedResult:
        """Return the entries of a range sorted by one of their fields, and how many keys the range has.

        Entries that tie are in ascending order of their keys. limit: return only the first ones; 0 for all.
        The other arguments are those of `range`. Raises: Compacted, FutureRevision.
        """
        operation = ops.sorted_range(
            prefix, start=start, end=end, by=by, limit=limit, descending=descending, keys_only=keys_only
        )
        _, first, last, _, options, order, *_ = scoped(operation, self._prefix)
        where, options = Interval(first, last), options | order << protocol.ORDER_SHIFT
        total, at, slot, ballot = await self.count(
            prefix, start=start, end=end, revision=revision, consistency=consistency
        )
        entries: list[Entry] = []
        wanted = min(limit or total, total) + 1  # one more shows whether the limit cuts anything
        while total and not (by == "key" and len(entries) == wanted):
            page = self._page(await self._ask(protocol.AT_LEAST, where, wanted, options, at, at, modified, created))
            entries += page.entries  # the first ones of the part of the range that the node has looked at
            if len(entries) >= wanted or page.continuation is None:
                entries = sorted(entries, key=attrgetter(by), reverse=bool(descending))[:wanted]
            if page.continuation is None:
                break
            where = _rest(where, page.continuation, descending and by == "key")
        chosen = tuple(entry._replace(value=b"") if keys_only else entry for entry in entries[: wanted - 1])
        return SortedResult(chosen, total, len(entries) == wanted, at, slot, ballot)

    async def count(
        self,
        prefix: Text | None = None,
        *,
        start: Text | None = None,
        end: Text | None = None,
        revision: int | None = None,
        created: Revisions = _ANY,
        modified: Revisions = _ANY,
        consistency: Consistency = "linearizable",
    ) -> CountOfKeys:
        """Return how many keys a range has. The arguments are those of `range`. Raises: Compacted, FutureRevision.

        Where several answers are needed, all speak of the revision of the first, and the slot is that of the first:
        a later one may come from a node that knows the revision and is behind in slots that changed nothing.
        """
        where = interval(prefix, start, end, self._prefix)
        mode, least = read_mode(consistency)
        at = 0 if revision is None else to_revision("revision", revision)
        first = await self._ask(mode, where, 0, operations.COUNT_ONLY, at, least, modified, created)
        ballot, at, slot, _, count, resume = first[:6]
        while resume is not None:
            where = Interval(resume, where.end)
            answer = await self._ask(protocol.AT_LEAST, where, 0, operations.COUNT_ONLY, at, at, modified, created)
            matches, resume = answer[4:6]
            count += matches
        return CountOfKeys(count, at, slot, ballot)

    async def delete_range(
        self,
        prefix: Text | None = None,
        *,
        start: Text | None = None,
        end: Text | None = None,
        limit: int = 0,
        previous: bool = False,
    ) -> DeleteRangeResult:
        """Remove the keys of a range, or the first `limit` of them, all at one revision.

        The prefix "config/app" removes "config/apple" as well: for the one key there is `delete`.
        A prefix or bounds have to be named: the prefix "" means every key. previous: return the entries.
        Raises: TooLarge, and nothing is removed, if they are too many for one write: set a limit, and repeat.
        """
        if prefix is None and start is None and end is None:
            raise BadRequest('name what to delete: a prefix, start or end; the prefix "" means every key')
        where = interval(prefix, start, end, self._prefix)
        operation = operations.delete_range(*where, to_limit(limit), bool(previous) * operations.PREVIOUS)
        ballot, reply = await self._write_keys(operation)
        _, revision, slot, deleted, more, records = reply[:6]
        gone = answers.entries(records, self._prefix)
        return DeleteRangeResult(deleted, bool(more), gone, revision, slot, ballot)

    async def compact(self, revision: int) -> WriteResult:
        """Forget what keys held before `revision`, and how they came to what they held then.

        Raises: FutureRevision.
        """
        ballot, reply = await self._write(answers.write_answer, commands.compact, to_revision("revision", revision))
        return WriteResult(reply[1], reply[2], ballot)

    async def _ask(
        self,
        mode: int,
        where: Interval,
        limit: int,
        options: int,
        revision: int,
        least: int,
        modified: Revisions,
        created: Revisions,
    ) -> RangeAnswer:
        bounds = (*to_bounds("modified", modified), *to_bounds("created", created))
        fields = (mode, *where, limit, options, revision, least, *bounds)
        try:
            answer: RangeAnswer = await self._read(answers.range_answer, protocol.RANGE, *fields)
        except Unavailable as error:
            raise explained(error, least) from None
        return answer

    def _page(self, answer: RangeAnswer) -> RangeResult:
        ballot, revision, slot, found, _, resume, age_s = answer
        continuation = None if resume is None else Continuation(revision, resume)
        return RangeResult(answers.entries(found, self._prefix), continuation, revision, slot, ballot, age_s)


def _beyond(where: Interval, key: bytes, descending: bool) -> Interval:
    """Return the part of an interval on the far side of a key."""
    if descending:
        return Interval(where.start, min(where.end, key) if where.end else key)
    return Interval(max(where.start, key + b"\0"), where.end)


def _rest(where: Interval, continuation: Continuation, descending: bool) -> Interval:
    """Return what is left of an interval after the pages before. Raises: BadRequest if it is not of this range."""
    if not isinstance(continuation, Continuation):
        raise TypeError(f"the continuation must come from the previous page, not {shown(continuation)}")
    bound = continuation.bound
    if bound < where.start or (where.end and bound > where.end):
        raise BadRequest("the continuation belongs to another range: pass the one from the previous page")
    return Interval(where.start, bound) if descending else Interval(bound, where.end)
