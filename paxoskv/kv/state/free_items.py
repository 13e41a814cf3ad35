"""The items of all queues that have no claim, so that picking one never has to pass the others (P89)."""

from collections.abc import Callable, Container, Iterator
from typing import Final

from sortedcontainers import SortedList

from paxoskv.kv.recipe_keys.queue_keys import (
    CLAIMS,
    COUNTERS,
    DIRECTORY,
    FREE_KINDS,
    ITEMS,
    NUMBER_DIGITS,
    SUSPECT,
    SUSPECTS,
    TRIED,
    UNTRIED,
    WAITING,
    is_among_items,
    is_number,
)

_FOLDERS: Final = tuple(DIRECTORY + folder for folder in (ITEMS, CLAIMS, COUNTERS, SUSPECTS))


class FreeItems:
    """Follows from the stored keys alone, however they were written, so it is the same on every node.

    on_change: called with the directory of a queue whose ready work may have changed. It must not use the store.
    """

    __slots__ = ("_lists", "_stored", "item_count", "on_change")

    def __init__(self, stored: Container[bytes]) -> None:
        self._stored = stored
        self._lists = [SortedList() for _ in FREE_KINDS]
        self.item_count = 0
        self.on_change: Callable[[bytes], None] | None = None

    def between(self, kind: int, start: bytes, end: bytes) -> Iterator[bytes]:
        """Yield the keys of the free items of one of FREE_KINDS in an interval, in order."""
        keys: Iterator[bytes] = self._lists[kind].irange(start, end, (True, False))
        return keys

    def note(self, key: bytes, exists: bool) -> None:
        """Take note that a key in the directory of a queue is being created or removed."""
        folder, number = key[:-NUMBER_DIGITS], key[-NUMBER_DIGITS:]
        if folder.endswith(_FOLDERS) and is_number(number):
            base = folder[: folder.rindex(DIRECTORY) + len(DIRECTORY)]
            if not is_among_items(base):  # Its items would be listed between those of the outer queue.
                self._place(base, number, key, exists)
        if self.on_change is not None and (at := key.find(DIRECTORY + WAITING)) > 0:
            self.on_change(key[: at + len(DIRECTORY)])

    def _place(self, base: bytes, number: bytes, key: bytes, exists: bool) -> None:
        """Put an item into the list that it belongs in, if any. The store may not show the change of `key` yet."""
        stored, lists = self._stored, self._lists
        item, claim, counter = base + ITEMS + number, base + CLAIMS + number, base + COUNTERS + number
        if key == item:
            self.item_count += 1 if exists else -1
            item = key  # The list then shares the bytes with the store.
        elif key == counter and claim in stored:
            return
        for listed in lists:
            listed.discard(item)  # Even a new item may be listed, because a state is loaded many keys at a time.
        has_item, has_claim, has_counter = (exists if one == key else one in stored for one in (item, claim, counter))
        if has_item and not has_claim:
            kind = UNTRIED
            if has_counter:
                mark = base + SUSPECTS + number
                kind = SUSPECT if (exists if mark == key else mark in stored) else TRIED
            lists[kind].add(item)
        if self.on_change is not None:
            self.on_change(base)
