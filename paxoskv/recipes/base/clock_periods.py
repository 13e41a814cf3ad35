"""Clock periods that are the same on every host. A day begins at midnight UTC, and an hour on the hour."""

from __future__ import annotations

import time
from typing import NamedTuple

from paxoskv.client.arguments import to_seconds
from paxoskv.errors import BadRequest


class Period(NamedTuple):
    """number: the period's number, counted from 1970. left_s: the time until the next one begins."""

    number: int
    left_s: float


LONGEST_S = 180 * 24 * 3600.0
"""A lease must outlive its own period and the next, so this is half the TTL that a lease may have."""


def to_period_s(period_s: float) -> float:
    """Return the length of a period. Raises: TypeError, BadRequest."""
    if not 0 < to_seconds("period", period_s) <= LONGEST_S:
        raise BadRequest(f"the period is {period_s} s: it must be more than 0 and at most {LONGEST_S:.0f} (180 days)")
    return period_s


def now_s() -> float:
    """Return the seconds since 1970 by this host's clock."""
    return time.time()


def period_now(period_s: float) -> Period:
    """Return the current period by this host's clock."""
    number, gone_s = divmod(now_s(), period_s)
    return Period(int(number), period_s - gone_s)
