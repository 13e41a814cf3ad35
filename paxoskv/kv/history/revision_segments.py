"""How the history lies in memory: segments of consecutive revisions, and an index that finds a key's changes."""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict, deque
from collections.abc import Iterator, Sequence
from itertools import groupby
from operator import itemgetter
from struct import pack
from typing import Any

from paxoskv.kv.history.deleted_ranges import Deletions, PlainSpan, spans_of
from paxoskv.kv.limits import BULK_KEYS_MAX
from paxoskv.kv.state.bulk_event_columns import BulkEvents, KeptEvent

EVENT_BYTES = 110
"""The memory of an event besides its key and its previous record."""
DELETION_BYTES = 150
"""The further memory of a deletion."""

_INDEXED_KEY_BYTES = 120
_REVISION_BYTES = 8


class Segment:
    """Consecutive revisions, dropped together."""

    __slots__ = ("bytes", "closed_ms", "deleted", "deletions", "entries", "events", "first", "indexed", "large")

    def __init__(self, first: int, entries: Sequence[Any]) -> None:
        self.first = first
        self.entries = entries
        """Three items per revision in one flat list, because the main cost of an event is the memory it touches. They
        are the fields of the event if there is exactly one, and otherwise (events sorted by key, None, None)."""
        self.events = 0
        """The number of events beyond one per revision."""
        self.bytes = 0
        """The size of the keys, counted once per event, and of the previous records."""
        self.deleted: list[tuple[bytes, int]] = []
        """The key and revision of each deletion, except in large revisions."""
        self.large: list[PlainSpan] = []
        """The deletions of the large revisions."""
        self.indexed = 0
        """How many of its revisions are in the `KeyIndex`."""
        self.closed_ms = 0
        self.deletions = Deletions()
        """Once it is closed: the log time of that, and all deletions up to its end, also those before it."""

    @property
    def last(self) -> int:
        """The last revision in it."""
        return self.first + len(self.entries) // 3 - 1

    @property
    def event_count(self) -> int:
        """The number of events. A revision without any counts as one."""
        return len(self.entries) // 3 + self.events

    @property
    def memory_bytes(self) -> int:
        """Its estimated memory."""
        return self.bytes + EVENT_BYTES * self.event_count + DELETION_BYTES * len(self.deleted)

    def kept(self, revision: int) -> Sequence[KeptEvent]:
        """Return the events of one revision."""
        at = 3 * (revision - self.first)
        entry = self.entries[at : at + 3]
        return ((entry[0], entry[1], entry[2]),) if type(entry[0]) is bytes else entry[0]

    def spans_up_to(self, last: int) -> list[PlainSpan]:
        """Return spans that cover its deletions up to a revision."""
        spans = list(self.large)
        for revision, deleted in groupby(self.deleted, itemgetter(1)):
            spans += spans_of([key for key, _ in deleted], revision)
        return [span for span in spans if span[2] <= last]

    def start_of_end(self, wanted_bytes: int, bytes_max: int) -> int:
        """Return the revision from which its end takes `wanted_bytes` of memory, but no more than `bytes_max`.

        The end holds neither the first revision nor a large one, so it may be shorter, or empty.
        """
        start, memory_bytes = self.last + 1, 0
        while memory_bytes < wanted_bytes and start - 1 > self.first:
            events = self.kept(start - 1)
            if isinstance(events, BulkEvents):
                break
            deletions = sum(packed is None for _, packed, _ in events)
            memory_bytes += _size_bytes(events) + EVENT_BYTES * max(1, len(events)) + DELETION_BYTES * deletions
            if memory_bytes > bytes_max:
                break
            start -= 1
        return start

    def split(self, start: int, deletions: Deletions) -> tuple[Segment, Segment]:
        """Return the parts of a closed segment before and from `start_of_end`. deletions: those before `start`.

        It stays as it is, because a snapshot may still be reading it.
        """
        count = start - self.first
        head, end = Segment(self.first, self.entries[: 3 * count]), Segment(start, self.entries[3 * count :])
        for events in map(end.kept, range(start, self.last + 1)):
            end.events += max(0, len(events) - 1)
            end.bytes += _size_bytes(events)
        head.events, head.bytes, head.large = self.events - end.events, self.bytes - end.bytes, self.large
        at = bisect_right(self.deleted, head.last, key=itemgetter(1))
        head.deleted, end.deleted = self.deleted[:at], self.deleted[at:]
        head.indexed, end.indexed = min(self.indexed, count), max(0, self.indexed - count)
        head.deletions, end.deletions = deletions, self.deletions
        head.closed_ms = end.closed_ms = self.closed_ms
        return head, end


