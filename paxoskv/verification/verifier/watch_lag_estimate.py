"""Records what the `memory` fault writes, and decides from that whether a watch has fallen behind the history."""

from __future__ import annotations

from paxoskv.verification.testbed.quota_exhaustion import Written

CHECKPOINT_CHANGES, CHECKPOINT_BYTES = 10_000, 8 << 20
CHANGE_BYTES = 110  # the memory of a change, apart from its old value


class WriteVolume:
    """The writes of the fault, each with the revisions among which it took effect."""

    def __init__(self) -> None:
        self.writes: list[tuple[range, Written]] = []
        self.quota_bytes = 0

    def exceeds_history(self, first: int, last: int) -> bool:
        """Return whether these revisions hold more than docs/limits.md promises for a full store or after a restart."""
        writes = [written for among, written in self.writes if among.start <= last and first < among.stop]
        changes = last - first + 1 + sum(one.keys - 1 for one in writes)
        old_bytes, new_bytes = sum(one.old_bytes for one in writes), sum(one.new_bytes for one in writes)
        exceeds_memory = old_bytes + changes * CHANGE_BYTES > self.quota_bytes // 16
        exceeds_checkpoint = changes > CHECKPOINT_CHANGES or old_bytes + new_bytes > CHECKPOINT_BYTES
        return bool(writes) and (exceeds_memory or exceeds_checkpoint)
