"""A set of configurations that drops those that another one dominates."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Generic, TypeVar

Place = TypeVar("Place")


class Frontier(Generic[Place]):
    """Configurations `(place, spent)`: the position of a search, and the optional operations used to get there.

    place: the operations placed so far and the state, as any hashable value. spent: one bit per optional operation.
    At the same place, a configuration that has spent a subset can do everything that the other can, so the other is
    dropped. Without this, each operation of unknown outcome would double the work.
    """

    __slots__ = ("_spent",)

    def __init__(self) -> None:
        self._spent: dict[Place, list[int]] = {}

    def __len__(self) -> int:
        return sum(map(len, self._spent.values()))

    def __iter__(self) -> Iterator[tuple[Place, int]]:
        for place, known in self._spent.items():
            for spent in known:
                yield place, spent

    def add(self, place: Place, spent: int) -> bool:
        """Add a configuration. Return False if a known one dominates it."""
        known = self._spent.setdefault(place, [])
        for other in known:
            if other & spent == other:
                return False
        if known:
            known[:] = [other for other in known if other & spent != spent]
        known.append(spent)
        return True
