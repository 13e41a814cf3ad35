"""Calls on a range of keys, given as a prefix or as two bounds."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from operator import attrgetter

from paxoskv.client import ops
from paxoskv.client.arguments import Interval, Revisions, Text, interval, to_bounds, to_int, to_revision
from paxoskv.client.calls.base import Calls, Consistency, explained, read_mode, to_limit
from paxoskv.client.calls.keys import txn_parser
from paxoskv.client.range_deletions import refuse_slips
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
from paxoskv.client.tracing.decorators import traced
from paxoskv.client.transport import reply_validation
from paxoskv.client.transport.reply_validation import RangeAnswer
from paxoskv.errors import BadRequest, Unavailable
from paxoskv.internal.untrusted_input import shown
from paxoskv.kv import commands, operations
from paxoskv.net import protocol
from paxoskv.net.field_validation import NUMBER_MAX

_ANY: Revisions = (0, 0)


class RangeCalls(Calls):
    """Reading, counting and deleting ranges, and compacting the history."""

    @traced("range")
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
        """Return one page of the keys that begin with `prefix`, or of the keys `start <= key < end`, in key order.

        The prefix "config/app" also matches "config/apple", in every call that takes a prefix. End it with a "/".

        after: start after this key, in the requested direction.
        limit: the maximum number of entries, at least 1. A page has at most 2,000, and fewer if they are large or few
        pass the filters. Check `more`, or use `scan` to read all pages.
        continuation: from the previous page, with the other arguments unchanged. All pages are read at one revision.
        descending: return the last keys first. revision: read the range as it was at this revision.
        created, modified: filters, each the first and the last revision. consistency, min_revision: as in `get`.
        Raises: Compacted, FutureRevision.
        """
        to_limit(limit)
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

    @traced("scan")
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
        """Yield all entries of a range, or the first `limit`, at one revision. Each request reads `page_size` entries.

        Raises: Compacted if that revision is compacted before the last page is read.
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
        """Yield the entries of `scan` in pages, so that the blocking client switches threads only once per page."""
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

    @traced("sorted_range")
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
        """Return the entries of a range sorted by one of their fields, and the number of keys in the range.

        Ties are in ascending key order. limit: return only this many entries, or all with 0.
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

        def best(found: list[Entry]) -> list[Entry]:
            return sorted(found, key=attrgetter(by), reverse=bool(descending))[:wanted]

        while total and not (by == "key" and len(entries) >= wanted):
            page = self._page(await self._ask(protocol.AT_LEAST, where, wanted, options, at, at, modified, created))
            entries += page.entries  # the best matches in the part of the range that the node has scanned
            if len(entries) >= 2 * wanted:  # sorting after every page would take quadratic time
                entries = best(entries)
            if page.continuation is None:
                break
            where = _rest(where, page.continuation, descending and by == "key")
        entries = best(entries)
        chosen = tuple(entry._replace(value=b"") if keys_only else entry for entry in entries[: wanted - 1])
        return SortedResult(chosen, total, len(entries) == wanted, at, slot, ballot)

    @traced("count")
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
        """Return the number of keys in a range. The arguments are those of `range`. Raises: Compacted, FutureRevision.

        If the count takes several requests, the revision and the slot are those of the first. A later answer may come
        from a node that has the revision but lacks slots that changed nothing.
        """
        where = interval(prefix, start, end, self._prefix)
        mode, least = read_mode(consistency)
        at = 0 if revision is None else to_revision("revision", revision)
        first = await self._ask(mode, where, 0, operations.COUNT_ONLY, at, least, modified, created)
        at, count, resume = first.revision, first.matches, first.resume
        while resume is not None:
            where = Interval(resume, where.end)
            answer = await self._ask(protocol.AT_LEAST, where, 0, operations.COUNT_ONLY, at, at, modified, created)
            count, resume = count + answer.matches, answer.resume
        return CountOfKeys(count, at, first.slot, first.ballot)

    @traced("delete_range")
    async def delete_range(
        self,
        prefix: Text | None = None,
        *,
        start: Text | None = None,
        end: Text | None = None,
        limit: int | None = None,
        previous: bool = False,
        everything: bool = False,
        with_locks: bool = False,
    ) -> DeleteRangeResult:
        """Remove the keys of a range, or the first `limit` of them, at one revision.

        The prefix "config/app" also removes "config/apple". Use `delete` for a single key.
        A prefix or a bound is required. A limit of 0 removes nothing. previous: return the old entries.
        everything: allow a range with every key of the store, such as the prefix "" on a client without a scope.
        with_locks: allow a range with the key of a lock, a claim or the like that this client holds, and then loses.
        Raises: BadRequest, with nothing removed, for such a range without its option.
        Raises: TooLarge, with nothing removed, if there are too many keys for one write. Set a limit and repeat.
        """
        operation = ops.delete_range(
            prefix, start=start, end=end, limit=limit, previous=previous, everything=everything, with_locks=with_locks
        )
        if limit == 0:
            txn = ops.txn(then=[operation])
            _, (*_, done) = await self._write_keys(scoped(txn, self._prefix), txn_parser(txn, self._prefix))
            return DeleteRangeResult(0, done.of(operation).more, (), done.revision, done.slot, done.ballot)
        refuse_slips([operation], self._prefix, self._state.held_locks)
        ballot, (_, revision, slot, deleted, more, records, *_) = await self._write_keys(
            scoped(operation, self._prefix)
        )
        gone = reply_validation.entries(records, self._prefix)
        return DeleteRangeResult(deleted, bool(more), gone, revision, slot, ballot)

    @traced("compact")
    async def compact(self, revision: int) -> WriteResult:
        """Discard the history before `revision`. It becomes the oldest revision that can be read.

        Raises: FutureRevision.
        """
        oldest = to_revision("revision", revision)
        ballot, (_, at, slot, *_) = await self._write(reply_validation.write_answer, commands.compact, oldest)
        return WriteResult(at, slot, ballot)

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
            answer: RangeAnswer = await self._read(reply_validation.range_answer, protocol.RANGE, *fields)
        except Unavailable as error:
            raise explained(error, least) from None
        return answer

    def _page(self, answer: RangeAnswer) -> RangeResult:
        ballot, revision, slot, found, _, resume, age_s = answer
        continuation = None if resume is None else Continuation(revision, resume)
        return RangeResult(reply_validation.entries(found, self._prefix), continuation, revision, slot, ballot, age_s)


def _beyond(where: Interval, key: bytes, descending: bool) -> Interval:
    """Return the part of an interval that follows a key in the given direction."""
    if descending:
        return Interval(where.start, min(where.end, key) if where.end else key)
    return Interval(max(where.start, key + b"\0"), where.end)


def _rest(where: Interval, continuation: Continuation, descending: bool) -> Interval:
    """Return the rest of an interval after a continuation. Raises: BadRequest if that belongs to another range."""
    if not isinstance(continuation, Continuation):
        raise TypeError(f"the continuation must come from the previous page, not {shown(continuation)}")
    bound = continuation.bound
    if bound < where.start or (where.end and bound > where.end):
        raise BadRequest("the continuation belongs to another range: pass the one from the previous page")
    return Interval(where.start, bound) if descending else Interval(bound, where.end)
