"""Deletes the origins, records and keys about earlier starts whose items have gone, as after a deletion by hand."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from paxoskv.client import ops
from paxoskv.client.results import Entry
from paxoskv.client.store import Store
from paxoskv.errors import TooLarge
from paxoskv.kv.queues.records import Origin, decode, encode, used_up
from paxoskv.kv.recipe_keys.queue_keys import QueueLayout, digits
from paxoskv.net.protocol import prefix_end
from paxoskv.recipes.queue.operations import Writes

SWEEP_S = 60.0
PAGE_KEYS = 1000
_DELETIONS_MAX = 25
"""Each takes up to four operations of a transaction."""


def _deleting_key(keys: QueueLayout, number: int, origin: Origin) -> ops.Operation[Any]:
    """Return an operation that deletes the record of an item's key, if that stands for nothing but this item."""
    record = keys.record(origin.key.encode())
    return ops.txn([ops.value(record, "=", encode(used_up(number, origin)))], [ops.delete(record)])


class Sweeper:
    """Looks at one page of each folder at a time, so that its cost does not grow with the queue."""

    def __init__(self, kv: Store, keys: QueueLayout) -> None:
        self._kv = kv
        self._keys = keys
        self._places: dict[bytes, int] = {}  # For each folder, this has the number at which its next page begins.
        self._due_s: float | None = None

    async def sweep_if_due(self, must_stop: Callable[[], bool]) -> None:
        """Once in SWEEP_S, delete leftovers until a look finds none, or the caller has other work."""
        keys, now_s = self._keys, asyncio.get_running_loop().time()
        is_due = self._due_s is not None and now_s >= self._due_s
        if is_due or self._due_s is None:
            self._due_s = now_s + SWEEP_S
        while is_due and not must_stop():
            found = [
                await self._sweep(folder, lambda _, one: [ops.delete(one.key)])
                for folder in (keys.counters, keys.reasons, keys.suspects, keys.tallies)
            ]
            is_due = await self._sweep(keys.origins, self._of_origin) or any(found)

    def _of_origin(self, number: int, entry: Entry) -> Writes:
        origin = decode(entry.value, Origin)
        return [ops.delete(entry.key), *([] if origin is None else [_deleting_key(self._keys, number, origin)])]

    async def _sweep(self, directory: bytes, deletions: Callable[[int, Entry], Writes]) -> bool:
        keys, kind = self._keys, directory.removeprefix(self._keys.base)
        entries, end = await self._page(directory, self._places.pop(kind, 0), keys_only=False)
        if not entries:
            return False
        owners = await asyncio.gather(*(self._page(one, min(entries)) for one in (keys.items, keys.all_parked)))
        # Beyond the end of a page, nothing is known.
        end = min((one for one in (end, *(ends for _, ends in owners)) if one is not None), default=None)
        gone = [
            number
            for number in entries
            if (end is None or number < end) and not any(number in numbers for numbers, _ in owners)
        ]
        if len(gone) > _DELETIONS_MAX:
            gone, end = gone[:_DELETIONS_MAX], gone[_DELETIONS_MAX]
        self._places[kind] = end or 0
        if gone:  # An item may have been parked or requeued between the reads, so each deletion checks again.
            steps = [ops.txn(self._is_gone(number), deletions(number, entries[number])) for number in gone]
            await self._apply(steps)
        return bool(gone)

    async def _apply(self, steps: Writes) -> None:
        try:
            await self._kv.txn(then=steps)
        except TooLarge:  # The cluster has lower limits.
            if not (half := len(steps) // 2):
                raise
            await self._apply(steps[:half])
            await self._apply(steps[half:])

    def _is_gone(self, number: int) -> list[ops.Compare]:
        return [ops.absent(self._keys.item(number)), ops.absent(ops.keys(self._keys.parked(number)))]

    async def _page(self, directory: bytes, first: int, keys_only: bool = True) -> tuple[dict[int, Entry], int | None]:
        """Return the next entries by their numbers, and the number after them, or None if no more follow."""
        start = directory + digits(first)
        page = await self._kv.range(start=start, end=prefix_end(directory), limit=PAGE_KEYS, keys_only=keys_only)
        entries = {}
        for entry in page.entries:
            with suppress(ValueError):  # No queue has written that key.
                entries[int(entry.key.removeprefix(directory).partition(b"/")[0], 16)] = entry
        return entries, max(entries, default=first) + 1 if page.more else None
