"""Slow disks make a cluster slow, but do not stop it (P18, P19).

A disk is "slow" once a sync has taken an election timeout (TIMEOUT_S, 0.4 s), and "hung" `hung_s` (8 s) later. A leader
resigns if its disk hangs, or is slow and has a backlog of writes, but only if the others can do without that disk.
"""

import pytest

from paxoskv.paxos.messages import Prepare, Promise
from paxoskv.paxos.timing import Timing
from tests.paxos.world import TICK_S, TIMEOUT_S, Cluster

pytestmark = pytest.mark.core

UNTIL_SLOW_DISK_IS_REPORTED_S = TIMEOUT_S + 0.15


def cluster_led_by_node_1(nodes=3, seed=1):
    cluster = Cluster(nodes, seed=seed)
    cluster.elect(1)
    cluster.write(1, b"quick")
    return cluster


def pause_syncs_and_propose(cluster, nodes, value=b"slow"):
    """Stop the syncs of `nodes`, and let node 1 propose `value`, so that they have a vote to sync. Return the slot."""
    for node in nodes:
        cluster.pause_syncs(node)
    return cluster.propose(1, value)


def seconds_until_new_leader(cluster, sync_s_by_node, within_s):
    """Run until a node other than 1 leads, while each sync takes the time that is given for its node."""
    began_s = cluster.now
    running_syncs = {}
    while cluster.leaders() in ([], [1]):
        assert cluster.now - began_s < within_s
        for node, sync_s in sync_s_by_node.items():
            cluster.pause_syncs(node)
            if node in running_syncs:
                ends_s, transactions = running_syncs[node]
                if ends_s <= cluster.now:
                    cluster.sync(node, transactions)
                    del running_syncs[node]
            unsynced = cluster.nodes[node].cache
            if unsynced and node not in running_syncs:
                running_syncs[node] = cluster.now + sync_s, len(unsynced)
        cluster.run_for(seconds=TICK_S)
    return cluster.now - began_s


@pytest.mark.parametrize("slow", [(1, 2, 3), (1, 2)], ids=["all disks", "two of three disks"])
def test_a_leader_stays_and_serves_reads_if_no_other_node_would_do_better(slow):
    """An election needs a majority of the disks too, so resigning would stop the reads as well as the writes."""
    cluster = cluster_led_by_node_1(nodes=3)

    # A majority of the disks hang, including the leader's. Reads need no disk.
    slot = pause_syncs_and_propose(cluster, nodes=slow, value=b"slow")
    ballot = cluster.replica(1).ballot
    cluster.run_for(seconds=Timing().hung_s + 1)
    token = cluster.read(3)
    cluster.deliver_all()
    assert cluster.read_results[token] == "ready"

    # The disks recover, and the write is chosen without an election.
    for node in slow:
        cluster.resume_syncs(node)
    cluster.deliver_all()
    assert cluster.chosen[slot] == b"slow"
    assert cluster.replica(1).ballot == ballot


@pytest.mark.parametrize("nodes", [3, 5])
def test_a_leader_whose_disk_alone_is_slow_serves_without_it_until_it_hangs(nodes):
    """An election interrupts clients, so it is not worth holding one for a disk that may soon recover."""
    cluster = cluster_led_by_node_1(nodes)

    # The leader's disk stops, but the followers' votes are enough for writes. The disk is not quite hung yet.
    pause_syncs_and_propose(cluster, nodes=[1])
    cluster.run_for(seconds=Timing().hung_s)
    slot = cluster.propose(1, b"still quick")
    token = cluster.read(1)
    cluster.deliver_all()
    assert cluster.chosen[slot] == b"still quick"
    assert cluster.read_results[token] == "ready"

    # One election timeout later the disk counts as hung, and the leader resigns. The election gets another 0.15 s.
    followers = list(range(2, nodes + 1))
    cluster.expect_leader(within_s=TIMEOUT_S + 0.15, among=followers)


@pytest.mark.parametrize(
    ("slow", "stays"),
    [
        pytest.param((1,), False, id="only the leader is slow"),
        pytest.param((1, 2), True, id="one follower is slow too"),
        pytest.param((1, 2, 3), True, id="all are slow"),
    ],
)
def test_a_leader_whose_backlog_holds_up_writes_makes_way_for_better_disks(slow, stays):
    """The server sets `is_backlogged` when new writes must wait for its disk. The leader then delays all writes."""
    cluster = cluster_led_by_node_1(nodes=3)

    # Writes queue up behind the leader's disk.
    pause_syncs_and_propose(cluster, nodes=slow)
    cluster.propose(1, b"more")
    cluster.replica(1).is_backlogged = True

    # It resigns only if the other two disks are fast, and so make a quorum.
    cluster.run_for(seconds=UNTIL_SLOW_DISK_IS_REPORTED_S)
    assert (cluster.leaders() == [1]) == stays


def test_a_leader_with_a_backlog_stays_if_a_successor_would_need_its_disk():
    cluster = cluster_led_by_node_1(nodes=3)

    # Node 3 is dead, so every quorum includes node 1.
    cluster.crash(3)
    cluster.run_for(seconds=1)

    # Writes queue up behind its disk, but resigning would not help.
    pause_syncs_and_propose(cluster, nodes=[1])
    cluster.replica(1).is_backlogged = True
    cluster.run_for(seconds=UNTIL_SLOW_DISK_IS_REPORTED_S)
    assert cluster.leaders() == [1]


