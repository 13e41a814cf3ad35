"""Slow disks make a cluster slow, but do not stop it (P18, P19).

A disk counts as slow when a sync has taken an election timeout, and as hung `Timing.hung_s` later.

`hold_disks_and_propose` stops the syncs of some nodes, and lets leader 1 propose "slow". `time_to_elect` returns the
seconds until another node leads, given the duration of a sync at nodes 2, 3 and so on.

After UNTIL_KNOWN_SLOW_S, a stopped disk counts as slow, and the nodes have told each other about their disks. The
server sets `is_backlogged` when so much waits for the disk that new writes have to wait too.

The cluster (see `tests.paxos.world`) has three nodes by default, and an election timeout of 0.4 s. `deliver_all` delivers
all messages, and `run_for` also lets seconds pass. `pause_syncs` stops a node's syncs. `expect_leader` fails unless one of the
given nodes leads in time.
"""

import pytest

from paxoskv.paxos.messages import Prepare, Promise
from paxoskv.paxos.timing import Timing
from tests.paxos.world import TICK_S, TIMEOUT_S, Cluster

pytestmark = pytest.mark.core

UNTIL_KNOWN_SLOW_S = TIMEOUT_S + 0.15


def cluster_led_by_node_1(nodes=3, seed=1):
    cluster = Cluster(nodes, seed=seed)
    cluster.elect(1)
    cluster.write(1, b"quick")
    return cluster


def hold_disks_and_propose(cluster, nodes):
    """Stop the syncs of `nodes`, and let node 1 propose "slow". Return the slot."""
    for node in nodes:
        cluster.pause_syncs(node)
    return cluster.propose(1, b"slow")


def time_to_elect(cluster, syncs_s, within_s):
    """Return the seconds until a node other than 1 leads. syncs_s: how long a sync takes at nodes 2, 3 and so on."""
    began_s, syncing = cluster.now, {}
    while cluster.leaders() in ([], [1]):
        assert cluster.now - began_s < within_s
        for node, sync_s in enumerate(syncs_s, 2):
            cluster.pause_syncs(node)
            if node in syncing and syncing[node][0] <= cluster.now:
                cluster.sync(node, syncing.pop(node)[1])
            if node not in syncing and cluster.nodes[node].cache:
                syncing[node] = cluster.now + sync_s, len(cluster.nodes[node].cache)
        cluster.run_for(seconds=TICK_S)
    return cluster.now - began_s


@pytest.mark.parametrize("slow", [(1, 2, 3), (1, 2)])
def test_a_leader_stays_and_serves_reads_if_no_other_node_would_do_better(slow):
    cluster = cluster_led_by_node_1()

    # A majority of the disks hang, including the leader's. Reads need no disk.
    slot, ballot = hold_disks_and_propose(cluster, nodes=slow), cluster.replica(1).ballot
    cluster.run_for(seconds=Timing().hung_s + 1)
    token = cluster.read(3)
    cluster.deliver_all()
    assert cluster.read_results[token] == "ready"

    # The disks recover, and the write is chosen without an election.
    for node in slow:
        cluster.resume_syncs(node)
    cluster.deliver_all()
    assert (cluster.chosen[slot], cluster.replica(1).ballot) == (b"slow", ballot)


@pytest.mark.parametrize("nodes", [3, 5])
def test_a_leader_whose_disk_alone_is_slow_serves_without_it_until_it_hangs(nodes):
    cluster = cluster_led_by_node_1(nodes)

    # The leader's disk stops, but the followers' votes are enough for writes.
    hold_disks_and_propose(cluster, nodes=[1])
    cluster.run_for(seconds=Timing().hung_s)
    slot, token = cluster.propose(1, b"still quick"), cluster.read(1)
    cluster.deliver_all()
    assert (cluster.chosen[slot], cluster.read_results[token]) == (b"still quick", "ready")

    # One election timeout later the disk counts as hung, and the leader resigns. The election gets another 0.15 s.
    followers = list(range(2, nodes + 1))
    cluster.expect_leader(within_s=TIMEOUT_S + 0.15, among=followers)


@pytest.mark.parametrize(("slow", "stays"), [((1,), False), ((1, 2), True), ((1, 2, 3), True)])
def test_a_leader_whose_backlog_holds_up_writes_makes_way_for_better_disks(slow, stays):
    cluster = cluster_led_by_node_1()

    # Writes queue up behind the leader's disk.
    hold_disks_and_propose(cluster, nodes=slow)
    cluster.propose(1, b"more")
    cluster.replica(1).is_backlogged = True

    # It resigns only if the other two disks are fast, and so make a quorum.
    cluster.run_for(seconds=UNTIL_KNOWN_SLOW_S)
    assert (cluster.leaders() == [1]) == stays


