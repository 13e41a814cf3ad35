"""A dict that is kept fresh by a watch."""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from collections.abc import AsyncGenerator, ItemsView, Iterator, Mapping, ValuesView
from contextlib import suppress
from types import TracebackType
from typing import Self, TypeVar, overload

from paxoskv.client.arguments import to_bytes
from paxoskv.client.calls.base import Text
from paxoskv.client.events import Batch, Event
from paxoskv.client.observing import retried
from paxoskv.client.recipes.line import ended, line_now, to_store
from paxoskv.client.results import Entry
from paxoskv.client.store import Store
from paxoskv.errors import Compacted, Overloaded, Unavailable

_TEMPORARY = (Unavailable, Overloaded, Compacted)

D = TypeVar("D")


class EntriesByKey(Mapping[bytes, Entry]):
    """A mapping of entries that accepts keys as str or bytes."""

    @overload
    def get(self, key: Text, default: None = None, /) -> Entry | None: ...
    @overload
    def get(self, key: Text, default: D, /) -> Entry | D: ...
    def get(self, key: Text, default: D | None = None, /) -> Entry | D | None:
        """Return the entry of a key, `default` if there is none."""
        try:
            return self[key]
        except KeyError:
            return default

    @abstractmethod
    def __getitem__(self, key: Text) -> Entry:
        """Return the entry of a key. Raises: KeyError."""


class Cache(EntriesByKey):
    """An in-memory copy of all keys with a prefix, slightly behind the cluster.

        async with Cache(kv, "cfg/") as cache:
            print(cache[b"cfg/colour"].value)

    The cache always shows a consistent state, that of `revision`, and never goes backward. Reads are local. To see all
    completed writes, call `await cache.refreshed()` first. Iteration uses a snapshot. Copy the cache with
    `dict(cache.items())`, because `dict(cache)` looks up each key separately.

    Entering raises Unavailable during an outage. With begin_empty=True, the cache instead starts empty at revision 0,
    and loads the keys when the outage ends.
    """

    def __init__(self, kv: Store, prefix: Text = b"", *, begin_empty: bool = False) -> None:
        self._kv = to_store(kv)
        self._prefix = to_bytes("prefix", prefix)
        self._may_begin_empty = begin_empty
        self._first_revision: int | None = None
        self._entries: dict[bytes, Entry] = {}
        self._changed: dict[bytes, Entry | None] = {}
        self._revision = 0
        self._moved = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    def __repr__(self) -> str:
        return f"<Cache of {self._prefix!r}: {len(self._entries)} keys, as of revision {self._revision}>"

    async def __aenter__(self) -> Self:
        if self._task is not None:
            raise RuntimeError("a cache can only be entered once: create a new one")
        try:
            await self._load()
        except _TEMPORARY:
            if not self._may_begin_empty:
                raise
        self._task = asyncio.create_task(self._follow(), name="paxoskv cache")
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if self._task is not None:
            await ended(self._task)

    @property
    def revision(self) -> int:
        """The revision that the cache shows."""
        return self._revision

    def __getitem__(self, key: Text) -> Entry:
        name = to_bytes("key", key)
        changed, entries = self._changed, self._shown()  # in this order: see `_apply`
        entry = changed[name] if name in changed else entries.get(name)
        if entry is None:
            raise KeyError(name)
        return entry

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._copy())

    def __len__(self) -> int:
        return len(self._shown())

    def items(self) -> ItemsView[bytes, Entry]:
        """Return all keys with their entries, as of one revision."""
        return self._copy().items()

    def values(self) -> ValuesView[Entry]:
        """Return all entries, as of one revision."""
        return self._copy().values()

    async def refreshed(self) -> Self:
        """Wait until the cache includes every write that completed before this call. Raises: Unavailable."""
        await self._reach((await self._kv.sync()).revision)
        return self

    def changes(self) -> AsyncGenerator[Event, None]:
        """Return an iterator over all changes after this call. Each is yielded once the cache includes it.

        To miss nothing, call this first, then read the cache, then iterate. An event's `previous` is the old entry,
        such as the address of a service that has left.
        Raises: Compacted during iteration, if the reader is too slow.
        """
        self._shown()
        return self._changes(None if self._first_revision is None else self._revision + 1)

    async def _changes(self, first: int | None) -> AsyncGenerator[Event, None]:
        """Yield the changes from revision `first` on. With None, start after the first state that the cache loads."""
        if first is None:
            while self._first_revision is None:
                await self._move_on()
            first = self._first_revision + 1
        async with self._kv.watch(self._prefix, revision=first, previous=True) as events:
            async for event in events:
                await self._reach(event.revision)
                yield event

    async def _reach(self, revision: int) -> None:
        while self._revision < revision:
            await self._move_on()

    async def _move_on(self) -> None:
        """Wait until another revision is shown."""
        self._shown()
        self._moved.clear()
        await self._moved.wait()

    async def _load(self) -> None:
        line = await line_now(self._kv, self._prefix, keys_only=False)
        self._entries = {entry.key: entry for entry in line.entries}
        if self._first_revision is None:
            self._first_revision = line.revision
        self._move(line.revision)

    async def _follow(self) -> None:
        try:
            if self._first_revision is None:
                await retried(self._load)
            while True:
                with suppress(Compacted):
                    async with self._kv.watch(self._prefix, revision=self._revision + 1) as watch:
                        async for batch in watch.batches(progress=True):
                            self._apply(batch)
                await retried(self._load)
        finally:
            self._moved.set()

    def _apply(self, batch: Batch) -> None:
        """Apply a revision atomically for readers in other threads, which look at `_changed` first."""
        self._changed = {event.key: event.entry for event in batch.events}
        for key, entry in self._changed.items():
            if entry is None:
                self._entries.pop(key, None)
            else:
                self._entries[key] = entry
        self._changed = {}
        self._move(batch.revision)

    def _move(self, revision: int) -> None:
        self._revision = revision
        self._moved.set()

    def _copy(self) -> dict[bytes, Entry]:
        """Return a copy of the entries. Call this only in the loop's thread."""
        return dict(self._shown())

    def _shown(self) -> dict[bytes, Entry]:
        """Return the entries. Raises: RuntimeError outside the block; the error that ended the cache, if any (P38)."""
        if self._task is None:
            raise RuntimeError("the cache is not entered: use `async with Cache(...) as cache`")
        if self._task.done():
            if not self._task.cancelled():
                self._task.result()
            raise RuntimeError("the cache is closed")
        self._kv._wire.refuse_fork()
        return self._entries
