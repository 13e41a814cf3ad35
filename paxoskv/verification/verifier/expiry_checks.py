"""Judges when leases and keys with a TTL ended: never early, and under one leader never later than a bound (I8, P18).

A client knows only that a request took effect between the time it was sent and the time it was answered. Each check
takes the end of that interval that favours the cluster. A slow machine therefore makes a check weaker, but never wrong.
The bounds are those of the manual, and are not imported from the server.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from typing import NamedTuple

ROUNDING_S = 0.002
"""Log time counts whole milliseconds."""

LATE_S = 2.0
LATE_SHARE = 0.1
"""Stalls of a leader delay an expiry by at most LATE_S, this share of the TTL, and twice the longest stall."""

UNHEARD_S = 2.0
"""A leader on a busy machine may hear no heartbeats for this long before it steps down. A client cannot see that."""

STOPPING_TIME = frozenset({"disk-full", "disk-full-all", "members", "memory", "rejoin", "rejoin-learner"})
"""The faults that delay an expiry although the ballot stays: full disks stop log time, and a change of members extends
leases as a failover does."""


class Probe(NamedTuple):
    """A write that found a key alive. ballot: that of the leader who applied it. Times are monotonic seconds."""

    sent_s: float
    answered_s: float
    ballot: tuple[int, int]


class Period(NamedTuple):
    """The time in which a fault may have been in effect."""

    began_s: float
    ended_s: float


class Skew(NamedTuple):
    """The time in which the clock of one node ran at `rate` times its true speed."""

    began_s: float
    ended_s: float
    rate: float


@dataclass(slots=True)
class ObservedLifetime:
    """What a client saw of one lease, or of one key with a TTL.

    name: describes it in messages. started_s: when the last acknowledged request that started its TTL was sent.
    was_renewed: a renewal was sent, whatever its outcome. gone_s: when an answer said that it had ended, or None.
    """

    name: str
    ttl_s: float
    started_s: float
    was_renewed: bool = False
    probes: list[Probe] = field(default_factory=list)
    gone_s: float | None = None


def wrong_expiries(lives: Sequence[ObservedLifetime], skews: Sequence[Skew], stops: Sequence[Period]) -> Iterator[str]:
    """Yield a message for each life that was too short or too long. stops: the faults of STOPPING_TIME."""
    fast, slow = [skew for skew in skews if skew.rate > 1], [skew for skew in skews if skew.rate < 1]
    for life in lives:
        if message := _too_short(life, fast) or _too_long(life, slow, stops):
            yield message


def _too_short(life: ObservedLifetime, fast: Sequence[Skew]) -> str | None:
    if life.gone_s is None:
        return None
    lived_s = life.gone_s - life.started_s
    missing_s = life.ttl_s - ROUNDING_S - lived_s
    if missing_s <= 0 or missing_s <= _drift_s(fast, life.started_s, life.gone_s):
        return None
    return f"{life.name} ended early: it was gone {lived_s:.3f} s after its TTL of {life.ttl_s:g} s was requested"


def _too_long(life: ObservedLifetime, slow: Sequence[Skew], stops: Sequence[Period]) -> str | None:
    """Look for two probes of one leader that are too far apart. At the first, at most the TTL was left."""
    if life.was_renewed:  # a renewal has no sequence number, so a delayed copy may renew the lease again
        return None
    for _, group in groupby(life.probes, key=lambda probe: probe.ballot):
        probes = list(group)
        for at, first in enumerate(probes):
            gap_s = 0.0
            for before, last in zip(probes[at:], probes[at + 1 :], strict=False):
                gap_s = max(gap_s, last.answered_s - before.sent_s)
                lived_s = last.sent_s - first.answered_s
                excess_s = lived_s - _life_s_max(life.ttl_s, gap_s)
                if excess_s <= 0:
                    continue
                if any(stop.began_s < last.answered_s and first.sent_s < stop.ended_s for stop in stops):
                    break
                if excess_s + _drift_s(slow, first.answered_s, last.sent_s) > 0:
                    return (
                        f"{life.name} ended late: it outlived its TTL of {life.ttl_s:g} s by "
                        f"{lived_s - life.ttl_s:.1f} s, while one leader answered a write every {gap_s:.1f} s"
                    )
    return None


def _life_s_max(ttl_s: float, gap_s: float) -> float:
    """Return how long a TTL may last under a leader that answered a write at least every `gap_s`.

    No long slot or pause was longer than that. The leader waits twice as long for peers that apply the same slot.
    """
    longest_stall_s = UNHEARD_S + 3 * gap_s
    return ttl_s + LATE_S + LATE_SHARE * ttl_s + longest_stall_s


def _drift_s(skews: Sequence[Skew], from_s: float, to_s: float) -> float:
    """Return how much these clocks may have gained in a period, or lost if the result is negative.

    A node notices the end of a skew only when it next reads its clock, so each counts until the end of the period.
    """
    overlapping = [skew for skew in skews if skew.began_s < to_s and from_s < skew.ended_s]
    return sum((skew.rate - 1) * (to_s - max(from_s, skew.began_s)) for skew in overlapping)
