"""The age of a node's applied state, which is reported with stale reads."""

from __future__ import annotations

from collections import deque

from paxoskv.node.peers.mesh import Mesh
from paxoskv.node.replication.engine import Engine
from paxoskv.paxos.ballot import NodeId, Slot
from paxoskv.paxos.messages import Heartbeat

_BEATS_KEPT = 64


class Freshness:
    """Determines when the applied state was last known to be complete.

    A follower's state was complete when it received a heartbeat from a leader with a quorum, provided that it has since
    applied the commit slot in that heartbeat. A leader's state was complete when its last round trip with a quorum
    began. Ages use the engine's clock, which also times round trips.
    """

    def __init__(self, engine: Engine, mesh: Mesh) -> None:
        self._engine = engine
        self._clock = engine.clock
        self._beats: deque[tuple[Slot, float]] = deque(maxlen=_BEATS_KEPT)
        self._fresh_s: float | None = None
        self._applied_s = engine.clock()
        mesh.on(Heartbeat, self._on_heartbeat)

    def _on_heartbeat(self, peer: NodeId, beat: Heartbeat) -> None:
        """Record the commit slot of a heartbeat that the core has accepted, if it comes from the current leader."""
        if not beat.connected or beat.ballot.node != peer or beat.ballot != self._engine.ballot:
            return
        if self._beats and self._beats[-1][0] == beat.commit_slot:
            self._beats.pop()
        self._beats.append((beat.commit_slot, self._clock()))

    def on_applied(self) -> None:
        """A slot was applied."""
        self._applied_s = self._clock()

    def update(self) -> None:
        """Update the time of freshness. Call this periodically, because a leader forgets peers that are gone."""
        applied_slot = self._engine.machine.applied_slot
        while self._beats and self._beats[0][0] <= applied_slot:
            self.note(self._beats.popleft()[1])
        reached_s = self._engine.replica.reached_s(applied_slot, self._clock())
        if reached_s is not None:
            self.note(reached_s)

    def age_ms(self) -> int | None:
        """Return how long ago the applied state was last complete, or None if it has not been since the start."""
        self.update()
        return None if self._fresh_s is None else max(0, int((self._clock() - self._fresh_s) * 1000))

    def since_applied_ms(self) -> int:
        """Return how long ago the last slot was applied. Log time has not advanced since."""
        return max(0, int((self._clock() - self._applied_s) * 1000))

    def note(self, fresh_s: float) -> None:
        """The applied state has all writes that were acknowledged before `fresh_s`."""
        self._fresh_s = fresh_s if self._fresh_s is None else max(self._fresh_s, fresh_s)
