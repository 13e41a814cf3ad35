"""How much time the clocks have counted that did not pass. Only so much may a lease end early (I8)."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple


class _Change(NamedTuple):
    """A clock jumps ahead at a time of the world, and runs at a rate from then on."""

    at_s: float
    ahead_s: float
    rate: float


class ClockGains:
    """The changes of every host's clock. A clock that runs slow makes up for nothing.

    of_lease: for each expired lease, what the clocks that counted its time gained after its last renewal.
    """

    def __init__(self) -> None:
        self.of_lease: dict[int, float] = {}
        self._changes: dict[int, list[_Change]] = defaultdict(list)

    def on_change(self, host: int, at_s: float, ahead_s: float, rate: float) -> None:
        """The clock of a host jumps ahead, or changes its rate."""
        self._changes[host].append(_Change(at_s, ahead_s, rate))

    def between(self, hosts: Iterable[int], from_s: float, to_s: float) -> float:
        """Return the seconds that the clocks of these hosts have gained together, from `from_s` up to the present."""
        gains_s = []
        for host in hosts:
            end_s = to_s
            for change in reversed(self._changes[host]):
                gains_s.append(max(0.0, change.rate - 1) * max(0.0, end_s - max(change.at_s, from_s)))
                if change.at_s < from_s:
                    break
                gains_s.append(change.ahead_s)
                end_s = change.at_s
        return math.fsum(gains_s)