def test_a_leader_with_a_backlog_stays_if_a_successor_would_need_its_disk():
    cluster = cluster_led_by_node_1()

    # Node 3 is dead, so every quorum includes node 1.
    cluster.crash(3)
    cluster.run_for(seconds=1)

    # Writes queue up behind its disk, but resigning would not help.
    hold_disks_and_propose(cluster, nodes=[1])
    cluster.replica(1).is_backlogged = True
    cluster.run_for(seconds=UNTIL_KNOWN_SLOW_S)
    assert cluster.leaders() == [1]


def test_a_leader_with_a_hung_disk_makes_way_for_a_quorum_that_it_cannot_see():
    cluster = cluster_led_by_node_1()

    # The leader cannot reach node 3, and its disk stops. It stays while the disk is merely slow.
    cluster.cut(1, 3)
    hold_disks_and_propose(cluster, nodes=[1])
    cluster.run_for(seconds=3)
    assert cluster.leaders() == [1]

    # Once the disk counts as hung, nodes 2 and 3 take over.
    cluster.expect_leader(within_s=Timing().hung_s, among=[2, 3])


@pytest.mark.parametrize("seed", [1, 2, 3])
@pytest.mark.parametrize("syncs_s", [(0.5, 0.5), (2, 2), (0, 2), (2, 1.2), (0.3, 1, 2, 2), (2, 2, 2, 2)])
def test_an_election_takes_a_few_syncs(syncs_s, seed):
    """`syncs_s` holds the duration of a sync at each surviving node.

    The candidate syncs its ballot, and then its peers sync their promises. The limit allows for one more sync, and for
    a second in which to notice that the leader is dead.
    """
    cluster = cluster_led_by_node_1(nodes=1 + len(syncs_s), seed=seed)
    cluster.crash(1)
    assert time_to_elect(cluster, syncs_s, within_s=30) < 1 + 3 * max(syncs_s)


def test_an_election_ends_however_slow_the_disks_are():
    cluster = cluster_led_by_node_1()
    cluster.crash(1)

    # Each sync takes 12 s, and an election needs two in a row: the candidate's, and then its peer's.
    assert time_to_elect(cluster, syncs_s=(12, 12), within_s=200) > 2 * 12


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
    assert time_to_elect(cluster, syncs_s=(0, 0, 0, 1000), within_s=30) < 1.5


def test_a_slow_leader_stays_if_its_successor_does_not_take_over():
    cluster = cluster_led_by_node_1()
    ballot = cluster.replica(1).ballot

    # No disk syncs.
    hold_disks_and_propose(cluster, nodes=[1, 2, 3])
    cluster.run_for(seconds=2)

    # Node 1 asks node 2 to take over. Node 2 declines because its disk is slow, and node 1 goes on under its ballot.
    cluster.hand_over(1, successor=2)
    cluster.run_for(seconds=2 * TIMEOUT_S)
    assert cluster.replica(1).can_propose()
    assert [cluster.replica(node).ballot for node in cluster.nodes] == [ballot] * 3


def test_a_proposal_that_has_only_just_been_sent_does_not_make_the_followers_look_slow():
    """A busy leader always has such a proposal. If that counted, it would never resign for its own slow disk."""
    cluster = cluster_led_by_node_1()

    # Only the leader's disk is slow.
    hold_disks_and_propose(cluster, nodes=[1])
    cluster.run_for(seconds=UNTIL_KNOWN_SLOW_S)

    # Writes queue up behind it. The leader resigns, although no follower has answered its newest proposal.
    cluster.propose(1, b"more")
    cluster.replica(1).is_backlogged = True
    cluster.run_timers()
    assert cluster.leaders() == []


def test_one_slow_sync_raises_the_estimated_sync_time_only_while_slots_are_open():
    """`sync_s` is a node's estimate of how long its next sync will take."""
    cluster = cluster_led_by_node_1()

    # One sync of the leader takes 0.3 s, and all others take no time. The write is chosen, so no slot is open, and the
    # estimate ignores that sync as an outlier.
    hold_disks_and_propose(cluster, nodes=[1])
    cluster.run_for(seconds=0.3)
    cluster.resume_syncs(1)
    assert [cluster.replica(node).sync_s(cluster.now) for node in (1, 2)] == [0, 0]

    # With a slot open, the leader expects the next sync to take as long.
    hold_disks_and_propose(cluster, nodes=[1])
    assert cluster.replica(1).sync_s(cluster.now) == pytest.approx(0.3)
