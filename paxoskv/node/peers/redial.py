"""Detects dead links: connections that stay open although nothing gets through (P21, R22).

A damaged length in a header makes the receiver wait for megabytes that are never sent. A middlebox can drop data that
it has acknowledged. TCP notices neither, but the core sees that no heartbeat is answered.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Protocol

SILENCE_S = 3.0
"""A link is redialled after this time, plus two heartbeat intervals, without an answer to a heartbeat."""

LOOK_S = 0.5


class Links(Protocol):
    """The part of the mesh that this module uses."""

    @property
    def peers(self) -> Collection[int]:
        """All peers that have a link."""

    @property
    def connected(self) -> list[int]:
        """The peers to which frames can be sent now."""

    def redial(self, peer: int, reason: str) -> None:
        """Drop the connection to a peer and make a new one."""


class Redial:
    """Redials a link that is connected but carries nothing.

    hears: whether a peer answers heartbeats. clock: monotonic seconds. heartbeat_s: the heartbeat interval.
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
        """Redial the links that have been connected and silent for too long. To be called every LOOK_S."""
        now, connected = self._clock(), self._links.connected
        self._fine_s = {peer: self._fine_s.get(peer, now) for peer in self._links.peers}
        for peer, fine_s in self._fine_s.items():
            if peer not in connected or self._hears(peer, now):
                self._fine_s[peer] = now
            elif now - fine_s > self._silence_s:
                self._fine_s[peer] = now
                self._links.redial(peer, f"no heartbeat has come back for {self._silence_s:g} s")
