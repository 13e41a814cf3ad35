"""A node with a full disk still promises, but casts no votes for new writes, and avoids leading (P9).

A new leader serves reads only after the values that it found in phase 1, and a no-op of its own, are chosen. A full
disk keeps a small reserve for those votes. The first leader's no-op takes slot 1.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

import pytest

from paxoskv.paxos.acceptor import NAMED_BYTES_MIN
from paxoskv.paxos.messages import Accept, AcceptAgain, CatchUp, Prepare, PreVote, Promise, ValueNeeded
from paxoskv.paxos.replica import Role
from tests.paxos.slow_links import SlowCluster
from tests.paxos.steps import assert_all_nodes_caught_up, run_and_drop, run_and_record
from tests.paxos.world import TICK_S, Cluster

pytestmark = pytest.mark.core


def fill_disks(cluster: Cluster, nodes: Iterable[int]) -> None:
    for node in nodes:
        cluster.fill_disk(node)


def free_disks(cluster: Cluster, nodes: Iterable[int]) -> None:
    for node in nodes:
        cluster.fill_disk(node, is_full=False)


def nodes_reported_full(cluster: Cluster, leader: int) -> tuple[int, ...]:
    """Return the nodes whose full disks the leader names as the reason why it takes no writes."""
    return cluster.replica(leader).starved_by


def test_a_leader_whose_disk_is_full_makes_way_soon_and_does_not_come_back() -> None:
    cluster = Cluster()
    cluster.elect(1)

    # The leader's disk fills up. It stops proposing, and another node takes over.
    fill_disks(cluster, nodes=[1])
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
    fill_disks(cluster, nodes=[2])
    cluster.deliver_all()
    assert cluster.replica(2).role is Role.FOLLOWER


def test_a_node_with_a_full_disk_promises_and_votes_only_for_the_opening_noop() -> None:
    """P9, P23: a new leader serves reads only after its no-op is chosen, so a full disk keeps a reserve for that."""
    cluster = Cluster()
    cluster.elect(1)

    # Node 3 is elected with the promise of node 2, whose disk is full.
    cluster.crash(1)
    fill_disks(cluster, nodes=[2])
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
    free_disks(cluster, nodes=[2])
    cluster.run_for(seconds=0.5)
    cluster.write(3, b"a")
    assert list(cluster.chosen.values())[-1] == b"a"


def test_followers_with_full_disks_do_not_vote_for_a_new_write() -> None:
    cluster = Cluster()
    cluster.elect(1)
    fill_disks(cluster, nodes=[2, 3])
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
    fill_disks(cluster, nodes=[2, 3])
    cluster.propose(1, b"in flight")
    cluster.deliver_all()

    # The leader's disk fills up too, and it steps down. The next leader gets the value chosen.
    fill_disks(cluster, nodes=[1])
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
    assert nodes_reported_full(cluster, leader) == (1, 2, 3)


def test_a_full_follower_falls_behind_and_catches_up_when_there_is_space() -> None:
    cluster = Cluster()
    cluster.elect(1)

    # Node 3 misses three values, because its disk is full.
    fill_disks(cluster, nodes=[3])
    cluster.write(1, b"a", b"b", b"c")
    assert cluster.commit_slots()[3] == 1

    # It does not ask for them while the disk stays full.
    requests = run_and_record(cluster, CatchUp, seconds=0.5)
    assert requests == [], "it could not store the values"

    # With space, it catches up.
    free_disks(cluster, nodes=[3])
    cluster.run_for(seconds=0.5)
    assert_all_nodes_caught_up(cluster)


@pytest.mark.parametrize("full_nodes", [(2, 3), (1, 2), (1, 2, 3)], ids=["followers", "leader and follower", "all"])
@pytest.mark.parametrize("pause_s", [0.0, 0.15], ids=["at once", "one by one"])
def test_reads_continue_when_no_quorum_has_disk_space(full_nodes: tuple[int, ...], pause_s: float) -> None:
    """No other leader could get a write chosen either, so the current one stays."""
    cluster = Cluster()
    cluster.elect(1)
    cluster.write(1, b"a")
    promised = cluster.replica(1).promised

    # A majority of the disks fill up, `pause_s` apart.
    for node in full_nodes:
        fill_disks(cluster, nodes=[node])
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
    assert nodes_reported_full(cluster, leader=1) == full_nodes
    assert cluster.replica(1).promised == promised

    # Writes resume when there is space.
    free_disks(cluster, full_nodes)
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
    fill_disks(cluster, nodes=[1])
    cluster.run_for(seconds=1.0)
    assert cluster.leaders() == [1]
    assert nodes_reported_full(cluster, leader=1) == (1,)

    # Node 2 returns.
    cluster.start(2)
    cluster.run_for(seconds=1.0)
    assert cluster.leaders() in ([2], [3]), "the two nodes with space take over"


@pytest.mark.parametrize(("frm", "to"), [(1, 3), (3, 1)], ids=["from the leader", "to the leader"])
def test_a_leader_with_a_full_disk_makes_way_for_a_quorum_that_it_cannot_hear(frm: int, to: int) -> None:
    """The leader sees only one peer with space, which is no quorum. If it judged by that, it would block writes.

    Each node therefore reports whether it could lead, and a leader with a full disk resigns for one that could.
    """
    cluster = Cluster()
    cluster.elect(1)

    # The link between the leader and node 3 fails in one direction.
    cluster.cut_one_way(frm, to)
    cluster.run_for(seconds=2.0)

    # The leader's disk fills up. Node 2 still reaches node 3, so those two can go on.
    fill_disks(cluster, nodes=[1])
    cluster.expect_leader(among=[2, 3], within_s=2.0)
    cluster.write(cluster.leaders()[0], b"a")


def test_a_leader_stays_if_a_follower_reaches_a_quorum_only_with_full_disks() -> None:
    """A leader with a full disk resigns only for a node that could get writes chosen.

    Any other election would gain nothing, and its no-op would use up some of the full disks' reserve.
    """
    cluster = Cluster(nodes=5)
    cluster.elect(1)
    ballot = cluster.replica(1).ballot

    # Only nodes 2 and 3 can still vote. Each reaches four of five nodes, but could not get a write chosen either.
    cluster.crash(5)
    cluster.run_for(seconds=1.0)
    fill_disks(cluster, nodes=[1, 4])

    # The leader keeps its ballot, and reports which disks block writes.
    cluster.run_for(seconds=10.0)
    assert cluster.leaders() == [1]
    assert cluster.replica(1).ballot == ballot
    assert nodes_reported_full(cluster, leader=1) == (1, 4)


def cluster_whose_three_disks_are_full() -> Cluster:
    cluster = Cluster()
    cluster.elect(1)
    cluster.write(1, b"a")
    fill_disks(cluster, nodes=[1, 2, 3])
    cluster.run_for(seconds=2.0)
    return cluster


@pytest.mark.parametrize("freed_nodes", [(1, 2), (1, 2, 3)], ids=["a majority", "all"])
def test_when_all_disks_were_full_writes_go_on_once_a_quorum_has_space(freed_nodes: tuple[int, ...]) -> None:
    cluster = cluster_whose_three_disks_are_full()
    free_disks(cluster, freed_nodes)
    cluster.run_for(seconds=2.0)

    [leader] = cluster.leaders()
    next_slot = max(cluster.chosen) + 1
    cluster.write(leader, b"b")
    assert cluster.chosen[next_slot] == b"b"


def test_a_leader_that_alone_has_space_again_reports_the_other_disks_as_full() -> None:
    """One disk of three is too few for a write, and the operator needs to know which disks are still full."""
    cluster = cluster_whose_three_disks_are_full()
    free_disks(cluster, nodes=[1])
    cluster.run_for(seconds=2.0)
    assert cluster.leaders() == [1]
    assert nodes_reported_full(cluster, leader=1) == (2, 3)


def test_a_full_follower_asks_for_no_value_that_it_could_not_keep() -> None:
    """P9, P46: a leader repeats a large proposal without its value, and a follower that lacks the value asks for it.

    If a follower with a full disk asked too, the value would cross the network in vain with every repetition.
    """
    cluster = Cluster()
    cluster.elect(1)

    # A large value needs the vote of node 3, whose disk is full.
    fill_disks(cluster, nodes=[3])
    cluster.crash(2)
    large_value = b"x" * NAMED_BYTES_MIN  # The smallest size that counts as large.
    slot = cluster.propose(1, large_value)
    cluster.deliver_all()

    packets = run_and_record(cluster, AcceptAgain, ValueNeeded, Accept, seconds=1.0)
    sent = Counter(type(packet.message) for packet in packets)
    assert sent[AcceptAgain] > 1, "the leader repeats the proposal without the value"
    assert sent[ValueNeeded] == 0, "node 3 never asks for the value"
    assert sent[Accept] == 0, "the value is never sent again"

    # With space, node 3 votes.
    free_disks(cluster, nodes=[3])
    cluster.run_for(seconds=0.5)
    assert slot in cluster.chosen


def let_node_3_campaign_first(cluster: Cluster) -> None:
    """Drop the PreVotes of the other nodes until node 3 is a candidate."""
    while cluster.replica(3).role is not Role.CANDIDATE:
        cluster.now += TICK_S
        cluster.run_timers()
        cluster.wire = [packet for packet in cluster.wire if packet.frm == 3 or not isinstance(packet.message, PreVote)]
        cluster.deliver_all()


@pytest.mark.parametrize("round_trip_s", [0.3, 0.5])
def test_a_candidate_that_is_behind_and_has_no_room_to_learn_lets_the_others_campaign(round_trip_s):
    """A candidate cannot lead before it has stored the chosen values that it lacks, which a full disk prevents.

    A peer that has promised gives it time to win. So if it kept trying, that peer would never get a turn.
    """
    cluster = SlowCluster()  # Node 1 leads.

    # Node 3 misses two values, because its disk is full.
    fill_disks(cluster, nodes=[3])
    cluster.write(1, b"a", b"b")

    # The links become slow. The leader loses node 3 first, and then node 2.
    cluster.slow_down(round_trip_s)
    cluster.cut(1, 3)
    cluster.run_for(seconds=3)
    cluster.cut(1, 2)
    let_node_3_campaign_first(cluster)

    # Node 3 fails and pauses its campaigns, so node 2 is elected and serves reads.
    cluster.run_for(seconds=15)
    token = cluster.read(2)
    cluster.run_for(seconds=2 * round_trip_s)
    assert cluster.leaders() == [2]
    assert cluster.read_results[token] == "ready"


def test_a_candidate_goes_on_if_its_full_disk_is_reported_again():
    """A candidate gives up when its disk fills up. If each repeated report did that, reads might never get a leader."""
    cluster = Cluster()

    # All disks are full. Node 2 still campaigns, because reads need a leader.
    fill_disks(cluster, nodes=[1, 2, 3])
    cluster.start_phase1(2)

    # Node 2 is told once more that its disk is full.
    fill_disks(cluster, nodes=[2])
    cluster.deliver_all()
    assert cluster.leaders() == [2]


def leaderless_cluster_where_only_the_lagging_node_3_campaigns() -> Cluster:
    cluster = Cluster()
    cluster.elect(1)
    cluster.isolate(3)
    cluster.write(1, b"a")
    cluster.crash(1)
    cluster.heal()
    cluster.replica(2)._election.may_start_pre_vote = lambda now: False
    return cluster


def test_a_candidate_with_a_full_disk_soon_retries_if_its_prepares_are_lost():
    """A candidate pauses for over 3 s if it wins its promises, but has no space for the values that it lacks.

    After a mere loss of messages, that pause would only delay the election.
    """
    cluster = leaderless_cluster_where_only_the_lagging_node_3_campaigns()
    fill_disks(cluster, nodes=[3])
    prepares = run_and_drop(cluster, Prepare, seconds=3.0)
    ballots_tried = {packet.message.ballot for packet in prepares}
    assert len(ballots_tried) > 1


def test_a_lagging_candidate_with_space_soon_retries_if_it_could_not_catch_up():
    """A candidate pauses for over 3 s if it wins its promises, but has no space for the values that it lacks.

    One that has space may succeed the next time, so that pause would only delay the election.
    """
    cluster = leaderless_cluster_where_only_the_lagging_node_3_campaigns()
    ballots_before = cluster.oracle.ballots_used

    # Node 3 gets its promises, but its requests for the missing value are lost.
    run_and_drop(cluster, CatchUp, seconds=3.0)
    campaigns = cluster.oracle.ballots_used - ballots_before
    assert campaigns > 1
