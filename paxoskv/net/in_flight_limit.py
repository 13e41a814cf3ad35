"""How many bytes of writes a client, or a follower that forwards them, may have open at a node."""

from __future__ import annotations

import math

BYTES_MIN, BYTES_START, BYTES_MAX = 1 << 20, 6 << 20, 64 << 20
"""The range of a `ByteLimit`. By default, a node accepts between 8 and 64 MiB of writes, depending on its memory."""

IDLE_S = 2.0
"""After this long without an open write, what was learned about the cluster is out of date."""

QUEUED_S = 0.5
"""Under overload, this long in queues lowers the limit below BYTES_START, because many senders share the cluster."""

_CAUTIOUS_GROWTH = 1 / 32
_ANSWER_STEP_S = 0.5


class ByteLimit:
    """Decides how many bytes may be open, much as TCP's congestion window does.

    While writes are answered almost as fast as the fastest one, their time is spent on distance and not in queues. The
    limit then doubles in each round trip. A refusal halves it, and makes it grow slowly from then on.

    answer_s: how long the slower of the recent writes have taken. latest_s: how long the latest one took.
    is_overloaded: a write has timed out or a busy node has refused one, and others have waited for room ever since.
    is_recovering: a write was refused, and there have been open writes ever since.
    """

    def __init__(self) -> None:
        self.open_bytes = 0
        self.is_recovering = False
        self._ended_s = -math.inf
        self._leader: object = None
        self._reset()

    def _reset(self) -> None:
        self.size_bytes: float = BYTES_START
        self.answer_s = self.latest_s = 0.0
        self.is_overloaded = False
        self._fastest_s = math.inf
        self._growth = 1.0
        self._is_reduced = False  # No write that was sent since `_reduced_s` has been answered.
        self._reduced_s = self._sampled_s = -math.inf

    def set_leader(self, leader: object) -> None:
        """Note who has answered. Start afresh with a new leader, whose distance would otherwise look like a queue."""
        if self._leader not in (None, leader):
            self._reset()
        self._leader = leader

    def fits(self, size_bytes: int) -> bool:
        """Whether there is room for a write. A single write always fits."""
        return not self.open_bytes or self.open_bytes + size_bytes <= self.size_bytes

    def on_sent(self, size_bytes: int, now_s: float) -> None:
        """Count a write as open."""
        if not self.open_bytes and now_s - self._ended_s > IDLE_S:
            self._reset()
        self.open_bytes += size_bytes

    def on_refused(self, now_s: float) -> None:
        """A node had no room for an open write. Refusals count as one until a later write is answered."""
        if not (self.is_recovering and self._is_reduced):
            self._reduce(min(self.size_bytes, self.open_bytes) / 2, now_s)
        self.is_recovering, self._growth = self.open_bytes > 0, _CAUTIOUS_GROWTH

    def on_timed_out(self, sent_s: float | None, now_s: float) -> None:
        """A write has reached its deadline. If it was sent, it may still take up room in a node."""
        self.is_overloaded = True
        if sent_s is None:
            return
        self._sample(2 * (now_s - sent_s), sent_s, now_s)
        if now_s - sent_s > QUEUED_S:
            self._reduce(BYTES_MIN, now_s)
            self._fastest_s = math.inf  # If the cluster has become slower, the limit could otherwise never recover.

    def on_answered(self, size_bytes: int, sent_s: float, now_s: float, is_wanted: bool) -> None:
        """Adapt to the time that a write has taken. is_wanted: other writes are waiting for room."""
        self.latest_s = took_s = now_s - sent_s
        self.is_overloaded &= is_wanted
        self._sample(took_s, sent_s, now_s)
        self._fastest_s = min(self._fastest_s, took_s)
        if sent_s <= self._reduced_s:
            return
        self._is_reduced = False
        queued_s = took_s - 2 * self._fastest_s  # It is normal for a write to wait for one earlier batch.
        least_bytes = BYTES_MIN if self.is_overloaded and queued_s > QUEUED_S else BYTES_START
        if queued_s > 0 and self.size_bytes >= least_bytes:
            self.size_bytes = max(least_bytes, self.size_bytes - size_bytes / 2)
        elif is_wanted:
            growth = _CAUTIOUS_GROWTH if queued_s > 0 else self._growth
            self.size_bytes = min(BYTES_MAX, self.size_bytes + size_bytes * growth)

    def _reduce(self, size_bytes: float, now_s: float) -> None:
        self.size_bytes, self._is_reduced, self._reduced_s = max(BYTES_MIN, size_bytes), True, now_s

    def _sample(self, took_s: float, sent_s: float, now_s: float) -> None:
        """Update `answer_s` once in a round trip, and by a bounded step, so that a single outage changes little."""
        if sent_s >= self._sampled_s:
            self.answer_s = min(max(took_s, 0.9 * self.answer_s), max(2 * self.answer_s, _ANSWER_STEP_S))
            self._sampled_s = now_s

    def on_ended(self, size_bytes: int, now_s: float) -> None:
        """Stop counting a write, whatever its outcome."""
        self.open_bytes -= size_bytes
        self._ended_s = now_s
        if not self.open_bytes:
            self.is_recovering = False
