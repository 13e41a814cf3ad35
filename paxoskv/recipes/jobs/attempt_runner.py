"""Runs the work of one attempt: tells it when to stop, keeps its lease, and maps its ending to an outcome."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Literal, NamedTuple

from paxoskv.client import internals_for_recipes
from paxoskv.client.lease import Lease
from paxoskv.client.renewal.keepalive import RENEWALS_PER_TTL
from paxoskv.client.store import Store
from paxoskv.client_process.safe_logging import Log
from paxoskv.errors import LeaseLost, LeaseNotFound, PaxoskvError
from paxoskv.recipes.base.retry import RETRY_S
from paxoskv.recipes.base.wait_queue import QueuePosition
from paxoskv.recipes.base.work import Call, Ending, failure_of

ATTEMPT_LOGGER = __name__
log = Log(ATTEMPT_LOGGER)


class Outcome(NamedTuple):
    """failure: why the period is not done, or "". error: what `run` raises. is_interrupt: the caller is to stop."""

    failure: str
    error: BaseException | None
    is_interrupt: bool = False


def outcome_of(ending: Ending, told: BaseException | None) -> Outcome:
    """Return what an ending of the work means. told: why it was to stop, if it has noticed that."""
    error = ending.error
    # Signal handlers raise only on the main thread. gevent ends a greenlet with GreenletExit.
    may_interrupt = ending.is_on_main_thread or type(error).__name__ == "GreenletExit"
    if may_interrupt and error is not None and not isinstance(error, Exception | asyncio.CancelledError):
        return Outcome(f"interrupted by {failure_of(error)}", error, is_interrupt=True)
    has_returned = error is None or (isinstance(error, SystemExit) and error.code in (None, 0))
    if told is not None and (has_returned or isinstance(error, asyncio.CancelledError)):
        return Outcome(failure_of(told), told, is_interrupt=isinstance(told, asyncio.CancelledError))
    if error is None or has_returned:
        return Outcome("", error)
    if isinstance(error, SystemExit):
        text = f"exit code {error.code:d}" if isinstance(error.code, int) else str(error.code)
        return Outcome(text or "exit code 1", error)
    return Outcome(failure_of(error), error)


class StopSignal(asyncio.Event):
    """The `lost` of a running attempt. was_seen: the work has found it set, and may have stopped early."""

    was_seen = False

    def is_set(self) -> bool:
        """Return whether the work is to stop."""
        return self.note(super().is_set())

    async def wait(self) -> Literal[True]:
        """Wait until the work is to stop."""
        await super().wait()
        self.was_seen = True
        return True

    def note(self, is_lost: bool) -> bool:
        """Pass on an answer that the work gets."""
        if is_lost:
            self.was_seen = True
        return is_lost


class RunningWork:
    """Work that runs under a lease. It begins at once. loss: returns the reason to stop when that lease is lost.

    reason: why it was told to stop. time_limit: that reason, if it was the time limit.
    cancellation: that of the caller, which raises it after recording the outcome.
    """

    def __init__(self, kv: Store, what: str, call: Call, lease: Lease, loss: Callable[[], LeaseLost]) -> None:
        self.notice = StopSignal()
        self.reason: Exception | None = None
        self.time_limit: TimeoutError | None = None
        self.cancellation: asyncio.CancelledError | None = None
        self._kv = kv
        self._what = what
        self._lease = lease
        self._loss = loss
        self._work = asyncio.ensure_future(call())

    def is_told(self) -> bool:
        """Answer the work's question whether it is to stop. This is accurate even right after a pause."""
        return self.notice.note(self._lease.is_lost) or self.notice.is_set()

    async def wait(self) -> Outcome:
        """Wait until the work has ended, even if the caller is cancelled."""
        while not self._work.done():
            try:
                await asyncio.wait([self._work])
            except asyncio.CancelledError as cancellation:
                self.cancellation = cancellation
                self._work.cancel()
        ending = Ending(asyncio.CancelledError(), was_cut_short=True) if self._work.cancelled() else self._work.result()
        if ending.is_abandoned:
            internals_for_recipes.abandon_use(self._lease)
        told = self.reason or self.cancellation or (self._loss() if self._lease.is_lost else None)
        return outcome_of(ending, told if ending.was_cut_short or self.notice.was_seen else None)

    def tell(self, reason: Exception) -> bool:
        """Set `lost`, and cancel the work if that is possible. Return False if it has ended, or was told before."""
        if self.reason is not None or self._work.done():
            return False
        if not internals_for_recipes.is_exiting(self._kv):
            log.warning("%s is told to stop: %s", self._what, reason)
        self.reason = reason
        self.notice.set()
        self._work.cancel()
        return True

    async def limit_time(self, limit_s: float) -> TimeoutError:
        """Tell the work to stop after this long, and return the reason."""
        await asyncio.sleep(limit_s)
        self.time_limit = TimeoutError(f"the run has reached its time limit of {limit_s:g} s")
        self.tell(self.time_limit)
        return self.time_limit


class RunningAttempt(RunningWork):
    """Work that runs while a job is held. has_used_guard: the store may have refused its writes."""

    def __init__(self, kv: Store, place: QueuePosition, what: str, call: Call, time_limit_s: float | None) -> None:
        super().__init__(kv, what, call, place.lease, self._loss_of_job)
        self.has_used_guard = False
        self._place = place
        place.log_loss(False)  # `tell` logs it.
        self._helpers: list[asyncio.Task[object]] = [asyncio.create_task(self._keep_lease())]
        if time_limit_s is not None:
            self._helpers.append(asyncio.create_task(self.limit_time(time_limit_s)))

    def tell(self, reason: Exception) -> bool:
        """Tell the work to stop. A loss may follow another reason, and then gets its own warning."""
        if is_new := super().tell(reason):
            self._place.log_loss(not self._lease.is_lost)
        return is_new

    def close(self) -> None:
        """End the supervision, after the outcome has been recorded."""
        self.notice.set()
        for helper in self._helpers:
            helper.cancel()

    async def _keep_lease(self) -> None:
        """Renew a lease that is in doubt while the store has it, so that no second run begins beside this one."""
        lease = self._lease
        await lease.lost.wait()
        self.tell(self._loss())
        while not internals_for_recipes.why_closed(self._kv):
            pause_s = RETRY_S
            with suppress(PaxoskvError):  # The outage goes on.
                try:
                    await self._kv.keep_alive(lease.id)
                except LeaseNotFound:
                    return
                pause_s = lease.ttl_s / RENEWALS_PER_TTL
            await asyncio.sleep(pause_s)

    def _loss_of_job(self) -> LeaseLost:
        return LeaseLost(f"{self._what} was lost: {internals_for_recipes.why_closed(self._kv) or self._place.why_lost}")
