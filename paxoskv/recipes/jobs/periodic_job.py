"""A job that runs once per period on any one host."""

from __future__ import annotations

import asyncio
import os
import socket
import threading
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field
from datetime import datetime, tzinfo
from functools import partial
from types import TracebackType
from typing import Self
from weakref import WeakKeyDictionary, WeakSet

from msgspec.structs import replace

from paxoskv.client import internals_for_recipes
from paxoskv.client.arguments import Text, to_int, to_key, to_limit_s
from paxoskv.client.lease import GIVE_UP_S
from paxoskv.client.ops import Compare
from paxoskv.client.store import Store
from paxoskv.client.tracing.decorators import traced, without_spans
from paxoskv.client_process.caller_identity import Holder, present_holders
from paxoskv.client_process.safe_logging import Log
from paxoskv.errors import GuardFailed, InvalidValue, LeaseLost, OutcomeUnknown, Overloaded, PaxoskvError, Unavailable
from paxoskv.internal.untrusted_input import cut, prose
from paxoskv.kv.recipe_keys.job_runs import JobRun
from paxoskv.kv.recipe_keys.jobs import Attempt, JobRecord
from paxoskv.recipes.base import clock_periods
from paxoskv.recipes.base.endings import Outcome
from paxoskv.recipes.base.retry import RETRY_S, asking, through_refusals, until
from paxoskv.recipes.base.schedules import Span, to_schedule
from paxoskv.recipes.base.stoppable import STOP_S, is_stopping
from paxoskv.recipes.base.wait_queue import QueuePosition, directory
from paxoskv.recipes.base.work import (
    Call,
    Work,
    call_from_loop,
    check_after_run,
    check_work,
    is_own_thread_calling,
    is_plain,
)
from paxoskv.recipes.jobs import decisions
from paxoskv.recipes.jobs.attempt_runner import RunningAttempt
from paxoskv.recipes.jobs.records import Records
from paxoskv.recipes.jobs.timetable import Decide, FinishedAttempt, Timed, Timetable
from paxoskv.recipes.locks import Holding

log = Log(__name__)

_TEXT_LENGTH_MAX = 200

Held = Callable[[], AbstractAsyncContextManager[None]]


@dataclass
class _Turn:
    """One holder's time with the job. period: the one in which it began.

    is_blind: it is that of a block which has neither asked whether the job is done, nor finished it.
    """

    period: Span
    started_s: float
    is_blind: bool = False
    running: RunningAttempt | None = None
    began_s: float = field(default_factory=lambda: time.monotonic())  # A mock may be active at the import.


