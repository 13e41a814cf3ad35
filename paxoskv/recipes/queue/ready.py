"""`run_ready`, for tests: runs the ready items one by one, each as a worker does, until none is left.

An item that has run may be ready again before the call ends. It is then claimed and kept, so that the store hands out
the items behind it. At the end it is given back, and that claim does not count as a start.
"""

import asyncio
from collections.abc import Hashable
from contextlib import suppress
from contextvars import Context
from datetime import datetime
from typing import NamedTuple

from paxoskv.client import internals_for_recipes, ops
from paxoskv.client.renewal.kept_lease import LeaseOwner
from paxoskv.errors import BadRequest, ClientClosed, LeaseLost, PaxoskvError, Unavailable
from paxoskv.kv.command_schema import End
from paxoskv.kv.queues.records import to_ms
from paxoskv.recipes.base import clock_periods
from paxoskv.recipes.base.leased_key import LeasedKey
from paxoskv.recipes.base.retry import cancel_all
from paxoskv.recipes.queue.claims import Claims
from paxoskv.recipes.queue.items import Taken
from paxoskv.recipes.queue.operations import Writes
from paxoskv.recipes.queue.run import ItemRun, ItemWork
from paxoskv.recipes.queue.schedules import to_time_s
from paxoskv.recipes.queue.worker import CHECK_S, CLAIM_DELETED


class Ran(NamedTuple):
    """items: how many have run. error: that of the last one. It is a value, because it may be SystemExit."""

    items: int
    error: BaseException | None

    def result(self) -> int:
        """Return the count, or raise the error."""
        if self.error is not None:
            raise self.error
        return self.items


class ReadyItems:
    """One call of `run_ready`."""

    def __init__(self, claims: Claims, work: ItemWork) -> None:
        self._kv = claims.kv
        self._claims = claims
        self._work = work
        self._owner = LeaseOwner(self, f"`run_ready` of {claims.what}", None)
        self._key = LeasedKey(self._kv, claims.ttl_s, self._owner)
        self._owner.undo = claims.uncount

    async def run(self, until: datetime | None) -> Ran:
        """Run items until none is left, or one has failed. Raises: PaxoskvError, TypeError."""
        seen: set[Hashable] = set()
        count = 0
        try:
            if until is not None:
                await self._bring_forward(to_time_s("until", until))
            while (taken := await self._take()) is not None:
                if (identity := _identity(taken)) not in seen:
                    seen.add(identity)
                    run = await self._serve(taken)
                    count += run.has_begun
                    if run.error is not None:
                        return Ran(count, run.error)
            return Ran(count, None)
        finally:
            await self._key.abandon()

    async def _take(self) -> Taken | None:
        has_more = True
        while has_more:
            _, found, has_more = await self._claims.exchange((), 1, self._key)
            if found:
                return found[0]
        return None

    async def _serve(self, taken: Taken) -> ItemRun:
        """Run an item in a task of its own, which inherits nothing from the test, as it would not in a worker."""
        run = ItemRun(self._claims, taken, self._key.lease, self._work, self._store)
        serving = asyncio.create_task(run.serve(), context=Context())
        checking = asyncio.create_task(self._check_claim(run))
        try:
            await asyncio.shield(serving)
        except asyncio.CancelledError:
            run.tell(InterruptedError("`run_ready` was cancelled"))
            await asyncio.wait([serving])
            raise
        finally:
            await cancel_all(checking, serving)
        if reason := internals_for_recipes.why_closed(self._kv):
            raise Unavailable(reason)
        if self._key.lease.is_lost and run.error is None:
            raise LeaseLost(f"{run.loss()}. To stop in a debugger for longer, give the queue a larger `ttl_s`")
        return run

    async def _check_claim(self, run: ItemRun) -> None:
        """Tell the work once its claim has gone."""
        while not run.lease.is_lost:
            await asyncio.sleep(CHECK_S)
            with suppress(PaxoskvError, ClientClosed):  # If an outage lasts, the lease is lost.
                if run.taken.number not in await self._claims.held_by(run.lease.id):
                    run.tell(LeaseLost(CLAIM_DELETED))
                    return
        run.tell(run.loss())

    async def _store(self, _: ItemRun, end: End, then: Writes) -> int:
        claims = self._claims
        [outcome] = (await claims.exchange([end], 0, None, then)).outcomes if then else await claims.end([end])
        return outcome

    async def _bring_forward(self, until_s: float) -> None:
        """End the delays that would have ended by then, and make the items of the keys that would be due."""
        kv, claims, keys = self._kv, self._claims, self._claims.keys
        await kv.sync()
        if not internals_for_recipes.is_on_test_node(kv):
            raise BadRequest(
                f"`until` would run the future items of {claims.what} now, so it works only on a node of"
                " `paxoskv.testing`: use the fixture `paxoskv_redirect`, or `paxoskv.testing.redirect()`"
            )
        async for claim in kv.scan(keys.claims):
            if claim.expires and clock_periods.now_s() + (await kv.ttl(claim.key) or 0) <= until_s:
                await kv.txn(compare=[ops.created(claim.key, "=", claim.created)], then=[ops.delete(claim.key)])
        # The store makes an item only for a consumer. Taking one at a time numbers them in the order of their times.
        until_ms, has_more = max(to_ms(until_s), 0), True
        while (
            has_more and (await kv.range(start=keys.all_waiting, end=keys.waiting(until_ms + 1, b""), limit=1)).entries
        ):
            *_, has_more = await claims.exchange((), 1, self._key, now_ms=until_ms)
        if self._key.lease.is_entered:
            await claims.give_back(self._key.lease.id)


def _identity(taken: Taken) -> Hashable:
    """Return what runs only once in a call. All times of a cron key count as one, or slow work would never end."""
    if (origin := taken.origin) is None:
        return taken.number
    return origin.key if origin.is_repeated and not origin.has_left else (taken.number, origin.serial)
