"""A leader with a bad disk still resigns in a cluster with nodes of the older release 0.7.0.

Newer nodes report whether they could lead. Older ones report only a full disk, with `NoDiskSpace`, so the leader has to
guess whether they can do without it. Node 1 leads at the start of each test.
"""

import pytest

from paxoskv.paxos.messages import Eligibility, NoDiskSpace, PreVote
from paxoskv.paxos.timing import Timing
from tests.paxos.slow_links import SlowCluster
from tests.paxos.world import TIMEOUT_S, Packet

pytestmark = pytest.mark.core

ANY_ATTEMPT = 7


class ClusterWithOlderPeers(SlowCluster):
    """A cluster that node 1 leads, and in which each node takes all others for nodes of 0.7.0."""

    def __init__(self, nodes=3, **options):
        super().__init__(nodes, **options)
        for node in self.nodes:
            self.replica(node).older_peers.nodes = self.nodes.keys() - {node}

    def deliver_packet(self, packet):
        if not isinstance(packet.message, Eligibility):
            super().deliver_packet(packet)

    def fill_disks(self, *nodes, is_full=True):
        for node in nodes:
            self.fill_disk(node, is_full)


@pytest.mark.parametrize("trip_s", [0.0, 0.3], ids=["fast links", "slow links"])
def test_a_leader_with_a_full_disk_resigns_if_no_follower_has_reported_a_full_one(trip_s):
    """Older followers never say that they could lead, so the leader assumes it. Round trips take `trip_s`."""
    cluster = ClusterWithOlderPeers(nodes=3)
    cluster.slow_down(trip_s)
    cluster.fill_disks(1)
    cluster.expect_leader(within_s=10, among=[2, 3])


def test_a_leader_with_a_full_disk_makes_way_for_a_quorum_that_it_cannot_hear():
    """To the leader, node 3 seems dead. If it stayed for that reason, writes would stop although a quorum has room."""
    cluster = ClusterWithOlderPeers(nodes=3)
    cluster.cut(1, 3)
    cluster.run_for(seconds=1)

    # The leader reports its full disk to node 2, which still reaches node 3, and so offers to take over.
    cluster.fill_disks(1)
    cluster.expect_leader(within_s=Timing().hung_s + 2, among=[2, 3])


def test_a_leader_with_a_hung_disk_makes_way_for_a_quorum_that_it_cannot_hear():
    """The leader reaches only one good disk, so it gets nothing chosen. It guesses that node 3 is alive."""
    cluster = ClusterWithOlderPeers(nodes=3)
    cluster.cut(1, 3)
    cluster.run_for(seconds=1)

    # The sync of the leader's vote never ends. After about `hung_s`, its disk counts as hung.
    cluster.pause_syncs(1)
    cluster.propose(1, b"a")
    cluster.expect_leader(within_s=Timing().hung_s + 2, among=[2, 3])


def test_a_leader_stays_if_its_disk_hangs_together_with_another():
    cluster = ClusterWithOlderPeers(nodes=3)

    # Two of three disks hang, so no other leader could get a value chosen either.
    cluster.pause_syncs(1)
    cluster.pause_syncs(2)
    cluster.propose(1, b"a")
    cluster.run_for(seconds=Timing().hung_s + 2)
    assert cluster.resignations == []


@pytest.mark.parametrize(
    ("dead", "full"),
    [
        pytest.param((), (1, 2, 3), id="three are full"),
        pytest.param((5,), (1, 4), id="one is dead, and the leader and a follower are full"),
        pytest.param((5,), (3, 4), id="one is dead, and two followers are full"),
    ],
)
def test_a_leader_stays_if_full_disks_leave_no_quorum(dead, full):
    """No successor could get a value chosen either, so an election would only interrupt reads."""
    cluster = ClusterWithOlderPeers(nodes=5)

    # Three of five nodes are dead or have a full disk.
    for node in dead:
        cluster.crash(node)
    cluster.run_for(seconds=1)
    cluster.fill_disks(*full)

    # The leader stays beyond its longest wait for a silent peer. `starved_by` names the full disks that block writes.
    cluster.run_for(seconds=Timing().patience_s_max + 1)
    assert cluster.resignations == []
    assert cluster.replica(1).starved_by == full


