"""Sends checkpoints to peers that are too far behind to catch up from the journal (P15, P49)."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from typing import Protocol

from paxoskv.node.peers.mesh import Mesh
from paxoskv.node.peers.messages import StatePart, StateRequest
from paxoskv.node.state.digests import HEARD_S, Digests
from paxoskv.node.state.receivers import Receivers
from paxoskv.paxos.ballot import NodeId, Slot
from paxoskv.storage.checkpoints import CheckpointDamaged, Checkpoints
from paxoskv.storage.errors import Shortage
from paxoskv.storage.journal import Journal

PUT_OFF_MAX = 2
"""How often a peer has to repeat its request for a checkpoint that no other member has confirmed."""

PART_BYTES_MAX = 256 << 10
"""The bytes of a checkpoint that are sent to a peer at once. `Receivers` raises this on quick links and under load."""
ASKED_MAX = 16

SERVED_S = 10.0
"""A peer counts as copying a checkpoint for this long after its last request."""


class Source(Protocol):
    """The part of `Checkpointer` that a sender uses."""

    checkpoints: Checkpoints
    digests: Digests

    @property
    def confirmed_slot(self) -> Slot: ...
    def verify_soon(self) -> None: ...
    async def verify(self) -> None: ...


class StateSender:
    """Answers the requests of peers for parts of a checkpoint.

    needed_slot: a peer has reported that it needs a checkpoint of this slot or a later one.
    """

    def __init__(self, source: Source, mesh: Mesh, journal: Journal, clock: Callable[[], float]) -> None:
        self.needed_slot = 0
        self.receivers = Receivers(journal, clock)
        self._source = source
        self._checkpoints = source.checkpoints
        self._digests = source.digests
        self._mesh = mesh
        self._journal = journal
        self._clock = clock
        self._started_s = clock()
        self._served_s = float("-inf")
        self._deferrals: Counter[NodeId] = Counter()
        self._asked: asyncio.Queue[tuple[NodeId, StateRequest]] = asyncio.Queue(ASKED_MAX)
        mesh.on(StateRequest, self._on_request)

    @property
    def is_sending(self) -> bool:
        """Whether a peer is copying a checkpoint. The next checkpoint then waits, because it would replace a file."""
        return self._clock() - self._served_s < SERVED_S

    def _on_request(self, peer: NodeId, request: StateRequest) -> None:
        """Queue a peer's request for a part of a checkpoint. On a full queue it is dropped, and repeated (P33)."""
        if request.offset:  # a peer without room asks for the first part again and again
            self._served_s = self._clock()
        if not self._asked.full():
            self._asked.put_nowait((peer, request))

    def _is_deferred(self, peer: NodeId) -> bool:
        """Whether a peer has to wait for another member to confirm the newest checkpoint, if one can do so soon.

        The wait is limited, because that member may need the same checkpoint first.
        """
        may_be_confirmed = self._digests.can_be_confirmed(peer) or self._clock() - self._started_s < HEARD_S
        is_ready = self._digests.is_confirmed(self._checkpoints.slot) or not may_be_confirmed
        self._deferrals[peer] = 0 if is_ready or self._deferrals[peer] == PUT_OFF_MAX else self._deferrals[peer] + 1
        return self._deferrals[peer] > 0

    async def serve(self) -> None:
        """Answer the requests of peers one at a time, until cancelled. Raises: StorageError.

        A wrong state must not spread, or a majority would soon have it. So a peer gets the checkpoint that is
        known to be right, and applies the log from there. In a dispute, its state then breaks the tie. If that
        checkpoint is too old and there is no dispute, the peer gets the newest one, after a wait for its confirmation.
        """
        while True:
            peer, request = await self._asked.get()
            if not request.offset and not self._sends_only_confirmed and self._is_deferred(peer):
                continue
            if not request.offset:
                self._source.verify_soon()  # The peer would not wait for the result, and it verifies what it gets.
            size = self.receivers.part_bytes(peer, request.offset, PART_BYTES_MAX)
            try:
                part = await self._part(request.slot, request.offset, size)
            except CheckpointDamaged:
                await self._source.verify()  # this writes a new one, and the peer asks again
            except Shortage:
                continue  # the peer asks again
            else:
                self.receivers.on_sent(peer, part)
                self._mesh.send(peer, part)

    async def _part(self, slot: Slot, offset: int, size: int) -> StatePart:
        """Return a part of a checkpoint that peers may have, or an empty one. Raises: as `Checkpoints.part`."""
        if not self._sends_only_confirmed:
            return StatePart(*await self._checkpoints.part(slot, offset, size))
        right = self._source.confirmed_slot
        if slot > right or all(head.slot != slot for _, head in self._checkpoints.heads):
            slot, offset = right, 0
        part = StatePart(*await self._checkpoints.part(slot, offset, size))
        return part if part.slot == slot else StatePart(0, 0, 0, b"")

    @property
    def _sends_only_confirmed(self) -> bool:
        """Whether the state here is in doubt, or the checkpoint that is known to be right is recent enough."""
        needed_slot = max(1, self._journal.compacted_slot, self.needed_slot)
        return self._digests.is_suspect or self._source.confirmed_slot >= needed_slot
