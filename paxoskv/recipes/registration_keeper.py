"""The task that keeps a registration listed. It makes all writes to the key, so they cannot overtake each other."""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import suppress
from typing import NamedTuple

from paxoskv.client import internals_for_recipes
from paxoskv.client.renewal.keepalive import LOSS_LOGGER
from paxoskv.client.renewal.kept_lease import LeaseOwner
from paxoskv.client.store import Store
from paxoskv.client_process.safe_logging import Log
from paxoskv.errors import (
    BadRequest,
    GuardFailed,
    LeaseLost,
    LeaseNotFound,
    OutcomeUnknown,
    Overloaded,
    PaxoskvError,
    Refused,
    Unavailable,
)
from paxoskv.recipes.base.leased_key import LeasedKey
from paxoskv.recipes.base.retry import REFUSALS, REFUSED_PAUSE_S, RETRY_S, WAIT_ERRORS, unless_lost

log = Log(LOSS_LOGGER)

_NOT_RAISED = (Unavailable, Overloaded, OutcomeUnknown, LeaseLost, Refused)
"""Leaving the block raises nothing if only such errors have kept the service off the list."""

_LASTING = (*REFUSALS, BadRequest)
"""Errors that do not pass by themselves."""

Outcome = asyncio.Future[PaxoskvError | None]
"""What a caller of `update` waits for: None, or the error to raise. The caller cancels it when it gives up."""


class _Update(NamedTuple):
    number: int
    value: bytes
    outcome: Outcome


class Updates:
    """The values that wait to be written, oldest first. Only the newest is written, unless the store cannot take it.

    problem: why the last attempt to write one has failed. has_news: set by each new one.
    """

    def __init__(self) -> None:
        self.problem = ""
        self.has_news = asyncio.Event()
        self._waiting: deque[_Update] = deque()
        self._count = 0

    @property
    def newest(self) -> _Update | None:
        """The update to write next."""
        return self._waiting[-1] if self._waiting else None

    def add(self, value: bytes) -> Outcome:
        """Add a value, and return its outcome."""
        while len(self._waiting) > 1 and self._waiting[0].outcome.done():  # They would pile up in a long outage.
            self._waiting.popleft()
        self._count += 1
        self._waiting.append(update := _Update(self._count, value, asyncio.get_running_loop().create_future()))
        self.has_news.set()
        return update.outcome

    def on_written(self, update: _Update) -> None:
        """End an update, and the earlier ones that it replaces."""
        self.problem = ""
        while self._waiting and self._waiting[0].number <= update.number:
            _tell(self._waiting.popleft(), None)

    def on_failed(self, update: _Update | None, error: PaxoskvError) -> None:
        """Drop a value that can never be written. Keep any other, but let no caller wait for an operator."""
        self.problem = str(error)
        if isinstance(error, BadRequest):
            if update is not None and update in self._waiting:
                self._waiting.remove(update)
                _tell(update, error)
        elif isinstance(error, GuardFailed) or not isinstance(error, WAIT_ERRORS):
            for waiting in self._waiting:
                _tell(waiting, error)


def _tell(update: _Update, error: PaxoskvError | None) -> None:
    if not update.outcome.done():
        update.outcome.set_result(error)


