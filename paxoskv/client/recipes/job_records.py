"""What a job keeps under `NAME/.job.done/`, and whether a period is done by that.

- `3600.0`: the number of the last period of that length that is done. Older clients know only this key.
- `starts`: when the latest successful runs began, for each schedule.
- `last`: the last run, as `paxoskv.kv.job_runs` describes.
- `since SCHEDULE`: when `run_forever` first had this schedule. No earlier period counts as missed.
- `again`: somebody has asked for another run.
"""

from __future__ import annotations

from typing import Any, TypeVar

import msgspec

from paxoskv.client import ops
from paxoskv.client.arguments import interval
from paxoskv.client.calls.watches import read_all
from paxoskv.client.recipes.schedules import Fixed, Schedule, Span
from paxoskv.client.results import Entry
from paxoskv.client.store import Store
from paxoskv.errors import InvalidValue
from paxoskv.kv.job_runs import FOLDER, LAST, JobRun, parse_run
from paxoskv.untrusted import shown

T = TypeVar("T")

STARTS_KEPT = 60
"""A clock may step back by this many periods, and none of them runs again."""

STARTS, AGAIN = "starts", "again"


class Records:
    """The records of one job at one revision. entries: by their keys."""

    def __init__(self, name: bytes, entries: dict[bytes, Entry]) -> None:
        self._name = name
        self._entries = entries

    def __bool__(self) -> bool:
        return bool(self._entries)

    @classmethod
    async def read(cls, kv: Store, name: bytes) -> Records:
        """Read the records of the job with this name."""
        entries, _ = await read_all(kv, interval(name + FOLDER, None, None))
        return cls(name, {entry.key: entry for entry in entries})

    def key(self, record: str) -> bytes:
        """Return the key of a record."""
        return self._name + FOLDER + record.encode()

    def entry(self, record: str) -> Entry | None:
        """Return the entry of a record, if it exists."""
        return self._entries.get(self.key(record))

    def value(self, record: str, kind: type[T]) -> T | None:
        """Return the value of a record, if it exists. Raises: InvalidValue."""
        entry = self.entry(record)
        try:
            return None if entry is None else msgspec.json.decode(entry.value, type=kind)
        except (ValueError, RecursionError):
            key = self.key(record)
            error = InvalidValue(f"the key {shown(key.decode(errors='replace'))} is no record of a job: delete it")
            error.key = key
            raise error from None

    @property
    def last_run(self) -> JobRun | None:
        """The last run that has ended."""
        entry = self._entries.get(self._name + LAST)
        return None if entry is None else parse_run(entry.value)

    def is_done(self, schedule: Schedule, period: Span, now_s: float) -> bool:
        """Whether a run has succeeded in this period or a later one.

        The period after the present one counts, because another host's clock may be ahead. A still later one comes from
        a wrong clock, and must not stop the job until then.
        """
        following = schedule.after(max(period, schedule.at(now_s)))
        if isinstance(schedule, Fixed):  # one name may have several lengths, each of which runs once
            number = self.value(schedule.name, int)
            if number is None or period.number <= number <= following.number:
                return number is not None
            starts = self._starts().get(schedule.name, [])
        else:  # a changed expression or zone does not repeat a run
            starts = [start_s for some in self._starts().values() for start_s in some]
        return any(period.start_s <= start_s < following.end_s for start_s in starts)

    def success(self, schedule: Schedule, period: Span, run: JobRun) -> list[ops.Operation[Any]]:
        """Return the writes that mark a period as done."""
        starts = self._starts()
        start_s = run.started_s if period.start_s <= run.started_s < period.end_s else period.start_s
        starts[schedule.name] = [*starts.get(schedule.name, []), start_s][-STARTS_KEPT:]
        writes: list[ops.Operation[Any]] = [
            ops.put(self.key(STARTS), msgspec.json.encode(starts)),
            ops.delete(self.key(AGAIN)),
            self.outcome(run),
        ]
        if isinstance(schedule, Fixed):
            writes.append(ops.put(self.key(schedule.name), str(period.number)))
        return writes

    def outcome(self, run: JobRun) -> ops.Operation[Any]:
        """Return the write that records the last run."""
        return ops.put(self._name + LAST, msgspec.json.encode(run._asdict()))

    def reopening(self, schedule: str | None) -> list[ops.Operation[Any]]:
        """Return the writes that let the present period run again. schedule: its name, or None for all."""
        again = ops.put(self.key(AGAIN), "")
        if schedule is None:
            return [*(ops.delete(key) for key in self._entries if key != self.key(AGAIN)), again]
        return [*(ops.delete(self.key(record)) for record in (schedule, STARTS)), again]

    def _starts(self) -> dict[str, list[float]]:
        return self.value(STARTS, dict[str, list[float]]) or {}
