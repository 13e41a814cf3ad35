"""The keys by which a node finds jobs and queues, however many other keys the store has."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from sortedcontainers import SortedList

from paxoskv.kv.recipe_keys.job_runs import FOLDER
from paxoskv.kv.recipe_keys.queue_keys import DIRECTORY, MARK, is_mark
from paxoskv.kv.state.free_items import FreeItems
from paxoskv.kv.state.sorted_keys import SortedKeys

DOT: Final = ord(".")
"""Every key of the index has it. A search for one byte rules out most others, several times sooner than `add` does."""


class RecipeIndex:
    """job_keys: the sorted keys in the folders of jobs. queue_marks: the sorted keys `NAME/.queue/last`."""

    __slots__ = ("free_items", "job_keys", "queue_marks")

    def __init__(self, stored: Mapping[bytes, bytes], order: SortedKeys) -> None:
        self.free_items = FreeItems(stored, order)
        self.job_keys: SortedList = SortedList()
        self.queue_marks: SortedList = SortedList()

    def add(self, key: bytes) -> None:
        """Take note of a new key of the store."""
        if key.find(FOLDER, 1) > 0:
            self.job_keys.add(key)
        if DIRECTORY in key:
            self.free_items.note((key,))
            if is_mark(key):
                self.queue_marks.add(key)
                # A node that loads a state does not know when its queues have last moved, so it assumes the best.
                self.free_items.moved.add(key.removesuffix(MARK) + DIRECTORY)

    def remove(self, key: bytes) -> None:
        """Forget a key that has left the store."""
        if key.find(FOLDER, 1) > 0:
            self.job_keys.remove(key)
        if DIRECTORY in key:
            self.free_items.note((key,))
            if is_mark(key):
                self.queue_marks.remove(key)

    def add_all(self, keys: Sequence[bytes]) -> None:
        """Take note of many new keys."""
        self._note_all(keys, self.add)

    def remove_all(self, keys: Sequence[bytes]) -> None:
        """Forget many keys."""
        self._note_all(keys, self.remove)

    def _note_all(self, keys: Sequence[bytes], note: Callable[[bytes], None]) -> None:
        """One search through all keys usually shows that none of them needs a look of its own."""
        if DOT not in (joined := b"".join(keys)):
            return
        if FOLDER in joined or MARK in joined:
            for key in keys:
                note(key)
        elif DIRECTORY in joined:
            self.free_items.note(keys)
