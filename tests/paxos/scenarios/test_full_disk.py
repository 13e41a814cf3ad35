"""A node with a full disk still promises, but casts no votes for new writes, and avoids leading (P9).

A small reserve takes the slots that a new leader must get chosen before it can serve reads.

A leader's `starved_by` lists the nodes whose full disks keep it from getting writes chosen.

The cluster (see `tests.paxos.world`) has three nodes by default, and an election timeout of 0.4 s. Each new leader
proposes a no-op, so values begin in slot 2. `deliver_all` delivers all messages, and `run_for` also lets seconds pass.
`start_phase1` stops when the Prepares are sent. `expect_leader` fails unless one of the given nodes leads in time. `chosen`
holds what a quorum has voted for, and `commit_slots` how far each node knows that.
"""

from __future__ import annotations

import pytest

from paxoskv.paxos.acceptor import NAMED_BYTES_MIN
from paxoskv.paxos.messages import Accept, AcceptAgain, CatchUp, Prepare, PreVote, Promise, ValueNeeded
from paxoskv.paxos.replica import Role
from tests.paxos.slow_links import SlowCluster
from tests.paxos.world import TICK_S, Cluster

pytestmark = pytest.mark.core


def set_disks_full(cluster: Cluster, *nodes: int, full: bool = True) -> None:
    """The disks of `nodes` are full, or have space again."""
    for node in nodes:
        cluster.fill_disk(node, full)


def test_a_leader_whose_disk_is_full_makes_way_soon_and_does_not_come_back() -> None:
    cluster = Cluster()
    cluster.elect(1)

    # The leader's disk fills up. It stops proposing, and another node takes over.
    set_disks_full(cluster, 1)
    assert not cluster.replica(1).can_propose()
    cluster.expect_leader(among=[2, 3], within_s=1.0)
    cluster.write(cluster.leaders()[0], b"a")

    # Nodes 2 and 3 step down in turn, if they lead. Node 1 wins none of the elections that follow.
    for node in (2, 3):
        cluster.step_down(node)
        cluster.run_for(seconds=1.0)
        assert cluster.leaders() in ([2], [3])


def test_a_candidate_whose_disk_fills_up_gives_up() -> None:
    """It could not vote for writes, so a node with space should get the chance to lead."""
    cluster = Cluster()
    cluster.start_phase1(2)
    set_disks_full(cluster, 2)
    cluster.deliver_all()
    assert cluster.replica(2).role is Role.FOLLOWER


def test_a_node_with_a_full_disk_promises_and_votes_only_for_the_opening_noop() -> None:
    """P9, P23: a new leader serves reads only after its no-op is chosen, so a full disk keeps a reserve for that."""
    cluster = Cluster()
    cluster.elect(1)

    # Node 3 is elected with the promise of node 2, whose disk is full.
    cluster.crash(1)
    set_disks_full(cluster, 2)
    cluster.start_phase1(3)
    cluster.deliver(Prepare, to=2)
    cluster.deliver(Promise)
    assert cluster.leaders() == [3]

    # Its no-op is chosen in slot 2, so it serves reads. It takes no writes, because they would need node 2 to vote.
    cluster.run_for(seconds=0.2)
    assert cluster.commit_slots()[3] == 2
    assert not cluster.replica(3).can_propose()
    token = cluster.read(3)
    cluster.deliver_all()
    assert cluster.read_results[token] == "ready"

    # Writes resume when node 2 has space.
    set_disks_full(cluster, 2, full=False)
    cluster.run_for(seconds=0.5)
    cluster.write(3, b"a")
    assert list(cluster.chosen.values())[-1] == b"a"


def test_followers_with_full_disks_do_not_vote_for_a_new_write() -> None:
    cluster = Cluster()
    cluster.elect(1)
    set_disks_full(cluster, 2, 3)
    slot = cluster.propose(1, b"a")
    cluster.deliver_all()

    # Only the leader stores a vote, so the slot is not chosen.
    assert [node for node in (1, 2, 3) if slot in cluster.nodes[node].journal.votes] == [1]
    assert cluster.commit_slots()[1] == slot - 1


def test_a_value_in_flight_when_the_disks_fill_up_is_chosen_under_the_next_leader() -> None:
    """A new leader serves no reads until the open slots are chosen, so those may use the disks' reserve."""
    cluster = Cluster()
    cluster.elect(1)
    cluster.write(1, b"a")

    # The followers' disks are full, so a proposal stays open.
    set_disks_full(cluster, 2, 3)
    cluster.propose(1, b"in flight")
    cluster.deliver_all()

    # The leader's disk fills up too, and it steps down. The next leader gets the value chosen.
    set_disks_full(cluster, 1)
    cluster.step_down(1)
    cluster.run_for(seconds=3.0)
    (leader,) = cluster.leaders()
    assert b"in flight" in cluster.chosen.values()

    # That leader stays, serves reads, and reports which disks block writes.
    for _ in range(10):
        cluster.run_for(seconds=0.1)
        token = cluster.read(leader)
        cluster.deliver_all()
        assert cluster.read_results[token] == "ready"
        assert cluster.leaders() == [leader]
    assert cluster.replica(leader).starved_by == (1, 2, 3)


