"""Tracks the parts of a long transfer that are sent before the peer asks for them.

A peer that catches up, or copies a checkpoint, asks for the next part when it has taken the previous one. One part for
each round trip would leave a long link idle. So the sender continues while the link has nothing else to carry, and
treats each request as an acknowledgement. The peer needs no support for that: it only finds its answer sooner.
"""

from __future__ import annotations

import math
from collections import deque
from typing import NamedTuple

AHEAD_BYTES_MAX = 8 << 20
"""Limits what a peer with a slow disk has to hold in memory. It fills 400 Mbit/s at a round trip of 150 ms."""
REGAINED_SHARE = 1 / 8
"""A lower limit grows by this share of the bytes that the peer takes."""


class Part(NamedTuple):
    """The slots or file offsets from `start` up to, but not including, `end`."""

    start: int
    end: int
    size_bytes: int


class ReadAhead:
    """One transfer to one peer.

    position: where the next part starts. end: where the transfer ends. asked: the position of the latest request.
    limit_bytes: how much may be sent ahead, if the peer cannot take AHEAD_BYTES_MAX.
    """

    def __init__(self, position: int, end: int, limit_bytes: float = math.inf) -> None:
        self.limit_bytes = limit_bytes
        self.position = self.asked = position
        self.end = end
        self._parts: deque[Part] = deque()
        self._ahead_bytes = 0

    def on_request(self, position: int) -> Part | None:
        """Record that the peer has everything before `position`. Return the sent part that answers it, if any."""
        self.asked = position
        while self._parts and self._parts[0].end <= position:
            size_bytes = self._parts.popleft().size_bytes
            self._ahead_bytes -= size_bytes
            self.limit_bytes += REGAINED_SHARE * size_bytes
        return self._parts[0] if self._parts and self._parts[0].start <= position else None

    def on_sent(self, end: int, size_bytes: int) -> None:
        """Record the part from `position` to `end`."""
        self._parts.append(Part(self.position, end, size_bytes))
        self._ahead_bytes += size_bytes
        self.position = end

    def stop(self) -> None:
        """Send nothing more until the peer asks again."""
        self.end = self.position

    def is_due(self, is_link_free: bool) -> bool:
        """Whether to send the next part. One that the peer waits for is due even if the link is busy."""
        may_go_ahead = is_link_free and self._ahead_bytes < min(self.limit_bytes, AHEAD_BYTES_MAX)
        return self.position < self.end and (self.position == self.asked or may_go_ahead)