class RegistrationKeeper:
    """Keeps a service listed. This has no reference to the registration, so that it can be garbage-collected.

    entered: done once the block may begin: after the first listing, or at once without `wait`.
    failure: why it is off the list, if that is an error that leaving the block raises.
    """

    def __init__(self, kv: Store, key: bytes, value: bytes, ttl_s: float, owner: LeaseOwner, *, wait: bool) -> None:
        self._leased = LeasedKey(kv, ttl_s, owner)
        self.entered: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.failure: PaxoskvError | None = None
        self.updates = Updates()
        self.owner = owner
        self._kv = kv
        self._key = key
        self._value = value
        self._is_in_doubt = False  # An update without an answer could still be applied after a later one.
        self._untold_loss = ""
        self._has_told_failure = self._has_told_refusal = False
        if not wait:
            self.entered.set_result(None)

    async def run(self) -> None:
        """List it, and again after each loss, until the client is closed.

        Raises: PaxoskvError from the first attempt, if entering waits for that.
        """
        try:
            while not self.owner.is_gone():
                try:
                    await self._list()
                except PaxoskvError as error:
                    if not self.entered.done() and not isinstance(error, LeaseLost):
                        raise
                    self._on_failed(error)
                    await asyncio.sleep(REFUSED_PAUSE_S if isinstance(error, _LASTING) else RETRY_S)
                else:
                    self._on_listed()
                    await self._update_until_lost()
                    await asyncio.sleep(RETRY_S)
                if self.entered.done() and internals_for_recipes.why_closed(self._kv):
                    return
        finally:
            await self._leased.delete()

    async def _list(self) -> None:
        """Take the lease up again if it has outlived an outage. Otherwise put the key under a new lease."""
        leased, update = self._leased, None
        had_lease = leased.lease.is_entered
        try:
            if await leased.resume():
                self._untold_loss = ""  # `hold` finds out whether the key is still there too.
            elif had_lease and (reason := internals_for_recipes.why_closed(self._kv)):
                raise Unavailable(reason)  # The client was closed while `resume` ended that lease.
            else:
                update = self.updates.newest
                await leased.put(lambda _: self._key, self._value if update is None else update.value)
        except PaxoskvError as error:
            self.updates.on_failed(update, error)
            raise
        if update is not None:
            self._on_written(update)
        leased.hold(is_lock=False)
        leased.log_loss(False)  # The one warning waits for the next attempt, which finds the cause.

    async def _update_until_lost(self) -> None:
        leased, updates = self._leased, self.updates
        while not leased.lease.lost.is_set():
            updates.has_news.clear()
            if updates.newest is not None:
                await self._write(updates.newest)
            else:
                with suppress(LeaseLost):
                    await unless_lost(leased.lease, updates.has_news.wait())
        self._untold_loss = f"was lost: {leased.why_lost}. It "
        if leased.was_deleted:
            leased.mark_deleted()

    async def _write(self, update: _Update) -> None:
        """Try once to change the value. If the lease has gone, the next listing has that value."""
        leased = self._leased
        try:
            if self._is_in_doubt:
                await self._kv.settle()
                self._is_in_doubt = False
            await self._kv.put(self._key, update.value, lease=leased.lease)  # A condition would need read access.
            self._on_written(update)
        except LeaseNotFound:
            leased.mark_deleted()
        except PaxoskvError as error:
            self._is_in_doubt |= isinstance(error, OutcomeUnknown)
            self.updates.on_failed(update, error)
            await asyncio.sleep(REFUSED_PAUSE_S if isinstance(error, REFUSALS) else RETRY_S)

    def _on_written(self, update: _Update) -> None:
        self._value = update.value
        self.updates.on_written(update)

    def _on_listed(self) -> None:
        if self._untold_loss:
            self._warn(f"{self._untold_loss}is listed again")
        self.failure = None
        self._has_told_failure = self._has_told_refusal = False
        if not self.entered.done():
            self.entered.set_result(None)

    def _on_failed(self, error: PaxoskvError) -> None:
        """Warn once. Only a refusal that follows an outage is news, because it does not pass by itself."""
        is_lasting = isinstance(error, _LASTING)
        if self.entered.done() and (not self._has_told_failure or (is_lasting and not self._has_told_refusal)):
            if self._leased.may_exist:
                state = "cannot renew its lease"
            else:
                state = f"{self._untold_loss}cannot be listed {'again ' if self._leased.created else ''}yet"
            self._warn(f"{state}, and keeps trying: {error}")
        self._has_told_failure = True
        self._has_told_refusal |= is_lasting
        if not isinstance(error, _NOT_RAISED):
            self.failure = error

    def _warn(self, state: str) -> None:
        if not internals_for_recipes.why_closed(self._kv):
            internals_for_recipes.warn(self._kv, log, "%s %s", self.owner.what, state)
        self._untold_loss = ""
