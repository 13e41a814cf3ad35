"""A node that is far behind, and the peer whose state it fetches."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from paxoskv.node.peers.messages import CopyProgress, StatePart, StateRequest
from paxoskv.node.state.state_transfer import StateTransfer
from paxoskv.storage.async_files import Folder
from paxoskv.storage.checkpoint_framing import Head
from paxoskv.storage.checkpoints import Checkpoints
from tests.node.lab import FakeMesh, Lab, configured
from tests.node.state.directories import HIGH, state_at
from tests.storage.journals import opened

PART_BYTES = 50


class Peer(FakeMesh):
    """Node 2, and the mesh between: answers what it is asked. spoil: changes the parts that arrive, or adds some."""

    def __init__(self, directory: Path) -> None:
        super().__init__(1, (1, 2))
        self.checkpoints = Checkpoints(Folder(directory))
        self.spoil: Callable[[StatePart], list[StatePart]] = lambda part: [part]
        self.transfer: StateTransfer
        self.asked: list[tuple[int, int]] = []
        self._tasks: list[asyncio.Task[None]] = []

    async def save(self, slot: int) -> None:
        await self.checkpoints.save(Head(slot, HIGH), state_at(slot))

    def send(self, to: int, request: StateRequest) -> None:
        self.asked.append((request.slot, request.offset))
        self._tasks.append(asyncio.ensure_future(self._answer(to, request.slot, request.offset)))

    def broadcast(self, progress: CopyProgress) -> None:
        self.sent.append((0, progress))

    async def _answer(self, peer: int, slot: int, offset: int) -> None:
        for part in self.spoil(StatePart(*await self.checkpoints.part(slot, offset, PART_BYTES))):
            self.receive(peer, part)


class Laggard:
    """Node 1, which knows nothing; its directory and its engine."""

    def __init__(self, directory: Path) -> None:
        self.engine = Lab(3).engine
        self.checkpoints = Checkpoints(Folder(directory))
        self.taken: list[int] = []

    @property
    def slot(self) -> int:
        return self.engine.machine.applied_slot

    def on_taken(self) -> None:
        self.taken.append(self.slot)


@asynccontextmanager
async def transferring(peer: Peer, directory: Path) -> AsyncIterator[Laggard]:
    """A laggard that has been told that node 2 has trimmed what it needs."""
    one = Laggard(directory)
    async with opened(directory) as journal:
        peer.transfer = StateTransfer(configured(), one.engine, peer, journal, one.checkpoints, one.on_taken)
        task = asyncio.ensure_future(peer.transfer.run())
        peer.transfer.on_behind(2)
        try:
            yield one
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
