"""A node that lacks slots which its peers have trimmed installs a snapshot of a peer's state (P15, P16).

In the fixture `cluster`, node 1 leads, and slots 1 to 7 are chosen. Nodes 1 and 2 have trimmed (`compact`) the slots up
to 5. Node 3 has only slot 1, and has just been reconnected.
"""

from __future__ import annotations

from random import Random

import pytest

from paxoskv.paxos import log
from paxoskv.paxos.ballot import NO_BALLOT, Ballot
from paxoskv.paxos.log import Log
from paxoskv.paxos.messages import Accept, Learn, Prepare, Promise, Rejected
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.replica import Replica, Role, Settings
from paxoskv.paxos.timing import Timing
from tests.paxos.world import Cluster

pytestmark = pytest.mark.core


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """Node 1 leads. Node 3 has missed slots 2 to 7, and the others have trimmed the slots up to 5."""
    monkeypatch.setattr(log, "TAIL_SLOTS", 2)  # Only two chosen slots stay in memory.
    cluster = Cluster(nodes=3)
    cluster.elect(1)
    cluster.isolate(3)
    cluster.write(1, *(b"v%d" % number for number in range(6)))
    for node in (1, 2):
        cluster.compact(node, slot=5)
    cluster.heal()
    return cluster


def test_a_follower_behind_the_trimmed_log_catches_up_by_state_transfer(cluster: Cluster) -> None:
    # Node 3 cannot fetch the slots that it lacks, because its peers have trimmed them.
    cluster.run_for(seconds=0.5)
    assert cluster.commit_slots() == {1: 7, 2: 7, 3: 1}

    # It installs the leader's snapshot of slot 7, and follows the log from there.
    snapshot_slot = cluster.install_snapshot(node=3, peer=1)
    assert snapshot_slot == 7
    cluster.write(1, b"later")
    assert cluster.commit_slots() == {1: 8, 2: 8, 3: 8}
    assert cluster.needs_snapshot_from == {}


def test_a_node_that_gets_no_state_from_the_leader_asks_the_other_members_in_turn(cluster: Cluster) -> None:
    """P49: the leader may have no snapshot that it can send, for example while its state is disputed."""
    # Record whom node 3 asks for a snapshot, and never deliver one.
    asked = []
    for _ in range(40):
        cluster.run_for(seconds=0.05)
        if cluster.needs_snapshot_from:
            asked.append(cluster.needs_snapshot_from.pop(3))
    assert asked[:5] == [1, 2, 1, 2, 1]


def test_slots_that_only_the_leader_has_trimmed_are_learned_from_another_member(cluster: Cluster) -> None:
    """A node that asked only the leader would need a second snapshot, although node 2 still has the missing slots."""
    # Slots 8 to 10 are chosen. The leader trims up to slot 7, while node 2 still has the slots after 5.
    cluster.write(1, b"x", b"y", b"z")
    cluster.compact(1, slot=7)

    # Node 3 installs a snapshot of slot 5, so slots 6 and 7 have to come from node 2.
    cluster.needs_snapshot_from[3] = 2
    cluster.install_snapshot(node=3, peer=2, slot=5)
    cluster.run_for(seconds=2)
    assert cluster.commit_slots() == {1: 10, 2: 10, 3: 10}


def test_votes_after_a_snapshot_are_committed_as_soon_as_it_is_installed(cluster: Cluster) -> None:
    """P14: the leader has already announced that those slots are chosen."""
    # Node 3 votes in slots 8 and 9, but cannot commit them while it lacks slots 2 to 7.
    cluster.write(1, b"x", b"y")
    assert cluster.commit_slots()[3] == 1
    open_votes = cluster.replica(3).log.open_votes(from_slot=1)
    assert [(slot, vote.value) for slot, vote in open_votes] == [(8, b"x"), (9, b"y")]

    # A snapshot of slot 7 closes the gap.
    cluster.install_snapshot(node=3, peer=1, slot=7)
    assert cluster.commit_slots()[3] == 9


@pytest.mark.parametrize("synced_writes", range(4))
def test_a_losing_vote_below_a_snapshot_is_not_taken_for_chosen_after_a_crash(synced_writes: int) -> None:
    """After a restart, a node takes its stored votes up to its commit slot for the chosen values (P14).

    A snapshot moves the commit slot past a vote that has lost. That vote must be ignored, wherever the crash falls.
    """
    cluster = Cluster(nodes=3)
    cluster.elect(3)

    # Only node 3 votes for its own proposal in slot 2.
    cluster.isolate(3)
    cluster.propose(3, b"heard by nobody")
    cluster.drop_all()

    # The others choose different values, and trim their logs.
    cluster.elect(1)
    cluster.write(1, *(b"v%d" % number for number in range(4)))
    for node in (1, 2):
        cluster.compact(node, slot=5)

    # Node 3 installs a snapshot and votes again, but only the first few of these writes reach its disk.
    cluster.heal()
    cluster.pause_syncs(3)
    cluster.needs_snapshot_from[3] = 1
    cluster.install_snapshot(node=3, peer=1)
    cluster.write(1, b"later", b"last")
    cluster.sync(3, transactions=synced_writes)

    # `Cluster` fails the test if the restarted node takes "heard by nobody" for chosen. Then all nodes catch up.
    cluster.restart(3)
    cluster.run_for(seconds=0.5)
    assert len(set(cluster.commit_slots().values())) == 1


