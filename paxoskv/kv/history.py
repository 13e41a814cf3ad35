"""The recent changes of all keys, which serve watches and reads at a past revision.

The history is bounded. Whole revisions are dropped, oldest first, but never those of the last slot, which no watcher
has received yet. No command's outcome depends on what is kept, so replicas may keep windows of different sizes.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from operator import itemgetter
from typing import Any

from sortedcontainers import SortedDict

from paxoskv.kv.limits import KvLimits
from paxoskv.kv.records import Record, as_it_was, header, unpack

Event = tuple[bytes, Record | None, Record | None]
"""`(key, record, previous)`: the record after the change (None if deleted), and the one before (None if absent)."""

KeptEvent = tuple[bytes, bytes | None, bytes | None]
"""`(key, packed, before)`: an Event with packed records, which are the store's own objects and not copies."""

Change = tuple[int, tuple[Event, ...]]
"""`(revision, events)`: the events of a revision, sorted by key, with at most one for each key."""

EVENT_BYTES = 100
"""The memory of an event besides its key and its previous record."""

_SEGMENTS = 16


class Compacted(ValueError):
    """The history does not reach back to the requested revision.

    asked: that revision. compacted_revision: the oldest one that can be read. Watches begin after it.
    """

    def __init__(self, asked: int, compacted_revision: int) -> None:
        super().__init__(
            f"revision {asked} is compacted: reads go back to {compacted_revision}, and watches can start after it"
        )
        self.asked = asked
        self.compacted_revision = compacted_revision


class FutureRevision(ValueError):
    """A revision that does not exist yet (P29)."""

    def __init__(self, asked: int, current: int) -> None:
        super().__init__(f"revision {asked} is in the future: the store is at {current}")
        self.asked = asked
        self.current = current


class Segment:
    """Consecutive revisions, dropped together.

    entries: three items per revision in one flat list, because the main cost of an event is the memory it touches. They
    are the fields of the event if there is exactly one, and otherwise (events sorted by key, None, None).
    events: the number of events beyond one per revision, or of all events once the segment is closed.
    bytes: the size of the keys, counted once per event, and of the previous records.
    deleted: the key and revision of each deletion.

    The index by key is built by the first read of the past, so that writes pay nothing for it.
    """

    __slots__ = ("_indexed", "_revisions", "bytes", "deleted", "entries", "events", "first")

    def __init__(self, first: int, entries: Sequence[Any]) -> None:
        self.first = first
        self.entries = entries
        self.deleted: list[tuple[bytes, int]] = []
        self.events = 0
        self.bytes = 0
        self._revisions: defaultdict[bytes, list[int]] = defaultdict(list)
        self._indexed = 0

    @property
    def last(self) -> int:
        """The last revision in it."""
        return self.first + len(self.entries) // 3 - 1

    @property
    def is_indexed(self) -> bool:
        """Whether the index by key is complete."""
        return self._indexed == len(self.entries)

    def kept(self, revision: int) -> tuple[KeptEvent, ...]:
        """Return the events of one revision."""
        at = 3 * (revision - self.first)
        entry = self.entries[at : at + 3]
        return ((entry[0], entry[1], entry[2]),) if type(entry[0]) is bytes else entry[0]

    def change_after(self, key: bytes, revision: int) -> KeptEvent | None:
        """Return the first event that `key` has after a revision, None if it has none in here."""
        if not self.is_indexed:
            self.index()
        revisions = self._revisions.get(key)
        if revisions is None or revisions[-1] <= revision:
            return None
        events = self.kept(revisions[bisect_right(revisions, revision)])
        return events[bisect_left(events, key, key=_key)]

    def changes_before(self, key: bytes, revision: int) -> Iterator[tuple[int, KeptEvent]]:
        """Yield the events of `key` below a revision, each with its revision, the latest first."""
        if not self.is_indexed:
            self.index()
        revisions = self._revisions.get(key, [])
        for at in range(bisect_left(revisions, revision) - 1, -1, -1):
            events = self.kept(revisions[at])
            yield revisions[at], events[bisect_left(events, key, key=_key)]

    def index(self) -> None:
        """Index what was added since the last time."""
        revisions, first = self._revisions, self.first + self._indexed // 3
        for revision, entry in enumerate(self.entries[self._indexed :: 3], first):
            if type(entry) is bytes:
                revisions[entry].append(revision)
            else:
                for event in entry:
                    revisions[event[0]].append(revision)
        self._indexed = len(self.entries)


