"""Timeouts that allow for the time in which this node did not run (P57).

An overloaded machine stops its processes now and then. A stopped node hears nothing, so that silence says nothing about
its peers or its disk. Peers on the same host also stall at about the same time. The node therefore adds its own recent
stalls to the timeouts that end a leadership. A node that runs on time adds nothing.

A very large slot stalls every node, because all have to apply it. A node that has applied one allows for all of it.

Only the decision to give up is delayed. Leases, the age of a state and the consent to an election use the plain times.
"""

from __future__ import annotations

from collections import deque

REMEMBERED_TIMEOUTS = 5
"""A stall counts for this many election timeouts after its end."""

ALLOWED_TIMEOUTS_MAX = 4
"""All stalls together count for at most this many election timeouts."""


class Stalls:
    """The recent stalls of this node. allowance_s: what they add to a timeout."""

    def __init__(self, election_timeout_s: float) -> None:
        self._timeout_s = election_timeout_s
        self._recent: deque[tuple[float, float]] = deque()
        self._work: dict[float, float] = {}  # how long a slot took, and until when that counts
        self.allowance_s = 0.0

    def add(self, stall_s: float, now: float) -> None:
        """Record a stall that has just ended."""
        self._recent.append((now, stall_s))
        self._add_up()

    def add_work(self, work_s: float, now: float) -> None:
        """Record that this node has been applying for `work_s`. Its peers may need twice as long.

        A slot that follows a longer one is recorded too, because the longer one may be forgotten first.
        """
        self._work = {took_s: until_s for took_s, until_s in self._work.items() if took_s > work_s}
        self._work[work_s] = now + work_s + self._timeout_s
        self._add_up()

    def expire(self, now: float) -> None:
        """Forget the stalls that are too old."""
        if self._work:
            self._work = {took_s: until_s for took_s, until_s in self._work.items() if until_s >= now}
            self._add_up()
        while self._recent and now - self._recent[0][0] > REMEMBERED_TIMEOUTS * self._timeout_s:
            self._recent.popleft()
            self._add_up()

    def _add_up(self) -> None:
        self.allowance_s = min(sum(stall_s for _, stall_s in self._recent), ALLOWED_TIMEOUTS_MAX * self._timeout_s)
        self.allowance_s += 2 * max(self._work, default=0.0)
