"""Remembers when each queue has last moved. An item that was taken leaves no key from which to read that."""

from paxoskv.kv.recipe_keys import queue_reports
from paxoskv.kv.state.store import Store


class QueueMoves:
    """Dates the moves that the store's index collects. Loading a state counts as a move of each of its queues."""

    def __init__(self) -> None:
        self._moved_s: dict[bytes, float] = {}

    def sample(self, store: Store, now_s: float) -> None:
        """Date the moves since the last call, and forget those that no longer matter."""
        moved = store.recipes.free_items.moved
        recent = {base: at_s for base, at_s in self._moved_s.items() if _is_recent(at_s, now_s)}
        self._moved_s = recent | dict.fromkeys(moved, now_s)
        moved.clear()

    def stands_still(self, store: Store, base: bytes, now_s: float) -> bool:
        """Whether the queue with this directory has not moved for OVERDUE_S."""
        at_s = now_s if base in store.recipes.free_items.moved else self._moved_s.get(base)
        return at_s is None or not _is_recent(at_s, now_s)


def _is_recent(at_s: float, now_s: float) -> bool:
    return now_s - at_s < queue_reports.OVERDUE_S
