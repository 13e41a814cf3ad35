"""What people are told about a queue. The command line, the page and metrics share this."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta, Struct

from paxoskv.kv.replies import Number

Trouble = Literal["parked", "overdue"]
"""The items that need a person. A backlog of ready items is no fault, because that is what a queue is for."""

OVERDUE_S = 60.0
"""A due key is overdue when it has waited this long, and no consumer has taken anything from its queue meanwhile."""


class QueueReport(Struct, array_like=True):
    """How many items of a queue are in each state."""

    name: bytes
    waiting: Number  # for their time
    ready: Number  # including the keys whose time has come
    claimed: Number
    retrying: Number
    parked: Number
    oldest_ready_s: Annotated[float, Meta(ge=0, le=1e11)] | None  # the age of the first in line, if the node knows it
    is_overdue: bool

    def has(self, trouble: Trouble) -> bool:
        """Whether the queue has such items."""
        return self.is_overdue if trouble == "overdue" else self.parked > 0
