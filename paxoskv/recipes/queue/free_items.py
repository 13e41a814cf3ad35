"""Finds the free items of a queue.

A lookup reads only the present, so its cost does not depend on how many items the queue has delivered. The item that it
names is only a proposal, because the log decides each claim. But it overlooks no item that was free throughout, and
"nothing is free" is exact for one revision, from which the consumer then watches for changes.

All waiting consumers see a new item at once, and if all of them tried to take it, each item would cost more with every
consumer. A consumer that loses therefore backs off before its next attempt, and usually sees in that time that the item
is taken.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple, Self

from paxoskv.client import internals_for_recipes, ops
from paxoskv.client.results import Entry
from paxoskv.client.store import Store
from paxoskv.client.watch import Watch
from paxoskv.errors import BadRequest, Compacted, PermissionDenied
from paxoskv.kv.recipe_keys.queue_keys import QueueLayout, digits
from paxoskv.net.protocol import prefix_end
from paxoskv.recipes.base.retry import is_over
from paxoskv.recipes.queue.consumer_memory import ConsumerMemory, Detour, Hints
from paxoskv.recipes.queue.mover import Mover

_CLAIMS_MAX = 128
"""Up to this many claims are read. Any others are counted."""
_SPARE_KEYS = 16
"""The room in a page for claims that were made since the consumer's last lookup, and for their items."""


class NoneFree(NamedTuple):
    """No item was free at this revision."""

    revision: int


