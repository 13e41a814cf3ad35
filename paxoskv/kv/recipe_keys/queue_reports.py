"""What people are told about a queue. The command line, the page and metrics share this."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta, Struct

from paxoskv.kv.replies import Number

Trouble = Literal["parked", "overdue"]
"""The items that need a person. A backlog of ready items is no fault, because that is what a queue is for."""

OVERDUE_S = 60.0
"""A waiting item is overdue when it has been due for this long. A worker with a free place takes it at once."""


class QueueReport(Struct, array_like=True):
    """How many items of a queue are in each state."""

    name: bytes
    waiting: Number  # for their time, or for a worker to see that it has come
    ready: Number
    claimed: Number
    retrying: Number
    parked: Number
    oldest_ready_s: Annotated[float, Meta(ge=0, le=1e11)] | None  # the age of the first in line, if the node knows it
    is_overdue: bool

    def has(self, trouble: Trouble) -> bool:
        """Whether the queue has such items."""
        return self.is_overdue if trouble == "overdue" else self.parked > 0