class PeriodicJob(Holding):
    """Runs a job once per period, however many hosts try to.

        await PeriodicJob(kv, "nightly", cron="30 3 * * *", timezone="Europe/Berlin").run_forever(report)

    cron: a period lasts from one of its times to the next. A sixth field, in front, gives the seconds.
    period_s: instead of `cron`, periods of this length. They follow the UTC clock, so a day starts at midnight. Each
    length of one name runs separately.
    timezone: that of `cron`, or of the midnight at which a period of whole days starts. The default is UTC.
    ttl_s, value, timeout_s: as for a `Lock`, which is held while the job runs.
    max_attempts: how often `run_forever` tries in each period, on all replicas together.
    retry_delay_s: its pause after a failure, which doubles up to an hour.
    time_limit_s: after this, `lost` is set and a coroutine is cancelled. A thread keeps the lock until it ends, and the
    job is reported as hung.

    Work that returns is done, even if its lock was in doubt or lost. It is not done if it has seen `lost`, `is_lost` or
    the like, or if it has used a `guard` that no longer holds. Off the main thread, SystemExit gives its exit code.

    Host clocks should differ by less than one period. A block only holds the lock, so it has to call `is_done` and
    `finish`. One that calls neither raises RuntimeError at its end, because every replica would repeat it.
    """

    _is_for_all = True

    def __init__(
        self,
        kv: Store,
        name: Text,
        period_s: float | None = None,
        *,
        cron: str | None = None,
        timezone: str | tzinfo | None = None,
        ttl_s: float = 10.0,
        value: Text = b"",
        timeout_s: float | None = None,
        max_attempts: int | None = None,
        retry_delay_s: float = 1.0,
        time_limit_s: float | None = None,
    ) -> None:
        super().__init__(kv, directory(name, "job"), ttl_s, timeout_s, value)
        self._name = to_key(name)
        self._schedule = to_schedule(period_s, cron, timezone)
        self._turns: WeakKeyDictionary[QueuePosition, _Turn] = WeakKeyDictionary()
        self._limits = decisions.Limits(max_attempts, retry_delay_s, time_limit_s)
        self._timetables: WeakSet[Timetable] = WeakSet()
        self._is_stopped = False

    @traced("run")
    async def run(self, work: Work, *, in_thread: bool = True) -> bool:
        """Run `work` unless it has run in this period or is paused. Return whether this call ran it.

        If another host is running it, wait, and take over if that host fails. work: an `async def` function is
        cancelled if the lock is lost. A plain one gets a thread, and its result is awaited on the loop if possible. Its
        errors propagate, and the job then still counts as not done. A call that is cancelled sets `lost`, and keeps the
        lock until the thread has ended.
        in_thread: with False, a plain function is called on the loop, which renews no lock meanwhile.
        Raises: LeaseLost after a long pause or disconnection, when another host may repeat the work; TimeoutError.
        """
        check_work(work)
        return has_run(await self._run_once(self._call_of(work, in_thread=in_thread)))

    async def run_forever(self, work: Work, *, in_thread: bool = True, after_run: Work | None = None) -> None:
        """Run `work` at the start of each period, until `stop` or until the client closes. Call this on every replica.

        A new job waits for its next period. If periods are missed, the job runs once as soon as it can. Errors are
        logged, and one of the replicas tries again. work, in_thread: as for `run`. after_run: as for a `Scheduler`.
        """
        check_work(work)
        check_after_run(after_run)
        call = self._call_of(work, in_thread=in_thread, after_run=after_run)
        if (interrupt := await self._timetable_of(call).run()) is not None:
            raise interrupt

    async def stop(self, timeout_s: float = STOP_S) -> bool:
        """End `run_forever`, now and for later calls. Running work may end first, as in `Scheduler.stop`."""
        to_limit_s(timeout_s)
        self._is_stopped = True
        return all(await asyncio.gather(*(timetable.stop(timeout_s) for timetable in self._timetables)))

    @property
    def lost(self) -> asyncio.Event:
        """Set once the job is lost or may be, and at its time limit. Work that sees this does not count as done."""
        running = self._running()
        return super().lost if running is None else running.notice

    @property
    def is_lost(self) -> bool:
        """Whether `lost` is set, or the job is still being waited for. This is accurate even right after a pause."""
        running = self._running()
        return super().is_lost if running is None else running.notice.note(super().is_lost) or running.notice.is_set()

    @property
    def is_held(self) -> bool:
        """Whether it is held, and not `is_lost`."""
        return self._held_now() is not None and not self.is_lost

    @property
    def left_s(self) -> float:
        """Seconds until it can expire, even if no node is reachable. 0 once it is lost."""
        left_s = super().left_s
        if running := self._running():
            running.notice.note(not left_s)
        return left_s

    @property
    def guard(self) -> Compare:
        """A comparison for transactions and `guarded`. It is true while the store considers this held."""
        if running := self._running():
            running.has_used_guard = True
        return super().guard

    def check(self) -> None:
        """Raises: LeaseLost if it may have been lost, or NotHeld; TimeoutError at the time limit."""
        running = self._running()
        if running is not None and self.is_lost and running.reason is not None:
            raise running.reason
        super().check()

    @property
    def period(self) -> int:
        """The number of the current period."""
        return self._schedule.at(clock_periods.now_s()).number

    @property
    def due(self) -> datetime:
        """The start of the period that is being run, or else of the current one. A repeated run has the same."""
        turn = self._turn()
        period = self._schedule.at(clock_periods.now_s()) if turn is None else turn.period
        return datetime.fromtimestamp(period.start_s, self._schedule.zone)

    @traced("last_run")
    async def last_run(self) -> JobRun | None:
        """Return when and where the job last ran, for how long, and with which error. None if no run has ended."""
        return (await self._read()).last_run

    @traced("reset")
    async def reset(self) -> None:
        """Let the current period run again, at the next `run` or within seconds by `run_forever`."""
        await self._kv.txn(then=Records(self._name, {}).reopening(self._schedule.name))

    @traced("is_done")
    async def is_done(self, period: int) -> bool:
        """Whether the job has run in this period or a later one, possibly on a host whose clock is ahead."""
        if turn := self._turn():
            turn.is_blind = False
        span = self._schedule.numbered(to_int("period", period))
        return (await self._read()).is_done(self._schedule, span, clock_periods.now_s())

    @traced("finish")
    async def finish(self, period: int) -> None:
        """Record that the job has run in a period, as `run` does. Use this when holding the job in a block.

        This waits through any outage, and for room in a full store. Raises: GuardFailed if the job was lost.
        """
        span = self._schedule.numbered(to_int("period", period))
        turn = self._turn() or self._begin_turn(clock_periods.now_s())
        turn.is_blind = False
        await self._record(self._kv.guarded(self.guard), self._run_of(turn, span, ""), span)

    async def __aenter__(self) -> Self:
        await super().__aenter__()
        self._begin_turn(clock_periods.now_s()).is_blind = True
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        turn = self._turn()
        await super().__aexit__(kind, error, traceback)
        if error is None and turn is not None and turn.is_blind:
            raise RuntimeError(
                f"the block of {self._what} never called `is_done` or `finish`, so every replica would repeat its work."
                " Pass the work to `run` instead. To only keep the job from running, use `acquire` and `release`"
            )

    async def _acquire(self, me: Holder, limit_s: float | None, blocking: bool) -> bool:
        # A scheduler's thread works for the holder. A task or a thread that the work has started may wait for the run.
        callers = list(present_holders()) if is_own_thread_calling() else [me]
        for place, turn in self._turns.items():
            if blocking and turn.running is not None and (place.holder in callers or turn.running.is_calling):
                raise RuntimeError(
                    f"the work of {self._what} already runs with the job's lock, and would wait for itself: pass the"
                    " work itself to `run` or `run_forever`, and not a function that calls `run` or enters the job"
                )
        return await super()._acquire(me, limit_s, blocking)

    # Both clients and the command line run their work through the following methods.

    def _call_of(
        self, work: Work, *, in_thread: bool, is_abandoned: Callable[[], object] = bool, after_run: Work | None = None
    ) -> Call:
        return partial(call_from_loop, work, in_thread and is_plain(work), is_abandoned, after_run)

    def _timed(self, call: Call, held: Held | None = None) -> Timed:
        return Timed(self._name, self._schedule, partial(self._attempt, call, held, is_scheduled=True), self._tell)

    def _timetable_of(self, call: Call, held: Held | None = None, worker: threading.Thread | None = None) -> Timetable:
        timetable = Timetable(self._kv, [self._timed(call, held)], worker)
        self._timetables.add(timetable)
        if self._is_stopped:
            timetable.begin_stop()
        return timetable

    async def _run_once(self, call: Call, held: Held | None = None) -> Outcome | None:
        """Make an attempt now, unless the period is done or the job is paused."""
        began_s = clock_periods.now_s()
        wanted = self._schedule.at(began_s)

        def decide(records: Records, now_s: float) -> decisions.JobDecision:
            step = decisions.decide(records, decisions.Caller(self._schedule, began_s, wanted), now_s)
            if step.action == "wait" and step.record.is_paused:
                log.warning("%s does not run, because it is paused", self._what)
            return step

        async with asking(self._kv, self._what, until(self._timeout_s)):
            records = await self._read()
        now_s = clock_periods.now_s()
        if records.is_done(self._schedule, wanted, now_s) or decide(records, now_s).action == "wait":
            return None
        tried = await self._attempt(call, held, decide, is_scheduled=False)
        return None if tried is None else tried.outcome

    @without_spans  # A schedule's wait for the job's lock is no call of the user.
    async def _attempt(
        self, call: Call, held: Held | None, decide: Decide, *, is_scheduled: bool
    ) -> FinishedAttempt | None:
        """Take the lock, and run the work if it is still due. is_scheduled: a timetable makes the attempt."""
        tried = None
        try:
            async with (held or self._hold)():
                async with asking(self._kv, self._what, None):
                    begun = await self._begin(decide, is_scheduled)
                if begun:
                    turn, record = begun
                    tried = FinishedAttempt(await self._perform(call, turn, is_scheduled), record.pause_s)
        except LeaseLost:  # A loss after the work has ended does not matter.
            if tried is None:
                raise
        return tried

    @asynccontextmanager
    async def _hold(self) -> AsyncIterator[None]:
        async with AsyncExitStack() as held:
            await super().__aenter__()
            held.push_async_exit(super().__aexit__)
            yield

    async def _begin(self, decide: Decide, is_scheduled: bool) -> tuple[_Turn, JobRecord] | None:
        """Record an attempt if one is due. It belongs to the period in which the wait for the lock has ended."""
        guarded = self._kv.guarded(self._held().guard)
        while True:
            records = await self._read()
            now_s = clock_periods.now_s()
            action, record, _ = decide(records, now_s)
            if action not in ("attempt", "take over"):
                return None
            if record.attempt is not None:
                run = record.attempt.run._replace(error=decisions.VANISHED)
                last = records.last_run  # A run since then may have left the record alone.
                more = [] if last and run.started_s < last.started_s <= now_s else [records.outcome(run)]
                if await records.store(guarded, self._schedule, decisions.fail(record, run, now_s), more):
                    log.error("%s failed on %s in process %d: %s", self._what, prose(run.host), run.pid, run.error)
                continue
            turn = self._begin_turn(now_s)
            run = self._run_of(turn, turn.period, "")._replace(duration_s=0.0)
            attempt = Attempt(self.token, run, turn.period.end_s, self._limits.time_limit_s)
            slack_s = 0.0 if is_scheduled else decisions.slack_s(record, self._schedule, run)
            record = decisions.begin(replace(record, slack_s=slack_s), attempt, self._limits)
            if await records.store(guarded, self._schedule, record):
                self.check()
                return turn, record

    @traced("attempt")
    async def _perform(self, call: Call, turn: _Turn, is_scheduled: bool) -> Outcome:
        """Run the work, and record its outcome. A caller that is cancelled waits only briefly for the record."""
        place = self._held()
        turn.running = running = RunningAttempt(self._kv, place, self._what)
        try:
            outcome = await running.run_in_task(call, self._limits.time_limit_s)
            if place.lease.is_lost and not outcome.failure and not internals_for_recipes.why_closed(self._kv):
                log.warning("%s has outlasted its lock: raise ttl_s if the work stalls its process", self._what)
            elif running.reason is None:  # Nothing has reported a loss, and the release may yet find one.
                place.log_loss(True)
            kv = self._kv.guarded(place.guard) if outcome.failure or running.has_used_guard else self._kv
            run = self._run_of(turn, turn.period, outcome.failure)
            record = partial(self._record, kv, run, turn.period, is_interrupt=outcome.is_interrupt)
            if running.cancellation is None and not outcome.is_interrupt and (is_scheduled or not outcome.failure):
                try:
                    # A schedule would repeat an unrecorded success. After the TTL, another replica may do that anyway.
                    patience_s = self._ttl_s if is_scheduled and not outcome.failure else 0.0
                    await through_refusals(record, patience_s, is_stopping)
                    return outcome
                except GuardFailed as loss:  # The next holder records the attempt as failed.
                    return outcome if outcome.failure else Outcome(decisions.VANISHED, loss)
                except asyncio.CancelledError as cancellation:
                    running.cancellation = cancellation
            with suppress(TimeoutError, PaxoskvError):  # The next holder records the attempt as failed.
                await asyncio.wait_for(record(), GIVE_UP_S)
            if running.cancellation is not None:
                raise running.cancellation
            return outcome
        finally:
            turn.running = None
            running.close()

    async def _record(self, kv: Store, run: JobRun, period: Span, *, is_interrupt: bool = False) -> None:
        """Record the end of a run. Wait through any outage, and for room in a full store."""
        while not (why := internals_for_recipes.why_closed(kv)):
            with suppress(Unavailable, Overloaded, OutcomeUnknown):
                records = await self._read()
                now_s = clock_periods.now_s()
                record = JobRecord(self._schedule.name, period.start_s, is_paused=records.is_paused)
                with suppress(InvalidValue):  # A damaged record is replaced, or the run would be repeated.
                    record = records.job(self._schedule) or record
                is_ours = record.attempt is not None and record.attempt.token == self.token
                if run.error:
                    more = [] if is_interrupt else [records.outcome(run)]
                    record = decisions.fail(record, run, now_s) if is_ours else record
                else:
                    # A late or repeated record must not take back that of a later period.
                    is_done = records.is_done(self._schedule, period, now_s) and not is_ours
                    more = [records.outcome(run)] if is_done else records.success(self._schedule, period, run)
                    record = decisions.succeed(record, self.token, run, period)
                    if self._running() is None:  # A block has recorded no attempt.
                        record = replace(record, slack_s=decisions.slack_s(record, self._schedule, run))
                if await records.store(kv, self._schedule, record, more):
                    return
            await asyncio.sleep(RETRY_S)
        if not run.error:
            log.error("%s has succeeded, but runs again because that was not recorded: %s", self._what, why)
        raise Unavailable(f"the run of {self._what} was not recorded: {why}")

    async def _read(self) -> Records:
        return await Records.read(self._kv, self._name)

    def _tell(self, reason: Exception) -> None:
        for turn in self._turns.values():
            if turn.running is not None:
                turn.running.tell(reason)

    def _begin_turn(self, now_s: float) -> _Turn:
        self._turns[self._held()] = turn = _Turn(self._schedule.at(now_s), now_s)
        return turn

    def _running(self) -> RunningAttempt | None:
        turn = self._turn()
        return None if turn is None else turn.running

    def _turn(self) -> _Turn | None:
        place = self._held_now()
        return None if place is None else self._turns.get(place)

    def _run_of(self, turn: _Turn, period: Span, error: str) -> JobRun:
        duration_s = round(time.monotonic() - turn.began_s, 3)
        host, error = _short(socket.gethostname()), _short(error)
        return JobRun(turn.started_s, duration_s, host, os.getpid(), error, self._schedule.name, period.start_s)


def has_run(outcome: Outcome | None) -> bool:
    """Return the result of `run`. Raises: the error of the work."""
    if outcome is not None and outcome.error is not None:
        raise outcome.error
    return outcome is not None


def _short(text: str) -> str:
    """Return a text for a record. It keeps its line breaks, and no other control character."""
    lines = "\n".join(map(prose, cut(text, _TEXT_LENGTH_MAX).split("\n")))
    return cut(lines.encode(errors="backslashreplace").decode(), _TEXT_LENGTH_MAX)
