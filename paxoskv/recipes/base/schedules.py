"""Divides time into the periods of a job: by a fixed length, by the days of a time zone, or by a cron expression."""

from __future__ import annotations

import math
import re
from abc import ABC, abstractmethod
from bisect import bisect_left
from datetime import UTC, datetime, timedelta, tzinfo
from typing import NamedTuple
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from paxoskv.errors import BadRequest
from paxoskv.internal.untrusted_input import shown
from paxoskv.recipes.base.clock_periods import now_s, to_period_s

_DAY_S = 24 * 3600
_EPOCH = datetime(1970, 1, 1)  # on the wall clock of any zone
_CRON_LENGTH_MAX = 400
_YEARS_MAX = 50
"""How far a time is searched for. The 29th of February has each weekday within 40 years."""
_FIELD_LENGTHS = {"second": 60, "minute": 60, "hour": 24, "day": 31, "month": 12, "weekday": 7}
_GIVE_INTERVAL = "give the seconds of an interval as period_s, or with --once-per"
_NICKNAMES = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}


class Span(NamedTuple):
    """One period. number: increases with time. start_s, end_s: seconds since 1970."""

    number: int
    start_s: float
    end_s: float


class Schedule(ABC):
    """Periods that follow each other without a gap. name: identifies it in the store. zone: that of its times."""

    name: str
    zone: tzinfo = UTC

    @abstractmethod
    def at(self, time_s: float) -> Span:
        """Return the period that contains a time."""

    @abstractmethod
    def numbered(self, number: int) -> Span:
        """Return the period with a number."""

    def after(self, period: Span) -> Span:
        """Return the period that follows one."""
        return self.at(period.end_s)


