"""One level of keys, and the history of a key, for clients and for the web page."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from typing import NamedTuple

from paxoskv.kv.history import KeptEvent
from paxoskv.kv.queries import PAGE_KEYS_MAX
from paxoskv.kv.records import LEASE, MODIFIED, Record, has_expired, lend
from paxoskv.kv.rights import READ, Interval, Rights
from paxoskv.kv.store import Store
from paxoskv.net.protocol import prefix_end

SEPARATOR = b"/"


class Readable:
    """The keys that a user may read, as sorted intervals that do not touch. An end of b"" is unbounded."""

    def __init__(self, intervals: list[Interval]) -> None:
        self._intervals = intervals

    @staticmethod
    def of(rights: Rights, user: str | None, start: bytes, end: bytes) -> Readable | None:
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


class Expiring(Exception):
    """Many keys have expired and are not yet removed, so a count would have to visit them."""


class Child(NamedTuple):
    """A key, or a folder: a prefix that ends with the next separator. keys: how many readable ones it has."""

    name: bytes
    keys: int
    is_folder: bool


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
        raise Expiring("many keys are expiring, and cannot be counted until they are removed: try again")


class Change(NamedTuple):
    """What a revision did to a key. record: None if it was deleted. has_expired: its TTL deleted it."""

    revision: int
    record: Record | None
    has_expired: bool

    @staticmethod
    def of(revision: int, event: KeptEvent) -> Change:
        """Return the change that an event of the history describes."""
        _, packed, before = event
        if packed is not None:
            return Change(revision, lend(packed), has_expired=False)
        return Change(revision, None, before is not None and has_expired(lend(before)[LEASE]))


def changes_of(store: Store, key: bytes, before: int) -> Iterator[Change]:
    """Yield the changes of a key before a revision, or up to now if that is 0, the newest first.

    Index the history first, and consume the iterator before the next command is applied.
    """
    return (Change.of(*change) for change in store.history.changes_of(key, before or store.revision + 1))


def versions(store: Store, key: bytes, before: int) -> Iterator[Change]:
    """Yield `changes_of`, and then the version that the key had where the history begins."""
    yield from changes_of(store, key, before)
    oldest = store.packed_at(key, store.history.compacted_revision)
    if oldest is not None:
        record = lend(oldest)
        if not before or record[MODIFIED] < before:
            yield Change(record[MODIFIED], record, has_expired=False)