def test_a_leader_with_a_hung_disk_makes_way_for_a_quorum_that_it_cannot_see():
    cluster = cluster_led_by_node_1(nodes=3)

    # The leader cannot reach node 3, and its disk stops. It stays while the disk is merely slow.
    cluster.cut(1, 3)
    pause_syncs_and_propose(cluster, nodes=[1])
    cluster.run_for(seconds=3)
    assert cluster.leaders() == [1]

    # Once the disk counts as hung, nodes 2 and 3 take over.
    cluster.expect_leader(within_s=Timing().hung_s, among=[2, 3])


@pytest.mark.parametrize("seed", [1, 2, 3])
@pytest.mark.parametrize(
    "sync_s_by_node",
    [
        pytest.param({2: 0.5, 3: 0.5}, id="just above the election timeout"),
        pytest.param({2: 2, 3: 2}, id="equally slow"),
        pytest.param({2: 0, 3: 2}, id="one fast and one slow"),
        pytest.param({2: 2, 3: 1.2}, id="unequally slow"),
        pytest.param({2: 0.3, 3: 1, 4: 2, 5: 2}, id="five nodes, unequally slow"),
        pytest.param({2: 2, 3: 2, 4: 2, 5: 2}, id="five nodes, equally slow"),
    ],
)
def test_an_election_takes_a_few_syncs(sync_s_by_node, seed):
    """If candidates timed out or outbid each other during slow syncs, each new ballot would need more syncs."""
    cluster = cluster_led_by_node_1(nodes=1 + len(sync_s_by_node), seed=seed)
    cluster.crash(1)
    election_s = seconds_until_new_leader(cluster, sync_s_by_node, within_s=30)

    # The candidate syncs its ballot, and then its peers sync their promises. The limit allows for a third sync.
    noticing_the_crash_s = 1
    slowest_sync_s = max(sync_s_by_node.values())
    assert election_s < noticing_the_crash_s + 3 * slowest_sync_s


def test_an_election_ends_however_slow_the_disks_are():
    """A candidate waits 8 s for syncs at first. If that limit did not grow, every campaign here would time out."""
    cluster = cluster_led_by_node_1(nodes=3)
    cluster.crash(1)

    # A leader is elected, although that needs two syncs in a row: the candidate's, and then its peer's.
    sync_s = 12
    election_s = seconds_until_new_leader(cluster, sync_s_by_node={2: sync_s, 3: sync_s}, within_s=200)
    assert election_s > 2 * sync_s


def test_a_candidate_asks_again_for_a_promise_that_was_lost():
    cluster = Cluster()
    cluster.start_phase1(1)
    ballot = cluster.replica(1).promised

    # The peers promise, but their answers are lost.
    cluster.deliver(Prepare)
    cluster.drop(Promise)

    # The candidate repeats its Prepare, and wins without a new ballot.
    cluster.expect_leader(within_s=2 * TIMEOUT_S, among=[1])
    assert cluster.replica(1).ballot == ballot


def test_a_candidate_with_a_dead_disk_holds_up_nobody():
    """Those with good disks are a majority, so they elect a leader in about the usual time."""
    cluster = cluster_led_by_node_1(nodes=5)
    cluster.crash(1)

    # A sync takes 1,000 s at node 5, and no time at nodes 2, 3 and 4.
    assert seconds_until_new_leader(cluster, sync_s_by_node={2: 0, 3: 0, 4: 0, 5: 1000}, within_s=30) < 1.5


def test_a_slow_leader_stays_if_its_successor_does_not_take_over():
    cluster = cluster_led_by_node_1(nodes=3)
    ballot = cluster.replica(1).ballot

    # No disk syncs.
    pause_syncs_and_propose(cluster, nodes=[1, 2, 3])
    cluster.run_for(seconds=2)

    # Node 1 asks node 2 to take over. Node 2 declines because its disk is slow, and node 1 goes on under its ballot.
    cluster.hand_over(1, successor=2)
    cluster.run_for(seconds=2 * TIMEOUT_S)
    assert cluster.replica(1).can_propose()
    assert [cluster.replica(node).ballot for node in cluster.nodes] == [ballot] * 3


def test_a_proposal_that_has_only_just_been_sent_does_not_make_the_followers_look_slow():
    """A leader with a slow disk stays if its followers' votes are late too, because they would do no better.

    A busy leader always has a fresh proposal without votes. If those counted as late, it would never resign.
    """
    cluster = cluster_led_by_node_1(nodes=3)

    # Only the leader's disk is slow.
    pause_syncs_and_propose(cluster, nodes=[1])
    cluster.run_for(seconds=UNTIL_SLOW_DISK_IS_REPORTED_S)

    # Writes queue up behind it. The leader resigns, although no follower has answered its newest proposal.
    cluster.propose(1, b"more")
    cluster.replica(1).is_backlogged = True
    cluster.run_timers()
    assert cluster.leaders() == []


def test_one_slow_sync_raises_the_estimated_sync_time_only_while_slots_are_open():
    """`sync_s` is a node's estimate of how long a sync takes. One outlier must not make an idle node look slow."""
    cluster = cluster_led_by_node_1(nodes=3)

    # One sync of the leader takes 0.3 s, and all others take no time. The write is chosen, so no slot is open, and the
    # estimate ignores that sync as an outlier.
    pause_syncs_and_propose(cluster, nodes=[1])
    cluster.run_for(seconds=0.3)
    cluster.resume_syncs(1)
    assert cluster.replica(1).sync_s(cluster.now) == 0
    assert cluster.replica(2).sync_s(cluster.now) == 0

    # While a proposal is not chosen yet, the leader is cautious, and expects a sync to take as long as the last one.
    pause_syncs_and_propose(cluster, nodes=[1])
    assert cluster.replica(1).sync_s(cluster.now) == pytest.approx(0.3)