class QueueKeys(QueueLayout):
    """The keys of a queue in a view, and the reads that find its free items."""

    def __init__(self, kv: Store, base: bytes) -> None:
        super().__init__(base)
        self.kv = kv

    async def free(self, rank: int, hints: Hints) -> int | NoneFree:
        """Return the number of the free item at `rank` (1 is the first), or of the last one if fewer are free."""
        if hints.may_read_both and hints.claims <= _CLAIMS_MAX:
            try:
                if (found := await self._in_one_page(rank, hints)) is not None:
                    return found if isinstance(found, NoneFree) else found[-1]
            except PermissionDenied:
                number = await self._in_several_reads(rank, hints)  # This fails too if the role allows neither.
                hints.may_read_both = False  # Each refusal is a line in the audit log.
                return number
        return await self._in_several_reads(rank, hints)

    async def free_on(self, detour: Detour, rank: int) -> int | None:
        """Like `free`, but only among the items that a detour puts first. If none seems free, end the detour."""
        unused = Hints()  # The claims of a part say nothing about the whole queue.
        later, passed = await asyncio.gather(
            self._among_many_claims(detour.passed + 1, rank, unused),
            self.kv.range(self.item(detour.passed), keys_only=True),
        )
        if later and not any(entry.created > detour.claimed for entry in passed.entries):
            return max(later)
        detour.end()
        return None

    async def first_free(self, count: int, hints: Hints, detour: Detour) -> list[int]:
        """Return the numbers of up to `count` free items, in the order in which to take them."""
        first = await self.free_on(detour, 1) if detour.passed else None
        if first is None:
            found = await self._in_one_page(count, hints) if hints.claims <= _CLAIMS_MAX else None
            if isinstance(found, list):
                return found
            oldest = found or await self._in_several_reads(1, hints)
            if isinstance(oldest, NoneFree):
                return []
            first = oldest
        return _unclaimed(*await self._page_from(first), count) or [first]

    async def _in_several_reads(self, rank: int, hints: Hints) -> int | NoneFree:
        """Like `free`, but no read covers both claims and items."""
        while not (free := await self._among_many_claims(0, rank, hints)):
            count, revision = await self._count_free(0, None)
            if not count:
                return NoneFree(revision)
        return free[-1]

    async def _in_one_page(self, rank: int, hints: Hints) -> list[int] | NoneFree | None:
        """Return up to `rank` free items, or None if a page does not suffice. It usually does: claims come first."""
        limit = 2 * hints.claims + rank + _SPARE_KEYS
        page = await self.kv.range(start=self.claims, end=prefix_end(self.items), limit=limit, keys_only=True)
        claims = self._numbers(page.entries, self.claims)
        hints.claims = len(claims)
        free = _unclaimed(self._numbers(page.entries, self.items), claims, rank)
        if len(free) < rank and page.more:
            return None
        return free or NoneFree(page.revision)

    async def _among_many_claims(self, first: int, rank: int, hints: Hints) -> list[int]:
        """Return up to `rank` items from `first` on that seem free. This reads the last claims, and counts the rest."""
        end = prefix_end(self.claims)
        page = await self.kv.range(start=self.claim(first), end=end, limit=_CLAIMS_MAX, descending=True, keys_only=True)
        claims = self._numbers(page.entries, self.claims)
        hints.claims = len(claims) + page.more
        if not page.more:
            return _unclaimed(await self._first(self.items, first, len(claims) + rank), claims, rank)
        start = claims[-1]
        (earlier, _), items = await asyncio.gather(
            self._count_free(first, start), self._first(self.items, start, len(claims) + rank)
        )
        free = _unclaimed(items, claims, max(rank - earlier, 0))
        return free if free or not earlier else await self._given_back(first, start, min(rank, earlier))

    async def _given_back(self, first: int, high: int, rank: int) -> list[int]:
        """Like `_among_many_claims`, if the item at `rank` was below `high`. This bisects until one page is left."""
        items, claims = await self._page_from(first)
        if len(free := _unclaimed(items, claims, rank)) == rank:  # The delays of the oldest items usually end first.
            return free
        low, earlier = min([high, *items]), 0
        while high - low > _CLAIMS_MAX:
            middle = (low + high) // 2
            count, _ = await self._count_free(first, middle)
            if count >= rank:
                high = middle
            else:
                low, earlier = middle, count
        return _unclaimed(*await self._page_from(low), rank - earlier)

    async def _page_from(self, low: int) -> tuple[list[int], list[int]]:
        """Return the first items and the first claims from a number on."""
        return await asyncio.gather(
            self._first(self.items, low, _CLAIMS_MAX), self._first(self.claims, low, _CLAIMS_MAX)
        )

    async def _count_free(self, first: int, below: int | None) -> tuple[int, int]:
        """Return how many items in a range are free, and at which revision. Every claim must have its item."""
        ends = {
            one + digits(first): prefix_end(one) if below is None else one + digits(below)
            for one in (self.items, self.claims)
        }
        items, claims = await asyncio.gather(*(self.kv.count(start=start, end=end) for start, end in ends.items()))
        count, revision = items.key_count - claims.key_count, items.revision
        if claims.revision != revision:  # This is rare for reads that leave together. A transaction costs a write.
            counts = [ops.range(start=start, end=end, count_only=True) for start, end in ends.items()]
            done = await self.kv.txn(then=counts)
            count, revision = done.of(counts[0]).key_count - done.of(counts[1]).key_count, done.revision
        return max(count, 0), revision

    async def _first(self, prefix: bytes, start: int, limit: int) -> list[int]:
        """Return the numbers of the first items or claims from `start` on."""
        entries = self.kv.scan(start=prefix + digits(start), end=prefix_end(prefix), limit=limit, keys_only=True)
        return self._numbers([entry async for entry in entries], prefix)

    def _numbers(self, entries: Iterable[Entry], prefix: bytes) -> list[int]:
        """Return the numbers of the items, or of the claims, among some keys.

        Raises: BadRequest for any other key below the prefix. It cannot be skipped, because the store would count it as
        an item or a claim, and `get` could return it.
        """
        numbers = []
        for entry in entries:
            if entry.key.startswith(prefix):
                if (number := self.number_of(entry.key)) is None:
                    name = self.kv.whole_key(entry.key).decode(errors="backslashreplace")
                    raise BadRequest(f"the key {name!r} does not belong among the keys of a queue: delete it")
                numbers.append(number)
        return numbers


