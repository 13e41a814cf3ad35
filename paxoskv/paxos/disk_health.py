"""Measures how long this node's disk takes, and detects that it has stopped making progress."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable

from paxoskv.paxos.ballot import Slot
from paxoskv.paxos.effects import SaveVote, Write
from paxoskv.paxos.messages import DiskState

SYNCS_MAX = 8
"""Equal disks may differ by this factor for a moment, because SQLite needs several syncs to empty its log."""

RECENT_S = 60.0
"""A sync from longer ago says nothing about the disk."""


class DiskProgress:
    """Tracks the tickets given to the journal. A node whose oldest ticket does not return makes way (P18).

    is_full: the disk takes promises, but no more votes (P9).
    """

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._last = 0
        self._pending: deque[tuple[int, float, Slot]] = deque()
        self._progress_s = 0.0
        self._took_s = self._took_before_s = 0.0
        self.is_full = False

    @property
    def is_idle(self) -> bool:
        """Whether the disk has room, and no record waits for it."""
        return not self.is_full and not self._pending

    def issue(self, now: float, writes: Iterable[Write] = ()) -> int:
        """Return a new ticket for records handed to the journal now."""
        self._last += 1
        # A stored vote also says up to which slot the log was chosen when it was cast. Keep the highest such slot with
        # the ticket, so that `on_written` can report it when these records are durable.
        commit_slot = 0
        for write in writes:
            if isinstance(write, SaveVote):
                commit_slot = max(commit_slot, write.commit_slot)
        self._pending.append((self._last, now, commit_slot))
        return self._last

    def on_written(self, ticket: int, now: float) -> Slot:
        """All records up to `ticket` are durable. Return the highest commit slot that they record."""
        self._took_before_s, self._took_s = self._took_s, self.waited_s(now)
        self._progress_s = now
        commit_slot = 0
        while self._pending and self._pending[0][0] <= ticket:
            commit_slot = max(commit_slot, self._pending.popleft()[2])
        return commit_slot

    def is_stalled(self, now: float, allowance_s: float = 0.0) -> bool:
        """Whether the disk is full, or records wait and nothing has become durable for the timeout and allowance."""
        return self.is_full or self.waited_s(now) > self._timeout_s + allowance_s

    def state(self, hung_s: float, now: float) -> DiskState:
        """Return what is wrong with the disk. hung_s: how long it has to be slow to count as hung."""
        overdue_s = self.waited_s(now) - self._timeout_s
        return DiskState(self.is_full, overdue_s > 0, overdue_s > hung_s)

    def waited_s(self, now: float) -> float:
        """Return how long records have waited without any becoming durable."""
        return now - max(self._pending[0][1], self._progress_s) if self._pending else 0.0

    def sync_s(self, now: float) -> float:
        """Return how long the next sync may take: as long as the last one, or as the current one has so far."""
        return max(self._took_s, self.waited_s(now))

    def lasting_sync_s(self, now: float) -> float:
        """As `sync_s`, but a past sync counts only if it is recent, and the one before it took as long."""
        is_recent = now - self._progress_s < RECENT_S
        return max(min(self._took_s, self._took_before_s) if is_recent else 0.0, self.waited_s(now))
