"""The block of `async with queue.claim()`, which holds one item under a lease of its own."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from types import TracebackType
from typing import Any

from paxoskv.client import internals_for_recipes, ops
from paxoskv.client.arguments import to_limit_s
from paxoskv.client.lease import GIVE_UP_S
from paxoskv.client.ops import Compare
from paxoskv.client.renewal.kept_lease import LeaseOwner
from paxoskv.client.results import TxnResult
from paxoskv.client.tracing.decorators import Subject, traced
from paxoskv.client_process.caller_identity import BLOCKED
from paxoskv.client_process.safe_logging import Log
from paxoskv.errors import ClientClosed, LeaseLost, LeaseNotFound, OutcomeUnknown, PaxoskvError
from paxoskv.kv.command_schema import End
from paxoskv.kv.recipe_keys.wait_queues import split
from paxoskv.recipes.base.endings import failure_of
from paxoskv.recipes.base.leased_key import LeasedKey
from paxoskv.recipes.base.retry import asking, is_over, until
from paxoskv.recipes.queue import verdicts
from paxoskv.recipes.queue.claims import Claims
from paxoskv.recipes.queue.items import Item, Taken, item_of
from paxoskv.recipes.queue.own_runs import OwnRun
from paxoskv.recipes.queue.waiting import Waiting

log = Log(__name__)


class Claim:
    """Created by a queue's `claim`. Entering returns an item. Leaving removes it, unless the block raised an error."""

    _may_be_finished = False
    """A `finish` was cancelled. It may still have removed the claim, which then only looks lost."""

    def __init__(self, claims: Claims, waiting: Waiting, timeout_s: float | None) -> None:
        self._claims = claims
        self._waiting = waiting
        self._timeout_s = to_limit_s(timeout_s)
        self._key: LeasedKey | None = None
        self._taken: Taken | None = None
        self._owner: LeaseOwner
        self._own = OwnRun()
        self._is_entered = self._is_finished = False

    def _subject(self) -> Subject:
        return self._claims.kv, *split(self._claims.keys.base)

    @traced("claim")
    async def __aenter__(self) -> Item:
        if self._is_entered:
            raise RuntimeError("a claim can only be entered once: create a new one")
        self._is_entered = True
        self._own.adopt()
        asked_s, until_s = asyncio.get_running_loop().time(), until(self._timeout_s)
        self._owner = owner = LeaseOwner(self, f"a claim in {self._claims.what}", BLOCKED.get())
        try:
            async with asking(self._claims.kv, self._claims.what, until_s):
                self._taken = await self._take(owner, until_s)
            if self._taken is None:
                raise self._waiting.timeout_error(self._timeout_s)
            self._waiting.refuse_if_closing()  # Closing gives the attempt back, so a block would run uncounted.
        except BaseException:
            self._own.is_over = True
            await self._give_back()
            raise
        owner.undo = None
        self._own.begin(self._claims.kv, self._claims.keys, self._taken)
        owner.what = f"the claim of item {self._taken.number} in {self._claims.what}"
        self._leased().hold()
        self._leased().log_acquisition(asked_s)
        internals_for_recipes.begin_use(self._leased().lease)
        return item_of(
            self._claims.name, self._taken.number, self._taken.value, self._taken.attempts, self._taken.origin
        )

    @traced("release")
    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._own.is_over = True
        try:
            if self._is_finished or isinstance(error, KeyboardInterrupt | SystemExit):
                return
            if error is None:
                await self.finish()
            elif isinstance(error, Exception | asyncio.CancelledError):
                await self._fail(error)
            else:
                # The close of a generator or a timeout of gevent must not count as a dead worker. The revocation
                # records the failure, because a coroutine that the collector closes never gets past its next wait.
                end = verdicts.cancelled(self._held(), self._claims.retries, 0)
                self._owner.undo = lambda _: self._claims.end_if_possible(end)
        finally:
            await self._give_back()

    @property
    def guard(self) -> Compare:
        """A comparison for transactions and `guarded`. It is true until the claim is lost (P27)."""
        return self._claims.guard(self._held())

    @property
    def lost(self) -> asyncio.Event:
        """Set once the claim is lost, or may be, and when its block ends. Another consumer may then have the item."""
        return self._leased().lease.lost

    @property
    def is_lost(self) -> bool:
        """Whether the claim may have been lost. This is accurate even right after a pause."""
        return self._leased().lease.is_lost

    @traced("finish")
    async def finish(self, then: Sequence[ops.Operation[Any]] = ()) -> TxnResult:
        """Remove the item and run the operations in `then`, in one transaction.

        The item's result is therefore stored exactly once, despite crashes. Leaving the block does nothing more.
        Raises: LeaseLost if the claim was lost. Nothing is applied, and another consumer may have the item.
        """
        taken = self._held()
        internals_for_recipes.check_loop(self._claims.kv)
        if internals_for_recipes.why_closed(self._claims.kv):
            raise self._not_finished()
        self._leased().expect_deletion()
        was_lost = self.is_lost
        try:
            done = await self._claims.finish(taken, then, self._leased().lease)
            if done is None:
                raise LeaseLost(
                    "the claim was lost before the block ended: another consumer may be processing the item"
                )
        except OutcomeUnknown:
            self._is_finished = True  # a retry would report a finished claim as lost
            raise
        except BaseException as error:
            if isinstance(error, asyncio.CancelledError) and not was_lost:
                self._may_be_finished = True
            if self._key is not None:
                self._key.hold()
                self._key.log_loss(not self._may_be_finished)
            raise
        self._is_finished = True
        return done

    async def _fail(self, error: BaseException) -> None:
        """Record a failure. If that is not possible, the item returns at once, and the block's own error is raised."""
        taken, retries = self._held(), self._claims.retries
        self._leased().expect_deletion()
        try:
            if isinstance(error, asyncio.CancelledError):
                # Without any delay, an item that always exceeds a timeout would block the others.
                delay_s = min(retries.first_s, self._leased().lease.left_s)
                async with asyncio.timeout(GIVE_UP_S):
                    await self._end(taken, verdicts.cancelled(taken, retries, delay_s))
            else:
                await self._end(taken, verdicts.failed(taken, retries, failure_of(error), error))
        except (PaxoskvError, TimeoutError, ClientClosed) as failure:
            log.warning("%s: a failed item may return without its delay: %r", self._claims.what, failure)

    def _held(self) -> Taken:
        if self._taken is None or self._is_finished:
            raise RuntimeError("nothing is claimed: use `async with queue.claim() as item`, and finish an item once")
        return self._taken

    def _not_finished(self) -> ClientClosed:
        return ClientClosed(f"the client is closed, so the item was not removed from {self._claims.what}")

    def _leased(self) -> LeasedKey:
        if self._taken is None or self._key is None:
            raise RuntimeError("nothing is claimed: use `async with queue.claim() as item`")
        return self._key

    async def _take(self, owner: LeaseOwner, until_s: float | None) -> Taken | None:
        """Claim the next item. The lease is granted only once one is ready, because a waiting consumer needs none."""
        claims, has_more = self._claims, True
        while (has_more or not is_over(until_s)) and await self._waiting.until_ready(until_s):
            self._key = key = LeasedKey(self._claims.kv, self._claims.ttl_s, owner)
            owner.undo = claims.uncount  # Until the block begins, the end of the lease takes back the attempt.
            with suppress(LeaseNotFound):  # The program has paused for too long, so it starts again.
                _, found, has_more = await claims.exchange((), 1, key)
                for taken in found:
                    if (spent := verdicts.if_spent(taken, claims.retries)) is None:
                        key.key = claims.keys.claim(taken.number)
                        return taken
                    await self._end(taken, spent)
            owner.undo = None
            await self._give_back()
        return None

    async def _end(self, taken: Taken, end: End) -> None:
        [outcome] = await self._claims.end([end])
        self._claims.log_parking(taken, end, outcome)

    async def _withdraw(self) -> None:
        """Give back an entered claim together with its attempt, because its caller was interrupted before the block."""
        self._leased().expect_deletion()
        self._owner.undo = self._claims.uncount
        await self._give_back()

    async def _give_back(self) -> None:
        key, self._key = self._key, None
        if key is not None:
            if self._may_be_finished:
                key.log_loss(False)
            await key.abandon()
