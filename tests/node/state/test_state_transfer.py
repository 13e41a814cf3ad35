"""A state that is taken over from a peer, part by part: whole and newer than ours, or not at all (P15, P16, P31)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
from msgspec.structs import replace

from paxoskv.kv.commands import encode_batch
from paxoskv.kv.machine import Machine
from paxoskv.node.peers.messages import StatePart, StateRequest
from paxoskv.node.state import state_transfer
from paxoskv.node.state.state_transfer import StateTransfer
from paxoskv.storage.checkpoints import FETCHED, NEWEST, Checkpoints
from paxoskv.storage.folder import Folder
from paxoskv.storage.pieces import Head
from tests.node.lab import OPEN, FakeMesh, Lab, configured
from tests.node.state.test_checkpointer import HIGH, directory, state_at
from tests.storage.journals import opened
from tests.support import eventually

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


@pytest.fixture
def peer(tmp_path: Path) -> Peer:
    (tmp_path / "peer").mkdir()
    (tmp_path / "laggard").mkdir()
    return Peer(tmp_path / "peer")


async def test_a_state_arrives_in_parts_and_is_durable_before_anybody_goes_on_from_it(
    peer: Peer, tmp_path: Path
) -> None:
    await peer.save(30)
    async with transferring(peer, tmp_path / "laggard") as one:
        await eventually(lambda: one.slot == 30)
        assert len(peer.asked) > 3
        assert one.taken == [30], "the rights in the state of the peer decide who is told of it"
        assert one.engine.replica.promised == HIGH, "P1a: the ballots it was chosen under"
        assert one.checkpoints.heads == [(NEWEST, Head(30, HIGH))]


async def test_repeated_parts_and_those_of_others_change_nothing(peer: Peer, tmp_path: Path) -> None:
    """P31."""
    await peer.save(30)

    def noisy(part: StatePart) -> list[StatePart]:
        peer.receive(3, replace(part, data=b"of node 3, which was not asked"))
        first = replace(part, offset=0, data=b"x" * PART_BYTES)
        return [first, part, part] if part.offset else [part, part]

    peer.spoil = noisy
    async with transferring(peer, tmp_path / "laggard") as one:
        await eventually(lambda: one.slot == 30)


@pytest.mark.parametrize(("offset", "next_offset"), [(0, 28), (50, 0)])
async def test_another_state_is_fetched_from_its_start(
    peer: Peer, tmp_path: Path, offset: int, next_offset: int
) -> None:
    """The peer has written a checkpoint meanwhile; perhaps not its first part is the first that comes."""
    await peer.save(30)

    def replaced(part: StatePart) -> list[StatePart]:
        if part.offset == 2 * PART_BYTES:
            peer.checkpoints.heads.clear()
            return [StatePart(40, offset, 1 << 20, b"a piece of the one of slot 40"[:28])]
        return [part]

    peer.spoil = replaced
    async with transferring(peer, tmp_path / "laggard") as one:
        await eventually(lambda: (40, next_offset) in peer.asked)
        assert one.slot == 0


async def test_a_state_that_was_damaged_on_its_way_is_not_taken_over(peer: Peer, tmp_path: Path) -> None:
    """P5: nothing of it stays, and the next one is."""
    await peer.save(30)
    peer.spoil = lambda part: [replace(part, data=part.data[:-1] + bytes([part.data[-1] ^ 1]))]
    async with transferring(peer, tmp_path / "laggard") as one:
        await eventually(lambda: peer.transfer._peer is None and bool(peer.asked))
        assert (one.slot, one.taken, one.checkpoints.heads) == (0, [], [])
        await eventually(lambda: not (tmp_path / "laggard" / FETCHED).exists())
        peer.spoil = lambda part: [part]
        peer.transfer.on_behind(2)
        await eventually(lambda: one.slot == 30)


async def test_a_peer_without_a_state_is_given_up(peer: Peer, tmp_path: Path) -> None:
    async with transferring(peer, tmp_path / "laggard") as one:
        await eventually(lambda: peer.transfer._peer is None and bool(peer.asked))
        assert one.slot == 0
        assert peer.asked == [(0, 0)]


# Who is asked


async def test_a_peer_that_is_gone_is_not_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    """A quorum may need this node, and another peer has the same state."""
    monkeypatch.setattr(state_transfer, "ANSWER_S", 0.01)
    monkeypatch.setattr(state_transfer, "TRIES_MAX", 1_000_000)

    async def remove(name: str) -> None:
        pass

    mesh, folder = FakeMesh(1, (1, 3)), SimpleNamespace(remove=remove)
    parts = cast(Any, SimpleNamespace(folder=folder, distrusted=None))
    transfer = StateTransfer(configured(), parts, mesh, parts, parts, lambda: None)
    running = asyncio.create_task(transfer.run())

    def asks(peer: int) -> bool:
        transfer.on_behind(peer)  # as every lesson says that cannot be given any more
        return peer in dict(mesh.sent)

    await eventually(lambda: asks(2))
    await eventually(lambda: asks(3))
    running.cancel()
    assert [peer for peer, _ in mesh.sent].count(2) == 2, "a connection may come back within one wait"


async def in_pieces(machine: Machine) -> AsyncIterator[bytes]:
    for piece in machine.snapshot():
        yield piece


async def test_a_wrong_state_is_replaced_and_the_log_after_the_right_one_applied_again(
    peer: Peer, tmp_path: Path
) -> None:
    """P49: the peer's state is older than ours, and so is what is left on the disk; nothing wrong stays there."""
    path, value = tmp_path / "laggard", encode_batch(0, [OPEN])
    lab, checkpoints, taken = Lab(), Checkpoints(Folder(path)), []
    lab.elect()
    while lab.engine.machine.applied_slot < 40:
        lab.engine.propose(value)
        lab.settle()
        if lab.engine.machine.applied_slot == 30:
            await peer.checkpoints.save(Head(30, HIGH), in_pieces(lab.engine.machine))
    right = lab.engine.machine.digest()
    lab.engine.machine._history ^= 1
    for slot in (35, 38):
        await checkpoints.save(Head(slot, HIGH), state_at(slot))
    await checkpoints.condemn("wrong")
    lab.engine.distrust("wrong")
    async with opened(path) as journal:
        peer.transfer = StateTransfer(configured(), lab.engine, peer, journal, checkpoints, lambda: taken.append(1))
        running = asyncio.create_task(peer.transfer.run())
        peer.transfer.on_behind(2)
        await eventually(lambda: lab.engine.distrusted is None)
        running.cancel()
    assert (lab.engine.machine.applied_slot, lab.engine.machine.digest()) == (40, right)
    assert taken, "whoever watches was told of another history"
    again = Checkpoints(Folder(path))
    await again.look()
    assert (again.heads, again.wrong) == ([(NEWEST, Head(30, HIGH))], "")
    lab.elect()


@pytest.mark.parametrize(("slot", "needed_slot"), [(3, 0), (5, 6)])
async def test_a_state_from_before_the_journal_or_the_difference_cannot_replace_a_wrong_one(
    peer: Peer, tmp_path: Path, caplog: pytest.LogCaptureFixture, slot: int, needed_slot: int
) -> None:
    await peer.save(slot)
    checkpoints = await directory(tmp_path / "laggard", states=(4, 7), trimmed=4)
    await checkpoints.condemn("wrong")
    engine = Lab(3).engine
    engine.distrust("wrong")
    async with opened(tmp_path / "laggard") as journal:
        peer.transfer = StateTransfer(configured(), engine, peer, journal, checkpoints, lambda: None)
        running = asyncio.create_task(peer.transfer.run())
        peer.transfer.on_behind(2, needed_slot)
        await eventually(lambda: "could not copy the state" in caplog.text)
        running.cancel()
    assert engine.distrusted == checkpoints.wrong == "wrong"
    assert len(checkpoints.heads) == 2