def test_a_node_that_installs_a_state_promises_the_ballot_of_that_state(cluster: Cluster) -> None:
    """P1a: otherwise it could accept a deposed leader's proposal in a slot that the snapshot covers."""
    cluster.run_for(seconds=0.5)

    # An Accept of node 1 to node 3 is delayed.
    slot = cluster.propose(1, b"late")
    cluster.drop(Accept, to=2)
    accepts = cluster.intercept(Accept, to=3)

    # Node 2 is elected without node 3, and that slot is chosen and trimmed.
    cluster.isolate(3)
    cluster.elect(2)
    cluster.write(2, b"new")
    ballot = cluster.replica(2).promised
    for node in (1, 2):
        cluster.compact(node, slot)

    # Node 3 installs the snapshot of node 2, which raises its promise.
    cluster.needs_snapshot_from[3] = 2
    assert cluster.replica(3).promised < ballot
    cluster.install_snapshot(node=3, peer=2)
    assert cluster.replica(3).promised == ballot

    # It rejects the old Accept, even after a restart.
    cluster.restart(3)
    cluster.heal()
    cluster.inject(accepts)
    cluster.deliver(Accept, to=3)
    assert cluster.on_wire(Rejected, frm=3)


def test_a_candidate_far_behind_installs_a_snapshot_and_leads(cluster: Cluster) -> None:
    # Node 3 gets all promises, but cannot lead without the slots that its peers have trimmed.
    cluster.start_phase1(3)
    cluster.deliver(Prepare)
    cluster.deliver(Promise)
    cluster.deliver_all()
    assert cluster.replica(3).role is Role.CANDIDATE

    # It leads as soon as it has a peer's snapshot.
    [peer] = cluster.needs_snapshot_from.values()
    snapshot_slot = cluster.install_snapshot(node=3, peer=peer)
    assert snapshot_slot == 7
    assert cluster.leaders() == [3]
    cluster.deliver_all()
    assert cluster.commit_slots()[3] > 7


def test_a_leader_requests_no_snapshot(cluster: Cluster) -> None:
    """A leader has learned all earlier slots before it began to lead, and commits later ones only by counting votes."""
    # Node 2 says that it has trimmed slots far beyond the leader's log. A follower would ask it for a snapshot.
    trimmed_up_to_50 = Learn(commit_slot=99, compacted_slot=50, votes=())
    effects = cluster.replica(1).on_message(sender=2, message=trimmed_up_to_50, now=cluster.now)
    snapshot_source = effects.behind
    assert snapshot_source is None


def test_a_leader_installs_no_snapshot(cluster: Cluster) -> None:
    """A snapshot would move the log past the leader's open proposals, so installing one (`on_state`) is a bug."""
    with pytest.raises(AssertionError, match="behind at slot 50"):
        cluster.replica(1).on_state(slot=50, promised=Ballot(round=9, node=2), now=cluster.now)


def test_an_empty_learn_message_triggers_a_state_transfer_only_beyond_the_own_log(cluster: Cluster) -> None:
    """A peer that is asked for slots which it has trimmed answers with a Learn without votes.

    That answer may arrive after the node has caught up, and must not make it copy a whole snapshot for nothing (P31).
    """

    def snapshot_source_of_node_2(trimmed_up_to: int) -> int | None:
        learn = Learn(commit_slot=99, compacted_slot=trimmed_up_to, votes=())
        return cluster.replica(2).on_message(sender=1, message=learn, now=cluster.now).behind

    # Node 2 has the slots up to 7. It needs a snapshot from node 1 only if that has trimmed slot 8.
    assert snapshot_source_of_node_2(trimmed_up_to=7) is None
    assert snapshot_source_of_node_2(trimmed_up_to=8) == 1


def test_a_node_campaigns_above_the_ballot_of_an_installed_state() -> None:
    """A snapshot can bring a higher ballot than any message has shown. The node would reject a lower one (P65)."""
    # The only member of a cluster has promised nothing yet, and installs a snapshot (`on_state`) with a promise of
    # round 9.
    settings = Settings(node=1, quorums=Quorums.of([1]), timing=Timing())
    replica = Replica(settings, Log(), promised=NO_BALLOT, rng=Random(1), now=0.0)
    replica.on_state(slot=50, promised=Ballot(round=9, node=2), now=0.0)

    # Run the timer until the node campaigns. It picks the next round.
    now = 0.0
    while replica.role is Role.FOLLOWER:
        now += 0.01
        replica.on_timer(now)
    assert replica.promised == Ballot(round=10, node=1)
