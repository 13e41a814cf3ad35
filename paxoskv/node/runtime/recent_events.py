"""Counts what has happened lately. A count since the start of a node would report an old incident for ever."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

RECENT_S = 15 * 60
"""The period of the alert PaxoskvLeaderChanges."""


class RecentEvents:
    """The times of the events of one kind in the last RECENT_S."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._times_s: deque[float] = deque()

    def add(self) -> None:
        """Record an event that has just happened."""
        self._forget_old()
        self._times_s.append(self._clock())

    def report(self) -> dict[str, float | None]:
        """Return their number and the age of the last one, for the status."""
        self._forget_old()
        last_ago_s = round(self._clock() - self._times_s[-1], 3) if self._times_s else None
        return {"period_s": RECENT_S, "count": len(self._times_s), "last_ago_s": last_ago_s}

    def _forget_old(self) -> None:
        while self._times_s and self._clock() - self._times_s[0] > RECENT_S:
            self._times_s.popleft()
