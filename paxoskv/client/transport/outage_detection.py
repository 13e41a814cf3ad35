"""Tells a failover, which is worth waiting for, from an outage that has lasted longer."""

from __future__ import annotations

import math

from paxoskv.net import protocol

FAILOVER_S = 3.0
"""A cluster with a majority serves again within this time."""
_RECENT_S = 1.5
"""An older failure says nothing about the present, because an idle client does not notice a recovery."""
_REMEMBERED_S = 60.0
"""A failure continues a lasting outage within this time, so that a rare caller does not wait for a failover again."""

_READS = (protocol.GET, protocol.RANGE, protocol.SYNC)


class Outage:
    """The failures since a majority last served this client. since_s: the loop time of the first, or None."""

    def __init__(self) -> None:
        self.since_s: float | None = None
        self._latest_s = 0.0

    def is_lasting(self, now_s: float) -> bool:
        """Whether requests have failed for longer than a failover takes, and still do."""
        return self.since_s is not None and now_s - self.since_s >= FAILOVER_S and now_s - self._latest_s < _RECENT_S

    def on_failure(self, since_s: float, now_s: float) -> None:
        """Record that a request was not served between these times. After a gap, it begins another outage."""
        gap_s_max = _REMEMBERED_S if self.is_lasting(self._latest_s) else FAILOVER_S
        if self.since_s is None or since_s - self._latest_s > gap_s_max:
            self.since_s = since_s
        self._latest_s = now_s

    def on_lasting(self, now_s: float) -> None:
        """Record that a caller has waited in vain for as long as a failover takes."""
        self.since_s = -math.inf
        self._latest_s = now_s

    def on_served(self, payload: bytes) -> None:
        """End the outage, unless a node can serve this request alone."""
        kind, _, *fields = protocol.decode(payload)
        is_fresh_read = kind in _READS and fields[0] in (protocol.LINEARIZABLE, protocol.LEASE_READ)
        if is_fresh_read or kind in (protocol.WRITE, protocol.FOLLOW_KEYS, protocol.RIVALS):
            self.since_s = None