def test_a_full_follower_falls_behind_and_catches_up_when_there_is_space() -> None:
    cluster = Cluster()
    cluster.elect(1)

    # Node 3 misses three values, because its disk is full.
    set_disks_full(cluster, 3)
    cluster.write(1, b"a", b"b", b"c")
    assert cluster.commit_slots()[3] == 1

    # It does not ask for them while the disk stays full.
    asked = 0
    for _ in range(50):
        cluster.now += 0.01
        cluster.run_timers()
        asked += len(cluster.on_wire(CatchUp, frm=3))
        cluster.deliver_all()
    assert asked == 0, "it could not store the values"

    # With space, it catches up.
    set_disks_full(cluster, 3, full=False)
    cluster.run_for(seconds=0.5)
    assert len(set(cluster.commit_slots().values())) == 1


@pytest.mark.parametrize("full", [(2, 3), (1, 2), (1, 2, 3)])
@pytest.mark.parametrize("pause_s", [0.0, 0.15])
def test_reads_continue_when_no_quorum_has_disk_space(full: tuple[int, ...], pause_s: float) -> None:
    """No other leader could get a write chosen either, so the current one stays."""
    cluster = Cluster()
    cluster.elect(1)
    cluster.write(1, b"a")
    promised = cluster.replica(1).promised

    # A majority of the disks fill up, `pause_s` apart.
    for node in full:
        set_disks_full(cluster, node)
        cluster.run_for(seconds=pause_s)

    # The leader and a follower keep serving reads.
    for _ in range(10):
        cluster.run_for(seconds=0.1)
        assert cluster.leaders() == [1]
        tokens = [cluster.read(1), cluster.read(2)]
        cluster.deliver_all()
        assert [cluster.read_results.get(token) for token in tokens] == ["ready", "ready"]

    # The leader refuses writes and names the full disks. There was no election.
    assert not cluster.replica(1).can_propose()
    assert cluster.replica(1).starved_by == full
    assert cluster.replica(1).promised == promised

    # Writes resume when there is space.
    set_disks_full(cluster, *full, full=False)
    cluster.run_for(seconds=1.0)
    cluster.write(cluster.leaders()[0], b"b")


def test_a_leader_with_a_full_disk_stays_until_the_others_have_a_quorum() -> None:
    cluster = Cluster()
    cluster.elect(1)

    # Node 2 dies, so the quorum needs the leader's own disk.
    cluster.crash(2)
    cluster.run_for(seconds=0.5)
    assert cluster.replica(1).can_propose()

    # That disk fills up and blocks writes. The leader stays, because node 3 could do no better.
    set_disks_full(cluster, 1)
    cluster.run_for(seconds=1.0)
    assert cluster.leaders() == [1]
    assert cluster.replica(1).starved_by == (1,)

    # Node 2 returns.
    cluster.start(2)
    cluster.run_for(seconds=1.0)
    assert cluster.leaders() in ([2], [3]), "the two nodes with space take over"


@pytest.mark.parametrize("link", [(1, 3), (3, 1)])
def test_a_leader_with_a_full_disk_makes_way_for_a_quorum_that_it_cannot_hear(link) -> None:
    cluster = Cluster()
    cluster.elect(1)

    # The link between the leader and node 3 fails in one direction.
    cluster.cut_one_way(*link)
    cluster.run_for(seconds=2.0)

    # The leader's disk fills up. Node 2 still reaches node 3, so those two can go on.
    set_disks_full(cluster, 1)
    cluster.expect_leader(among=[2, 3], within_s=2.0)
    cluster.write(cluster.leaders()[0], b"a")


def test_a_leader_stays_if_a_follower_reaches_a_quorum_only_with_full_disks() -> None:
    """Each election would use up some of the reserve that reads depend on."""
    cluster = Cluster(nodes=5)
    cluster.elect(1)
    ballot = cluster.replica(1).ballot

    # Only nodes 2 and 3 can still vote. Each reaches four of five nodes, but could not get a write chosen either.
    cluster.crash(5)
    cluster.run_for(seconds=1.0)
    set_disks_full(cluster, 1, 4)

    # The leader keeps its ballot, and reports which disks block writes.
    cluster.run_for(seconds=10.0)
    assert (cluster.leaders(), cluster.replica(1).ballot, cluster.replica(1).starved_by) == ([1], ballot, (1, 4))


@pytest.mark.parametrize("freed_disks", [1, 2, 3])
def test_when_all_disks_were_full_writes_go_on_once_a_quorum_has_space(freed_disks: int) -> None:
    cluster = Cluster()
    cluster.elect(1)
    cluster.write(1, b"a")

    # All disks fill up, and then some of them get space again.
    set_disks_full(cluster, 1, 2, 3)
    cluster.run_for(seconds=2.0)
    set_disks_full(cluster, *range(1, freed_disks + 1), full=False)
    cluster.run_for(seconds=2.0)
    assert len(cluster.leaders()) == 1

    # Two disks are enough for a write. With one, the leader reports the other two as full.
    slot = max(cluster.chosen)
    if freed_disks > 1:
        cluster.write(cluster.leaders()[0], b"b")
        assert cluster.chosen[slot + 1] == b"b"
    else:
        assert cluster.replica(1).starved_by == (2, 3)


