"""Removes an item for a queue's `get`, and puts it back if the caller is no longer there to receive it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from paxoskv.client import internals_for_recipes, ops
from paxoskv.client.recipes.free_items import QueueKeys
from paxoskv.client.recipes.retry import put_eventually
from paxoskv.client.results import Entry
from paxoskv.client.safe_logging import Log
from paxoskv.errors import OutcomeUnknown, Overloaded, PaxoskvError, TooLarge, Unavailable
from paxoskv.net.protocol import prefix_end

log = Log("paxoskv.client.recipes.queue")  # All parts of the queue share one logger.

_NOT_BACK = "a value was removed from the queue and could not be put back"


class Remover:
    """Removes items without a claim. what: the queue's name in the log."""

    def __init__(self, keys: QueueKeys, what: str) -> None:
        self._kv = keys.kv
        self._keys = keys
        self._what = what

    async def remove(self, first: int) -> Entry | None:
        """Remove the first item from the number `first` on. Return None if that is no longer free.

        While no item from there on is claimed, concurrent removals do not conflict. If the caller is cancelled, the
        item is put back.
        """
        removing = asyncio.ensure_future(self._removed(first))
        try:
            await asyncio.wait((removing,))
        except asyncio.CancelledError:
            await self._restore(partial(self._retracted, removing))
            raise
        return removing.result()

    async def _removed(self, first: int) -> Entry | None:
        name, claim = self._keys.item(first), self._keys.claim(first)
        next_one = ops.delete_range(start=name, end=prefix_end(self._keys.items), limit=1, previous=True)
        this_one = ops.delete_range(start=name, end=self._keys.item(first + 1), previous=True)
        uncount = ops.delete(self._keys.attempts(first))
        try:
            done = await self._kv.txn(
                compare=[ops.absent(ops.keys(start=claim, end=prefix_end(self._keys.claims)))],
                then=[next_one, uncount],
                otherwise=[ops.txn(compare=[ops.absent(claim)], then=[this_one, uncount])],
            )
        except TooLarge:  # the value does not fit in the reply to a write
            return await self._removed_large(first)
        for taking in (next_one, this_one):
            if done.has(taking) and done.of(taking).previous:
                return done.of(taking).previous[0]
        return None

    async def _removed_large(self, number: int) -> Entry | None:
        """Remove a large item by reading it first and then deleting it."""
        item = (await self._kv.get(self._keys.item(number))).entry
        if item is None:
            return None
        is_free = [ops.created(item.key, "=", item.created), ops.absent(self._keys.claim(number))]
        deletes = [ops.delete(item.key), ops.delete(self._keys.attempts(number))]
        return item if (await self._kv.txn(compare=is_free, then=deletes)).succeeded else None

    async def put_back(self, item: Entry) -> None:
        """Put an item back in its old position. Raises: OutcomeUnknown if its value may be lost."""
        await self._restore(partial(self._restored, item))

    async def _restore(self, restore: Callable[[], Coroutine[Any, Any, Exception | None]]) -> None:
        """Put a value back in the background, and wait for up to the client's timeout. The work continues after that.

        restore: returns its error, if any, which this method raises.
        """
        restoring = internals_for_recipes.begin_cleanup(self._kv, restore)
        done, _ = await asyncio.wait((restoring,), timeout=internals_for_recipes.timeout_s(self._kv))
        error = (
            restoring.result()
            if done
            else OutcomeUnknown(f"{_NOT_BACK} yet: the client keeps trying until it is closed")
        )
        if error is not None:
            raise error

    async def _restored(self, item: Entry) -> Exception | None:
        """Put an item back, however long that takes. Return an error if its value may be lost."""
        try:
            await put_eventually(self._kv, item.key, item.value)
        except (PaxoskvError, RuntimeError) as error:  # a closed client raises RuntimeError
            log.warning("%s: a value may be lost: %s", self._what, error)
            return OutcomeUnknown(f"{_NOT_BACK}: {error}")
        return None

    async def _retracted(self, removing: asyncio.Future[Entry | None]) -> Exception | None:
        """Wait for the removal of an item, and put the item back. Return an error if its value may be lost."""
        await asyncio.wait((removing,))
        try:
            item = removing.result()
        except (Unavailable, Overloaded):  # nothing was removed
            return None
        except (PaxoskvError, RuntimeError) as error:  # as above
            log.warning("%s: a value may be lost: %s", self._what, error)
            return error
        return None if item is None else await self._restored(item)
