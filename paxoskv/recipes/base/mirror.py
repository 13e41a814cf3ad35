"""A local copy of the keys with a prefix, kept current by a watch. `Cache` and `Settings` are built on it."""

from __future__ import annotations

import asyncio
from copy import copy
from dataclasses import dataclass
from random import Random

from paxoskv.client import internals_for_recipes
from paxoskv.client.arguments import interval
from paxoskv.client.calls.watches import read_all, retried
from paxoskv.client.results import Entry
from paxoskv.client.store import Store
from paxoskv.client.transport.request import LONGEST_S, backoff_s
from paxoskv.client.transport.watch_events import Batch
from paxoskv.client.unchecked_reads import note_read, reads_for_itself
from paxoskv.client.watch import Watch, confirmation
from paxoskv.errors import AnotherCluster, ClientClosed, Compacted, Overloaded, PaxoskvError
from paxoskv.recipes.base.retry import READ_ERRORS, REFUSALS, cancel_all

WATCH_REFUSALS = (*REFUSALS, Overloaded)
"""Errors that end a watch, although a later one may be accepted."""

_PAUSE_S_MAX = 2.0
"""The backoff of requests is stretched to this, because each try may cost a node the check of a password."""


@dataclass
class Unchanged:
    """One state of a mirror's entries. until: the last revision that is known to have it."""

    until: int


