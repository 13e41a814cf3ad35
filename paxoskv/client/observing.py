"""Yields the current state of keys and then every change, with no gap between the two."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, TypeVar

from paxoskv.client.arguments import Interval
from paxoskv.client.results import Continuation, Entries, Entry
from paxoskv.errors import Compacted, Overloaded, Unavailable

if TYPE_CHECKING:
    from paxoskv.client.store import Store


T = TypeVar("T")

_RETRY_S = 0.2


async def of_key(kv: Store, key: bytes) -> AsyncGenerator[Entry | None, None]:
    """Yield a key's entry, and then each new one. See `Store.observe`."""
    found = await kv.get(key)
    yield found.entry
    shown, revision = found.entry, found.revision
    while True:
        with suppress(Compacted):  # then read again
            async with kv.watch(key=key, revision=revision + 1) as events:
                async for event in events:
                    shown = event.entry
                    yield shown
        found = await retried(lambda: kv.get(key))
        if found.entry != shown:
            yield found.entry
        shown, revision = found.entry, found.revision


async def of_range(kv: Store, where: Interval) -> AsyncGenerator[Entries, None]:
    """Yield a range's entries, and again after every revision that changes them. See `Store.observe_range`."""
    entries, revision = await _read(kv, where)
    yield Entries(entries)
    while True:
        with suppress(Compacted):
            async with kv.watch(start=where.start, end=where.end, revision=revision + 1) as events:
                async for batch in events.batches():
                    for event in batch.events:
                        if event.entry is None:
                            entries.pop(event.key, None)
                        else:
                            entries[event.key] = event.entry
                    yield Entries(sorted(entries.items()))
        before = entries
        entries, revision = await retried(lambda: _read(kv, where))
        if entries != before:
            yield Entries(entries)


async def _read(kv: Store, where: Interval) -> tuple[dict[bytes, Entry], int]:
    entries, revision = await read_all(kv, where)
    return {entry.key: entry for entry in entries}, revision


async def read_all(kv: Store, where: Interval, keys_only: bool = False) -> tuple[list[Entry], int]:
    """Return all entries of a range in key order, and the revision at which they were read."""
    entries: list[Entry] = []
    continuation: Continuation | None = None
    while True:
        page = await kv.range(start=where.start, end=where.end, continuation=continuation, keys_only=keys_only)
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
