"""The stored form of a worker's report that it cannot read a schedule. No logged operation looks at it."""

from typing import Self

import msgspec

from paxoskv.kv.queues.records import Record, decode


class Unread(msgspec.Struct, frozen=True, array_like=True):
    """The value of `unread/KEY`: the time of a key that a worker could not make an item for, and why."""

    cron: str | None
    timezone: str | None
    due_s: float
    error: str

    @classmethod
    def of(cls, value: bytes | None, record: Record | None) -> Self | None:
        """Return a report that still applies. That ends when another worker reads the key, or a put mends it."""
        found = decode(value, cls)
        if found is None or record is None:
            return None
        return (
            found if (found.cron, found.timezone, found.due_s) == (record.cron, record.timezone, record.due_s) else None
        )
