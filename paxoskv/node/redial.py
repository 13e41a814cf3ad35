"""Dead links: connections that stand, and on which nothing comes of what is sent (P21, R22).

A damaged length in a header lets the other side wait for megabytes that nobody sends; something between the nodes may
swallow what it has acknowledged. TCP notices none of that. What does is the core: no round trip comes back.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Protocol

SILENCE_S = 3.0
"""So long a link may stand without a round trip of heartbeats, beside the time in which two of them leave."""

LOOK_S = 0.5


class Links(Protocol):
    """The mesh, as far as it matters here."""

    @property
    def peers(self) -> Collection[int]:
        """All to which there are links."""

    @property
    def connected(self) -> list[int]:
        """The peers to which frames leave just now."""

    def redial(self, peer: int, reason: str) -> None:
        """Drop the connection to a peer and make a new one."""


class Redial:
    """Has a link dialled anew that is up and proves useless.

    hears: whether round trips with a peer come back. clock: monotonic seconds. heartbeat_s: between two heartbeats.
    """

    def __init__(
        self, links: Links, hears: Callable[[int, float], bool], clock: Callable[[], float], heartbeat_s: float
    ) -> None:
        self._links = links
        self._hears = hears
        self._clock = clock
        self._silence_s = SILENCE_S + 2 * heartbeat_s
        self._fine_s: dict[int, float] = {}

    def look(self) -> None:
        """Reset what has been up and silent for too long. To be called every LOOK_S."""
        now, connected = self._clock(), self._links.connected
        self._fine_s = {peer: self._fine_s.get(peer, now) for peer in self._links.peers}
        for peer, fine_s in self._fine_s.items():
            if peer not in connected or self._hears(peer, now):
                self._fine_s[peer] = now
            elif now - fine_s > self._silence_s:
                self._fine_s[peer] = now
                self._links.redial(peer, f"no heartbeat has come back for {self._silence_s:g} s")
