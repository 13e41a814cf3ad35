"""Folders, and the history of keys, for clients and for the web page. A caller sees the part that it may read."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from itertools import groupby, islice
from typing import NamedTuple

from paxoskv.internal.memory_budget import SMALL_BYTES
from paxoskv.internal.time_budget import Steps
from paxoskv.kv.history.recent_changes import KeptEvent
from paxoskv.kv.key_records import LEASE, MODIFIED, VALUE, Record, has_expired, lend
from paxoskv.kv.permissions import READ, Interval, Permissions
from paxoskv.kv.quota_usage import KEY_BYTES
from paxoskv.kv.state.range_queries import PAGE_BYTES_MAX, PAGE_KEYS_MAX
from paxoskv.kv.state.store import Store
from paxoskv.net.protocol import prefix_end
from paxoskv.node.read_view import PAST_KEYS, Expiring, View

SEPARATOR = b"/"
SIZED_KEYS = 1_000
"""The keys that are measured in one step, and the most children in a page of sizes."""
SEEK_KEYS = 10
"""Finding or counting the keys of an interval costs about as much as scanning this many."""


class Readable:
    """The keys that a user may read, as sorted intervals that do not touch. An end of b"" is unbounded."""

    def __init__(self, intervals: list[Interval]) -> None:
        self._intervals = intervals

    @staticmethod
    def of(rights: Permissions, user: str | None, start: bytes, end: bytes) -> Readable | None:
        """Return what a user may read for a request about an interval, or None if that is no part of the interval."""
        if rights.allows(user, READ, start, end):
            return Readable([(start, end)])
        readable = Readable([] if user is None else rights.readable_by(user))
        return None if next(readable.within(start, end), None) is None else readable

    def within(self, start: bytes, end: bytes) -> Iterator[Interval]:
        """Yield the parts of them that lie in an interval."""
        first = max(0, bisect_right(self._intervals, start, key=_start) - 1)
        for at in range(first, len(self._intervals)):
            low, high = self._intervals[at]
            if end and low >= end:
                return
            low, high = max(low, start), min(filter(None, (high, end)), default=b"")
            if not high or low < high:
                yield low, high

    def covers(self, start: bytes, end: bytes) -> bool:
        """Whether all keys of an interval may be read."""
        return next(self.within(start, end), None) == (start, end)


def _start(interval: Interval) -> bytes:
    return interval[0]


class Child(NamedTuple):
    """A key, or a folder: a prefix that ends with the next separator. keys: how many readable ones it has."""

    name: bytes
    keys: int
    is_folder: bool


class Sized(NamedTuple):
    """A `Child`, and what its readable keys count for the quota."""

    name: bytes
    keys: int
    is_folder: bool
    size_bytes: int


def children(
    store: Store, readable: Readable, prefix: bytes, start: bytes, is_flat: bool = False
) -> Iterator[Child | None]:
    """Yield the readable keys and folders directly below a prefix, from `start` on. is_flat: no folders.

    Each item takes about one seek, however many keys a folder has. None is a step without a result. The store may
    change between two steps. Raises: Expiring.
    """
    at = max(prefix, start)
    for low, high in readable.within(at, prefix_end(prefix)):
        at = max(at, low)  # a folder may reach into several intervals
        while not high or at < high:
            _check_cost(store, prefix)
            key = next(store.keys_between(at, high), None)
            if key is None:
                break
            slash = -1 if is_flat else key.find(SEPARATOR, len(prefix))
            if slash < 0:
                at = key + b"\0"
                yield Child(key, 1, is_folder=False)
                continue
            folder, count = key[: slash + 1], 0
            at = prefix_end(folder)
            for part in counts(store, readable, folder):
                count += part
                yield None
            yield Child(folder, count, is_folder=True)
        yield None


def counts(store: Store, readable: Readable, prefix: bytes) -> Iterator[int]:
    """Yield the number of keys in each readable part of a prefix. Raises: Expiring."""
    for start, end in readable.within(prefix, prefix_end(prefix)):
        _check_cost(store, prefix)
        yield store.count(start, end)


def _check_cost(store: Store, prefix: bytes) -> None:
    """Raises: Expiring if seeking and counting below a prefix could take longer than a page of a range (P42)."""
    if store.cutoff and store.stored_count(prefix, prefix_end(prefix)) > PAGE_KEYS_MAX:
        raise Expiring


class KeyChange(NamedTuple):
    """What a revision did to a key. record: None if it was deleted. has_expired: its TTL deleted it."""

    revision: int
    record: Record | None
    has_expired: bool

    @staticmethod
    def of(revision: int, event: KeptEvent) -> KeyChange:
        """Return the change that an event of the history describes."""
        _, packed, before = event
        if packed is not None:
            return KeyChange(revision, lend(packed), has_expired=False)
        return KeyChange(revision, None, before is not None and has_expired(lend(before)[LEASE]))


def changes_of(store: Store, key: bytes, before: int) -> Iterator[KeyChange]:
    """Yield the changes of a key before a revision, or up to now if that is 0, the newest first.

    Index the history first, and consume the iterator before the next command is applied.
    """
    return (KeyChange.of(*change) for change in store.history.changes_of(key, before or store.revision + 1))


def versions(store: Store, key: bytes, before: int) -> Iterator[KeyChange]:
    """Yield `changes_of`, and then the version that the key had where the history begins."""
    yield from changes_of(store, key, before)
    oldest = store.packed_at(key, store.history.compacted_revision)
    if oldest is not None:
        record = lend(oldest)
        if not before or record[MODIFIED] < before:
            yield KeyChange(record[MODIFIED], record, has_expired=False)


class Listing:
    """The keys of an interval that the caller of a view may read. Raises: Refusal, if that is none of them."""

    def __init__(self, view: View, start: bytes, end: bytes) -> None:
        rights = view.machine.rights
        readable = Readable.of(rights, view.caller.user_in(rights), start, end)
        if readable is None:
            raise view.source.denial(view.caller, (READ, start, end))
        self.view = view
        self.readable = readable
        self._machine = view.machine

    def record(self, key: bytes) -> Record | None:
        """Return the record of a key, or None. A large value is lent, not copied. Raises: Refusal."""
        self.view.check(key, key + b"\0")
        return self._machine.store.lend(key)

    # Folders

    def children(self, prefix: bytes, start: bytes, is_flat: bool = False) -> Iterator[Child | None]:
        """Yield the keys and folders directly below a prefix, as the function `children` does."""
        for child in children(self._machine.store, self.readable, prefix, start, is_flat):
            self.view.looked_at += PAGE_KEYS_MAX if self._machine.store.cutoff else SEEK_KEYS
            yield child

    def folder(self, prefix: bytes, start: bytes, limit: int) -> tuple[list[Child], bytes | None]:
        """Return a page of `children` at one revision, and where the next one starts. Raises: Expiring, NoRoom."""
        found: list[Child] = []
        resume, cost, size_bytes = None, 0, 0
        for child in self.children(prefix, start):
            cost += SEEK_KEYS
            if child is None:
                continue
            size_bytes += len(child.name)
            if found and (len(found) == limit or cost > PAGE_KEYS_MAX or size_bytes > PAGE_BYTES_MAX):
                resume = child.name
                break
            found.append(child)
        self.view.check_room(size_bytes)
        return found, resume

    def count(self, prefix: bytes) -> Steps[int]:
        """Return how many keys have a prefix. Raises: Expiring."""
        count = 0
        for part in counts(self._machine.store, self.readable, prefix):
            count += part
            self.view.looked_at += SEEK_KEYS
            yield
        return count

    def names(self, prefix: bytes, start: bytes, chunk: int) -> Iterator[tuple[list[bytes], bytes | None]]:
        """Yield the keys with a prefix from `start` on, in chunks between which the store may change.

        With a full chunk comes the bound at which the next one begins.
        """
        for low, high in self.readable.within(max(prefix, start), prefix_end(prefix)):
            at: bytes | None = low
            while at is not None:
                keys = list(islice(self._machine.store.keys_between(at, high), chunk))
                at = keys[-1] + b"\0" if len(keys) == chunk else None
                self.view.looked_at += len(keys)
                yield keys, at

    def sizes(self, prefix: bytes, start: bytes) -> Iterator[Sized | None]:
        """Yield what `children` yields, with sizes. It visits every key, and None is a step without a result.

        Between two steps, a peer's state may replace the store. Raises: Expiring.
        """
        last = None
        self._check_overdue(prefix)
        for keys, _ in self.names(prefix, start, SIZED_KEYS):
            found: list[Sized | None] = []  # yielded only after the step, because the store may change then
            records = iter(self._machine.store.packed_of(keys))
            for name, group in groupby(keys, lambda key: key[: key.find(SEPARATOR, len(prefix)) + 1] or key):
                lengths = list(map(len, group))
                size_bytes = sum(lengths) + KEY_BYTES * len(lengths) + sum(map(len, islice(records, len(lengths))))
                if last is not None and last.name == name:
                    last = last._replace(keys=last.keys + len(lengths), size_bytes=last.size_bytes + size_bytes)
                else:
                    found.append(last)
                    last = Sized(name, len(lengths), name.endswith(SEPARATOR) and name != prefix, size_bytes)
            yield from found
            yield None
            self._check_overdue(prefix)
        yield last

    def _check_overdue(self, prefix: bytes) -> None:
        if self._machine.store.has_many_overdue(prefix, prefix_end(prefix)):
            raise Expiring

    def sized_folder(self, prefix: bytes, start: bytes, limit: int) -> Steps[tuple[list[Sized], bytes | None]]:
        """Return a page of `sizes`, and where the next one starts."""
        found: list[Sized] = []
        resume, size_bytes = None, 0
        for child in self.sizes(prefix, start):
            if child is None:
                yield
                continue
            size_bytes += len(child.name)
            if found and (len(found) in (limit, SIZED_KEYS) or size_bytes > SMALL_BYTES):
                resume = child.name
                break
            found.append(child)
        return found, resume

    # The history

    def changes(self, key: bytes, before: int, limit: int) -> Steps[list[KeyChange]]:
        """Return the latest changes of a key before a revision, or up to now if that is 0. Raises: Refusal."""
        yield from self.view.index()
        self.view.check(key, key + b"\0")
        return list(islice(changes_of(self._machine.store, key, before), limit))

    def versions(self, key: bytes, before: int, limit: int) -> Steps[tuple[list[KeyChange], bool]]:
        """Return a page of the function `versions`, and whether more follow. Raises: Refusal, NoRoom."""
        yield from self.view.index()
        self.view.check(key, key + b"\0")
        self.view.source.timekeeper.sample()  # so that the newest change keeps its time in later answers
        found: list[KeyChange] = []
        more, size_bytes = False, 0
        for change in versions(self._machine.store, key, before):
            size_bytes += 0 if change.record is None else len(change.record[VALUE])
            is_full = len(found) in (limit, PAGE_KEYS_MAX // PAST_KEYS) or size_bytes > PAGE_BYTES_MAX
            if more := bool(found) and is_full:
                break
            found.append(change)
        self.view.looked_at += PAGE_KEYS_MAX
        self.view.check_room(size_bytes)
        return found, more

    def changes_below(self, prefix: bytes, first: int, before: int, limit: int) -> list[tuple[bytes, KeyChange]]:
        """Return the latest changes of keys with a prefix, from one revision up to another."""
        below = self._machine.store.history.changes_below(prefix, first, before)
        visible = (change for change in below if self.readable.covers(change[1][0], change[1][0] + b"\0"))
        return [(event[0], KeyChange.of(revision, event)) for revision, event in islice(visible, limit)]