class Fixed(Schedule):
    """Periods of one length, numbered from 1970. All releases share the name and the numbers."""

    def __init__(self, period_s: float) -> None:
        self._period_s = to_period_s(period_s)
        self.name = str(float(period_s))

    def at(self, time_s: float) -> Span:
        return self.numbered(int(time_s // self._period_s))

    def numbered(self, number: int) -> Span:
        return Span(number, number * self._period_s, (number + 1) * self._period_s)

    def after(self, period: Span) -> Span:
        return self.numbered(period.number + 1)  # the end may be rounded down


class Days(Schedule):
    """Periods of whole days, which begin at midnight in a time zone. A day may have 23 or 25 hours."""

    def __init__(self, period_s: float, zone: tzinfo) -> None:
        if to_period_s(period_s) % _DAY_S:
            raise BadRequest(f"a period with a time zone must be whole days, not {period_s:g} s: use a cron expression")
        self._length = timedelta(seconds=period_s)
        self.name = f"{float(period_s)} {zone}"
        self.zone = zone

    def at(self, time_s: float) -> Span:
        span = self.numbered((datetime.fromtimestamp(time_s, self.zone).replace(tzinfo=None) - _EPOCH) // self._length)
        return span if time_s < span.end_s else self.numbered(span.number + 1)  # the clock was set back over midnight

    def numbered(self, number: int) -> Span:
        start = (_EPOCH + number * self._length).replace(tzinfo=self.zone)
        return Span(number, start.timestamp(), (start + self._length).timestamp())


class Cron(Schedule):
    """Periods that last from one time of a cron expression to the next. The number of each is its start.

    As in Debian's cron, a time of day comes once when the clocks skip or repeat it. An expression whose minute or hour
    begins with * follows the clocks. cronsim sees only times without a zone: it can loop for ever in some zones.
    """

    def __init__(self, expression: str, zone: tzinfo, *, interval_advice: str = _GIVE_INTERVAL) -> None:
        if not isinstance(expression, str):
            raise TypeError(f"the cron expression must be a str such as '30 3 * * *', not {shown(expression)}")
        words = " ".join(expression.split())
        self._expression = _NICKNAMES.get(words.lower(), words)
        self._latest: tuple[Span, ...] = ()  # A job asks for the present period and the next one in turn.
        self.name = f"{self._expression} {zone}"
        self.zone = zone
        try:
            if len(words) > _CRON_LENGTH_MAX:
                raise CronSimError(f"it has more than {_CRON_LENGTH_MAX} characters")
            next(CronSim(self._expression, _EPOCH))
        except (CronSimError, StopIteration) as error:
            why = str(error).lower() or "no day matches it"
            advice = _advise(words, interval_advice)
            raise BadRequest(f"{shown(expression)} is no cron expression ({why}): {advice}") from None
        _refuse_long_steps(self._expression, interval_advice)
        minute, hour = self._expression.split()[-5:-3]
        self._follows_clocks = minute.startswith("*") or hour.startswith("*")
        self.at(now_s())  # refuses an expression whose times are all skipped

    def at(self, time_s: float) -> Span:
        for span in self._latest:
            if span.start_s <= time_s < span.end_s:
                return span
        span = self._find(time_s)
        self._latest = (span, *self._latest[:1])
        return span

    def numbered(self, number: int) -> Span:
        return self.at(number)

    def _find(self, time_s: float) -> Span:
        """Within an hour that is repeated, search from the reading of both the old clock and the new one."""
        second = math.floor(time_s)
        local = datetime.fromtimestamp(second, self.zone)
        offsets = {local.replace(fold=fold).utcoffset() or timedelta() for fold in (0, 1)}
        readings = [_EPOCH + timedelta(seconds=second) + offset for offset in offsets]
        start_s = max(self._search(reading + timedelta(seconds=1), second, backward=True) for reading in readings)
        end_s = min(self._search(reading, second, backward=False) for reading in readings)
        return Span(int(start_s), start_s, end_s)

    def _search(self, reading: datetime, time_s: float, *, backward: bool) -> float:
        """Return the first time after `time_s`, or the last one up to it, from a reading of the clock on."""
        matches = CronSim(self._expression, reading, reverse=backward)
        while (match := next(matches, None)) is not None:
            due_times = self._due_times(match)
            if found := [due_s for due_s in due_times if (due_s <= time_s) == backward]:
                return max(found) if backward else min(found)
            if abs(match.year - reading.year) > _YEARS_MAX:
                break
            if not due_times:  # Trying each further second of this gap would take seconds over all the years.
                first, last = _gap_around(match, self.zone)
                matches = CronSim(self._expression, first if backward else last, reverse=backward)
        raise BadRequest(f"summer time in {self.zone} skips all times of {shown(self._expression)}: give another hour")

    def _due_times(self, reading: datetime) -> list[float]:
        if self._follows_clocks:
            return _times_of(reading, self.zone)
        while not (times_s := _times_of(reading, self.zone)):
            reading = reading.replace(second=0) + timedelta(minutes=1)
        return [min(times_s)]


def _times_of(reading: datetime, zone: tzinfo) -> list[float]:
    """Return when the clocks of a zone have this reading: never if they skip it, and twice if they repeat it."""
    times_s = {reading.replace(tzinfo=zone, fold=fold).timestamp() for fold in (0, 1)}
    return [time_s for time_s in times_s if datetime.fromtimestamp(time_s, zone).replace(tzinfo=None) == reading]


def _gap_around(skipped: datetime, zone: tzinfo) -> tuple[datetime, datetime]:
    """Return the first and the last reading that the clocks of a zone skip together with this one."""

    def edge(direction: int) -> datetime:
        def is_read(seconds: int) -> bool:
            return bool(_times_of(skipped + timedelta(seconds=direction * seconds), zone))

        # No zone has ever skipped more than a day.
        return skipped + timedelta(seconds=direction * (bisect_left(range(_DAY_S + 1), True, key=is_read) - 1))

    return edge(-1), edge(1)


def _refuse_long_steps(expression: str, interval_advice: str) -> None:
    """Raises: BadRequest for a step such as */90 minutes in a valid expression. Cron would run that every hour."""
    # The first field is optional, so the fields are paired with their names from the end.
    for field, (name, length) in zip(reversed(expression.split()), reversed(_FIELD_LENGTHS.items()), strict=False):
        step = max(map(int, re.findall(r"/(\d+)", field)), default=1)
        if step > length:
            raise BadRequest(
                f"{shown(expression)} would run more often than every {step} {name}s, because a step starts again after"
                f" the {length} {name}s of its field: {interval_advice}"
            )


def _advise(words: str, interval_advice: str) -> str:
    """Return how to write an expression that was refused, which may be in the dialect of another scheduler."""
    if found := re.fullmatch(r"(?:CRON_)?TZ=(\S+) (.+)", words):
        return f"write {shown(found[2])}, and give the zone as timezone={shown(found[1])}, or with --timezone"
    if words.lower().startswith(("@every", "rate(")):
        return interval_advice
    fields = words.split()
    if len(fields) in (5, 6) and "?" in (fields[-3], fields[-1]):
        return f"write * for ?, as in {shown(words.replace('?', '*'))}. Monday is 1 here, and 2 in Quartz"
    usual = "give the minute, hour, day, month and weekday, such as '30 3 * * *' for 03:30 every day"
    return usual + ". A sixth field, in front, gives the seconds. There is no field for the year" * (len(fields) > 5)


def to_schedule(period_s: float | str | None, cron: str | None, timezone: str | tzinfo | None) -> Schedule:
    """Return the schedule for the arguments of a job. Raises: TypeError, BadRequest."""
    if cron is not None and period_s is None:
        return Cron(cron, UTC if timezone is None else to_zone(timezone))
    if cron is not None or period_s is None:
        raise TypeError("a job needs either period_s or cron, such as cron='30 3 * * *'")
    if isinstance(period_s, str):
        raise TypeError(f"the period must be a number of seconds: for a cron expression, pass cron={shown(period_s)}")
    return Fixed(period_s) if timezone is None else Days(period_s, to_zone(timezone))


def to_zone(given: str | tzinfo) -> tzinfo:
    """Return the zone with a name, or a given zone. Raises: TypeError, BadRequest."""
    name = getattr(given, "zone", given)  # the zones of pytz have a wrong offset unless pytz itself applies them
    if isinstance(name, tzinfo):
        return name
    if not isinstance(name, str):
        raise TypeError(f"the time zone must be a name such as 'Europe/Berlin', or a tzinfo, not {shown(given)}")
    try:
        return UTC if name == "UTC" else ZoneInfo(name)
    except LookupError, ValueError, OSError, ImportError, RecursionError:  # It imports each part of the name.
        raise BadRequest(f"there is no time zone {shown(name)}: give a name such as 'Europe/Berlin'") from None