class ItemFinder:
    """Proposes free items to one call of a consumer, waiting for them if necessary, until it gets one.

    mover: makes items of the keys that become due meanwhile.
    until_s: the loop time at which the wait ends. detour: puts later items first. It ends when none of them is free.
    """

    def __init__(self, keys: QueueKeys, mover: Mover, until_s: float | None, detour: Detour | None = None) -> None:
        self._mover = mover
        self._has_looked_late = False
        self._detour = detour or Detour()
        self._keys = keys
        self._until_s = until_s
        self._watch: Watch | None = None
        self._free: dict[int, None] = {}
        self._answer_s = 0.0
        self._rank = 1
        self._has_lost_late = False
        self._memory = internals_for_recipes.shared(keys.kv, ConsumerMemory)
        self._queue = keys.kv.whole_key(keys.items)
        self._hints = self._memory.take(self._queue)

    async def __aenter__(self) -> Self:
        self._mover.__enter__()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._mover.__exit__()
        self._memory.keep(self._queue, self._hints)
        self.invalidate()

    def on_won(self) -> None:
        """The consumer has got an item, so it tries the next one without a pause."""
        self._hints.on_won()

    def on_lost(self, rank: int = 1) -> None:
        """Another consumer was faster. rank: which of the free items to propose next, as in `QueueKeys.free`."""
        self._rank = rank
        self._has_lost_late = is_over(self._until_s)
        if self._watch is not None:  # At least `rank` consumers have lost, and each needs the time of one answer.
            self._hints.on_collision(rank * self._answer_s)

    def why_late(self) -> str:
        """Return the text of an error if lost races have kept the call going after its timeout, and otherwise ""."""
        if not self._has_lost_late:
            return ""
        return "other consumers were faster for each free item until the time ran out. Try again, or wait for longer"

    def invalidate(self) -> None:
        """Discard what is known, so that the next call reads the store again."""
        watch, self._watch = self._watch, None
        self._free.clear()
        if watch is not None:
            watch.close()

    async def next(self) -> int | None:
        """Return the number of a free item that was not proposed before, or None if the wait ends without one."""
        if self._detour.passed and (later := await self._keys.free_on(self._detour, self._rank)) is not None:
            return later
        while True:
            try:
                if self._watch is not None:
                    with suppress(TimeoutError):  # then read for the last time
                        async with asyncio.timeout_at(self._until_s):
                            return await self._coming()
                    self.invalidate()
                asked_s = asyncio.get_running_loop().time()
                found = await self._keys.free(self._rank, self._hints)
                self._answer_s = asyncio.get_running_loop().time() - asked_s
                if not isinstance(found, NoneFree):
                    return found
                if not is_over(self._until_s):
                    await self._follow(found.revision)
                elif not await self._may_have_moved(found.revision):
                    return None
            except Compacted:
                self.invalidate()

    async def _may_have_moved(self, revision: int) -> bool:
        """Move due keys before the consumer gives up. Return whether that or another worker may have made an item."""
        look = await self._mover.look()
        has_looked, self._has_looked_late = self._has_looked_late, True
        return look.were_due or (look.revision != revision and not has_looked)

    async def _follow(self, revision: int) -> None:
        """Watch all changes after a revision at which nothing was free."""
        keys = self._keys
        self._watch = keys.kv.watch(start=keys.claims, end=prefix_end(keys.items), revision=revision + 1)
        await self._watch.__aenter__()

    async def _coming(self) -> int:
        """Wait for an item that becomes free, and is still free after a random backoff."""
        loop = asyncio.get_running_loop()
        while True:
            while not self._free:
                await self._hear(None)
            asks_s = loop.time() + self._hints.pause_s()
            with suppress(TimeoutError):
                while self._free and (left_s := asks_s - loop.time()) > 0:
                    await self._hear(left_s)
            if self._free:
                number = sorted(self._free)[min(self._rank, len(self._free)) - 1]
                del self._free[number]
                return number
            self._hints.on_avoided()

    async def _hear(self, timeout_s: float | None) -> None:
        """Apply the changes of the next revision. Raises: TimeoutError."""
        assert self._watch is not None, "the watch begins with the first read"
        keys = self._keys
        while True:
            event = await self._watch.next(timeout_s)
            self._hints.may_read_both = True  # The watch covers both, and an event shows that it is allowed.
            if (number := keys.number_of(event.key)) is not None:
                if event.key.startswith(keys.claims) == event.is_delete:
                    self._free[number] = None
                else:
                    self._free.pop(number, None)
            if event.is_last:
                return


def _unclaimed(items: list[int], claims: list[int], limit: int) -> list[int]:
    return sorted(set(items).difference(claims))[:limit]