@pytest.mark.parametrize(
    ("full_disks", "leaders_afterwards"),
    [
        pytest.param((), [1], id="the leader has room, and stays"),
        pytest.param((1, 2), [1], id="both are full, so the leader stays"),
        pytest.param((1,), [], id="only the leader is full, and resigns"),
    ],
)
def test_a_pre_vote_deposes_a_leader_only_if_its_disk_is_full_and_the_senders_is_not(full_disks, leaders_afterwards):
    """In 0.7.0, a follower offers to take over by sending its leader a PreVote.

    A leader that accepted every offer would resign without need, or for a node that cannot store a vote either.
    """
    cluster = ClusterWithOlderPeers(nodes=3)

    # Node 3 is dead, so the leader does not resign by itself.
    cluster.crash(3)
    cluster.run_for(seconds=1.0)
    cluster.fill_disks(*full_disks)
    cluster.run_for(seconds=1.0)

    # Node 2 offers to take over.
    cluster.deliver_packet(Packet(frm=2, to=1, message=PreVote(attempt=ANY_ATTEMPT)))
    assert cluster.leaders() == leaders_afterwards


def test_a_follower_with_a_full_disk_does_not_offer_to_take_over():
    """In 0.7.0, a follower offers to replace a full leader by sending it a PreVote. A full one would do no better."""
    cluster = ClusterWithOlderPeers(nodes=3)

    # Node 2 is the only node that reaches both others, but its disk is full.
    cluster.cut(1, 3)
    cluster.run_for(seconds=1.0)
    cluster.fill_disks(2)
    cluster.run_for(seconds=1.0)

    # The leader reports a full disk too. Node 2 sends no PreVote, which would be its offer.
    cluster.deliver_packet(Packet(frm=1, to=2, message=NoDiskSpace(ballot=cluster.replica(1).ballot)))
    assert not cluster.on_wire(PreVote, frm=2)


def test_only_full_disk_reports_of_members_for_the_current_ballot_count():
    """P31: a late report must not make a later leader refuse writes."""
    cluster = ClusterWithOlderPeers(nodes=4, members=(1, 2, 3))
    first_ballot = cluster.replica(1).ballot

    # Nodes 2 and 3 report full disks, and the reports are delayed.
    cluster.fill_disks(2, 3)
    cluster.run_timers()
    old_reports = cluster.intercept(NoDiskSpace)
    assert {(packet.frm, packet.to) for packet in old_reports} == {(2, 1), (3, 1)}

    # Their disks get space, and node 1 is elected again under a higher ballot.
    cluster.fill_disks(2, 3, is_full=False)
    cluster.elect(2)
    cluster.elect(1)
    assert cluster.replica(1).ballot > first_ballot

    # It ignores the old reports, and a current one from node 4, which has no vote.
    from_non_voter = Packet(frm=4, to=1, message=NoDiskSpace(ballot=cluster.replica(1).ballot))
    cluster.inject([*old_reports, from_non_voter])
    cluster.run_for(seconds=0.1)
    assert cluster.replica(1).can_propose()

    # Current reports of members do count: the leader names their disks as those that block writes.
    cluster.fill_disks(2, 3, 4)
    cluster.run_for(seconds=0.1)
    assert cluster.replica(1).starved_by == (2, 3)


def test_a_pre_vote_from_an_upgraded_follower_does_not_depose_a_full_leader():
    """Only a node of 0.7.0 sends a PreVote as an offer to take over. A newer node has merely lost its leader."""
    cluster = ClusterWithOlderPeers(nodes=3)

    # Node 3 is dead, so the leader does not resign by itself when its disk fills up.
    cluster.crash(3)
    cluster.run_for(seconds=1.0)
    cluster.fill_disks(1)

    # Node 2 is upgraded, which leaves node 3 as the only older peer.
    cluster.replica(1).older_peers.nodes = {3}
    cluster.deliver_packet(Packet(frm=2, to=1, message=PreVote(attempt=ANY_ATTEMPT)))
    assert cluster.leaders() == [1]


