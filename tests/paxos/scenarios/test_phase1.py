"""In phase 1, a new leader finds every value that a former one may have got chosen (P11, P12, P13, P15).

Each new leader proposes a no-op, so the values of a test begin in slot 2. A node's commit slot is the slot up to which
it knows all chosen values.
"""

from __future__ import annotations

import pytest

from paxoskv.paxos import acceptor, log
from paxoskv.paxos.ballot import NOOP
from paxoskv.paxos.messages import Accept, Accepted, CatchUp, Heartbeat, Learn, Prepare, Promise
from paxoskv.paxos.replica import Role
from tests.paxos.world import Cluster

pytestmark = pytest.mark.core


def test_a_stale_promise_elects_nobody() -> None:
    """P11: a Promise counts only for its own ballot, because the acceptor may have voted since."""
    cluster = Cluster(nodes=3)

    # The first campaign of node 3 times out, because the Promise of node 2 is delayed.
    cluster.start_phase1(3)
    cluster.deliver(Prepare, to=2)
    late = cluster.intercept(Promise, frm=2)
    cluster.drop(Prepare)
    cluster.isolate(3)
    cluster.run_for(seconds=0.5)

    # That Promise arrives during its second campaign. If it counted, node 3 would have a quorum and lead.
    cluster.heal()
    cluster.start_phase1(3)
    cluster.inject(late)
    cluster.deliver(Promise, to=3)
    assert cluster.replica(3).role is Role.CANDIDATE


def test_duplicate_promises_and_votes_count_once() -> None:
    """P11: a quorum consists of distinct nodes."""
    cluster = Cluster(nodes=5)

    # Phase 1: several copies of the Promise of node 2 do not elect node 1. The other Promises do.
    cluster.start_phase1(1)
    cluster.deliver(Prepare, to=2)
    cluster.duplicate(Promise)
    cluster.duplicate(Promise)
    cluster.deliver(Promise)
    assert cluster.replica(1).role is Role.CANDIDATE
    cluster.deliver_all()
    assert cluster.leaders() == [1]

    # Phase 2: several copies of the vote of node 2 do not choose the value.
    slot = cluster.propose(1, b"x")
    cluster.deliver(Accept, to=2)
    cluster.duplicate(Accepted)
    cluster.duplicate(Accepted)
    cluster.deliver(Accepted)
    assert slot not in cluster.chosen
    assert cluster.commit_slots()[1] < slot


def test_a_promise_in_parts_counts_when_the_last_part_is_there(monkeypatch: pytest.MonkeyPatch) -> None:
    """A large Promise is sent in parts, each with some of the votes. A missing part could hide a chosen value (P12)."""
    monkeypatch.setattr(acceptor, "PART_VOTES_MAX", 1)  # Each part holds one vote.
    cluster = Cluster(nodes=3)
    cluster.elect(1)

    # Leader 1 proposes "a", "b" and "c" in slots 2 to 4. Only node 2 gets them, and node 1 dies.
    for value in (b"a", b"b", b"c"):
        cluster.propose(1, value)
    cluster.deliver(Accept, to=2)
    cluster.drop(Accepted)
    cluster.drop(Accept)
    cluster.crash(1)

    # Node 2 reports its three votes to node 3 in three parts.
    cluster.start_phase1(3)
    cluster.deliver(Prepare, to=2)
    parts = cluster.intercept(Promise, to=3)
    assert len(parts) == 3

    # Two different parts and a duplicate are not enough.
    cluster.inject([parts[2], parts[0], parts[0]])
    cluster.deliver(Promise)
    assert cluster.replica(3).role is Role.CANDIDATE

    # With the last part, node 3 leads and recovers all values.
    cluster.inject([parts[1]])
    cluster.deliver_all()
    assert [cluster.chosen[slot] for slot in (2, 3, 4)] == [b"a", b"b", b"c"]


def test_parts_of_two_answers_do_not_make_one_promise(monkeypatch: pytest.MonkeyPatch) -> None:
    """A large Promise is sent in parts, and two answers to one Prepare may be split at different slots (P12).

    A candidate that mixed their parts would miss the vote in slot 4 here, and replace the chosen "c" with a no-op.
    """
    monkeypatch.setattr(acceptor, "PART_VOTES_MAX", 2)  # Each part holds up to two votes.
    cluster = Cluster(nodes=3)
    cluster.elect(1)

    # Node 2 votes in slots 2 to 5. The leader gets only its vote for slot 2, and alone knows that slot to be chosen.
    for value in (b"a", b"b", b"c", b"d"):
        cluster.propose(1, value)
    cluster.deliver(Accept, to=2)
    cluster.drop(Accept)
    votes = cluster.intercept(Accepted)
    cluster.inject([packet for packet in votes if packet.message.slot == 2])
    cluster.deliver(Accepted)
    assert cluster.commit_slots() == {1: 2, 2: 1, 3: 1}

    # Node 2 answers the Prepare of node 3 in two parts: slots (2, 3) and (4, 5).
    cluster.start_phase1(3)
    prepare = cluster.intercept(Prepare, to=2)
    cluster.inject(prepare)
    cluster.deliver(Prepare, to=2)
    part_with_slots_2_and_3, _ = cluster.intercept(Promise, to=3)

    # A heartbeat of node 1 tells node 2 that slot 2 is chosen, and node 2 fetches the value.
    cluster.cut(1, 3)
    cluster.step_down(1)
    cluster.run_timers()
    cluster.deliver(Heartbeat, frm=1, to=2)
    cluster.deliver(CatchUp, to=1)
    cluster.deliver(Learn, to=2)
    assert cluster.commit_slots()[2] == 2

    # A Promise leaves out chosen slots, so its answer to a duplicate of the Prepare is split into (3, 4) and (5).
    cluster.inject(prepare)
    cluster.deliver(Prepare, to=2)
    _, part_with_slot_5 = cluster.intercept(Promise, to=3)

    # A first and a second part look like a whole Promise, but these lack slot 4. They must not elect node 3.
    cluster.inject([part_with_slots_2_and_3, part_with_slot_5])
    cluster.deliver(Promise)
    assert cluster.replica(3).role is Role.CANDIDATE

    # A later election recovers all four values.
    cluster.crash(1)
    cluster.heal()
    cluster.expect_leader(among=[2, 3])
    assert [cluster.chosen[slot] for slot in (2, 3, 4, 5)] == [b"a", b"b", b"c", b"d"]


