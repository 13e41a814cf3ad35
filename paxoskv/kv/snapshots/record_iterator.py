"""A walk over all records as they were at one moment, while writes go on. Nothing is copied in advance."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import islice

from paxoskv.kv.state.sorted_keys import SortedKeys


class RecordIterator:
    """The position of a walk, and the old records that it has yet to return.

    next_key: keys below it have been returned. kept: for each key changed since the walk began, its record at that
    time, or None if it was absent.
    """

    __slots__ = ("kept", "next_key")

    def __init__(self) -> None:
        self.next_key = b""
        self.kept: dict[bytes, bytes | None] = {}

    def keep(self, key: bytes, prior: bytes | None) -> None:
        """Save the record of `key`, which is about to change."""
        if key >= self.next_key and key not in self.kept:
            self.kept[key] = prior

    def keep_all(self, keys: Iterable[bytes], priors: Iterable[bytes | None]) -> None:
        """The same for many keys."""
        for key, prior in zip(keys, priors, strict=True):
            self.keep(key, prior)

    def step(
        self, order: SortedKeys, records: Mapping[bytes, bytes], keys_max: int, bytes_max: int
    ) -> list[bytes] | None:
        """Return the next keys, each followed by its packed record. The list may be empty. None marks the end.

        It holds at most `keys_max` keys and ends once it exceeds `bytes_max`, because snapshot pieces must be small.
        order, records: the current keys of the store.
        """
        found: list[bytes] = []
        size = 0
        for key in islice(order.between(self.next_key, b""), keys_max):
            packed = self.kept.pop(key, records[key])
            self.next_key = key + b"\0"
            if packed is not None:
                found += (key, packed)
                size += len(key) + len(packed)
                if size > bytes_max:
                    break
        else:
            if not found and order.first(self.next_key) is None:
                return self._deleted(keys_max, bytes_max)
        return found

    def _deleted(self, keys_max: int, bytes_max: int) -> list[bytes] | None:
        """Return some of the keys deleted during the walk, with their records, or None at the end."""
        found: list[bytes] = []
        size = 0
        while self.kept and len(found) < 2 * keys_max and size <= bytes_max:
            key, packed = self.kept.popitem()
            if packed is not None:
                found += (key, packed)
                size += len(key) + len(packed)
        return found or None
