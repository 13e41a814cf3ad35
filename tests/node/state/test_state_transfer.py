"""A state that is taken over from a peer, part by part: whole and newer than ours, or not at all (P15, P16, P31)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from paxoskv.kv.commands import encode_batch
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.state.range_queries import Query
from paxoskv.kv.state_machine import Machine
from paxoskv.node.peers.messages import CopyProgress, StatePart
from paxoskv.node.replication.engine import LOADING
from paxoskv.node.request_types import Refusal
from paxoskv.node.state import state_transfer
from paxoskv.node.state.state_transfer import StateTransfer
from paxoskv.storage.async_files import Folder
from paxoskv.storage.checkpoint_framing import Head
from paxoskv.storage.checkpoints import FETCHED, NEWEST, Checkpoints
from paxoskv.storage.errors import JournalFailed
from tests.node.lab import OPEN, FakeMesh, Lab, configured
from tests.node.state.directories import HIGH, directory, state_at
from tests.node.state.transfers import PART_BYTES, Laggard, Peer, transferring
from tests.storage.journals import opened
from tests.support import eventually

pytestmark = pytest.mark.usefixtures("both_formats")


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


async def test_late_parts_of_another_checkpoint_do_not_restart_the_copy(peer: Peer, tmp_path: Path) -> None:
    """A node that followed them would alternate between the two checkpoints for ever."""
    await peer.save(20)
    await peer.save(30)
    peer.spoil = lambda part: [replace(part, slot=20, offset=PART_BYTES), part]
    async with transferring(peer, tmp_path / "laggard") as one:
        await eventually(lambda: one.slot == 30)
        assert {slot for slot, _ in peer.asked} == {0, 30}


async def test_another_state_is_fetched_from_its_start(peer: Peer, tmp_path: Path) -> None:
    """The peer has written a checkpoint meanwhile."""
    await peer.save(30)

    def replaced(part: StatePart) -> list[StatePart]:
        if part.offset == 2 * PART_BYTES:
            peer.checkpoints.heads.clear()
            return [StatePart(40, 0, 1 << 20, b"a piece of the one of slot 40"[:28])]
        return [part]

    peer.spoil = replaced
    async with transferring(peer, tmp_path / "laggard") as one:
        await eventually(lambda: (40, 28) in peer.asked)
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


async def test_a_state_that_would_fill_the_disk_is_refused_by_name_until_there_is_room(peer, tmp_path, monkeypatch):
    """P9: each attempt would otherwise take the journal's last byte."""
    monkeypatch.setattr(state_transfer, "FULL_S", 0)
    await peer.save(30)
    free_bytes = peer.checkpoints.sizes[0]

    async def space(folder):
        return free_bytes, 1 << 20

    monkeypatch.setattr(Folder, "space", space)
    async with transferring(peer, tmp_path / "laggard") as one:
        await eventually(lambda: one.slot or (peer.transfer.problem and peer.transfer._peer is None))
        assert peer.asked == [(0, 0)]
        assert "has no room for the state of a peer: the disk of" in peer.transfer.problem
        free_bytes = 1 << 20
        peer.transfer.on_behind(2)
        await eventually(lambda: one.slot == 30)
        assert peer.transfer.problem is None


async def test_a_lack_of_room_for_a_state_is_no_problem_once_the_node_has_caught_up(peer, tmp_path, monkeypatch):
    await peer.save(30)

    async def space(folder):
        return peer.checkpoints.sizes[0], 1 << 20

    monkeypatch.setattr(Folder, "space", space)
    async with transferring(peer, tmp_path / "laggard") as one:
        await eventually(lambda: peer.transfer.problem)
        one.engine.replica.log.commit_slot = 30  # another peer still had the slots
        assert peer.transfer.problem is None


