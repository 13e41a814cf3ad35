"""All states that the log has produced, by slot and by revision, and the answers that ranges must get from them."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from typing import NamedTuple

Record = tuple[bytes, int, int, int, int]
"""(value, created, modified, version, lease), as clients see it."""

Event = tuple[bytes, Record | None, Record | None]
"""(key, record, previous): the new record of a key, None if it is deleted, and the one before."""


class Interval(NamedTuple):
    """The keys of start <= key < end; end b"" is the end of all keys."""

    start: bytes
    end: bytes

    def __contains__(self, key: object) -> bool:
        return isinstance(key, bytes) and self.start <= key and (not self.end or key < self.end)


EVERYTHING = Interval(b"", b"")


class _Key:
    """The versions of one key, with the revision at which each begins."""

    __slots__ = ("records", "revisions")

    def __init__(self) -> None:
        self.revisions: list[int] = []
        self.records: list[Record | None] = []

    def at(self, revision: int) -> Record | None:
        found = bisect_right(self.revisions, revision)
        return self.records[found - 1] if found else None


class Past:
    """Every version of every key. changes: for each revision, from 1, its slot and its events by key."""

    def __init__(self) -> None:
        self.changes: list[tuple[int, tuple[Event, ...]]] = []
        self._keys: dict[bytes, _Key] = {}
        self._revisions: list[int] = [0]
        self._overdue = [range(0)]

    @property
    def revision(self) -> int:
        """The newest revision."""
        return len(self.changes)

    def add(self, slot: int, events: Iterable[Event], overdue: range = range(0)) -> None:
        """Add the next revision, made in `slot`. events: all of its events, one for each key.

        overdue: a key with one of these deadlines counts as absent at this revision.
        """
        self._overdue.append(overdue)
        ordered = tuple(sorted(events))
        self.changes.append((slot, ordered))
        for key, record, _ in ordered:
            versions = self._keys.setdefault(key, _Key())
            versions.revisions.append(self.revision)
            versions.records.append(record)

    def end_slot(self) -> None:
        """The next slot is over."""
        self._revisions.append(self.revision)

    def revision_at(self, slot: int) -> int:
        """Return the revision after a slot."""
        return self._revisions[slot]

    def record_at(self, key: bytes, slot: int) -> Record | None:
        """Return what a key held after a slot."""
        return self.record_in(key, self.revision_at(slot))

    def record_in(self, key: bytes, revision: int) -> Record | None:
        """Return what a key held at a revision."""
        versions = self._keys.get(key)
        record = None if versions is None else versions.at(revision)
        return None if record is None or record[4] in self._overdue[min(revision, self.revision)] else record

    def range_at(self, slot: int) -> list[tuple[bytes, Record]]:
        """Return all keys that existed after a slot, in their order."""
        return self.range_in(self.revision_at(slot))

    def range_in(self, revision: int, interval: Interval = EVERYTHING) -> list[tuple[bytes, Record]]:
        """Return the keys of an interval that existed at a revision, in their order."""
        found = ((key, self.record_in(key, revision)) for key in sorted(self._keys) if key in interval)
        return [(key, record) for key, record in found if record is not None]

    def events_of(self, revision: int, interval: Interval) -> tuple[Event, ...]:
        """Return what a revision changed in an interval."""
        return tuple(event for event in self.changes[revision - 1][1] if event[0] in interval)


# What a range asks for, and what the answer has to be


class Question(NamedTuple):
    """A range. revision: of the past, None for the present. created, modified: first and last, 0 for no end."""

    interval: Interval = EVERYTHING
    revision: int | None = None
    limit: int = 1000
    descending: bool = False
    keys_only: bool = False
    created: tuple[int, int] = (0, 0)
    modified: tuple[int, int] = (0, 0)
    by: str = "key"

    @property
    def is_plain(self) -> bool:
        """Whether every scanned key is returned, so that more keys must follow a page that is not the last one."""
        return self.revision is None and self.created == self.modified == (0, 0)

    def answer(self, past: Past, revision: int) -> list[tuple[bytes, Record]]:
        """Return all matching entries at a revision, in order."""
        found = past.range_in(revision, self.interval)
        matching = [(key, record) for key, record in found if self._matches(record)]
        place = ("key", "value", "created", "modified", "version").index(self.by)
        matching.sort(key=lambda one: (one[0], *one[1])[place], reverse=self.descending)
        if self.keys_only:
            matching = [(key, (b"", *record[1:])) for key, record in matching]
        return matching

    def _matches(self, record: Record) -> bool:
        return _within(record[1], self.created) and _within(record[2], self.modified)


def _within(revision: int, bounds: tuple[int, int]) -> bool:
    first, last = bounds
    return first <= revision and (not last or revision <= last)
