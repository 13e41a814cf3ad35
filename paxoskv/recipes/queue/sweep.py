"""Deletes the origins, records and reasons whose items have gone. Consumers that know nothing of keys leave them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

from paxoskv.client import ops
from paxoskv.client.results import Entry
from paxoskv.client.store import Store
from paxoskv.errors import TooLarge
from paxoskv.kv.recipe_keys.queue_keys import QueueLayout, digits
from paxoskv.net.protocol import prefix_end
from paxoskv.recipes.queue import records
from paxoskv.recipes.queue.records import Origin, Writes, decode

_PAGE_KEYS = 1000
_DELETIONS_MAX = 25
"""Each takes up to four operations of a transaction."""


class Sweeper:
    """Looks at one page at a time, so that its cost does not grow with the queue.

    places: for the origins and the reasons, the number at which the next page begins. It is updated.
    """

    def __init__(self, kv: Store, keys: QueueLayout, places: dict[bytes, int]) -> None:
        self._kv = kv
        self._keys = keys
        self._places = places

    async def sweep(self) -> bool:
        """Delete some leftovers, and return whether there were any. Raises: PaxoskvError."""
        keys = self._keys
        found = await asyncio.gather(
            self._sweep(keys.origins, self._of_origin), self._sweep(keys.reasons, lambda _, one: [ops.delete(one.key)])
        )
        return any(found)

    def _of_origin(self, number: int, entry: Entry) -> Writes:
        return records.leftovers(self._keys, number, decode(entry, Origin)) or [ops.delete(entry.key)]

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
        page = await self._kv.range(start=start, end=prefix_end(directory), limit=_PAGE_KEYS, keys_only=keys_only)
        entries = {}
        for entry in page.entries:
            with suppress(ValueError):  # No queue has written that key.
                entries[int(entry.key.removeprefix(directory).partition(b"/")[0], 16)] = entry
        return entries, max(entries, default=first) + 1 if page.more else None
