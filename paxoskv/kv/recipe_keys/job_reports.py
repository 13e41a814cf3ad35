"""What people are told about a job, and what they can do with it. The command line, the page and metrics share this."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Literal, NamedTuple

from msgspec.structs import replace

from paxoskv.kv.recipe_keys import jobs
from paxoskv.kv.recipe_keys.job_runs import FOLDER, LAST, TIME_S_MAX, JobRun, parse_run

LINE = b"/.job/"
"""Follows the name of a job in the keys of its lock."""
BAD_STATES = ("failed", "hung", "overdue")

Action = Literal["pause", "resume", "rerun", "forget"]
NEED_IDLE = ("rerun", "forget")
"""The actions that are refused while the job's lock is held."""


class NotPossible(Exception):
    """An action does not fit the job. code: for programs."""

    def __init__(self, code: str, text: str) -> None:
        super().__init__(text)
        self.code = code


class Report(NamedTuple):
    """A job with one of its schedules. next_s: None if it is paused or unknown. error: why its state is "failed"."""

    schedule: str
    state: jobs.State
    error: str = ""
    next_s: float | None = None
    is_paused: bool = False
    attempt: JobRun | None = None
    last_success: JobRun | None = None
    last_failure: JobRun | None = None


class StoredJob(NamedTuple):
    """A job at one revision. values: those in its folder, by their keys. holder: the token of its lock."""

    name: bytes
    values: Mapping[bytes, bytes]
    holder: int | None

    def reports(self, now_s: float) -> list[Report]:
        """Return a report for each schedule."""
        if records := self._records():
            return [self._report(record, now_s) for record in records.values()]
        return [self._report_without_record()] if self.values else []

    def writes(self, action: Action, schedule: str | None = None) -> jobs.Writes:
        """Return the writes of an action. schedule: forget only this one. Raises: NotPossible."""
        records = {key: record for key, record in self._records().items() if record}
        called = f"job {self.name.decode(errors='backslashreplace')!r}"
        if action in NEED_IDLE and self.holder is not None:
            raise NotPossible("job_running", f"the {called} is running: try again when it has ended")
        if not self.values:
            raise NotPossible("no_such_job", f"there is no {called}: `paxoskv jobs` lists all")
        if action == "forget":
            return self._forget(records, schedule)
        if action == "rerun":
            if any(record.is_paused for record in records.values()):
                raise NotPossible("job_paused", f"the {called} is paused: resume it first")
            last = self._last_run()
            return jobs.rerun(self.name, self.values, last.schedule if last else None)
        if not records:
            raise NotPossible("job_has_no_record", f"the {called} has no valid record: upgrade its workers")
        return jobs.set_paused(self.values, action == "pause")

    def _forget(self, records: Mapping[bytes, jobs.JobRecord], schedule: str | None) -> jobs.Writes:
        if schedule is not None and all(report.schedule != schedule for report in self.reports(0)):
            raise NotPossible("no_such_job", "the job has no such schedule: copy it from `paxoskv jobs`")
        if schedule is None or not records:
            return jobs.forget(self.values)
        folder = self.name + FOLDER
        # Without a record, only a key such as `3600.0` shows that the job has another length.
        marks = {key: key.removeprefix(folder).decode(errors="replace") for key in self.values}
        schedules = {key: mark for key, mark in marks.items() if mark[:1].isdigit()}
        schedules |= {key: record.schedule for key, record in records.items()}
        kept = [key for key, other in schedules.items() if _in_words(other) != schedule]
        own = {key: b"" for key in [*self._records(), *schedules] if key not in kept}
        return jobs.forget(own if kept else self.values)

    def _records(self) -> dict[bytes, jobs.JobRecord | None]:
        return {key: jobs.parse_record(value) for key, value in self.values.items() if jobs.name_of(key) == self.name}

    def _last_run(self) -> JobRun | None:
        return parse_run(self.values.get(self.name + LAST, b""))

    def _report(self, record: jobs.JobRecord | None, now_s: float) -> Report:
        if record is None:
            return Report("unknown", "failed", "its record is damaged: forget the job")
        if _is_fixed(record.schedule):
            record = self._with_unrecorded_runs(record, now_s)
        elif self._is_outdated(record):
            return self._report_without_record()
        state = record.state(self.holder, now_s)
        error = "its runner vanished" if record.attempt or not record.last_failure else record.last_failure.error
        return Report(
            schedule=_in_words(record.schedule),
            state=state,
            error=error if state == "failed" else "",
            next_s=None if record.is_paused else record.next_s,
            is_paused=record.is_paused,
            attempt=record.attempt.run if record.attempt else None,
            last_success=record.last_success,
            last_failure=record.last_failure,
        )

    def _with_unrecorded_runs(self, record: jobs.JobRecord, now_s: float) -> jobs.JobRecord:
        """The number of the last period that is done may be ahead of the record."""
        with suppress(KeyError, ValueError, OverflowError):  # The number is absent or damaged.
            length_s = float(record.schedule)
            end_s = (int(self.values[self.name + FOLDER + record.schedule.encode()]) + 1) * length_s
            attempt = record.attempt
            is_later = attempt is not None and (attempt.token == self.holder or attempt.end_s > end_s)
            failure = record.last_failure if record.has_failed else None
            is_news = end_s > (failure.started_s if failure else record.due_s)
            if is_news and not is_later and end_s < min(now_s + 2 * length_s, TIME_S_MAX):
                record = replace(record, due_s=end_s, slack_s=length_s, attempt=None, retry_s=None, has_failed=False)
                if (last := self._last_run()) and last.schedule == record.schedule:
                    failed = replace(record, last_failure=last, has_failed=True)
                    return failed if last.error else replace(record, last_success=last)
        return record

    def _is_outdated(self, record: jobs.JobRecord) -> bool:
        """Whether the keys of the job show a run since the record was written."""
        last = self._last_run()
        if last is None or _is_fixed(last.schedule) or record.is_paused:
            return False
        runs = record.last_success, record.last_failure, record.attempt.run if record.attempt else None
        return last.started_s > max([record.since_s, *(run.started_s for run in runs if run)])

    def _report_without_record(self) -> Report:
        """Without a record, nothing says when a job is due, so it is never hung or overdue."""
        state: jobs.State = "waiting" if self.holder is None else "running"
        if (last := self._last_run()) is None:
            since = self.name + FOLDER + b"since "
            schedule = next((key.removeprefix(since) for key in self.values if key.startswith(since)), b"unknown")
            return Report(_in_words(schedule.decode(errors="replace")), state)
        if not last.error:
            return Report(_in_words(last.schedule), state, last_success=last)
        report = Report(_in_words(last.schedule), state, last_failure=last)
        return report._replace(state="failed", error=last.error) if self.holder is None else report


def _is_fixed(schedule: str) -> bool:
    """Whether a schedule is a length without a time zone."""
    return " " not in schedule


def _in_words(schedule: str) -> str:
    """Turn a length, such as `3600.0`, into `every 3600 s`."""
    length, space, zone = schedule.partition(" ")
    return f"every {length.removesuffix('.0')} s{space}{zone}" if "." in length else schedule
