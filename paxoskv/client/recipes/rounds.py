"""The timing of `PeriodicJob.run_forever` in both clients and the command line: when to look, and when to try again."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from paxoskv.client.recipes import periods
from paxoskv.client.recipes.retry import RETRY_S
from paxoskv.client.recipes.schedules import Schedule
from paxoskv.client.recipes.work import UnusableWork

log = logging.getLogger(__name__)

LOOK_S = 5.0
"""The longest time between two looks at the store, which may hold a request for another run."""

FIRST_S = 1.0
LONGEST_S = 3600.0
"""The first and the longest pause after a failed run. It doubles each time within a period."""


class Due(NamedTuple):
    """A run that is due. request: the revision at which somebody asked for it again, or 0."""

    period: int
    request: int


class Rounds:
    """The attempts of one replica. what: the job's name in the log. clock: the one by which the caller sleeps.

    began_s: when this replica began to follow the schedule, in seconds since 1970.
    """

    def __init__(
        self, what: str, schedule: Schedule, is_closed: Callable[[], bool], clock: Callable[[], float]
    ) -> None:
        self.began_s = periods.now_s()
        self.is_over = is_closed
        self.logs_tracebacks = True
        self._what = what
        self._schedule = schedule
        self._clock = clock
        self._looked_at = schedule.at(self.began_s)
        self._trying: Due | None = None
        self._failed: Due | None = None
        self._failure_s = self._retry_s = 0.0
        self._problem = ""

    @contextmanager
    def round(self) -> Iterator[None]:
        """Wrap one look and the run that may follow, and log their errors. Raises: TypeError for unusable work."""
        self._looked_at, self._trying = self._schedule.at(periods.now_s()), None
        try:
            yield
            self._problem = ""
        except UnusableWork:
            raise
        except Exception as error:  # noqa: BLE001 - a schedule outlasts every failure
            if not self.is_over():
                self._on_error(error)

    def may_try(self, due: Due | None) -> bool:
        """Return whether to run now what is due."""
        if due is not None and (due != self._failed or self._clock() >= self._retry_s):
            self._trying = due
        return self._trying is not None

    def pauses(self) -> Iterator[float]:
        """Yield short sleeps until the next look. Each reads the clocks again, which may step."""
        until_s = self._clock() + (FIRST_S if self._problem else LOOK_S)
        if self._retry_s > self._clock():
            until_s = min(until_s, self._retry_s)
        while not self.is_over():
            left_s = min(until_s - self._clock(), self._looked_at.end_s - periods.now_s())
            if left_s <= 0:
                return
            yield min(left_s, RETRY_S)

    def _on_error(self, error: Exception) -> None:
        if self._trying is None:
            if not self._problem:
                log.warning("%s cannot run until the store can be read: %s", self._what, error)
            self._problem = str(error) or type(error).__name__
            return
        self._failure_s = min(2 * self._failure_s, LONGEST_S) if self._trying == self._failed else FIRST_S
        self._failed, self._retry_s = self._trying, self._clock() + self._failure_s
        traceback = error if self.logs_tracebacks else None
        log.error("%s failed, and is tried again in %g s: %s", self._what, self._failure_s, error, exc_info=traceback)
