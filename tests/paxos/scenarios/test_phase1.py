"""A new leader and what the former one left behind (P11, P12, P13, P15).

A Promise with more than PART_VOTES_MAX votes is sent in several parts.

The cluster (see `tests.paxos.world`) has three nodes by default, and an election timeout of 0.4 s. Each new leader
proposes a no-op, so values begin in slot 2. `deliver_all` delivers all messages, and `run_for` also lets seconds pass.
`start_phase1` stops when the Prepares are sent. `intercept` holds messages back until `inject`. `expect_leader` fails unless one of
the given nodes leads in time. `chosen` holds what a quorum has voted for, and `commit_slots` how far each node knows
that.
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
    cluster = Cluster()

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


def propose_three_values_and_crash(cluster: Cluster) -> None:
    """Leader 1 proposes a, b, c in slots 2 to 4; only node 2 votes, and node 1 dies."""
    cluster.elect(1)
    for value in (b"a", b"b", b"c"):
        cluster.propose(1, value)
    cluster.deliver(Accept, to=2)
    cluster.drop(Accepted)
    cluster.drop(Accept)
    cluster.crash(1)


def test_a_promise_in_parts_counts_when_the_last_part_is_there(monkeypatch: pytest.MonkeyPatch) -> None:
    """P12: each part holds some of the votes, so a missing part could hide a chosen value."""
    monkeypatch.setattr(acceptor, "PART_VOTES_MAX", 1)
    cluster = Cluster()

    # Leader 1 proposes "a", "b" and "c" in slots 2 to 4. Only node 2 gets them, and node 1 dies.
    propose_three_values_and_crash(cluster)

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
    """P12: two answers to one Prepare may be split at different slots, so a mix of their parts could lose a vote."""
    monkeypatch.setattr(acceptor, "PART_VOTES_MAX", 2)
    cluster = Cluster()
    cluster.elect(1)

    # Node 2 votes in slots 2 to 5. The leader gets only its vote for slot 2.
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
    first, _ = cluster.intercept(Promise, to=3)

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
    _, second = cluster.intercept(Promise, to=3)

    # The parts (2, 3) and (5) look like a whole Promise but lack slot 4. They must not elect node 3.
    cluster.inject([first, second])
    cluster.deliver(Promise)
    assert cluster.replica(3).role is Role.CANDIDATE

    # A later election recovers all four values.
    cluster.crash(1)
    cluster.heal()
    cluster.expect_leader(among=[2, 3])
    assert [cluster.chosen[slot] for slot in (2, 3, 4, 5)] == [b"a", b"b", b"c", b"d"]


def test_a_gap_becomes_a_noop_and_a_vote_beyond_it_is_kept() -> None:
    """P13: several slots are in flight at once, so a dead leader can leave gaps."""
    cluster = Cluster()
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


@pytest.mark.parametrize("reached", [(), (2,), (3,), (2, 3)])
def test_a_dead_leaders_proposal_is_kept_if_any_survivor_voted_for_it(reached: tuple[int, ...]) -> None:
    cluster = Cluster()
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
    """The window is the number of slots that may be in flight at once."""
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
    cluster = Cluster()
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
    cluster = Cluster()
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
    assert cluster.commit_slots()[3] == 1

    # Its campaign does not block the others.
    cluster.expect_leader(among=[1, 2], within_s=4.0)
    cluster.write(cluster.leaders()[0], b"e")
    assert list(cluster.chosen.values())[-1] == b"e"
