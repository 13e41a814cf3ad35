"""A node that lacks slots which its peers have trimmed installs a snapshot of a peer's state (P15, P16).

`cluster.needs_snapshot_from[3] = 2` means that node 3 wants a snapshot from node 2. `cluster.install_snapshot` installs it, and returns its
slot. A Learn answers a request for chosen values, and its `compacted_slot` is the last slot that its sender has
trimmed.

In the fixture `cluster`, node 1 leads, and slots 1 to 7 are chosen. Node 3 has only slot 1, and has just been
reconnected. Nodes 1 and 2 have trimmed (`compact`) the slots up to 5. A single replica gets a snapshot through
`on_state`, and asks for one by naming a peer in the `needs_snapshot_from` of its effects.

The cluster (see `tests.paxos.world`) has three nodes by default, and an election timeout of 0.4 s. Each new leader
proposes a no-op, so values begin in slot 2. `deliver_all` delivers all messages, and `run_for` also lets seconds pass. `chosen`
holds what a quorum has voted for, and `commit_slots` how far each node knows that.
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
    monkeypatch.setattr(log, "TAIL_SLOTS", 2)
    cluster = Cluster()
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
    assert cluster.install_snapshot(node=3, peer=1) == 7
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


@pytest.mark.parametrize("durable", range(4))
def test_a_losing_vote_below_a_snapshot_is_not_taken_for_chosen_after_a_crash(durable: int) -> None:
    """P14: a snapshot says that its slots are chosen, but the journal may still hold other votes there."""
    cluster = Cluster()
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

    # Node 3 installs a snapshot and votes again, but syncs only its first `durable` writes.
    cluster.heal()
    cluster.pause_syncs(3)
    cluster.needs_snapshot_from[3] = 1
    cluster.install_snapshot(node=3, peer=1)
    cluster.write(1, b"later", b"last")
    cluster.sync(3, transactions=durable)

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
    assert cluster.install_snapshot(node=3, peer=peer) == 7
    assert cluster.leaders() == [3]
    cluster.deliver_all()
    assert cluster.commit_slots()[3] > 7


def test_a_leader_neither_requests_nor_installs_a_snapshot(cluster: Cluster) -> None:
    """A leader has learned all earlier slots before it began to lead, and commits later ones only by counting votes."""
    # This message would make a follower ask for a snapshot.
    out = cluster.replica(1).on_message(
        sender=2, message=Learn(commit_slot=99, compacted_slot=50, votes=()), now=cluster.now
    )
    assert out.behind is None

    # Installing one at a leader would be a bug, so the replica asserts that it does not happen.
    with pytest.raises(AssertionError, match="behind at slot 50"):
        cluster.replica(1).on_state(slot=50, promised=Ballot(round=9, node=2), now=cluster.now)


def test_an_empty_learn_message_triggers_a_state_transfer_only_beyond_the_own_log(cluster: Cluster) -> None:
    """P31: a Learn without votes means "I have trimmed those slots", and may arrive after the node has caught up."""
    # Node 2 has the slots up to 7. It needs a snapshot of node 1 only if that has trimmed slot 8.
    replica = cluster.replica(2)
    for compacted, snapshot_source in ((7, None), (8, 1)):
        learn = Learn(commit_slot=99, compacted_slot=compacted, votes=())
        effects = replica.on_message(sender=1, message=learn, now=cluster.now)
        assert effects.behind == snapshot_source


def test_a_node_campaigns_above_the_ballot_of_an_installed_state() -> None:
    """P65: a snapshot can carry a higher promise than any message has shown."""
    # The only member of a cluster has promised nothing yet, and installs a snapshot with a promise of round 9.
    settings = Settings(node=1, quorums=Quorums.of([1]), timing=Timing())
    replica = Replica(settings, Log(), promised=NO_BALLOT, rng=Random(1), now=0.0)
    replica.on_state(slot=50, promised=Ballot(round=9, node=2), now=0.0)

    # Run the timer until the node campaigns. It picks the next round.
    now = 0.0
    while replica.role is Role.FOLLOWER:
        now += 0.01
        replica.on_timer(now)
    assert replica.promised == Ballot(round=10, node=1)
