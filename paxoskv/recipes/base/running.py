"""One run of a user's function under a lease: tells the work when to stop, and waits until it has."""

import asyncio
from collections.abc import Callable
from typing import Literal

from paxoskv.client import internals_for_recipes
from paxoskv.client.lease import Lease
from paxoskv.client.store import Store
from paxoskv.client_process.safe_logging import Log
from paxoskv.errors import LeaseLost
from paxoskv.recipes.base.endings import Ending, Outcome, cancelled, outcome_of
from paxoskv.recipes.base.stoppable import LAST_WORDS_S
from paxoskv.recipes.base.work import Call

RUN_LOGGER = __name__
log = Log(RUN_LOGGER)


class StopSignal(asyncio.Event):
    """The `lost` of a run. was_seen: the work has found it set, and may have stopped early."""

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
    """One run. what: its name in the log. loss: returns the reason to stop when the lease is lost.

    on_hang: is called if the work goes on after its time limit.
    reason: why the work was told to stop. time_limit: that reason, if it was the time limit.
    cancellation: that of the caller of `run_in_task`, which raises it after recording the outcome.
    """

    reason: Exception | None = None
    time_limit: TimeoutError | None = None
    cancellation: asyncio.CancelledError | None = None
    _task: asyncio.Task[object] | None = None
    _timer: asyncio.TimerHandle | None = None
    _has_ended = False

    def __init__(
        self, kv: Store, what: str, lease: Lease, loss: Callable[[], LeaseLost], on_hang: Callable[[], object] = bool
    ) -> None:
        self.notice = StopSignal()
        self._kv = kv
        self._what = what
        self._lease = lease
        self._loss = loss
        self._on_hang = on_hang

    @property
    def is_calling(self) -> bool:
        """Whether the present task is the one in which the work runs."""
        return self._task is asyncio.current_task()

    async def run(self, call: Call, time_limit_s: float | None = None) -> Outcome:
        """Run the work in the present task, which must be one of our own, because `tell` cancels it.

        The task is no longer being cancelled afterward, so it can record the outcome.
        """
        self._task = task = asyncio.current_task()
        assert task is not None, "a coroutine that is awaited has a task"
        if time_limit_s is not None:
            self._timer = task.get_loop().call_later(time_limit_s, self._on_time_limit, time_limit_s)
        try:
            ending = await call() if self.reason is None else cancelled()
        finally:
            self._has_ended = True
            if self._timer is not None:
                self._timer.cancel()
        while task.cancelling():
            task.uncancel()
        if ending.is_abandoned:
            internals_for_recipes.abandon_use(self._lease)
        return self.outcome_of(ending)

    async def run_in_task(
        self, call: Call, time_limit_s: float | None = None, on_cancel: Callable[[], object] = bool
    ) -> Outcome:
        """Like `run`, for a task of the program. If that task is cancelled, stop the work, and still wait for it."""
        running = asyncio.create_task(self.run(call, time_limit_s))
        while not running.done():
            try:
                await asyncio.wait([running])
            except asyncio.CancelledError as cancellation:
                self.cancellation = cancellation
                if not running.done():
                    self.notice.set()
                    on_cancel()
                    running.cancel()
        return self.outcome_of(cancelled()) if running.cancelled() else running.result()

    def outcome_of(self, ending: Ending) -> Outcome:
        """Return what an ending means for this run. Any thread may ask."""
        if not (ending.was_cut_short or self.notice.was_seen):
            return outcome_of(ending, None)
        return outcome_of(ending, self.reason or self.cancellation or (self._loss() if self._lease.is_lost else None))

    def is_told(self) -> bool:
        """Answer the work's question whether it is to stop. This is accurate even right after a pause."""
        return self.notice.note(self._lease.is_lost) or self.notice.is_set()

    def tell(self, reason: Exception) -> bool:
        """Like `tell_quietly`, with a warning."""
        is_new = self.tell_quietly(reason)
        if is_new and not internals_for_recipes.is_exiting(self._kv):
            log.warning("%s is told to stop: %s", self._what, reason)
        return is_new

    def tell_quietly(self, reason: Exception) -> bool:
        """Set `lost`, and cancel the work if that is possible. Return False if it has ended, or was told before."""
        if self.reason is not None or self._has_ended:
            return False
        self.reason = reason
        self.notice.set()
        if self._task is not None:
            self._task.cancel()
        return True

    def _on_time_limit(self, limit_s: float) -> None:
        self.time_limit = TimeoutError(f"the run has reached its time limit of {limit_s:g} s")
        self.tell(self.time_limit)
        self._timer = asyncio.get_running_loop().call_later(LAST_WORDS_S, self._report_hang, limit_s)

    def _report_hang(self, limit_s: float) -> None:
        self._on_hang()
        log.error(
            "%s still runs after its time limit of %g s, and no other attempt begins until it has ended: let the work "
            "watch `lost`, and give its calls a timeout",
            self._what,
            limit_s,
        )
