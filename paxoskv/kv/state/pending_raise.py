"""The mark of a restored state whose numbers may have been issued before (P87).

A backup cannot know what its cluster has issued since, nor what an earlier restore has. A clock can. No cluster writes
a million times a second, so the time in microseconds is ahead of every cluster that has started at 0, or at an earlier
time. All founders need the same state, so `restore` reads no clock and leaves this mark instead. The first leader
brings its own time through the log: see `paxoskv.node.keys.restore_raise`.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from paxoskv.kv import digest


class PendingRaise(NamedTuple):
    """The numbers of revisions, leases and sessions have yet to be raised to a leader's clock.

    floor_us: a clock that is not past this time is certainly wrong. It is 0 if the operator has chosen a revision
    beyond the backup's time, and has thereby vouched that no earlier cluster has reached that revision.
    """

    floor_us: int

    def accepts(self, time_us: int) -> bool:
        """Whether a leader whose clock shows this time may raise the numbers."""
        return time_us > self.floor_us


def pending_raise_of(head: Mapping[str, Any]) -> PendingRaise | None:
    """Return the mark in the head of a snapshot, or None if it has none."""
    return PendingRaise(*head["pending_raise"]) if "pending_raise" in head else None


def with_pending_raise(beginning: int, pending: PendingRaise | None) -> int:
    """Return a digest that also covers the mark, so that no copy of a state can lose the mark unnoticed."""
    return beginning if pending is None else digest.mix(beginning, pending.floor_us)
