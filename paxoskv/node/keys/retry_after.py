"""Tells the senders of refused commands when to come back. Each attempt costs the node the whole value again."""

from __future__ import annotations

from paxoskv.kv.limits import LARGE_BYTES
from paxoskv.node.request_types import RETRY_AFTER_MS

RETRY_S_MAX = 2.0
"""A client with the default timeout can still make two more attempts."""


class RetryTimes:
    """Spaces the retries of large commands, so that they arrive no faster than the node finishes such commands."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._latest_s = 0.0

    def take_ms(self, size_bytes: int, now_s: float, oldest_s: float) -> int:
        """Return the pause for a command that has found all `bytes_max` in use.

        oldest_s: when the oldest unanswered command arrived. Its age is about what the node needs for all those bytes.
        """
        if size_bytes < LARGE_BYTES:
            return RETRY_AFTER_MS
        needed_s = (now_s - oldest_s) * size_bytes / self._bytes_max
        self._latest_s = min(max(self._latest_s, now_s) + needed_s, now_s + RETRY_S_MAX)
        return max(RETRY_AFTER_MS, round(1000 * (self._latest_s - now_s)))
