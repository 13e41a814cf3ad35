"""How many bytes of writes a client, or a follower that forwards them, may have open at a node."""

from __future__ import annotations

import math

BYTES_MIN, BYTES_START, BYTES_MAX = 1 << 20, 6 << 20, 64 << 20
"""The range of a `ByteLimit`. By default, a node accepts between 8 and 64 MiB of writes, depending on its memory."""

IDLE_S = 2.0
"""After this long without an open write, what was learned about the cluster is out of date."""

QUEUED_S = 0.5
"""Under overload, this long in queues lowers the limit below BYTES_START, because many senders share the cluster."""

NEAR_S = 0.03
"""BYTES_START keeps a cluster busy that answers this quickly. With longer links or syncs, it grows in proportion."""

_CAUTIOUS_GROWTH = 1 / 32
_SLOWDOWN = 10


class ByteLimit:
    """Decides how many bytes may be open, much as TCP's congestion window does.

    While writes are answered almost as fast as the fastest one, their time is spent on distance and not in queues. The
    limit then doubles in each round trip. A refusal halves it, and makes it grow slowly from then on.

    latest_s: how long the latest write took.
    is_overloaded: a write has timed out, a busy node has refused one, or the sender's queue has kept growing.
    It ends when no write waits for room.
    is_recovering: a write was refused, and there have been open writes ever since.
    """

    def __init__(self) -> None:
        self.open_bytes = 0
        self.is_recovering = False
        self._began_s = self._ended_s = -math.inf  # `_began_s`: when a write was last sent with no other one open.
        self._leader: object = None
        self._distance_s = 0.0
        self.reset()

    def reset(self) -> None:
        """Forget what answers, refusals and timeouts have shown."""
        self.size_bytes = self._start_bytes()
        self.latest_s = 0.0
        self.is_overloaded = False
        self._fastest_s = math.inf
        self._growth = 1.0
        self._is_reduced = False  # No write that was sent since `_reduced_s` has been answered.
        self._reduced_s = -math.inf

    def _start_bytes(self) -> float:
        return min(BYTES_MAX, BYTES_START * max(1.0, self._distance_s / NEAR_S))

    def set_distance(self, distance_s: float) -> None:
        """Note the time that links and syncs cost every write, so that a burst needs no round trips to find it out."""
        self._distance_s = distance_s
        if self._reduced_s == -math.inf:
            self.size_bytes = max(self.size_bytes, self._start_bytes())

    def set_leader(self, leader: object) -> None:
        """Note who has answered. Start afresh with a new leader, whose distance would otherwise look like a queue."""
        if self._leader not in (None, leader):
            self.reset()
        self._leader = leader

    def fits(self, size_bytes: int) -> bool:
        """Whether there is room for a write. A single write always fits."""
        return not self.open_bytes or self.open_bytes + size_bytes <= self.size_bytes

    def on_sent(self, size_bytes: int, now_s: float) -> None:
        """Count a write as open."""
        if not self.open_bytes:
            self._began_s = now_s
            if now_s - self._ended_s > IDLE_S:
                self.reset()
        self.open_bytes += size_bytes

    def on_refused(self, now_s: float) -> None:
        """A node had no room for an open write. Refusals count as one until a later write is answered."""
        self._distance_s = 0.0  # What looked like distance may have been this node's queue.
        if not (self.is_recovering and self._is_reduced):
            self._reduce(min(self.size_bytes, self.open_bytes) / 2, now_s)
        self.is_recovering, self._growth = self.open_bytes > 0, _CAUTIOUS_GROWTH

    def on_timed_out(self, sent_s: float | None, now_s: float) -> None:
        """A write has reached its deadline. If it was sent, it may still take up room in a node."""
        self.is_overloaded = True
        if sent_s is not None and now_s - sent_s > QUEUED_S:
            self._reduce(BYTES_MIN, now_s)
            self._fastest_s = math.inf  # If the cluster has become slower, the limit could otherwise never recover.

    def on_answered(self, size_bytes: int, sent_s: float, now_s: float, is_wanted: bool) -> None:
        """Adapt to the time that a write has taken. is_wanted: other writes are waiting for room."""
        self.latest_s = took_s = now_s - sent_s
        self.is_overloaded &= is_wanted
        if sent_s <= self._began_s and took_s > _SLOWDOWN * self._fastest_s and not self.is_overloaded:
            self._fastest_s = took_s  # It has waited for none of our writes, so the cluster has become slower.
        self._fastest_s = min(self._fastest_s, took_s)
        self._distance_s = min(self._distance_s, took_s)
        queued_s = took_s - 2 * self._fastest_s  # It is normal for a write to wait for one earlier batch.
        start_bytes = self._start_bytes()
        self._is_reduced &= sent_s <= self._reduced_s
        if self.is_overloaded and queued_s > QUEUED_S:
            least_bytes = min(self.size_bytes, start_bytes * BYTES_MIN / BYTES_START)
            self.size_bytes = max(least_bytes, self.size_bytes - 2 * size_bytes)
        elif sent_s <= self._reduced_s:
            return
        elif queued_s > 0 and self.size_bytes >= start_bytes:
            self.size_bytes = max(start_bytes, self.size_bytes - size_bytes / 2)
        elif is_wanted:
            is_risky = queued_s > 0 or (self.is_overloaded and self.size_bytes >= start_bytes)
            growth = _CAUTIOUS_GROWTH if is_risky else self._growth
            self.size_bytes = min(BYTES_MAX, self.size_bytes + size_bytes * growth)

    def _reduce(self, size_bytes: float, now_s: float) -> None:
        self.size_bytes, self._is_reduced, self._reduced_s = max(BYTES_MIN, size_bytes), True, now_s

    def on_ended(self, size_bytes: int, now_s: float) -> None:
        """Stop counting a write, whatever its outcome."""
        self.open_bytes -= size_bytes
        self._ended_s = now_s
        if not self.open_bytes:
            self.is_recovering = False
