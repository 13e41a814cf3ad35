"""The keys that one command deletes in bulk, and the events of a large revision.

Both are kept in columns. Tuples for half a million keys would keep the garbage collector busy during the delete.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import cast, overload

KeptEvent = tuple[bytes, bytes | None, bytes | None]
"""`(key, packed, before)`: an event with packed records, which are the store's own objects and not copies.

It is a plain tuple, because the garbage collector would keep scanning millions of named ones.
"""


@dataclass(slots=True)
class Removed:
    """Sorted keys that were deleted, their last records, and the size of both."""

    keys: list[bytes] = field(default_factory=list)
    records: list[bytes] = field(default_factory=list)
    size_bytes: int = 0

    def pop(self, key: bytes) -> bytes | None:
        """Take a key out and return its record, or None if it is not here."""
        if (at := _place(self.keys, key)) is None:
            return None
        self.size_bytes -= len(self.keys.pop(at)) + len(self.records[at])
        return self.records.pop(at)

    def insert(self, other: Removed) -> None:
        """Add the keys of another delete. None of the present ones may lie between its first and its last."""
        at = bisect_left(self.keys, other.keys[0]) if other.keys else 0
        self.keys[at:at] = other.keys
        self.records[at:at] = other.records
        self.size_bytes += other.size_bytes


class BulkEvents(Sequence[KeptEvent]):
    """The events of a revision, sorted by key. They begin as those of a delete, whose lists they take over."""

    __slots__ = ("_before", "_keys", "_packed")

    def __init__(self, removed: Removed) -> None:
        self._keys = removed.keys
        self._packed: list[bytes | None] = [None] * len(removed.keys)
        self._before = cast("list[bytes | None]", removed.records)

    def __len__(self) -> int:
        return len(self._keys)

    def __iter__(self) -> Iterator[KeptEvent]:
        return zip(self._keys, self._packed, self._before, strict=True)

    def __reversed__(self) -> Iterator[KeptEvent]:
        return zip(reversed(self._keys), reversed(self._packed), reversed(self._before), strict=True)

    @overload
    def __getitem__(self, at: int) -> KeptEvent: ...
    @overload
    def __getitem__(self, at: slice) -> list[KeptEvent]: ...
    def __getitem__(self, at: int | slice) -> KeptEvent | list[KeptEvent]:
        if isinstance(at, slice):
            return list(zip(self._keys[at], self._packed[at], self._before[at], strict=True))
        return self._keys[at], self._packed[at], self._before[at]

    def insert(self, key: bytes, packed: bytes | None, before: bytes | None) -> None:
        """Add the event of another key."""
        at = bisect_left(self._keys, key)
        self._keys.insert(at, key)
        self._packed.insert(at, packed)
        self._before.insert(at, before)

    def find(self, key: bytes) -> KeptEvent | None:
        """Return the event of a key, or None if it has none."""
        return None if (at := _place(self._keys, key)) is None else self[at]

    def keys_between(self, start: bytes, end: bytes, descending: bool) -> Iterator[bytes]:
        """Yield the keys of `start` <= key < `end`. End b"" is the end of all keys."""
        places = range(len(self))[self._between(start, end)]
        return map(self._keys.__getitem__, reversed(places) if descending else places)

    def growth(self, start: bytes, end: bytes) -> int:
        """Return how many more keys of such an interval were created than deleted."""
        part = self._between(start, end)
        return self._before[part].count(None) - self._packed[part].count(None)

    def _between(self, start: bytes, end: bytes) -> slice:
        return slice(bisect_left(self._keys, start), bisect_left(self._keys, end) if end else None)


def _place(keys: list[bytes], key: bytes) -> int | None:
    at = bisect_left(keys, key)
    return at if at < len(keys) and keys[at] == key else None
