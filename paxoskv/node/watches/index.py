"""An index that finds the watches of a key: by key, by prefix, and by interval."""

from __future__ import annotations

from bisect import insort
from collections.abc import Callable
from typing import Protocol

from paxoskv.net import protocol

PREFIX_LENGTHS_MAX = 32
"""The most prefix lengths that are looked up one by one. Prefixes of further lengths are treated as intervals."""

Key = tuple[bytes, bytes, int]


class Interval(Protocol):
    """Keys of start <= key < end; end b"" is the end of all keys."""

    start: bytes
    end: bytes


class Watched(Interval, Protocol):
    """What the watches of a group have in common."""

    options: int


class WatchIndex[Group: Watched]:
    """The groups of watches, indexed by what they watch: one key, a prefix, or any interval.

    A key is looked up as it is, then by its prefix of every length in use, then in the intervals. So a thousand watches
    of different keys or prefixes cost a write only a few dict lookups. new_group: creates a group from its interval and
    options.
    """

    def __init__(self, new_group: Callable[[bytes, bytes, int], Group]) -> None:
        self._new_group = new_group
        self._groups: dict[Key, Group] = {}
        self._keys: dict[bytes, list[Group]] = {}
        self._prefixes: dict[bytes, list[Group]] = {}
        self._lengths: list[int] = []
        self._used: dict[int, int] = {}
        self._intervals: Intervals[Group] = Intervals()

    def __bool__(self) -> bool:
        return bool(self._groups)

    def group(self, start: bytes, end: bytes, options: int) -> Group:
        """Return the group with exactly these keys and options, creating it if necessary."""
        group = self._groups.get((start, end, options))
        if group is None:
            group = self._groups[start, end, options] = self._new_group(start, end, options)
            self._place(group)
        return group

    def groups(self) -> list[Group]:
        """Return all groups."""
        return list(self._groups.values())

    def drop(self, group: Group) -> None:
        """Remove a group that has become empty."""
        del self._groups[group.start, group.end, group.options]
        if group.end == group.start + b"\0":
            _take_out(self._keys, group.start, group)
        elif group in self._prefixes.get(group.start, ()):
            _take_out(self._prefixes, group.start, group)
            self._release_length(len(group.start))
        else:
            self._intervals.remove(group)

    def watching(self, key: bytes) -> list[Group]:
        """Return the groups that watch `key`."""
        found = list(self._keys.get(key, ()))
        for length in self._lengths:
            if length > len(key):
                break
            groups = self._prefixes.get(key[:length])
            if groups:
                found += groups
        if self._intervals:
            found += self._intervals.containing(key)
        return found

    def _place(self, group: Group) -> None:
        if group.end == group.start + b"\0":
            self._keys.setdefault(group.start, []).append(group)
        elif group.end == protocol.prefix_end(group.start) and self._use_length(len(group.start)):
            self._prefixes.setdefault(group.start, []).append(group)
        else:
            self._intervals.add(group)

    def _use_length(self, length: int) -> bool:
        """Count a prefix of this length, unless there are too many lengths already (H17)."""
        if length not in self._used:
            if len(self._used) >= PREFIX_LENGTHS_MAX:
                return False
            insort(self._lengths, length)
        self._used[length] = self._used.get(length, 0) + 1
        return True

    def _release_length(self, length: int) -> None:
        self._used[length] -= 1
        if not self._used[length]:
            del self._used[length]
            self._lengths.remove(length)


def _take_out[Group: Watched](places: dict[bytes, list[Group]], start: bytes, group: Group) -> None:
    places[start].remove(group)
    if not places[start]:
        del places[start]


class Intervals[Item: Interval]:
    """A set of intervals. Adding one costs O(log n) amortized, and finding those of a key O(log n ** 2 + found).

    The intervals are kept in immutable trees of decreasing size. A new interval is a tree of one, and trees of similar
    size are merged. Removed intervals stay in their trees until they outnumber the live ones.
    """

    def __init__(self) -> None:
        self._alive: dict[Item, None] = {}
        self._trees: list[_Tree[Item]] = []
        self._dead = 0

    def __len__(self) -> int:
        return len(self._alive)

    def add(self, item: Item) -> None:
        """Add an interval that has never been in the set."""
        self._alive[item] = None
        items = [item]
        while self._trees and len(self._trees[-1].items) <= len(items):
            items += self._trees.pop().items
        self._trees.append(_Tree(items))

    def remove(self, item: Item) -> None:
        """Remove an interval permanently."""
        del self._alive[item]
        self._dead += 1
        if self._dead > len(self._alive):
            self._dead = 0
            self._trees = [_Tree(list(self._alive))] if self._alive else []

    def containing(self, key: bytes) -> list[Item]:
        """Return the intervals that `key` lies in."""
        found: list[Item] = []
        for tree in self._trees:
            tree.find(key, found)
        return [item for item in found if item in self._alive] if self._dead else found


class _Tree[Item: Interval]:
    """Intervals sorted by start. The middle of each slice is the root of a tree whose subtrees are its two halves.

    tops: for each root, the greatest end in its tree, or b"" if one of its intervals is unbounded.
    """

    __slots__ = ("items", "tops")

    def __init__(self, items: list[Item]) -> None:
        self.items = sorted(items, key=lambda item: item.start)
        self.tops = [item.end for item in self.items]
        self._raise_top(0, len(items))

    def find(self, key: bytes, found: list[Item]) -> None:
        """Add the intervals that `key` lies in."""
        stretches = [(0, len(self.items))]
        while stretches:
            low, high = stretches.pop()
            root = (low + high) // 2
            if low == high or (self.tops[root] and self.tops[root] <= key):
                continue
            stretches.append((low, root))
            item = self.items[root]
            if item.start <= key:
                stretches.append((root + 1, high))
                if not item.end or key < item.end:
                    found.append(item)

    def _raise_top(self, low: int, high: int) -> None:
        """Compute the tops of a slice."""
        if low == high:
            return
        root = (low + high) // 2
        for first, last in ((low, root), (root + 1, high)):
            self._raise_top(first, last)
            if first < last:
                top = self.tops[(first + last) // 2]
                self.tops[root] = max(self.tops[root], top) if top and self.tops[root] else b""