def _key(event: KeptEvent) -> bytes:
    return event[0]


class History:
    """The changes of the revisions after `compacted_revision`, up to the present one.

    compacted_revision: the oldest revision whose state can still be read. It only grows.
    events, bytes: the events in the closed segments, and the size of their keys and superseded records. Current records
    count for the store.
    dropped_bytes: the total size of the segments dropped so far.
    cutoffs: each change of the store's cutoff, and the revision from which it applies.

    Every event refers to its key's previous record, which the store already had, so nothing is copied. A key's record
    at a past revision is the one that its next change replaced. `_tombstones`: absent keys, and when they were deleted.
    """

    __slots__ = (
        "_bytes_max",
        "_events_max",
        "_fresh",
        "_older",
        "_tail",
        "_tombstones",
        "bytes",
        "compacted_revision",
        "cutoffs",
        "dropped_bytes",
        "events",
    )

    def __init__(self, limits: KvLimits) -> None:
        self.compacted_revision = 0
        self.bytes = 0
        self.cutoffs: list[tuple[int, int]] = []
        self.dropped_bytes = 0
        self.events = 0
        self._events_max = max(1, limits.history_events_max // _SEGMENTS)
        self._bytes_max = max(1, limits.history_bytes_max // _SEGMENTS)
        self._older: deque[Segment] = deque()
        self._fresh: list[Any] = []
        self._tail = Segment(1, self._fresh)
        self._tombstones: SortedDict = SortedDict()

    # Recording changes

    def add(self, key: bytes, packed: bytes, before: bytes | None) -> None:
        """Remember that the next revision wrote one key."""
        if before is not None:
            self._fresh += (key, packed, before)
            self._tail.bytes += len(key) + len(before)
        else:
            self._fresh += (key, packed, None)
            self._tail.bytes += len(key)
            if self._tombstones:
                self._tombstones.pop(key, None)

    def add_each(self, events: list[Any]) -> None:
        """Like `add`, for many revisions. events: the three arguments of `add` for each, in one flat list."""
        keys = events[::3]
        self._fresh += events
        self._tail.bytes += sum(map(len, keys)) + sum(map(len, filter(None, events[2::3])))
        if self._tombstones:
            for key in filter(self._tombstones.__contains__, keys):
                self._tombstones.pop(key)

    def add_together(self, events: list[Any]) -> None:
        """Remember that the next revision wrote these keys. events: as in `add_each`, at least one, ordered by key."""
        items = iter(events)
        kept = tuple(zip(items, items, items))  # noqa: B905 - a keyword makes the call twice as slow
        size_bytes = 0
        for key, _, before in kept:
            if before is None:
                size_bytes += len(key)
                self._tombstones.pop(key, None)
            else:
                size_bytes += len(key) + len(before)
        self._fresh += events if len(kept) == 1 else (kept, None, None)
        self._tail.events += len(kept) - 1
        self._tail.bytes += size_bytes

    def add_all(
        self, revision: int, priors: Iterable[tuple[bytes, bytes | None]], present: Callable[[bytes], bytes | None]
    ) -> None:
        """Record all changes of the next revision. A key that is absent both before and after has no event.

        priors: the sorted keys, each with its previous record. present: returns the current record of a key.
        """
        kept: list[KeptEvent] = []
        deleted: list[tuple[bytes, int]] = []
        size_bytes = 0
        for key, before in priors:
            packed = present(key)
            if before is not None:
                size_bytes += len(key) + len(before)
                kept.append((key, packed, before))
                if packed is None:
                    deleted.append((key, revision))
            elif packed is not None:
                size_bytes += len(key)
                kept.append((key, packed, None))
                self._tombstones.pop(key, None)
        if deleted:
            self._tombstones.update(deleted)
            self._tail.deleted += deleted
        self._fresh += kept[0] if len(kept) == 1 else (tuple(kept), None, None)
        self._tail.events += max(0, len(kept) - 1)
        self._tail.bytes += size_bytes

    def settle(self) -> None:
        """Keep the window within its bounds; after every slot."""
        tail = self._tail
        if tail.bytes > self._bytes_max or len(tail.entries) // 3 + tail.events >= self._events_max:
            self._begin_segment()

    def compact(self, revision: int) -> None:
        """Forget all changes up to `revision`: it is the oldest state that can be read from now on."""
        self.compacted_revision = max(self.compacted_revision, revision)
        while self._older and self._older[0].last <= revision:
            self._drop_oldest()

    def restart(self, revision: int) -> None:
        """Forget all changes, because the store has jumped to `revision`."""
        self._begin_segment()
        self.compact(revision)
        self._tail = Segment(revision + 1, self._fresh)

    def _begin_segment(self) -> None:
        """Close the newest segment, and make room for another one within the bounds.

        The closed segment stays until the next one is closed, even if it alone exceeds the bounds. One command may
        delete more than they allow, and a prompt watcher must not miss that or the events around it (P29).
        """
        full = self._tail
        full.events += len(full.entries) // 3
        full.entries = tuple(self._fresh)  # the garbage collector stops looking into a tuple of atoms
        self._older.append(full)
        self.events += full.events
        self.bytes += full.bytes
        self._fresh = []
        self._tail = Segment(full.last + 1, self._fresh)
        events_max, bytes_max = self._events_max * (_SEGMENTS - 1), self._bytes_max * (_SEGMENTS - 1)
        while len(self._older) > 1 and (self.events > events_max or self.bytes > bytes_max):
            self._drop_oldest()

    def _drop_oldest(self) -> None:
        oldest = self._older.popleft()
        self.events -= oldest.events
        self.bytes -= oldest.bytes
        self.dropped_bytes += oldest.bytes
        self.compacted_revision = max(self.compacted_revision, oldest.last)
        for key, revision in oldest.deleted:
            if self._tombstones.get(key) == revision:
                del self._tombstones[key]
        del self.cutoffs[: max(0, self._cutoffs_up_to(self.compacted_revision) - 1)]

    # The newest part, for snapshots

    @property
    def size_bytes(self) -> int:
        """The size of the history, not counting records that are still current."""
        return self.bytes + self._tail.bytes

    @property
    def memory_bytes(self) -> int:
        """The estimated memory of the history, which counts for the quota."""
        tail = self._tail
        return self.size_bytes + EVENT_BYTES * (self.events + tail.events + len(tail.entries) // 3)

    def newest(self, events_max: int, bytes_max: int) -> Iterator[tuple[int, tuple[KeptEvent, ...]]]:
        """Yield as many of the last revisions as fit, with their events. Later writes do not affect the result.

        Only the first revision is determined at once. The events are produced lazily (P42).
        """
        segments = (*self._older, self._tail)
        first = self._tail.last + 1
        entries = chain.from_iterable(reversed(segment.entries) for segment in reversed(segments))
        for before, packed, key in zip(entries, entries, entries, strict=True):
            if type(key) is bytes:
                events_max -= 1
                bytes_max -= len(key) + len(packed or b"") + len(before or b"")
            else:
                events_max -= max(1, len(key))
                bytes_max -= sum(len(one) + len(packed or b"") + len(before or b"") for one, packed, before in key)
            if events_max < 0 or bytes_max < 0 or first == self.compacted_revision + 1:
                break
            first -= 1
        return _between(segments, first, self._tail.last)

    def take(self, changes: Sequence[tuple[int, Sequence[KeptEvent]]], revision: int) -> None:
        """Load these changes, which are the newest ones up to the current revision, `revision`."""
        first = changes[0][0] if changes else revision + 1
        self.compacted_revision = first - 1
        self._tail = Segment(first, self._fresh)
        known = dict(changes)
        for one in range(first, revision + 1):
            present = {key: packed for key, packed, _ in known.get(one, ())}
            self.add_all(one, [(key, before) for key, _, before in known.get(one, ())], present.get)

    # Reading

    def check(self, revision: int, current: int) -> None:
        """Check that a revision can be read. Raises: Compacted, FutureRevision."""
        if revision > current:
            raise FutureRevision(revision, current)
        if revision < self.compacted_revision:
            raise Compacted(revision, self.compacted_revision)

    def cutoff_at(self, revision: int) -> int:
        """Return the cutoff that the store had at a revision that passed `check`."""
        count = self._cutoffs_up_to(revision)
        return self.cutoffs[count - 1][1] if count else 0

    def _cutoffs_up_to(self, revision: int) -> int:
        return bisect_right(self.cutoffs, revision, key=itemgetter(0))

    def packed_at(self, key: bytes, present: bytes | None, revision: int) -> bytes | None:
        """Return the record of `key` at a revision that passed `check`. present: its current record."""
        changed = header(present)[2] if present is not None else self._tombstones.get(key, 0)
        if changed <= revision:
            return present
        changes = (segment.change_after(key, revision) for segment in self._segments_after(revision))
        following = next(filter(None, changes), None)
        assert following is not None, f"{key!r} was changed at {changed}, but not since {revision}"
        before = following[2]
        return before if before is None else as_it_was(before)

    def prepare(self, revision: int) -> bool:
        """Index one more segment for reads at a past revision; return whether there was one left.

        A read would index all segments itself, which for a large history takes too long for one turn (P42).
        """
        if revision < self.compacted_revision:
            return False
        closed = (segment for segment in self._segments_after(revision) if segment is not self._tail)
        segment = next((segment for segment in closed if not segment.is_indexed), None)
        if segment is not None:
            segment.index()
        return segment is not None

    def changes_of(self, key: bytes, before: int) -> Iterator[tuple[int, KeptEvent]]:
        """Yield the changes of a key below a revision, the latest first, as far back as the history goes.

        Call `prepare` first to make it fast. Consume the iterator before the next command is applied.
        """
        for segment in (self._tail, *reversed(self._older)):
            for revision, event in segment.changes_before(key, before):
                if revision <= self.compacted_revision:
                    return
                yield revision, event

    def changes_below(self, prefix: bytes, first: int, before: int) -> Iterator[tuple[int, KeptEvent]]:
        """Yield the changes of keys with a prefix from one revision up to another, the latest first.

        Consume the iterator before the next command is applied.
        """
        first = max(first, self.compacted_revision + 1)
        for segment in (self._tail, *reversed(self._older)):
            entries = segment.entries
            for revision in range(min(segment.last, before - 1), max(segment.first, first) - 1, -1):
                entry = entries[3 * (revision - segment.first)]
                if type(entry) is not bytes or entry.startswith(prefix):
                    for event in reversed(segment.kept(revision)):
                        if event[0].startswith(prefix):
                            yield revision, event

    def deleted_keys(self, start: bytes, end: bytes, descending: bool) -> Iterator[bytes]:
        """Yield the keys of an interval that are absent now, and were deleted within the window."""
        keys: Iterator[bytes] = self._tombstones.irange(start, end or None, (True, False), reverse=descending)
        return keys

    def walk(self, first: int, last: int) -> Iterator[tuple[int, tuple[KeptEvent, ...]]]:
        """Yield the revisions from `first` to `last`, as far as they exist, each with all its events (P28, P29).

        The events stay packed, so that a caller that needs a few events of a large revision pays only for those (P42).
        Consume the iterator before the next command is applied.
        Raises: Compacted, at the first step, if `first` is no longer in the window.
        """
        if first <= self.compacted_revision:
            raise Compacted(first, self.compacted_revision)
        yield from filter(itemgetter(1), _between(self._segments_after(first - 1), first, last))

    def _segments_after(self, revision: int) -> Iterator[Segment]:
        """Yield the segments that contain a revision later than this one."""
        return (segment for segment in (*self._older, self._tail) if segment.last > revision)


def _between(segments: Iterable[Segment], first: int, last: int) -> Iterator[tuple[int, tuple[KeptEvent, ...]]]:
    """Yield the revisions from `first` to `last` with their events, as far as they are in these segments."""
    for segment in segments:
        for revision in range(max(first, segment.first), min(last, segment.last) + 1):
            yield revision, segment.kept(revision)


def told(kept: KeptEvent) -> Event:
    """Return an event with its records unpacked."""
    key, packed, before = kept
    record = unpack(packed) if packed is not None else None
    return key, record, unpack(before) if before is not None else None
