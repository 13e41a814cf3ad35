"""Calls that follow changes: watches, and observers, which yield the current state first and leave no gap after it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import suppress
from typing import TypeVar

from paxoskv.client.arguments import Interval, interval, to_key, to_revision
from paxoskv.client.calls.base import Consistency, Text
from paxoskv.client.calls.keys import KeyCalls
from paxoskv.client.calls.ranges import RangeCalls
from paxoskv.client.events import Event
from paxoskv.client.results import Continuation, Entries, Entry
from paxoskv.client.watch import Watch
from paxoskv.errors import BadRequest, Compacted, Overloaded, Unavailable
from paxoskv.internal.untrusted import shown
from paxoskv.net import protocol

T = TypeVar("T")

_RETRY_S = 0.2


class WatchCalls(KeyCalls, RangeCalls):
    """Watching and observing."""

    def watch(
        self,
        prefix: Text | None = None,
        *,
        key: Text | None = None,
        start: Text | None = None,
        end: Text | None = None,
        revision: int | None = None,
        after: Event | None = None,
        previous: bool = False,
        puts: bool = True,
        deletes: bool = True,
    ) -> Watch:
        """Return a watch of the keys that begin with `prefix`, of one `key`, or of the keys `start <= key < end`.

        The prefix "config/app" also matches "config/apple". Use `watch_key` for a single key. This call does no I/O.

        revision: the first revision to report, past or future. By default, changes after the watch starts.
        after: resume after this event from a watch of the same keys, possibly within the same revision.
        previous: include the old entry in each event. puts, deletes: which kinds of events to report.
        """
        if key is not None and not prefix is start is end is None:
            raise BadRequest("a watch takes only one of: a key, a prefix, or start and end")
        if revision is not None and to_revision("revision", revision) == 0:
            raise BadRequest("revisions count from 1")
        if after is not None:
            if revision is not None:
                raise BadRequest("a watch takes revision or after, not both")
            if not isinstance(after, Event):
                raise TypeError(f"after must be an event from a watch, not {shown(after)}")
        where = interval(prefix, start, end, self._prefix)
        if key is not None:
            where = Interval(self.whole_key(key), self.whole_key(key) + b"\0")
        options = bool(previous) * protocol.PREVIOUS | (not puts) * protocol.NO_PUT | (not deletes) * protocol.NO_DELETE
        return Watch(self._state, where, options, revision, self._timeout_s, len(self._prefix), after)

    def watch_key(
        self,
        key: Text,
        *,
        revision: int | None = None,
        after: Event | None = None,
        previous: bool = False,
        puts: bool = True,
        deletes: bool = True,
    ) -> Watch:
        """Return a watch of exactly one key. The other arguments are those of `watch`."""
        return self.watch(key=key, revision=revision, after=after, previous=previous, puts=puts, deletes=deletes)

    def observe(self, key: Text) -> AsyncGenerator[Entry | None, None]:
        """Yield the entry of `key` and then every change to it, with None while it does not exist.

        This continues through failovers and outages. If the reader is so slow that the next change has been compacted,
        it skips to the current entry.
        """
        return self._observe(to_key(key))

    def observe_range(
        self, prefix: Text | None = None, *, start: Text | None = None, end: Text | None = None
    ) -> AsyncGenerator[Entries, None]:
        """Yield a dict of the entries in a range, and a new one after each revision that changes them.

        The arguments are those of `range`. Each dict is a full copy, so use a `Cache` for thousands of keys.
        """
        return self._observe_range(interval(prefix, start, end))

    async def _observe(self, key: bytes) -> AsyncGenerator[Entry | None, None]:
        """Yield a key's entry, and then each new one."""
        found = await self.get(key)
        yield found.entry
        last, revision = found.entry, found.revision
        while True:
            with suppress(Compacted):  # then read again
                async with self.watch(key=key, revision=revision + 1) as events:
                    async for event in events:
                        last = event.entry
                        yield last
            found = await retried(lambda: self.get(key))
            if found.entry != last:
                yield found.entry
            last, revision = found.entry, found.revision

    async def _observe_range(self, where: Interval) -> AsyncGenerator[Entries, None]:
        """Yield a range's entries, and again after every revision that changes them."""
        entries, revision = await _entries(self, where)
        yield Entries(entries)
        while True:
            with suppress(Compacted):
                async with self.watch(start=where.start, end=where.end, revision=revision + 1) as events:
                    async for batch in events.batches():
                        for event in batch.events:
                            if event.entry is None:
                                entries.pop(event.key, None)
                            else:
                                entries[event.key] = event.entry
                        yield Entries(sorted(entries.items()))
            before = entries
            entries, revision = await retried(lambda: _entries(self, where))
            if entries != before:
                yield Entries(entries)


async def _entries(kv: RangeCalls, where: Interval) -> tuple[dict[bytes, Entry], int]:
    entries, revision = await read_all(kv, where)
    return {entry.key: entry for entry in entries}, revision


async def read_all(
    kv: RangeCalls,
    where: Interval,
    keys_only: bool = False,
    *,
    revision: int | None = None,
    consistency: Consistency = "linearizable",
) -> tuple[list[Entry], int]:
    """Return all entries of a range in key order, and the revision at which they were read."""
    entries: list[Entry] = []
    continuation: Continuation | None = None
    while True:
        page = await kv.range(
            start=where.start,
            end=where.end,
            continuation=continuation,
            keys_only=keys_only,
            revision=None if continuation else revision,
            consistency=consistency,
        )
        entries += page.entries
        continuation = page.continuation
        if continuation is None:
            return entries, page.revision


async def retried(ask: Callable[[], Awaitable[T]]) -> T:
    """Retry a read until a node answers, so that an observer continues through outages."""
    while True:
        try:
            return await ask()
        except (Unavailable, Overloaded, Compacted):
            await asyncio.sleep(_RETRY_S)
