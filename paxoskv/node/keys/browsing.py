"""One level of keys, and the history of a key, for clients and for the web page."""

from __future__ import annotations

import time
from bisect import bisect_right
from collections.abc import Iterator
from functools import partial
from typing import Any, NamedTuple

from paxoskv.kv.history import KeptEvent
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.queries import PAGE_BYTES_MAX, PAGE_KEYS_MAX
from paxoskv.kv.records import LEASE, MODIFIED, VALUE, Record, has_expired, lend
from paxoskv.kv.rights import READ, Interval, Rights
from paxoskv.kv.store import Store
from paxoskv.net import protocol
from paxoskv.net.checks import blob, items, number
from paxoskv.net.protocol import prefix_end
from paxoskv.net.stream import Act
from paxoskv.node.answers import Waiter
from paxoskv.node.keys.read_gates import Scan
from paxoskv.node.keys.reads import PAST_KEYS, Reads, Request
from paxoskv.node.keys.revision_times import Timekeeper
from paxoskv.node.replication.engine import Engine

SEPARATOR = b"/"

SEEK_KEYS = 10
"""Finding or counting the keys of an interval costs about as much as scanning this many."""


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


def _versions(store: Store, key: bytes, before: int) -> Iterator[Change]:
    """Yield `changes_of`, and then the version that the key had where the history begins."""
    yield from changes_of(store, key, before)
    oldest = store.packed_at(key, store.history.compacted_revision)
    if oldest is not None:
        record = lend(oldest)
        if not before or record[MODIFIED] < before:
            yield Change(record[MODIFIED], record, has_expired=False)


class Browsing:
    """Answers LS and HISTORY, with a page that costs no more than one of a range (P42)."""

    def __init__(self, engine: Engine, reads: Reads, timekeeper: Timekeeper, limits: KvLimits) -> None:
        self._engine = engine
        self._reads = reads
        self._timekeeper = timekeeper
        self._limits = limits
        self.handlers = {protocol.LS: self._ls, protocol.HISTORY: self._history}

    def _ls(self, request: Request, waiter: Waiter, _: object) -> Act | None:
        _, _, mode, prefix, start, limit = items(request, 6)
        serve = partial(self._serve_ls, blob(prefix), blob(start), number(limit), waiter.user)
        return self._admit(mode, max(len(prefix), len(start) - 1), serve, waiter)

    def _history(self, request: Request, waiter: Waiter, _: object) -> Act | None:
        _, _, mode, key, before, limit = items(request, 6)
        serve = partial(self._serve_history, blob(key), number(before), number(limit), waiter.user)
        return self._admit(mode, len(key), serve, waiter)

    def _admit(self, mode: Any, key_bytes: int, scan: Scan, waiter: Waiter) -> Act | None:
        if key_bytes > self._limits.key_bytes_max:
            most = self._limits.key_bytes_max
            waiter.fail(protocol.TOO_LARGE, f"a key or a prefix has at most {most} bytes, not {key_bytes}", 0)
            return None
        if mode == protocol.LEASE_READ and self._engine.replica.grants_leases:
            mode = protocol.LINEARIZABLE  # the scan may wait for its turn longer than a lease lasts (P24)
        return partial(self._reads.read, mode, 0, partial(self._reads.queue_scan, scan), waiter)

    def _serve_ls(self, prefix: bytes, start: bytes, limit: int, user: str | None, waiter: Waiter) -> int:
        machine = self._engine.machine
        readable = Readable.of(machine.rights, user, prefix, prefix_end(prefix))
        if readable is None:
            waiter.deny()
            return 0
        found: list[Child] = []
        resume, cost, size_bytes = None, 0, 0
        try:
            for child in children(machine.store, readable, prefix, start):
                cost += SEEK_KEYS
                if child is None:
                    continue
                size_bytes += len(child.name)
                if found and (len(found) == limit or cost > PAGE_KEYS_MAX or size_bytes > PAGE_BYTES_MAX):
                    resume = child.name
                    break
                found.append(child)
        except Expiring as error:
            waiter.fail(protocol.OVERLOADED, str(error))
            return cost
        waiter.sink.answer(waiter.number, *self._reads.header(), found, resume)
        return PAGE_KEYS_MAX if machine.store.cutoff else cost

    def _serve_history(self, key: bytes, before: int, limit: int, user: str | None, waiter: Waiter) -> int:
        machine = self._engine.machine
        if not machine.rights.allows(user, READ, key, key + b"\0"):
            waiter.deny()
            return 0
        if machine.store.history.prepare(machine.compacted_revision):
            self._reads.queue_scan(partial(self._serve_history, key, before, limit, user), waiter)
            return PAGE_KEYS_MAX
        self._timekeeper.sample()  # so that the newest change keeps its time in later answers
        found: list[tuple[Change, int | None]] = []
        more, size_bytes, now_s = False, 0, time.time()
        for change in _versions(machine.store, key, before):
            size_bytes += 0 if change.record is None else len(change.record[VALUE])
            is_full = len(found) in (limit, PAGE_KEYS_MAX // PAST_KEYS) or size_bytes > PAGE_BYTES_MAX
            if more := bool(found) and is_full:
                break
            time_s = self._timekeeper.times.of(change.revision, now_s)
            found.append((change, None if time_s is None else round(time_s * 1000)))
        rows = [(*change, time_ms) for change, time_ms in found]
        waiter.sink.answer(waiter.number, *self._reads.header(), rows, more, machine.compacted_revision)
        return PAGE_KEYS_MAX
