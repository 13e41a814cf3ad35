"""Divides time into the periods of a job: by a fixed length, by the days of a time zone, or by a cron expression."""

from __future__ import annotations

from abc import ABC, abstractmethod
from datetime import UTC, datetime, timedelta, tzinfo
from typing import NamedTuple

from paxoskv.client.recipes.periods import to_period_s
from paxoskv.errors import BadRequest
from paxoskv.untrusted import shown

_DAY_S = 24 * 3600
_EPOCH = datetime(1970, 1, 1)  # on the wall clock of any zone
_CRON_LENGTH_MAX = 400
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
    """Periods that last from one time of a cron expression to the next. The number of each is its start."""

    def __init__(self, expression: str, zone: tzinfo) -> None:
        from cronsim import CronSim, CronSimError  # most programs have no schedule

        if not isinstance(expression, str):
            raise TypeError(f"the cron expression must be a str such as '30 3 * * *', not {shown(expression)}")
        words = " ".join(expression.split())
        self._expression = _NICKNAMES.get(words.lower(), words)
        self._times = CronSim
        self._latest = Span(0, 0.0, 0.0)
        self.name = f"{self._expression} {zone}"
        self.zone = zone
        try:
            if len(words) > _CRON_LENGTH_MAX:
                raise CronSimError(f"it has more than {_CRON_LENGTH_MAX} characters")
            next(CronSim(self._expression, _EPOCH))
        except (CronSimError, StopIteration) as error:
            raise BadRequest(
                f"{shown(expression)} is no cron expression ({str(error).lower() or 'no day matches it'}): give the"
                " minute, hour, day, month and weekday, such as '30 3 * * *' for 03:30 every day"
            ) from None

    def at(self, time_s: float) -> Span:
        span = self._latest
        if not span.start_s <= time_s < span.end_s:
            self._latest = span = self._find(time_s)
        return span

    def numbered(self, number: int) -> Span:
        return self.at(number)

    def _find(self, time_s: float) -> Span:
        """Step back, and then forward. Only steps forward are exact around a change of the clocks."""
        earlier = self._times(self._expression, datetime.fromtimestamp(time_s, self.zone), reverse=True)
        first = next(one for one in earlier if one.timestamp() <= time_s)
        start_s = first.timestamp()
        for following in self._times(self._expression, first):
            if (end_s := following.timestamp()) > time_s:
                return Span(int(start_s), start_s, end_s)
            start_s = max(start_s, end_s)
        raise AssertionError("the calendar repeats, so a time that has matched matches again")


def to_schedule(period_s: float | str | None, cron: str | None, timezone: str | tzinfo | None) -> Schedule:
    """Return the schedule for the arguments of a job. Raises: TypeError, BadRequest."""
    if cron is not None and period_s is None:
        return Cron(cron, UTC if timezone is None else _to_zone(timezone))
    if cron is not None or period_s is None:
        raise TypeError("a job needs either period_s or cron, such as cron='30 3 * * *'")
    if isinstance(period_s, str):
        raise TypeError(f"the period must be a number of seconds: for a cron expression, pass cron={shown(period_s)}")
    return Fixed(period_s) if timezone is None else Days(period_s, _to_zone(timezone))


def _to_zone(given: str | tzinfo) -> tzinfo:
    from zoneinfo import ZoneInfo

    name = getattr(given, "zone", given)  # the zones of pytz have a wrong offset unless pytz itself applies them
    if isinstance(name, tzinfo):
        return name
    if not isinstance(name, str):
        raise TypeError(f"the time zone must be a name such as 'Europe/Berlin', or a tzinfo, not {shown(given)}")
    try:
        return UTC if name == "UTC" else ZoneInfo(name)
    except (LookupError, ValueError, OSError, ImportError):
        raise BadRequest(
            f"there is no time zone {shown(name)}: give a name such as 'Europe/Berlin'. If this machine has no zones,"
            " install the package tzdata"
        ) from None