def _size_bytes(events: Sequence[KeptEvent]) -> int:
    return sum(len(key) + len(before or b"") for key, _, before in events)


def is_large(events: int) -> bool:
    """Whether a revision has too many events to index or unindex in one turn (P42). It is searched by bisection."""
    return events > BULK_KEYS_MAX


class KeyIndex:
    """The revisions at which each key changed, except large ones.

    Reads of the past build it, newest segment first and only as far back as they read, so writes pay nothing for it.
    The revisions of a key are packed into a bytearray, which is small and which the garbage collector ignores.
    """

    def __init__(self) -> None:
        self._revisions: defaultdict[bytes, bytearray] = defaultdict(bytearray)
        self._waiting: deque[Segment] = deque()

    @property
    def memory_bytes(self) -> int:
        """Its estimated memory. The revisions count as a part of their events."""
        return _INDEXED_KEY_BYTES * len(self._revisions)

    def on_closed(self, segment: Segment) -> None:
        """Note a segment that a later read may need."""
        self._waiting.append(segment)

    def on_split(self, oldest: Segment, head: Segment, end: Segment) -> None:
        """Note that two segments replace the oldest one."""
        if self._waiting and self._waiting[0] is oldest:
            self._waiting[0] = end
            self._waiting.appendleft(head)

    def extend(self, revision: int) -> bool:
        """Index one more closed segment with changes after a revision; return whether there was one left."""
        if not self._waiting or self._waiting[-1].last <= revision:
            return False
        self.add(self._waiting.pop())
        return True

    def add(self, segment: Segment) -> None:
        """Index the revisions of a segment that are not indexed yet."""
        count = len(segment.entries) // 3
        for key, revisions in _by_key(segment, segment.indexed, count).items():
            packed = self._revisions[key]
            at = _REVISION_BYTES * _count_up_to(packed, revisions[0]) if packed else 0
            packed[at:at] = pack(f"{len(revisions)}Q", *revisions)
        segment.indexed = count

    def remove(self, oldest: Segment) -> None:
        """Forget the oldest segment."""
        if self._waiting and self._waiting[0] is oldest:
            self._waiting.popleft()
        for key, revisions in _by_key(oldest, 0, oldest.indexed).items():
            packed = self._revisions[key]
            del packed[: _REVISION_BYTES * len(revisions)]
            if not packed:
                del self._revisions[key]

    def after(self, key: bytes, revision: int) -> int | None:
        """Return the first indexed revision after this one at which `key` changed."""
        revisions = memoryview(self._revisions.get(key, b"")).cast("Q")
        at = bisect_right(revisions, revision)
        return revisions[at] if at < len(revisions) else None

    def before(self, key: bytes, revision: int) -> Iterator[int]:
        """Yield the indexed revisions below this one at which `key` changed, the latest first."""
        packed = self._revisions.get(key, b"")
        for at in reversed(range(_count_up_to(packed, revision - 1))):
            yield memoryview(packed).cast("Q")[at]  # a view that is kept would forbid resizing


def _count_up_to(packed: bytes | bytearray, revision: int) -> int:
    return bisect_right(memoryview(packed).cast("Q"), revision)


def _by_key(segment: Segment, start: int, stop: int) -> dict[bytes, list[int]]:
    """Return the revisions of each key in a part of a segment. start, stop: counted in revisions from its first."""
    found: defaultdict[bytes, list[int]] = defaultdict(list)
    for revision, entry in enumerate(segment.entries[3 * start : 3 * stop : 3], segment.first + start):
        if type(entry) is bytes:
            found[entry].append(revision)
        elif not is_large(len(entry)):
            for key, _, _ in entry:
                found[key].append(revision)
    return found
