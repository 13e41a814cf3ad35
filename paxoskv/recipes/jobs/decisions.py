"""Decides from a job's records and the time what is to be done, and how an attempt changes the record. No I/O."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal, NamedTuple

from msgspec.structs import replace

from paxoskv.client.arguments import to_int, to_seconds
from paxoskv.errors import BadRequest
from paxoskv.kv.recipe_keys.job_runs import JobRun
from paxoskv.kv.recipe_keys.jobs import Attempt, JobRecord
from paxoskv.recipes.base import clock_periods
from paxoskv.recipes.base.retry import BACKOFF_S_MAX
from paxoskv.recipes.base.schedules import Cron, Schedule, Span
from paxoskv.recipes.jobs.records import Records

VANISHED = "its runner died or lost the lock"


@dataclass(frozen=True)
class Limits:
    """The arguments of `PeriodicJob` that bound its attempts. Raises: TypeError, BadRequest."""

    max_attempts: int | None
    retry_delay_s: float
    time_limit_s: float | None

    def __post_init__(self) -> None:
        if self.max_attempts is not None and to_int("number of attempts", self.max_attempts) < 1:
            raise BadRequest(f"max_attempts is {self.max_attempts}: it must be at least 1, or None for no limit")
        if not 0 < to_seconds("delay for retries", self.retry_delay_s) <= clock_periods.LONGEST_S:
            raise BadRequest(f"retry_delay_s is {self.retry_delay_s}: it must be more than 0 and at most 180 days")
        if (
            self.time_limit_s is not None
            and not 0 < to_seconds("time limit", self.time_limit_s) <= clock_periods.LONGEST_S
        ):
            raise BadRequest(f"time_limit_s is {self.time_limit_s}: it must be more than 0 and at most 180 days")


class Caller(NamedTuple):
    """Who asks what is to be done. began_s: since when it has had its schedule.

    wanted: the period in which `run` was called. That call ignores the pauses and the limit on attempts.
    waited_s: how long it has known of the last failure. A pause ends by this too, so a wrong clock cannot prolong it.
    """

    schedule: Schedule
    began_s: float
    wanted: Span | None = None
    waited_s: float = 0.0


class JobDecision(NamedTuple):
    """What is to be done, and the record as it should be now.

    attempt: take the lock, and run the work. take over: an attempt has begun, and has failed if the lock can be taken.
    store: write the record. wait: do nothing for `wait_s`, unless the records change.
    """

    action: Literal["attempt", "take over", "store", "wait"]
    record: JobRecord
    wait_s: float = 0.0


def decide(records: Records, caller: Caller, now_s: float) -> JobDecision:
    """Return what a caller has to do now. Raises: InvalidValue for a damaged record."""
    schedule = caller.schedule
    period = schedule.at(now_s)
    stored = records.job(schedule)
    wanted = () if caller.wanted is None else (caller.wanted, period)
    is_done = any(records.is_done(schedule, span, now_s) for span in wanted)
    if stored is not None and stored.attempt is not None:
        return JobDecision("wait" if is_done else "take over", stored)
    record = _bring_up_to_date(records, _adopt(records, caller, now_s), caller, now_s)
    if wanted:
        return JobDecision("wait" if is_done or record.is_paused else "attempt", record)
    wait_s = period.end_s - now_s
    if record.due_s <= now_s and not record.is_paused:
        pause_s = min((record.retry_s or now_s) - now_s, (record.pause_s or 0.0) - caller.waited_s)
        if pause_s <= 0:
            return JobDecision("attempt", record)
        wait_s = min(wait_s, pause_s)
    if stored is None:
        return JobDecision("store", record)
    if stored.schedule == schedule.name:
        has_moved_on = record.due_s > stored.due_s or record.has_failed != stored.has_failed
        return JobDecision("store" if has_moved_on else "wait", record, wait_s)
    # Replicas with two schedules must not overwrite each other. The older one waits until the newer one misses a run.
    abandoned_s = stored.due_s + stored.grace_s / 2
    is_abandoned = abandoned_s <= now_s < record.due_s and not record.is_paused
    if caller.began_s > stored.since_s or is_abandoned:
        return JobDecision("store", record)
    return JobDecision("wait", record, min(wait_s, abandoned_s - now_s) if abandoned_s > now_s else wait_s)


def _adopt(records: Records, caller: Caller, now_s: float) -> JobRecord:
    """Return the record with the caller's schedule. A change keeps a run that is owed, and owes no new one."""
    schedule = caller.schedule
    period = schedule.at(now_s)
    record = records.job(schedule)
    if record is None:
        since_s = records.since_s(schedule)
        is_missed = since_s is not None and since_s <= period.start_s
        due_s = period.start_s if is_missed else period.end_s
        return JobRecord(schedule.name, due_s, since_s=caller.began_s, is_paused=records.is_paused)
    if record.schedule == schedule.name:
        return record
    was_due = record.due_s <= caller.began_s or record.retry_s is not None
    is_owed = was_due and not records.is_done(schedule, period._replace(start_s=record.due_s), now_s)
    due_s = record.due_s if is_owed else period.end_s
    return replace(record, schedule=schedule.name, due_s=due_s, since_s=caller.began_s)


