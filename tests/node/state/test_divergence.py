"""What a node does whose state is not that of the majority, and what nobody does without one (P49)."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from types import SimpleNamespace

import pytest

from paxoskv.internal.time_budget import LoopScheduler
from paxoskv.kv.commands import encode_batch
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.state.initial_state import Founding
from paxoskv.net import protocol
from paxoskv.net.peers.handshake import Refused
from paxoskv.node.peers.founding_state_check import FoundingMembers
from paxoskv.node.peers.messages import StateDigests, StatePart, StateRequest
from paxoskv.node.state import divergence as module
from paxoskv.node.state.checkpointer import Checkpointer
from paxoskv.node.state.divergence import DISPUTE_S, Divergence
from paxoskv.paxos.ballot import Ballot
from paxoskv.paxos.messages import Accept, PreVoteReply
from paxoskv.storage.async_files import Folder
from paxoskv.storage.checkpoints import NEWEST, WRONG, Checkpoints
from paxoskv.storage.data_directory import check_quarantine
from paxoskv.storage.errors import JournalCorrupt
from tests.node.lab import OPEN, Answers, FakeMesh, Lab, configured, do, serve
from tests.storage.journals import opened
from tests.support import eventually

SLOTS = 5


class DivergenceHarness:
    """Node 1 of a lab, which leads; the others are played: `asked` has those whose state is fetched."""

    def __init__(self, directory, journal, count=3):
        self.lab = Lab(count)
        self.lab.elect()
        for _ in range(SLOTS):
            self.lab.engine.propose(encode_batch(0, [OPEN]))
            self.lab.settle()
        self.engine = self.lab.engine
        self.asked, self.sent_away = [], []
        self.checkpoints = Checkpoints(Folder(directory))
        self.mesh = mesh = FakeMesh(1, self.lab.seats)
        self.founders = mesh.handshake.founders = FoundingMembers(
            configured(), self.engine.machine, mesh.handshake.roster
        )
        clock, config = self.lab.clock, configured(scrub_s=0)
        scheduler = LoopScheduler(asyncio.get_running_loop(), clock)
        self.checkpointer = Checkpointer(config, self.engine, mesh, journal, self.checkpoints, scheduler)
        self.digests = self.checkpointer.digests
        transfer = SimpleNamespace(on_behind=lambda peer, needed_slot: self.asked.append(peer))
        self.divergence = Divergence(self.engine, mesh, self.checkpointer, transfer, clock, self.sent_away.append)

    def hear(self, **digests):
        """node2="a", ...: what a node says of the present slot; "" for what we would say."""
        machine = self.engine.machine
        for name, digest in digests.items():
            marks = ((machine.applied_slot, digest or machine.digest()),)
            self.mesh.receive(int(name.removeprefix("node")), StateDigests(marks, 0))

    def answers(self):
        """What two reads and a watch are told."""
        sink, service = Answers(), serve(self.lab, KvLimits(), lambda *_: False)
        do(service.requests.parse((protocol.GET, 1, protocol.STALE, b"k"), sink))
        do(service.requests.parse((protocol.WATCH, 2, b"", b"", 0, 0), sink))
        service.reads.read(protocol.STALE, 0, lambda waiter: sink.answer(waiter.number, protocol.OK), sink.waiter(3))
        return sink.statuses


@pytest.fixture
async def harness(tmp_path, monkeypatch, request):
    """Compares all the time."""
    monkeypatch.setattr(module, "COMPARE_S", 0.001)
    async with opened(tmp_path) as journal:
        one = DivergenceHarness(tmp_path, journal, getattr(request, "param", 3))
        running = asyncio.create_task(one.divergence.run())
        yield one
        running.cancel()
        with suppress(asyncio.CancelledError):
            await running


async def test_a_diverged_node_stops_serving_and_leading_and_requests_a_state(harness, tmp_path):
    assert set(harness.answers().values()) == {protocol.OK}
    wrong_slot = harness.engine.machine.applied_slot
    harness.hear(node2="x" * 16, node3="x" * 16)
    await eventually(lambda: set(harness.asked) == {2, 3})
    assert not harness.engine.leads
    assert set(harness.answers().values()) == {protocol.UNAVAILABLE}
    assert "differs from that of nodes 2, 3 at slot" in harness.divergence.error()
    assert harness.sent_away == [harness.divergence.error()], "who was told of it goes"
    assert harness.mesh.sent[-1] == (0, StateDigests((), wrong_slot)), "it asks for a state from after the difference"
    assert (tmp_path / WRONG).read_text() == harness.divergence.error()
    for _ in range(300):
        harness.lab.now_s += 0.01
        harness.engine.on_timer()
        harness.lab.deliver()
        assert harness.engine.replica._election.attempt == 0, "it asks nobody for consent"
    assert harness.engine.replica.why_not_leading(harness.lab.now_s) == "its state is not that of the majority"
    harness.lab.elect(2)
    assert harness.engine.replica.promised.node == 2, "it votes as ever"


async def test_a_late_grant_does_not_make_a_diverged_node_a_candidate(harness):
    """It had asked for it before it knew."""
    harness.engine.step_down()
    harness.lab.cut = {2, 3}
    election = harness.engine.replica._election
    for _ in range(200):
        harness.lab.now_s += 0.01
        harness.engine.on_timer()
        if election.attempt:
            break
    election.attempt = election.attempt or 7
    harness.engine.distrust("wrong")
    harness.engine.on_message(2, PreVoteReply(election.attempt))
    assert harness.engine.replica.role.value == "follower"


async def test_a_node_with_a_minority_founding_state_serves_nothing_and_copies_no_state(harness, tmp_path):
    """P50: its state may be the only copy of a backup; a person decides."""
    for peer in (2, 3):
        with pytest.raises(Refused):
            harness.founders.check(peer, Founding(9, "that of 2 and 3", True))
    await eventually(lambda: harness.engine.distrusted is not None)
    assert not harness.engine.leads
    assert set(harness.answers().values()) == {protocol.UNAVAILABLE}
    assert harness.divergence.error() == harness.founders.error() == harness.sent_away[0]
    assert not harness.asked
    assert not (tmp_path / WRONG).exists()
    harness.founders.check(2, harness.engine.machine.founding)  # the others were founded anew
    await eventually(lambda: harness.engine.distrusted is None)
    assert set(harness.answers().values()) == {protocol.OK}


async def test_a_node_with_a_conflicting_log_serves_nothing_and_copies_no_state(harness, tmp_path):
    """P51: its directory may hold the only copy of some writes. So the node does not start from it again either."""
    replica = harness.engine.replica
    harness.engine.on_message(2, Accept(Ballot(replica.ballot.round + 1, 2), 2, b"other", 1))
    await eventually(lambda: harness.engine.distrusted is not None)
    assert set(harness.answers().values()) == {protocol.UNAVAILABLE}
    assert harness.divergence.error() == replica.log_conflict == harness.sent_away[0]
    assert not harness.asked
    assert not (tmp_path / WRONG).exists()
    with pytest.raises(JournalCorrupt, match="proposes another value in slot 2"):
        check_quarantine(tmp_path)


async def test_a_node_learns_from_its_peers_what_an_old_cluster_began_with(harness):
    """P50: an earlier version did not keep it in its checkpoints."""
    machine = harness.engine.machine
    first, machine.founding = machine.founding, Founding(3, "an old log", is_first=False)
    harness.founders.check(2, first)
    await asyncio.sleep(0.01)
    assert machine.founding.slot == 3
    harness.hear(node2="")
    await eventually(lambda: machine.founding == first)


async def test_a_majority_goes_on_and_names_the_others(harness, caplog):
    harness.hear(node2="", node3="x" * 16)
    await eventually(lambda: "the state of other members is wrong" in caplog.text)
    assert harness.divergence.error() is None
    assert harness.engine.leads
    assert not harness.digests.is_suspect
    assert harness.digests.confirmed_slot == harness.engine.machine.applied_slot


async def test_the_status_shows_the_slot_that_a_peer_has_confirmed_before_any_checkpoint(harness):
    gauges = harness.checkpointer.gauges()
    assert gauges["confirmed_slot"]() == 0
    harness.hear(node2="")
    await eventually(lambda: harness.digests.confirmed_slot)
    assert (gauges["confirmed_slot"](), gauges["checkpoint_slot"]()) == (harness.engine.machine.applied_slot, 0)


@pytest.mark.parametrize(("harness", "told"), [(2, ["x"]), (3, ["x", "y"]), (4, ["", "x", "x"])], indirect=["harness"])
async def test_without_a_majority_nothing_is_destroyed_and_a_person_is_told(harness, told):
    assert await harness.checkpointer.save()
    harness.hear(**{f"node{node}": digest * 16 for node, digest in enumerate(told, 2)})
    await eventually(lambda: harness.digests.is_suspect)
    assert harness.divergence.error() is None, "somebody may still have to speak"
    harness.lab.now_s += DISPUTE_S
    assert "there is no majority" in harness.divergence.error()
    assert not await harness.checkpointer.save()
    assert (harness.asked, harness.sent_away, harness.checkpoints.wrong) == ([], [], "")
    assert set(harness.answers().values()) == {protocol.OK}
    harness.hear(**{f"node{node}": "" for node in harness.mesh.connected})
    await eventually(lambda: harness.divergence.error() is None)


async def test_a_wrong_state_is_wrong_after_a_restart_too(tmp_path):
    async with opened(tmp_path) as journal:
        first = DivergenceHarness(tmp_path, journal)
        await first.checkpointer.save()
        await first.checkpoints.condemn("it is wrong")
        second = DivergenceHarness(tmp_path, journal)
        await second.checkpoints.look()
        assert [name for name, _ in second.checkpoints.heads] == [NEWEST]
        second.divergence.begin()
        assert second.divergence.error() == "it is wrong"
        assert set(second.answers().values()) == {protocol.UNAVAILABLE}


async def test_a_state_that_may_be_wrong_is_given_to_nobody(harness):
    """A majority could soon have it. One that others will confirm in a moment has to wait for them."""
    sent = []
    harness.mesh.send = lambda peer, part: type(part) is StatePart and sent.append((peer, part.size > 0))
    await harness.checkpointer.save()
    serving = asyncio.create_task(harness.checkpointer.sender.serve())
    harness.hear(node3="x" * 16)
    await eventually(lambda: harness.digests.is_suspect)
    harness.mesh.receive(2, StateRequest(0, 0))
    await eventually(lambda: sent == [(2, False)])
    harness.digests._received.clear()
    await eventually(lambda: not harness.digests.is_suspect)
    harness.mesh.receive(2, StateRequest(0, 0))
    await eventually(lambda: not harness.checkpointer.sender._is_due(2))
    await asyncio.sleep(0)
    assert len(sent) == 1, "node 3 has not confirmed it"
    harness.hear(node3="")
    await eventually(lambda: harness.digests.confirmed_slot)
    harness.mesh.receive(2, StateRequest(0, 0))
    await eventually(lambda: sent == [(2, False), (2, True)])
    serving.cancel()


@pytest.mark.parametrize("knows_of_it", [True, False])
async def test_a_checkpoint_from_before_a_dispute_is_sent_also_after_a_restart(tmp_path, knows_of_it):
    """The newest checkpoint holds the disputed state. The member that could break the tie gets the one before."""
    async with opened(tmp_path) as journal:
        first = DivergenceHarness(tmp_path, journal)
        await first.checkpointer.save()
        right_slot = first.checkpoints.slot
        first.hear(node2="")
        first.engine.propose(encode_batch(0, [OPEN]))
        first.lab.settle()
        await first.checkpointer.save()
        first.hear(node2="x" * 16)
        await first.checkpointer._confirm()
    async with opened(tmp_path) as journal:
        second, sent = DivergenceHarness(tmp_path, journal), []
        await second.checkpoints.look()
        second.digests.is_suspect = knows_of_it
        second.mesh.send = lambda peer, part: type(part) is StatePart and sent.append((part.slot, part.offset))
        serving = asyncio.create_task(second.checkpointer.sender.serve())
        for count, (slot, offset) in enumerate([(0, 0), (right_slot, 10), (right_slot + 1, 10)], 1):
            second.mesh.receive(3, StateRequest(slot, offset))
            await eventually(lambda count=count: len(sent) == count)
        serving.cancel()
    assert sent == [(right_slot, 0), (right_slot, 10), (right_slot, 0)]


async def test_a_checkpoint_that_is_known_to_be_right_stays_until_the_next_one_is(harness, monkeypatch):
    monkeypatch.setattr("paxoskv.node.state.checkpointer.CHECK_S", 0)
    monkeypatch.setattr("paxoskv.node.state.checkpoint_schedule.GROWTH_BYTES_MIN", 1)
    for _ in range(2):
        harness.engine.propose(encode_batch(0, [OPEN]))
        harness.lab.settle()
        await harness.checkpointer.save()
    harness.checkpointer._journal.value_bytes += 1 << 20
    running = asyncio.create_task(harness.checkpointer.run())
    for _ in range(10):
        await asyncio.sleep(0)
        assert not harness.checkpoints.saving.locked()
    harness.hear(node2="")
    await eventually(lambda: not harness.checkpointer.written_bytes)
    running.cancel()
    with suppress(asyncio.CancelledError):
        await running


async def test_a_peer_in_need_gets_a_checkpoint_written(harness, monkeypatch):
    """Also in a young cluster, whose journals still have everything."""
    monkeypatch.setattr("paxoskv.node.state.checkpointer.CHECK_S", 0.001)
    running = asyncio.create_task(harness.checkpointer.run())
    harness.mesh.receive(2, StateDigests((), 1_000))
    await asyncio.sleep(0.02)
    assert not harness.checkpoints.heads, "that slot is not there yet"
    harness.mesh.receive(2, StateDigests((), 1))
    await eventually(lambda: harness.checkpoints.heads)
    running.cancel()


async def test_heavy_writes_to_a_large_state_shorten_the_pauses_for_a_while(tmp_path, monkeypatch):
    """The journal keeps what is written during a pause, and its file never shrinks under writes."""
    pauses_s = []

    async def sleep(seconds):
        pauses_s.append(seconds)
        raise TimeoutError

    async def first_pauses():
        pauses_s.clear()
        for part in (one.checkpointer, one.divergence):
            with monkeypatch.context() as patch, suppress(TimeoutError):
                patch.setattr(f"{part.__module__}.asyncio.sleep", sleep)
                await part.run()
        return pauses_s

    journal = SimpleNamespace(value_bytes=0)
    one = DivergenceHarness(tmp_path, journal)
    monkeypatch.setattr(Checkpoints, "is_large", True)
    assert await first_pauses() == [0.5, 1.0]
    journal.value_bytes += 4 << 20
    assert await first_pauses() == [0.05, 0.25]
    monkeypatch.setattr(one.checkpointer, "_clock", lambda: one.lab.clock() + 2)
    assert await first_pauses() == [0.5, 1.0]


async def test_the_journal_is_trimmed_to_the_confirmed_slot_or_fully_after_a_long_silence():
    trimmed = []

    async def save(head, pieces, check, kind):
        return 1

    async def trim(slot):
        trimmed.append(slot)

    async def check_room(size_bytes):
        pass

    async def make_room():
        return False

    snapshot = SimpleNamespace(close=lambda: None)
    machine = SimpleNamespace(
        applied_slot=50,
        marks={20: "a"},
        milestones={},
        snapshot=lambda form: snapshot,
        snapshot_bytes=1,
        reply_bytes=0,
        unsaved_operations=0,
        mark=lambda: None,
    )
    engine = SimpleNamespace(
        machine=machine,
        replica=SimpleNamespace(node=1, members=[1, 2, 3], promised=1, log=SimpleNamespace(chosen_ballot=1)),
        on_trim=lambda slot: None,
    )
    checkpoints = SimpleNamespace(save=save, slot=0, safe_slot=40, heads=[], sizes=[], saving=asyncio.Lock())
    checkpoints.check_room, checkpoints.removable_bytes = check_room, 0
    checkpoints.is_large, checkpoints.make_room, checkpoints.moved_bytes = False, make_room, 0
    journal = SimpleNamespace(trim=trim, compacted_slot=0, value_bytes=0, notes={}, uses_xxh64=False)
    scheduler = LoopScheduler(asyncio.get_running_loop(), lambda: 0.0)
    checkpointer = Checkpointer(configured(scrub_s=0), engine, FakeMesh(), journal, checkpoints, scheduler)
    checkpointer.digests.hear(2, {20: "a"})
    checkpointer.digests.judge()
    for _ in range(4):
        await checkpointer.save()
    assert trimmed == [20, 20, 40, 40]
