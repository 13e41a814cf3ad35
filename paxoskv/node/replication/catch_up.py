"""Reads chosen slots from the journal, for peers that are far behind and for this node after damage (P5)."""

from __future__ import annotations

import logging

from paxoskv.node.peers.mesh import Mesh
from paxoskv.node.replication.engine import Engine
from paxoskv.node.runtime.supervisor import Supervisor
from paxoskv.paxos.acceptor import PART_BYTES_MAX
from paxoskv.paxos.effects import Load
from paxoskv.paxos.messages import Learn
from paxoskv.storage.errors import VoteDamaged
from paxoskv.storage.journal import Journal

log = logging.getLogger(__name__)


class CatchUp:
    """Serves one load per node at a time, so that catching up cannot starve current votes (P22)."""

    def __init__(self, engine: Engine, mesh: Mesh, journal: Journal, supervisor: Supervisor) -> None:
        self._engine = engine
        self._mesh = mesh
        self._journal = journal
        self._supervisor = supervisor
        self._busy: set[int] = set()

    def load(self, load: Load) -> None:
        """Send the slots to the peer. A request during another load is dropped, and the peer repeats it."""
        if load.to not in self._busy:
            self._busy.add(load.to)
            self._supervisor.spawn(self._serve(load), f"catch-up of node {load.to}")

    async def _serve(self, load: Load) -> None:
        try:
            votes = await self._journal.load(load.from_slot, load.to_slot, PART_BYTES_MAX)
        except VoteDamaged as damage:
            log.error("a chosen record is damaged and must be rewritten", extra={"reason": str(damage)})
            self._engine.on_damaged([damage.slot])
            return
        finally:
            self._busy.discard(load.to)
        slots = self._engine.replica.log
        learn = Learn(slots.commit_slot, slots.compacted_slot, tuple(votes))
        if load.to == self._engine.replica.node:
            self._engine.on_message(load.to, learn)
        else:
            self._mesh.send(load.to, learn)
