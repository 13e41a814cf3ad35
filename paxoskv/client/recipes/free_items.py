"""Finds the free items of a queue.

The first lookup counts keys instead of reading them, so its cost does not depend on the number of claims. A consumer
that finds nothing watches for changes. All waiting consumers see a new item at once, and if all of them tried to take
it, each item would cost more with every consumer. A consumer that loses therefore backs off before its next attempt,
and usually sees in that time that the item is taken.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from random import Random
from typing import Self

from paxoskv.client.recipes.retry import is_over
from paxoskv.client.store import Store
from paxoskv.client.watch import Watch
from paxoskv.errors import Compacted
from paxoskv.net.protocol import prefix_end

_BACKOFF_S_MAX = 1.0
_BACKOFF_DECAY = 0.97
"""The backoff shrinks by this factor whenever it avoids a collision, so that some consumers always try."""

_RANDOM = Random()


class QueueKeys:
    """The keys of a queue. `items/N` holds a value, and `claims/N` exists while it is processed or awaits a retry.

    Released consumers take every key from `claims/` to `items/` for one of these two, so all others sort after them.
    """

    def __init__(self, kv: Store, base: bytes) -> None:
        self.kv = kv
        self.items = base + b"items/"
        self.claims = base + b"claims/"
        self.losers = base + b"losers"
        self.counters = self.losers + b".attempts/"  # a full store of 0.3.0 still takes keys that begin like this
        self.all_parked = base + b"parked/"

    def item(self, number: int) -> bytes:
        """Return the key of an item."""
        return self.items + _digits(number)

    def claim(self, number: int) -> bytes:
        """Return the key that marks an item as claimed."""
        return self.claims + _digits(number)

    def attempts(self, number: int) -> bytes:
        """Return the key that counts the claims of an item."""
        return self.counters + _digits(number)

    def parked(self, number: int) -> bytes:
        """Return the start of the key of a parked item. Its number of attempts follows."""
        return self.all_parked + _digits(number) + b"/"

    async def free(self, rank: int) -> tuple[int | None, int]:
        """Return the number of the free item at `rank` (1 is the first), and a revision.

        If fewer items are free, return the last of them, or None if none was free at that revision. The caller watches
        from that revision on, so everything that leads to the answer is read at one revision.
        Raises: Compacted.
        """
        (items, revision), (claims, claimed_revision) = await asyncio.gather(
            self._numbers(self.items, rank), self._numbers(self.claims, 1, descending=True)
        )
        if not items:
            return None, revision
        if not claims:
            return items[-1], revision
        last, revision = claims[0], claimed_revision
        behind, (beyond, _) = await asyncio.gather(
            self._free_up_to(last, revision), self._numbers(self.items, rank, start=last + 1, revision=revision)
        )
        if behind > 0:
            return await self._given_back(last, min(rank, behind), revision), revision
        return beyond[-1] if beyond else None, revision

    async def _given_back(self, high: int, rank: int, revision: int) -> int:
        """Return the number of the free item at `rank` that lies between claimed ones, up to `high`."""
        first, _ = await self._numbers(self.items, 1, revision=revision)
        low = first[0]
        while low < high:
            middle = (low + high) // 2
            if await self._free_up_to(middle, revision) >= rank:
                high = middle
            else:
                low = middle + 1
        return low

    async def _free_up_to(self, number: int, revision: int) -> int:
        """Return how many items up to a number were free at a revision. This relies on every claim having its item."""
        items, claims = await asyncio.gather(
            self.kv.count(start=self.items, end=self.item(number + 1), revision=revision),
            self.kv.count(start=self.claims, end=self.claim(number + 1), revision=revision),
        )
        return items.key_count - claims.key_count

    async def _numbers(
        self, prefix: bytes, limit: int, *, start: int = 0, descending: bool = False, revision: int | None = None
    ) -> tuple[list[int], int]:
        """Return the numbers of the first items or claims from `start` on, and the revision at which they were read."""
        page = await self.kv.range(
            start=prefix + _digits(start),
            end=prefix_end(prefix),
            limit=limit,
            descending=descending,
            keys_only=True,
            revision=revision,
        )
        return [int(entry.key.removeprefix(prefix), 16) for entry in page.entries], page.revision


class ItemFinder:
    """Proposes free items to one consumer, waiting for them if necessary, until it gets one."""

    def __init__(self, keys: QueueKeys) -> None:
        self._keys = keys
        self._watch: Watch | None = None
        self._free: dict[int, None] = {}
        self._answer_s = 0.0
        self._backoff_s = 0.0
        self._has_asked = False

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.invalidate()

    def invalidate(self) -> None:
        """Discard what is known, so that the next call reads the store again."""
        watch, self._watch = self._watch, None
        self._free.clear()
        if watch is not None:
            watch.close()

    async def next(self, rank: int, until_s: float | None) -> int | None:
        """Return the number of a free item that was not proposed before. rank: as in `QueueKeys.free`.

        Return None if there is still none at the loop time `until_s`.
        """
        while True:
            try:
                if self._watch is not None:
                    with suppress(TimeoutError):  # then read for the last time
                        async with asyncio.timeout_at(until_s):
                            return await self._coming(rank)
                    self.invalidate()
                asked_s = asyncio.get_running_loop().time()
                number, revision = await self._keys.free(rank)
                self._answer_s = asyncio.get_running_loop().time() - asked_s
                if number is not None or is_over(until_s):
                    return number
                await self._follow(revision)
            except Compacted:
                self.invalidate()

    async def _follow(self, revision: int) -> None:
        """Watch all changes after a revision at which nothing was free."""
        keys = self._keys
        self._watch = keys.kv.watch(start=keys.claims, end=prefix_end(keys.items), revision=revision + 1)
        await self._watch.__aenter__()

    async def _coming(self, rank: int) -> int:
        """Wait for an item that becomes free, and is still free after a random backoff."""
        loop = asyncio.get_running_loop()
        if self._has_asked:
            self._backoff_s = min(max(2 * self._backoff_s, self._answer_s), _BACKOFF_S_MAX)
        while True:
            while not self._free:
                await self._hear(None)
            asks_s = loop.time() + self._backoff_s * _RANDOM.random()
            with suppress(TimeoutError):
                while self._free and (left_s := asks_s - loop.time()) > 0:
                    await self._hear(left_s)
            if self._free:
                self._has_asked = True
                number = sorted(self._free)[min(rank, len(self._free)) - 1]
                del self._free[number]
                return number
            self._backoff_s *= _BACKOFF_DECAY

    async def _hear(self, timeout_s: float | None) -> None:
        """Apply the changes of the next revision. Raises: TimeoutError."""
        assert self._watch is not None, "the watch begins with the first read"
        keys = self._keys
        while True:
            event = await self._watch.next(timeout_s)
            is_claim = event.key.startswith(keys.claims)
            number = int(event.key.rpartition(b"/")[2], 16)
            if is_claim == event.is_delete:
                self._free[number] = None
            else:
                self._free.pop(number, None)
            if event.is_last:
                return


def _digits(number: int) -> bytes:
    """Encode a number for a key, so that keys sort in numeric order."""
    return b"%016x" % number
