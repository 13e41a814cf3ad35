"""Detects dead links: connections that stay open although nothing gets through (P21, R22).

A damaged length in a header makes the receiver wait for megabytes that are never sent. A middlebox can drop data that
it has acknowledged. TCP notices neither, but the core sees that no heartbeat is answered.
"""

from __future__ import annotations

from paxoskv.node.config import NodeConfig
from paxoskv.node.peers.mesh import Mesh
from paxoskv.node.replication.engine import Engine

SILENCE_S = 3.0
"""A link is redialled after this time, plus two heartbeat intervals, without an answer to a heartbeat."""

CHECK_S = 0.5


class DeadLinkDetector:
    """Redials a link that is connected but carries nothing."""

    def __init__(self, config: NodeConfig, engine: Engine, mesh: Mesh) -> None:
        self._engine = engine
        self._mesh = mesh
        self._silence_s = SILENCE_S + 2 * config.heartbeat_s
        self._fine_s: dict[int, float] = {}
        self._checked_s = engine.clock()

    def check(self) -> None:
        """Redial the links that have been connected and silent for too long. To be called every CHECK_S."""
        now, connected = self._engine.clock(), self._mesh.connected
        self._fine_s = {peer: self._fine_s.get(peer, now) for peer in self._mesh.links}
        has_stalled, self._checked_s = now - self._checked_s > self._silence_s / 2, now  # it could hear nothing (P57)
        for peer, fine_s in self._fine_s.items():
            if has_stalled or peer not in connected or self._engine.replica.hears(peer, now):
                self._fine_s[peer] = now
            elif now - fine_s > self._silence_s:
                self._fine_s[peer] = now
                self._mesh.redial(peer, f"no heartbeat has come back for {self._silence_s:g} s")