def _bring_up_to_date(records: Records, record: JobRecord, caller: Caller, now_s: float) -> JobRecord:
    """Return the record as it should be now: whether a run is owed, and how many attempts count against it.

    The stored record may be out of date. A new period may have begun, somebody may have asked for another run, or a
    run may have left its keys without updating the record.
    """
    schedule = caller.schedule
    period = schedule.at(now_s)
    # Another host's clock may be a little ahead, so a time in the next period is believed. A later one is not.
    horizon_s = schedule.after(period).end_s
    # `owed` is the span in which a success settles the run. It is usually the period. But a run that was left over from
    # another schedule may have become due in the middle of the period, and earlier successes do not count for it.
    owed = period._replace(start_s=record.due_s) if period.start_s < record.due_s <= now_s else period
    is_requested = records.request not in (0, record.request)
    failure = record.last_failure
    if is_requested or failure is None or not owed.start_s <= failure.started_s < horizon_s:
        # The count of attempts starts over: another run was requested, or as usual, this run has not failed yet.
        record = replace(record, attempts=0, retry_s=None, request=records.request)
    elif record.attempts and failure.started_s >= period.end_s:
        # A host whose clock is ahead has already failed in the next period. Its attempts are kept, or the limit on them
        # would not hold. This host has nothing to do until its own clock reaches that period.
        return replace(record, due_s=max(record.due_s, period.end_s))
    elif record.attempts and record.due_s > now_s:
        # The run has failed and is not due again, as when its attempts are used up. The failure stands unless a run
        # has succeeded since. A success from earlier in the period must not hide it.
        owed = period._replace(start_s=failure.started_s)
    due_s = record.due_s
    # The record says that nothing is due yet. That is not trusted after a request for another run, if this caller has
    # had its schedule since the period began, or if the time is from a wrong clock. The period then counts as owed,
    # unless the next check finds that it is done or has no attempts left.
    if due_s > now_s and (is_requested or period.start_s >= caller.began_s or due_s > horizon_s):
        due_s = period.start_s
    if (due_s <= now_s or record.attempts) and records.is_done(schedule, owed, now_s):
        due_s = period.end_s
        record = replace(record, attempts=0, retry_s=None, has_failed=False)
    elif record.attempts and record.retry_s is None:
        due_s = period.end_s
    if (last := records.last_run) and not last.error and last.schedule == schedule.name:
        record = replace(record, last_success=last)
    return replace(record, due_s=due_s, period_s=period.end_s - period.start_s)


def begin(record: JobRecord, attempt: Attempt, limits: Limits) -> JobRecord:
    """Return the record for the time of an attempt. It tells a successor what to do if the runner vanishes."""
    assert record.attempt is None, "the previous attempt has been recorded"
    attempts = record.attempts + 1
    is_last = limits.max_attempts is not None and attempts >= limits.max_attempts
    doubled_s = 2 * record.pause_s if record.attempts and record.pause_s else 0.0
    pause_s = None if is_last else max(limits.retry_delay_s, min(doubled_s, BACKOFF_S_MAX))
    due_s = record.due_s if record.due_s <= attempt.run.started_s else attempt.run.due_s
    return replace(record, attempt=attempt, attempts=attempts, pause_s=pause_s, retry_s=None, due_s=due_s)


def slack_s(record: JobRecord, schedule: Schedule, run: JobRun) -> float:
    """Return how late the next run may begin if no schedule keeps the job. Only a cron expression promises a time."""
    if isinstance(schedule, Cron) and not record.is_late(run):
        return 0.0
    following = schedule.after(schedule.at(run.started_s))
    return following.end_s - following.start_s


def fail(record: JobRecord, run: JobRun, now_s: float) -> JobRecord:
    """Return the record after its attempt has failed."""
    assert record.attempt is not None, "only an attempt that has begun can fail"
    end_s = record.attempt.end_s
    failed = replace(record, attempt=None, last_failure=run, has_failed=True)
    if record.pause_s is None:
        return replace(failed, due_s=end_s)
    return replace(failed, retry_s=min(now_s + record.pause_s, end_s))


def succeed(record: JobRecord, token: int, run: JobRun, period: Span) -> JobRecord:
    """Return the record after a success. If that comes late, it leaves alone what others have begun since."""
    if record.attempt is None or record.attempt.token != token:
        latest = [one.due_s for one in (record.last_success, record.last_failure) if one]
        if max(latest, default=0.0) >= period.end_s:
            return record
        if record.schedule != run.schedule or (record.attempt is not None and record.attempt.token > token):
            return replace(record, last_success=run)
    done = replace(record, attempt=None, attempts=0, pause_s=None, retry_s=None, has_failed=False)
    return replace(done, last_success=run, due_s=period.end_s, period_s=period.end_s - period.start_s)
