"""The items of all queues that have no claim, so that picking one never has to pass the others (P89)."""

from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from itertools import filterfalse, groupby
from operator import itemgetter
from typing import Final

from paxoskv.kv.recipe_keys.queue_keys import (
    CLAIMS,
    COUNTERS,
    DIRECTORY,
    FREE_KINDS,
    ITEMS,
    NUMBER_DIGITS,
    ORIGINS,
    PAUSED,
    SUSPECT,
    SUSPECTS,
    TALLIES,
    TRIED,
    UNTRIED,
    WAITING,
    end_of,
    is_among_items,
    is_number,
)
from paxoskv.kv.state.setbacks import Setbacks, is_first_run
from paxoskv.kv.state.sorted_keys import SortedKeys

NOTED_KEYS_MAX = 4096
"""So many keys are settled within some milliseconds (P42)."""

_FOLDERS: Final = tuple(DIRECTORY + folder for folder in (ITEMS, CLAIMS, COUNTERS, SUSPECTS, TALLIES))
_READ_FOLDERS: Final = tuple(DIRECTORY + folder for folder in (CLAIMS, COUNTERS, TALLIES))
"""The folders in which the values matter too, because `Setbacks` reads them."""
_PAUSED: Final = DIRECTORY + PAUSED
_WAITING: Final = DIRECTORY + WAITING
_folder_of: Final = itemgetter(slice(-NUMBER_DIGITS))
_number_of: Final = itemgetter(slice(-NUMBER_DIGITS, None))


class FreeItems:
    """Follows from the stored keys alone, however they were written, so it is the same on every node.

    Changed keys are only noted at first. An item whose three keys change together is then looked at once, and
    neighboring items enter or leave a list together. The lists hold the store's own object for each key, which they
    find in `order`, because the quota counts no copy.
    on_change: `settle` calls it with the directory of a queue whose ready work may have changed. It must not use the
    store.
    moved: the directories of the queues from which something was taken, or in which a wait has begun, since a node has
    last emptied this set. It is only for reports, and no command depends on it.
    """

    __slots__ = ("_lists", "_noted", "_order", "_setbacks", "_stored", "moved", "on_change")

    def __init__(self, stored: Mapping[bytes, bytes], order: SortedKeys) -> None:
        self._stored = stored
        self._order = order
        self._lists = [SortedKeys() for _ in FREE_KINDS]
        self._setbacks = Setbacks(stored)
        self._noted: list[bytes] = []
        self.moved: set[bytes] = set()
        self.on_change: Callable[[bytes], None] | None = None

    def between(self, kind: int, start: bytes, end: bytes) -> Iterator[bytes]:
        """Yield the keys of the free items of one of FREE_KINDS in an interval, in order."""
        self.settle()
        return self._lists[kind].between(start, end)

    def first(self, kind: int, start: bytes, folder: bytes) -> bytes | None:
        """Return the first free item of a kind from `start` on, if it is in this folder of items."""
        self.settle()
        key = self._lists[kind].first(start)
        return key if key is not None and key.startswith(folder) else None

    def count(self, kind: int, start: bytes, end: bytes) -> int:
        """Return how many free items of a kind an interval has."""
        self.settle()
        return self._lists[kind].count(start, end)

    def setbacks(self) -> Setbacks:
        """Return the items that have had a setback. The result is up to date until the store changes."""
        self.settle()
        return self._setbacks

    def note(self, keys: Iterable[bytes]) -> None:
        """Take note of keys that are being created or removed. Those outside of queues do no harm."""
        if len(self._noted) >= NOTED_KEYS_MAX:  # This comes first, because the store may not show the change yet.
            self.settle()
        self._noted += keys

    def note_overwritten(self, key: bytes) -> None:
        """Take note of a stored key that is getting another record. One outside of queues does no harm."""
        if key.endswith(_READ_FOLDERS, 0, -NUMBER_DIGITS):
            # Any key of the item leads to another look at it, but a noted claim would count as a move of the queue.
            self.note((key[: key.rindex(DIRECTORY, 0, -NUMBER_DIGITS)] + DIRECTORY + COUNTERS + _number_of(key),))

    def settle(self) -> None:
        """Bring the lists up to date. Call this after every slot."""
        if not self._noted:
            return
        # These are the changed items of each queue, and whether the key here is a copy instead of the store's own.
        queues: dict[bytes, dict[bytes, bool]] = {}
        # Of equal keys the latest comes first. That one has created the item, so it is the store's own.
        for folder, keys in groupby(sorted(reversed(self._noted)), _folder_of):  # noqa: C414
            if folder.endswith(_FOLDERS):
                base = folder[: folder.rindex(DIRECTORY) + len(DIRECTORY)]
                changed, items = queues.setdefault(base, {}), base + ITEMS
                if folder == items:
                    changed |= dict.fromkeys(filterfalse(changed.__contains__, keys), False)
                else:
                    for key in keys:
                        changed.setdefault(items + _number_of(key), True)
        noted = () if self.moved.issuperset(queues) else set(self._noted)  # A busy queue needs no further look.
        for base, changed in queues.items():
            if not is_among_items(base):  # Its items would be listed between those of the outer queue.
                if base not in self.moved and self._has_moved(base, changed, noted):
                    self.moved.add(base)
                self._place(base, changed)
        paused, waiting = [], []
        joined = b"".join(self._noted)  # One search through all keys usually shows that none needs a look of its own.
        if joined.find(_PAUSED) >= 0:
            paused = [key.removesuffix(PAUSED) for key in self._noted if key.endswith(_PAUSED)]
            self.moved.update(paused)
        if self.on_change is not None:
            if joined.find(_WAITING) >= 0:
                waiting = [key[: at + len(DIRECTORY)] for key in self._noted if (at := key.find(_WAITING)) > 0]
            for base in dict.fromkeys([*queues, *waiting, *paused]):
                self.on_change(base)
        self._noted.clear()

    def _has_moved(self, base: bytes, items: Iterable[bytes], noted: Container[bytes]) -> bool:
        """Whether one of some changed items was claimed, has left, or is free again in a queue that had no free item.

        An item that has left with its origin does not count, because a put or a removal of its key does that too.
        """
        stored = self._stored
        was_empty = not any(any(listed.between(base + ITEMS, end_of(base + ITEMS))) for listed in self._lists)
        for item in items:
            claim, origin = (base + folder + _number_of(item) for folder in (CLAIMS, ORIGINS))
            if (claim in noted and (was_empty or claim in stored)) or (item not in stored and origin not in noted):
                return True
        return False

    def _place(self, base: bytes, changed: dict[bytes, bool]) -> None:
        """Put each of some items into the lists that it belongs in, if any. changed: whether each key is a copy."""
        items = sorted(changed)
        stored, claims, counters = self._stored, base + CLAIMS, base + COUNTERS
        free: defaultdict[int, list[bytes]] = defaultdict(list)
        started = []
        for item in filter(stored.__contains__, items):
            claim, counter = stored.get(claims + (number := _number_of(item))), stored.get(counters + number)
            if (claim is not None and is_first_run(claim, counter)) or not is_number(number):
                continue
            own = self._order.own(item) if changed[item] else item
            if claim is None and counter is None:
                free[UNTRIED].append(own)
                continue
            started.append(own)
            if claim is None:
                free[SUSPECT if base + SUSPECTS + number in stored else TRIED].append(own)
        for listed in filter(None, self._lists):
            listed.discard_all(items)
        for kind, keys in free.items():
            self._lists[kind].add_all(keys)
        if self._setbacks.has_items:
            self._setbacks.discard_all(base, items)
        if started:
            self._setbacks.add_all(base, started)
