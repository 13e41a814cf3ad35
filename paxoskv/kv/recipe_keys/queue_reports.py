"""What people are told about a queue. The command line, the page and metrics share this."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta, Struct

from paxoskv.kv.replies import Number

Trouble = Literal["parked", "overdue", "hung", "failing", "unreadable", "returning"]
"""What needs a person. A backlog that moves is no trouble, because that is what a queue is for.

parked: items that wait for `requeue` or `discard`.
overdue: ready items and due keys that have waited for OVERDUE_S, in which no consumer has taken anything.
hung: runs that are OVERDUE_S past their time limit.
failing: items that have failed FAILURES times, and are still being tried.
unreadable: schedules that no worker could read for OVERDUE_S.
returning: items that their work has sent back for RETURNING_S.
"""

NOUNS: dict[Trouble, str] = {
    "parked": "parked items",
    "overdue": "overdue items",
    "hung": "hung runs",
    "failing": "failing items",
    "unreadable": "unreadable schedules",
    "returning": "items that keep returning",
}

ALARMS: tuple[Trouble, ...] = ("parked", "overdue", "hung", "failing", "unreadable")
"""The kinds of trouble that the metrics count, and for which an alert therefore fires."""

OVERDUE_S = 60.0
FAILURES = 3
RETURNING_S = 3600.0


class QueueReport(Struct, array_like=True):
    """How many items of a queue are in each state, and in each kind of trouble."""

    name: bytes
    waiting: Number  # for their time
    ready: Number  # including the keys whose time has come
    claimed: Number
    retrying: Number
    parked: Number
    oldest_ready_s: Annotated[float, Meta(ge=0, le=1e11)] | None  # the age of the first in line, if the node knows it
    is_overdue: bool  # A client of 0.17.0 reads no further, and a node of 0.17.0 sends no more.
    overdue: Number = 0
    hung: Number = 0
    failing: Number = 0
    unreadable: Number = 0
    returning: Number = 0
    is_paused: bool = False
    has_worker: bool = False  # The consumer that has taken the last item was `run_forever` or `start`.

    @property
    def troubles(self) -> dict[Trouble, int]:
        """How many items have each kind of trouble that the queue has."""
        counts = {trouble: getattr(self, trouble) for trouble in NOUNS} | {"overdue": self.overdue or self.is_overdue}
        return {trouble: int(counts[trouble]) for trouble in NOUNS if counts[trouble]}

    def is_alarming(self, trouble: Trouble) -> bool:
        """Whether an alert is to fire. Items may wait for a nightly `get` or behind long work, and wake nobody."""
        return trouble in self.troubles and (trouble != "overdue" or (self.has_worker and not self.claimed))