def test_a_pre_vote_from_a_silent_follower_does_not_depose_a_full_leader():
    """A node of 0.7.0 offers to take over with a PreVote. But one that answers no heartbeats may just be cut off."""
    cluster = ClusterWithOlderPeers(nodes=3)

    # Node 3 is dead, so the leader does not resign by itself when its disk fills up.
    cluster.crash(3)
    cluster.run_for(seconds=1.0)
    cluster.fill_disks(1)

    # More than an election timeout passes without any message, and then the PreVote arrives.
    cluster.now += 1.5 * TIMEOUT_S
    cluster.deliver_packet(Packet(frm=2, to=1, message=PreVote(attempt=ANY_ATTEMPT)))
    assert cluster.leaders() == [1]


@pytest.mark.parametrize(
    ("older_node", "expected_reports"),
    [pytest.param(2, 1, id="node 2 is older, and is told"), pytest.param(3, 0, id="node 2 is newer, and is not told")],
)
def test_a_leader_that_misses_a_member_reports_its_full_disk_only_to_older_followers(older_node, expected_reports):
    """Node 2 might still reach node 3, and could then take over. An older node offers that only after a NoDiskSpace."""
    cluster = ClusterWithOlderPeers(nodes=3)
    cluster.replica(1).older_peers.nodes = {older_node}

    # Node 3 falls silent. The leader cannot tell whether it is dead or only cut off.
    cluster.crash(3)
    cluster.run_for(seconds=1.1)

    cluster.fill_disks(1)
    cluster.run_timers()
    assert len(cluster.on_wire(NoDiskSpace, frm=1)) == expected_reports


def test_a_leader_that_hears_all_members_does_not_report_its_full_disk():
    """The report asks older followers whether they reach a quorum with room. This leader knows that there is none."""
    cluster = ClusterWithOlderPeers(nodes=3)
    cluster.replica(1).older_peers.nodes = {2}
    cluster.run_for(seconds=1.0)

    # The disk of node 2 fills up, and then that of the leader.
    cluster.fill_disks(2)
    cluster.run_for(seconds=0.1)
    cluster.fill_disks(1)
    cluster.run_timers()
    assert cluster.on_wire(NoDiskSpace, frm=1) == []


def test_a_leader_does_not_report_its_full_disk_while_it_hears_a_quorum_with_room():
    """The report asks older followers whether they reach a quorum with room. This leader can see that they have one."""
    cluster = ClusterWithOlderPeers(nodes=5)

    # Nodes 2, 3 and 4 are a quorum with room, so the leader can resign without asking them.
    cluster.crash(5)
    cluster.run_for(seconds=1.0)
    cluster.fill_disks(1)
    cluster.run_timers()
    assert not cluster.on_wire(NoDiskSpace)


@pytest.mark.parametrize(("dead", "stays"), [((), False), ((3,), True)], ids=["all alive", "node 3 is dead"])
def test_a_leader_with_a_backlog_makes_way_only_for_followers_that_it_hears(dead, stays):
    cluster = ClusterWithOlderPeers(nodes=3)
    for node in dead:
        cluster.crash(node)
    cluster.run_for(seconds=1)

    # The leader's disk is so slow that writes queue up behind it.
    cluster.pause_syncs(1)
    cluster.propose(1, b"a")
    cluster.replica(1).is_backlogged = True

    # It resigns only if both followers are alive, because a successor needs a quorum without that disk.
    cluster.run_for(seconds=1)
    assert (cluster.leaders() == [1]) == stays


@pytest.mark.parametrize("crash_after_s", [0.3, 0.35])
def test_a_full_disk_does_not_seem_good_at_the_moment_when_its_node_falls_silent(crash_after_s):
    """A peer's disk counts as good once its last report of a full disk has expired.

    If that happened while a dead node 2 still counted as reachable, the leader would take nodes 2 and 3 for a quorum
    with room, and resign for nothing.
    """
    cluster = ClusterWithOlderPeers(nodes=3)

    # The disks of nodes 2 and 1 are full, so no other node could do better than the leader.
    cluster.fill_disks(2)
    cluster.run_for(seconds=0.1)
    cluster.fill_disks(1)

    # Node 2 repeats its report every 0.1 s. The two cases let it die at different points of that interval.
    cluster.run_for(seconds=crash_after_s)
    cluster.crash(2)
    cluster.run_for(seconds=2 * TIMEOUT_S)
    assert cluster.resignations == []