@pytest.mark.parametrize("obstacle", [None, "has room", "is distrusted", "is no larger"])
async def test_a_full_node_copies_a_state_that_deletes_have_halved(peer, tmp_path, monkeypatch, obstacle):
    """P9: it fetches no slots, so no peer tells it that it is far behind."""
    monkeypatch.setattr(state_transfer, "SHRUNK_S", 0.001)
    await peer.save(30)
    monkeypatch.setattr(Machine, "snapshot_bytes", 2 * peer.checkpoints.sizes[0] - (obstacle == "is no larger"))
    one = Laggard(tmp_path / "laggard")
    monkeypatch.setattr(type(one.engine.replica), "leader", 2)
    one.engine.disk_full = None if obstacle == "has room" else "disk full"
    one.engine.distrust("another founding state" if obstacle == "is distrusted" else None)
    async with opened(tmp_path / "laggard") as journal:
        transfer = StateTransfer(configured(), one.engine, peer, journal, one.checkpoints, one.on_taken)
        waits, get = [], transfer._behind.get
        monkeypatch.setattr(transfer._behind, "get", lambda: waits.append(1) or get())
        running = asyncio.create_task(transfer.run())
        await eventually(lambda: len(waits) > 3)
        running.cancel()
        await asyncio.gather(running, *peer._tasks, return_exceptions=True)
    assert one.slot == (0 if obstacle else 30)


async def test_a_peer_without_a_state_is_given_up(peer: Peer, tmp_path: Path) -> None:
    async with transferring(peer, tmp_path / "laggard") as one:
        await eventually(lambda: peer.transfer._peer is None and bool(peer.asked))
        assert one.slot == 0
        assert peer.asked == [(0, 0)]


# Who is asked


async def test_a_peer_that_is_gone_is_not_waited_for(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """A quorum may need this node, and another peer has the same state."""
    monkeypatch.setattr(state_transfer, "ANSWER_S", 0.01)
    monkeypatch.setattr(state_transfer, "TRIES_MAX", 1_000_000)
    mesh = FakeMesh(1, (1, 3))
    mesh.broadcast = lambda progress: None
    transfer = StateTransfer(configured(), Lab(3).engine, mesh, None, Checkpoints(Folder(tmp_path)), lambda: None)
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


@pytest.mark.parametrize("kept_bytes_max", [0, 1 << 20])
async def test_a_wrong_state_is_replaced_and_the_log_after_the_right_one_applied_again(
    peer: Peer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kept_bytes_max: int
) -> None:
    """P49: the peer's state is older than ours, and so is what is left on the disk; nothing wrong stays there."""
    monkeypatch.setattr(state_transfer, "KEPT_BYTES_MAX", kept_bytes_max)
    path, value = tmp_path / "laggard", encode_batch(0, [OPEN])
    lab, checkpoints, taken = Lab(), Checkpoints(Folder(path)), []
    lab.elect()
    while lab.engine.machine.applied_slot < 40:
        lab.engine.propose(value)
        lab.settle()
        if lab.engine.machine.applied_slot == 30:
            await peer.checkpoints.save(Head(30, HIGH), in_pieces(lab.engine.machine))
    right = lab.engine.machine.digest()
    lab.engine.machine._applied_digest ^= 1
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


# One state in memory at a time


class Returning:
    """Node 3 of a lab has applied 5 slots, and has missed 25. Its transfer pauses before it loads the state."""

    def __init__(self, peer, path, monkeypatch):
        monkeypatch.setattr(state_transfer, "KEPT_BYTES_MAX", 0)
        monkeypatch.setattr(state_transfer, "PROGRESS_S", 0)
        self.lab, self.peer, self.checkpoints = Lab(3), peer, Checkpoints(Folder(path))
        self.seat = self.lab.seats[3]
        self.engine = self.seat.engine
        self.is_waiting, self.may_load = asyncio.Event(), asyncio.Event()
        self.lab.elect()
        self.choose(5)
        self.lab.cut = {3}
        self.choose(25)
        read = state_transfer.read

        async def read_later(*arguments):
            self.is_waiting.set()
            await self.may_load.wait()
            await read(*arguments)

        monkeypatch.setattr(state_transfer, "read", read_later)

    def choose(self, slots):
        for _ in range(slots):
            self.lab.engine.propose(encode_batch(0, [OPEN]))
            self.lab.settle()
        self.lab.engine.announce_commit()
        self.lab.settle()

    @asynccontextmanager
    async def transferring(self, machine=None):
        """Yield the task that copies the state of `machine`, or of the leader."""
        head = Head(self.lab.engine.machine.applied_slot, self.lab.engine.ballot)
        await self.peer.checkpoints.save(head, in_pieces(machine or self.lab.engine.machine))
        async with opened(self.checkpoints.folder.directory) as journal:
            transfer = StateTransfer(configured(), self.engine, self.peer, journal, self.checkpoints, lambda: None)
            task = asyncio.create_task(transfer.run())
            transfer.on_behind(2)
            try:
                yield task
            finally:
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)