def test_a_full_follower_asks_for_no_value_that_it_could_not_keep() -> None:
    """P9, P46: otherwise a large value would be sent again and again while the disk is full."""
    cluster = Cluster()
    cluster.elect(1)

    # A large value needs the vote of node 3, whose disk is full.
    set_disks_full(cluster, 3)
    cluster.crash(2)
    large_value = b"x" * NAMED_BYTES_MIN
    slot = cluster.propose(1, large_value)
    cluster.deliver_all()

    # For a second, the leader repeats the proposal without the value (AcceptAgain). Node 3 never asks for the value
    # (ValueNeeded), so it is never sent again (Accept).
    repetitions = 0
    for _ in range(100):
        cluster.now += 0.01
        cluster.run_timers()
        repetitions += len(cluster.on_wire(AcceptAgain))
        while cluster.wire:
            cluster.deliver_packet(cluster.wire.pop(0))
            assert not cluster.on_wire(ValueNeeded, Accept)
    assert repetitions > 1

    # With space, node 3 votes.
    set_disks_full(cluster, 3, full=False)
    cluster.run_for(seconds=0.5)
    assert slot in cluster.chosen


def cluster_with_full_lagging_candidate(trip_s):
    """Return a cluster with slow links whose leader is cut off. Node 3 campaigns, but lags and has a full disk."""
    cluster = SlowCluster()
    cluster.fill_disk(3)
    cluster.write(1, b"a", b"b")
    cluster.slow_down(trip_s)
    cluster.cut(1, 3)
    cluster.run_for(seconds=3)
    cluster.cut(1, 2)

    # Drop the PreVotes of the other nodes, so that node 3 campaigns first.
    while cluster.replica(3).role is not Role.CANDIDATE:
        cluster.now += TICK_S
        cluster.run_timers()
        cluster.wire = [packet for packet in cluster.wire if packet.frm == 3 or not isinstance(packet.message, PreVote)]
        cluster.deliver_all()
    return cluster


@pytest.mark.parametrize("trip_s", [0.3, 0.5])
def test_a_candidate_that_is_behind_and_has_no_room_to_learn_lets_the_others_campaign(trip_s):
    """Node 3 cannot lead without storing the slots that it lacks. If it kept trying, node 2 would never get a turn.

    Leader 1 is cut off. Node 3 has a full disk, has missed two values, and campaigns first. Round trips take `trip_s`.
    """
    cluster = cluster_with_full_lagging_candidate(trip_s)

    # Node 3 pauses its campaigns, so node 2 is elected and serves reads.
    cluster.run_for(seconds=15)
    token = cluster.read(2)
    cluster.run_for(seconds=2 * trip_s)
    assert (cluster.leaders(), cluster.read_results[token]) == ([2], "ready")


def test_a_candidate_goes_on_if_its_full_disk_is_reported_again():
    cluster = Cluster()

    # All disks are full. Node 2 still campaigns, because reads need a leader.
    set_disks_full(cluster, 1, 2, 3)
    cluster.start_phase1(2)

    # Node 2 is told once more that its disk is full. Only a disk that has just filled up ends a campaign.
    set_disks_full(cluster, 2)
    cluster.deliver_all()
    assert cluster.leaders() == [2]


@pytest.mark.parametrize("is_full", [True, False])
def test_a_failed_candidate_soon_retries_unless_a_full_disk_kept_it_from_catching_up(is_full):
    """A lagging candidate pauses for long only if it has won its promises, but cannot store the slots that it lacks.

    Here node 3 either has a full disk and gets no promises, or gets them and has space. So it keeps trying new ballots.
    """
    cluster = Cluster()
    cluster.elect(1)

    # Node 3 lags, the leader dies, and node 2 is kept from campaigning.
    cluster.isolate(3)
    cluster.write(1, b"a")
    cluster.crash(1)
    cluster.heal()
    cluster.replica(2)._election.may_start_pre_vote = lambda now: False

    # The campaigns of node 3 fail, because either its Prepares or its requests for the missing slot are lost.
    set_disks_full(cluster, 3, full=is_full)
    lost = Prepare if is_full else CatchUp
    ballots = set()
    for _ in range(round(3 / TICK_S)):
        cluster.now += TICK_S
        cluster.run_timers()
        while cluster.wire:
            packet = cluster.wire.pop(0)
            if isinstance(packet.message, Prepare):
                ballots.add(packet.message.ballot)
            if not isinstance(packet.message, lost):
                cluster.deliver_packet(packet)

    # It has tried more than once in three seconds.
    assert len(ballots) > 1
