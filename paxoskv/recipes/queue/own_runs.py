"""Tells a `remove` by the work on a key's item from that of anybody else. Only the work's own call spares its run."""

from contextvars import ContextVar

from paxoskv.client.store import Store
from paxoskv.kv.recipe_keys.queue_keys import QueueLayout
from paxoskv.recipes.queue.items import Taken

_OWN: ContextVar[tuple[OwnRun, ...]] = ContextVar("paxoskv_own_runs", default=())
"""The runs that the caller belongs to. They are several if a `claim` block lies within another run."""


class OwnRun:
    """A run or a `claim` block. record: the whole name of its key's record. claimed: the revision of its claim."""

    record = b""
    claimed = 0
    is_over = False

    def adopt(self) -> None:
        """Let the caller belong to this run, together with the tasks and threads that inherit its context."""
        _OWN.set((*(one for one in _OWN.get() if not one.is_over), self))

    def begin(self, kv: Store, keys: QueueLayout, taken: Taken) -> None:
        """Record the item of the run. One that was requeued no longer belongs to its key."""
        if taken.origin is not None and not taken.origin.has_left:
            self.record, self.claimed = kv.whole_key(keys.record(taken.origin.key.encode())), taken.claimed


def own_claim(record: bytes) -> int:
    """Return the revision of the claim with which the caller works on the key with this record, or 0."""
    return max((one.claimed for one in _OWN.get() if one.record == record), default=0)