@pytest.fixture
def returning(peer, tmp_path, monkeypatch):
    return Returning(peer, tmp_path / "laggard", monkeypatch)


@pytest.mark.parametrize("learns_meanwhile", [False, True])
async def test_a_dropped_state_is_not_served_changed_or_saved_until_the_next_is_loaded(returning, learns_meanwhile):
    """Another peer may still have the log. The slots that it sends then belong to the new state."""
    engine, machine = returning.engine, returning.engine.machine
    before = machine.applied_slot, machine.digest()
    assert machine.sessions
    async with returning.transferring():
        await eventually(returning.is_waiting.is_set)
        assert (machine.sessions, engine.distrusted) == (0, LOADING)
        assert not engine.is_wrong
        everything = Query(b"", b"", limit=10)
        for read in (partial(machine.get, b"k"), partial(machine.query, everything), partial(machine.lease, 1)):
            with pytest.raises(Refusal, match=LOADING):  # a read that passed its checks before the drop
                read()
        assert returning.checkpoints.saving.locked()
        assert engine.replica._election.is_barred
        if learns_meanwhile:
            returning.lab.cut = set()
            returning.choose(3)
            assert engine.replica.log.commit_slot == returning.lab.engine.machine.applied_slot
            engine.read(7)
            returning.lab.settle()
            assert ("reads", [], [7]) in returning.seat.events
        assert (machine.applied_slot, machine.digest()) == before
        returning.may_load.set()
        await eventually(lambda: engine.distrusted is None)
    assert machine.digest() == returning.lab.engine.machine.digest()
    assert machine.sessions == returning.lab.engine.machine.sessions
    assert not engine.replica._election.is_barred


async def test_a_node_that_has_dropped_its_state_needs_its_peer_no_more(returning):
    async with returning.transferring():
        await eventually(returning.is_waiting.is_set)
        assert returning.engine.is_loading
        returning.peer.spoil = lambda part: []
        returning.may_load.set()
        await eventually(lambda: returning.engine.distrusted is None)
    assert returning.engine.machine.digest() == returning.lab.engine.machine.digest()


@pytest.mark.parametrize("flaw", ["damage", "other limits", "other cluster"])
async def test_a_state_is_not_dropped_for_one_that_cannot_be_loaded(returning, caplog, flaw):
    other = Machine(KvLimits(sessions_max=77) if flaw == "other limits" else KvLimits())
    other.cluster = "another" if flaw == "other cluster" else ""
    if flaw == "damage":
        returning.peer.spoil = lambda part: [replace(part, data=bytes(len(part.data))) if part.offset > 99 else part]
    async with returning.transferring(other):
        await eventually(lambda: "could not copy the state" in caplog.text or returning.is_waiting.is_set())
    assert returning.engine.machine.sessions
    assert returning.engine.distrusted is None


async def test_a_node_ends_and_keeps_its_own_checkpoints_if_the_disk_fails_after_the_drop(returning):
    await returning.checkpoints.save(Head(5, HIGH), state_at(5))
    async with returning.transferring() as task:
        await eventually(returning.is_waiting.is_set)
        fetched = returning.checkpoints.folder.directory / FETCHED
        fetched.write_bytes(fetched.read_bytes()[:-1])
        returning.may_load.set()
        await eventually(task.done)
        with pytest.raises(JournalFailed, match="start the node again"):
            await task
    assert returning.checkpoints.heads == [(NEWEST, Head(5, HIGH))]
    assert returning.checkpoints.saving.locked(), "a checkpoint or a backup that has waited would be of no state"


async def test_the_members_are_told_the_progress_of_a_copy_and_its_end(returning):
    returning.may_load.set()
    async with returning.transferring():
        await eventually(lambda: (0, CopyProgress(0, 0, 0)) in returning.peer.sent)
    *reports, _ = [(one.received_bytes, one.read_bytes) for _, one in returning.peer.sent]
    (size,) = returning.checkpoints.sizes
    assert reports == sorted(set(reports))
    assert reports[0] == (PART_BYTES, 0)
    assert reports[-1][0] == size
    assert reports[-1][1] > 0
