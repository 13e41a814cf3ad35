"""Keeps long lines in order of arrival, so that a node finds a waiter's blockers without a look at every key."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from sortedcontainers import SortedList

from paxoskv.kv.key_records import CREATED, header
from paxoskv.kv.recipe_keys import wait_queues
from paxoskv.kv.state.store import Store

KEYS_MAX = 20_000
"""The most keys of all lines together. So many are sorted within a turn of the event loop (P42)."""


class WaitQueueIndex:
    """A cache that the history keeps current. No command depends on it. Clear it when the state is replaced."""

    def __init__(self) -> None:
        self._orders: dict[bytes, tuple[int, SortedList]] = {}  # Each has its revision. The last was used last.

    def clear(self) -> None:
        """Forget all lines."""
        self._orders.clear()

    def keys_for(self, store: Store, directory: bytes, token: int) -> list[bytes] | None:
        """Return the key that was created at `token`, its blockers, and more than `NEAR_MAX` of those ahead, if any.

        Return None if the line is short enough to be read whole, or too long to be sorted.
        """
        revision, order = self._orders.pop(directory, (0, None))
        count = store.stored_count(directory, wait_queues.end_of(directory))
        if not wait_queues.AHEAD_MAX < count <= KEYS_MAX:
            return None
        if order is None or not _catch_up(order, store, directory, revision) or len(order) != count:
            keys = store.stored_keys(directory, wait_queues.end_of(directory))
            order = SortedList((header(store.stored(key) or b"")[CREATED], key) for key in keys)
        while sum(len(other) for _, other in self._orders.values()) > KEYS_MAX - count:
            del self._orders[next(iter(self._orders))]
        self._orders[directory] = store.revision, order
        return _select(
            directory, (key for _, key in order.irange(None, (token + 1,), reverse=True) if store.packed(key))
        )


def _catch_up(order: SortedList, store: Store, directory: bytes, since: int) -> bool:
    """Apply the changes after a revision. Return False if they are forgotten, or if sorting anew is less work."""
    events_left = len(order)
    if since < store.history.dropped_revision or store.revision - since > events_left:
        return False
    for _, events in store.history.walk(since + 1, store.revision):
        if (events_left := events_left - len(events)) < 0:
            return False
        for key, packed, before in events:
            if before and key.startswith(directory):
                order.discard((header(before)[CREATED], key))
            if packed and key.startswith(directory):
                order.add((header(packed)[CREATED], key))
    return True


def _select(directory: bytes, backward: Iterator[bytes]) -> list[bytes]:
    """Look ever further ahead of the first key until it is blocked. Keys beyond those could only block it too."""
    near = list(islice(backward, wait_queues.NEAR_MAX + 2))
    ahead = near[:0:-1]
    while ahead:
        if blockers := wait_queues.blockers(directory, ahead, near[0]):
            return list(dict.fromkeys([*near, *blockers]))
        further = list(islice(backward, len(ahead)))
        ahead = further[::-1] + ahead if further else []
    return near