def test_a_gap_becomes_a_noop_and_a_vote_beyond_it_is_kept() -> None:
    """P13: several slots are in flight at once, so a dead leader can leave gaps."""
    cluster = Cluster(nodes=3)
    cluster.elect(1)

    # The leader proposes in slots 2 to 5. Only the Accepts for slots 3 and 5 arrive, at node 2.
    for value in (b"a", b"b", b"c", b"d"):
        cluster.propose(1, value)
    accepts = cluster.intercept(Accept)
    cluster.inject([packet for packet in accepts if packet.to == 2 and packet.message.slot in (3, 5)])
    cluster.deliver(Accept)

    # Its successor keeps those two values, and fills the gaps.
    cluster.crash(1)
    cluster.elect(3)
    assert [cluster.chosen[slot] for slot in (2, 3, 4, 5)] == [NOOP, b"b", NOOP, b"d"]

    # The old leader returns, and catches up.
    cluster.start(1)
    cluster.run_for(seconds=0.5)
    assert len(set(cluster.commit_slots().values())) == 1


@pytest.mark.parametrize("reached", [(), (2,), (3,), (2, 3)], ids=["nobody", "node 2", "node 3", "both"])
def test_a_dead_leaders_proposal_is_kept_if_any_survivor_voted_for_it(reached: tuple[int, ...]) -> None:
    """With the dead leader's own vote, one more is a quorum. The value may then be chosen, and must not be replaced."""
    cluster = Cluster(nodes=3)
    cluster.elect(1)

    # The Accept arrives only at the nodes in `reached`.
    slot = cluster.propose(1, b"x")
    for node in reached:
        cluster.deliver(Accept, to=node)
    for packet in cluster.on_wire(Accept):
        cluster.wire.remove(packet)

    # The leader dies. Node 3 recovers "x" from any vote that it finds, and otherwise puts its own no-op in the slot.
    cluster.crash(1)
    cluster.elect(3)
    assert cluster.chosen[slot] == (b"x" if reached else NOOP)


def test_a_new_leader_takes_no_write_until_its_recovery_fits_into_the_window() -> None:
    """A new leader proposes the values that phase 1 found, and then a no-op. A write must not take one of their slots.

    The window is the number of slots that may be proposed and not yet chosen.
    """
    cluster = Cluster(window=2)
    cluster.elect(1)

    # Node 2 votes for two values, and the leader dies.
    cluster.propose(1, b"a")
    cluster.propose(1, b"b")
    cluster.deliver(Accept, to=2)
    cluster.drop_all()
    cluster.crash(1)

    # Node 3 is elected, and the two recovered values fill its window.
    cluster.start_phase1(3)
    cluster.deliver(Prepare, to=2)
    cluster.deliver(Promise)
    assert cluster.leaders() == [3]
    assert not cluster.replica(3).can_propose(), "the no-op that opens its leadership still waits for room"

    # Once they are chosen, the no-op follows, and clients may write.
    cluster.deliver_all()
    assert [cluster.chosen[slot] for slot in (2, 3, 4)] == [b"a", b"b", NOOP]
    assert cluster.replica(3).can_propose()


def test_a_candidate_far_behind_fetches_before_it_leads() -> None:
    """P15, P20b: a Promise has no votes for chosen slots, so the candidate must fetch those values."""
    cluster = Cluster(nodes=3)
    cluster.elect(1)

    # Node 3 misses slots 2 to 51.
    cluster.isolate(3)
    cluster.write(1, *(f"v{n}".encode() for n in range(50)))

    # It is elected all the same, and overwrites none of them.
    cluster.heal()
    cluster.start_phase1(3)
    cluster.expect_leader(among=[3])
    assert cluster.commit_slots()[3] > 51
    assert [cluster.chosen[slot] for slot in (2, 51)] == [b"v0", b"v49"]


def test_compacted_slots_are_never_empty(monkeypatch: pytest.MonkeyPatch) -> None:
    """P15: an acceptor that has deleted old votes must not look as if it had never voted."""
    monkeypatch.setattr(log, "TAIL_SLOTS", 2)  # Only two chosen slots stay in memory.
    cluster = Cluster(nodes=3)
    cluster.elect(1)

    # Node 3 misses four values. The others then keep slots up to 4 only in their snapshots.
    cluster.isolate(3)
    cluster.write(1, b"a", b"b", b"c", b"d")
    for node in (1, 2):
        cluster.compact(node, slot=4)

    # Node 3 gets their promises, but must not fill those slots with no-ops. It needs a snapshot before it can lead,
    # and this test sends none.
    cluster.heal()
    cluster.start_phase1(3)
    cluster.deliver_all()
    assert cluster.leaders() != [3]
    assert cluster.commit_slots()[3] == 1, "it still knows only the no-op of the first leader"

    # Its campaign does not block the others.
    cluster.expect_leader(among=[1, 2], within_s=4.0)
    cluster.write(cluster.leaders()[0], b"e")
    assert list(cluster.chosen.values())[-1] == b"e"