class Mirror:
    """The entries at `revision`, which never goes backward while it is open.

    what: the owner's name in messages. first_revision: that of the first state loaded, None until then.
    unchanged: the present state, or the first one until that is loaded.
    """

    _follows_new_cluster = False
    """For subclasses: whether to keep trying after AnotherCluster. If the nodes have only started from old copies
    of their directories, it then follows them, and `revision` goes backward."""

    def __init__(self, kv: Store, prefix: bytes, what: str) -> None:
        self._kv = kv
        self._prefix = prefix
        self._what = what
        self._reset()

    def _reset(self) -> None:
        """Forget everything. The next opening may have another event loop, and even another cluster."""
        self.revision = 0
        self.first_revision: int | None = None
        self.unchanged = Unchanged(0)
        self._entries: dict[bytes, Entry] = {}
        self._changed: dict[bytes, Entry | None] = {}
        self._moved = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self._refusal: PaxoskvError | None = None

    @reads_for_itself
    async def open(self, may_begin_empty: bool) -> None:
        """Load the keys, and follow them from then on. Raises: Unavailable, unless it may begin empty."""
        if self.is_open:
            raise RuntimeError(f"a {self._what} can only be entered once at a time: close it first")
        self._reset()
        try:
            await self._load()
        except READ_ERRORS as outage:
            if not await self._begin_in_outage(outage, may_begin_empty):
                raise
        self._task = asyncio.create_task(self._follow(), name=f"paxoskv {self._what}")
        self._task.add_done_callback(self._on_ended)

    async def _begin_in_outage(self, outage: PaxoskvError, may_begin_empty: bool) -> bool:
        """For subclasses: return whether to begin although the keys could not be loaded."""
        return may_begin_empty

    async def close(self) -> None:
        """Stop following."""
        # An ended task may belong to the loop that the client had before it was closed.
        if self._task is not None and not self._task.done():
            await cancel_all(self._task)

    @property
    def is_open(self) -> bool:
        """Whether it follows the keys, or waits for a refusal to pass."""
        return self._task is not None and not self._task.done()

    def get(self, key: bytes) -> Entry | None:
        """Return the entry of a key. Any thread may call this."""
        changed, entries = self._changed, self.entries()  # in this order: see `_apply`
        return changed[key] if key in changed else entries.get(key)

    def entries(self) -> dict[bytes, Entry]:
        """Return the entries themselves, which only the loop's thread may iterate over. Raises: as `check`."""
        self.check()
        return self._entries

    def check(self) -> None:
        """Raises: as `check_open`; the refusal that keeps it from following the keys, if any."""
        self.check_open()
        if (refusal := self._refusal) is not None:
            raise copy(refusal)  # Each raise would lengthen the traceback of the original.

    def check_open(self) -> None:
        """Raises: RuntimeError unless it is open; the error that ended it, if any (P38)."""
        if self._task is None:
            raise RuntimeError(f"the {self._what} is not entered: use it in a `with` or `async with` block")
        if self._task.done():
            if not self._task.cancelled():
                self._task.result()
            if reason := internals_for_recipes.why_closed(self._kv):
                raise ClientClosed(f"the {self._what} is closed, because {reason}")
            raise RuntimeError(f"the {self._what} is closed")
        internals_for_recipes.refuse_fork(self._kv)

    async def refresh(self) -> None:
        """Wait until it includes every write that completed before this call. Raises: Unavailable."""
        note_read(internals_for_recipes.identity(self._kv))  # The caller is about to take the copy for the present.
        await self.reach((await self._kv.sync()).revision)
        while self.first_revision is None:  # a new cluster is at revision 0
            await self.move_on()

    async def reach(self, revision: int) -> None:
        """Wait until it includes a revision."""
        while self.revision < revision:
            await self.move_on()

    async def move_on(self) -> None:
        """Wait until another revision is shown. Raises: as `check`."""
        self.check()
        await self.wait_for_news()

    async def wait_for_news(self) -> None:
        """Wait until it shows another revision, is refused, or ends."""
        self._moved.clear()
        await self._moved.wait()

    async def _follow(self) -> None:
        follow = self._load_and_watch if self.first_revision is None else self._watch
        tries = 0
        while True:
            try:
                await follow()
            except Compacted:
                follow = self._load_and_watch
            except WATCH_REFUSALS as refusal:
                if isinstance(refusal, AnotherCluster) and not self._follows_new_cluster:
                    raise
                tries = 1 if self._refusal is None else tries + 1
                self._on_refused(refusal)
                await asyncio.sleep(backoff_s(tries, Random()) / LONGEST_S * _PAUSE_S_MAX)
                follow = self._watch_and_load

    async def _watch(self) -> None:
        async with self._kv.watch(self._prefix, revision=self.revision + 1) as watch:
            await self._apply_all(watch)

    async def _load_and_watch(self) -> None:
        await retried(self._load)
        await self._watch()

    async def _watch_and_load(self) -> None:
        """Load the keys only once a node has accepted the watch, so that a refused try is cheap.

        Resuming at `revision` would not do, because without a watch nobody notices that the cluster is founded again.
        """
        now = await retried(self._kv.sync)
        async with self._kv.watch(self._prefix, revision=now.revision + 1) as watch:
            await confirmation(watch)
            await retried(self._load)
            await self._apply_all(watch)

    async def _load(self) -> None:
        entries, revision = await read_all(self._kv, interval(self._prefix, None, None))
        if revision < self.revision and not self._follows_new_cluster:
            raise AnotherCluster(
                f"the store is at revision {revision}, but the {self._what} had reached {self.revision}, so its nodes"
                " were wiped, or have started from old copies of their directories. Restart the program"
            )
        self._entries = {entry.key: entry for entry in sorted(entries, key=lambda entry: entry.created)}
        await self._on_change(revision)
        if self.first_revision is None:
            self.first_revision = revision
        else:
            self.unchanged = Unchanged(revision)
        self._move(revision)
        self._refusal = None

    async def _apply_all(self, watch: Watch) -> None:
        async for batch in watch.batches(progress=True):
            if batch.revision > self.revision:  # The watch may have begun before the keys were loaded.
                await self._apply(batch)

    async def _apply(self, batch: Batch) -> None:
        """Apply a revision atomically for readers in other threads, which look at `_changed` first."""
        self._changed = {event.key: event.entry for event in batch.events}
        for key, entry in self._changed.items():
            if entry is None:
                self._entries.pop(key, None)
            else:
                self._entries[key] = entry
        self._changed = {}
        if batch.events:
            self.unchanged.until = batch.revision - 1
            self.unchanged = Unchanged(batch.revision)
            await self._on_change(batch.revision)
        self._move(batch.revision)

    async def _on_change(self, revision: int) -> None:
        """For subclasses: the entries may have changed."""

    def _on_refused(self, refusal: PaxoskvError) -> None:
        self._refusal = refusal
        self._moved.set()

    def _move(self, revision: int) -> None:
        self.revision = self.unchanged.until = revision
        self._moved.set()

    def _on_ended(self, task: asyncio.Task[None]) -> None:
        """Wake the waiters. Readers get the error from `check`, so asyncio need not report it."""
        self._moved.set()
        if not task.cancelled():
            task.exception()
