"""A leader with a bad disk still resigns in a cluster with nodes of 0.7.0, which send no `Eligibility` reports.

In such a report, a newer node says whether it could lead. Older nodes only report a full disk, with `NoDiskSpace`. A
follower that gets `NoDiskSpace` from its leader offers to take over by sending it a `PreVote`.

In a `MixedCluster`, node 1 leads, and each node lists all others in `older_peers`. `fill` makes disks full.
`resignations` collects the reasons of leaders that have resigned, and `starved_by` lists the full disks that block
writes. A slow disk counts as hung after `hung_s`, and `patience_s_max` is the longest wait for a silent peer.

The cluster (see `tests.paxos.world`) has three nodes by default, and an election timeout of 0.4 s. `run_for` lets seconds
pass, and delivers all messages. `pause_syncs` stops a node's syncs. `expect_leader` fails unless one of the given nodes
leads in time.
"""

import pytest

from paxoskv.paxos.messages import Eligibility, NoDiskSpace, PreVote
from paxoskv.paxos.timing import Timing
from tests.paxos.slow_links import SlowCluster
from tests.paxos.world import TIMEOUT_S, Packet

pytestmark = pytest.mark.core


class MixedCluster(SlowCluster):
    """A cluster that node 1 leads, and in which each node takes all others for nodes of 0.7.0."""

    def __init__(self, nodes=3, **options):
        super().__init__(nodes, **options)
        for node in self.nodes:
            self.replica(node).older_peers.nodes = self.nodes.keys() - {node}

    def deliver_packet(self, packet):
        if not isinstance(packet.message, Eligibility):
            super().deliver_packet(packet)

    def fill(self, *nodes, is_full=True):
        for node in nodes:
            self.fill_disk(node, is_full)


@pytest.mark.parametrize("trip_s", [0.0, 0.3])
def test_a_leader_with_a_full_disk_resigns_if_no_follower_has_reported_a_full_one(trip_s):
    """Older followers never say that they could lead, so the leader assumes it. Round trips take `trip_s`."""
    cluster = MixedCluster()
    cluster.slow_down(trip_s)
    cluster.fill(1)
    cluster.expect_leader(within_s=10, among=[2, 3])


@pytest.mark.parametrize("disk", ["full", "hung"])
def test_a_leader_with_a_bad_disk_makes_way_for_a_quorum_that_it_cannot_hear(disk):
    cluster = MixedCluster()

    # The leader cannot reach node 3, but node 2 can.
    cluster.cut(1, 3)
    cluster.run_for(seconds=1)

    # The leader's disk fills up, or never finishes the sync of a vote. Nodes 2 and 3 are a quorum without it.
    if disk == "full":
        cluster.fill(1)
    else:
        cluster.pause_syncs(1)
        cluster.propose(1, b"a")
    cluster.expect_leader(within_s=Timing().hung_s + 2, among=[2, 3])


def test_a_leader_stays_if_its_disk_hangs_together_with_another():
    cluster = MixedCluster()

    # Two of three disks hang, so no other leader could get a value chosen either.
    cluster.pause_syncs(1)
    cluster.pause_syncs(2)
    cluster.propose(1, b"a")
    cluster.run_for(seconds=Timing().hung_s + 2)
    assert cluster.resignations == []


@pytest.mark.parametrize(("dead", "full"), [((), (1, 2, 3)), ((5,), (1, 4)), ((5,), (3, 4))])
def test_a_leader_stays_if_full_disks_leave_no_quorum(dead, full):
    cluster = MixedCluster(nodes=5)

    # Three of five nodes are dead or have a full disk.
    for node in dead:
        cluster.crash(node)
    cluster.run_for(seconds=1)
    cluster.fill(*full)

    # The leader does not resign, and reports which disks block writes.
    cluster.run_for(seconds=Timing().patience_s_max + 1)
    assert (cluster.resignations, cluster.replica(1).starved_by) == ([], full)


@pytest.mark.parametrize(("full", "leaders"), [((), [1]), ((1, 2), [1]), ((1,), [])])
def test_a_pre_vote_deposes_a_leader_only_if_its_disk_is_full_and_the_senders_is_not(full, leaders):
    """`full` lists the nodes with full disks. `leaders` is empty if node 1 is to resign."""
    cluster = MixedCluster()

    # Node 3 is dead, so the leader does not resign by itself.
    cluster.crash(3)
    cluster.run_for(seconds=1.0)
    cluster.fill(*full)
    cluster.run_for(seconds=1.0)

    # Node 2 offers to take over. In 0.7.0, a PreVote to the leader has that meaning.
    cluster.deliver_packet(Packet(frm=2, to=1, message=PreVote(attempt=7)))
    assert cluster.leaders() == leaders


def test_a_follower_with_a_full_disk_does_not_offer_to_take_over():
    cluster = MixedCluster()

    # Node 2 is the only node that reaches both others, but its disk is full.
    cluster.cut(1, 3)
    cluster.run_for(seconds=1.0)
    cluster.fill(2)
    cluster.run_for(seconds=1.0)

    # The leader reports a full disk too. Node 2 sends no PreVote, which would be its offer.
    cluster.deliver_packet(Packet(frm=1, to=2, message=NoDiskSpace(ballot=cluster.replica(1).ballot)))
    assert not cluster.on_wire(PreVote, frm=2)


def test_only_full_disk_reports_of_members_for_the_current_ballot_count():
    """P31: a late report must not make a later leader refuse writes."""
    cluster = MixedCluster(nodes=4, members=(1, 2, 3))
    former = cluster.replica(1).ballot

    # Nodes 2 and 3 report full disks, and the reports are delayed.
    cluster.fill(2, 3)
    cluster.run_timers()
    late = cluster.intercept(NoDiskSpace)
    assert {(packet.frm, packet.to) for packet in late} == {(2, 1), (3, 1)}

    # Their disks get space, and node 1 is elected again under a higher ballot.
    cluster.fill(2, 3, is_full=False)
    cluster.elect(2)
    cluster.elect(1)
    assert cluster.replica(1).ballot > former

    # It ignores the old reports, and a current one from node 4, which has no vote.
    from_non_voter = Packet(frm=4, to=1, message=NoDiskSpace(ballot=cluster.replica(1).ballot))
    cluster.inject([*late, from_non_voter])
    cluster.run_for(seconds=0.1)
    assert cluster.replica(1).can_propose()

    # Current reports of members do count.
    cluster.fill(2, 3, 4)
    cluster.run_for(seconds=0.1)
    assert cluster.replica(1).starved_by == (2, 3)


@pytest.mark.parametrize("why", ["is upgraded", "is not heard"])
def test_a_pre_vote_from_an_upgraded_or_silent_follower_does_not_depose_a_full_leader(why):
    cluster = MixedCluster()

    # The leader's disk is full. A PreVote from a reachable node of 0.7.0 would now make it resign.
    cluster.crash(3)
    cluster.run_for(seconds=1.0)
    cluster.fill(1)

    # But node 2 runs a newer release, or has not answered heartbeats lately.
    if why == "is upgraded":
        cluster.replica(1).older_peers.nodes = {3}
    else:
        cluster.now += 1.5 * TIMEOUT_S
    cluster.deliver_packet(Packet(frm=2, to=1, message=PreVote(attempt=7)))
    assert cluster.leaders() == [1]


@pytest.mark.parametrize(
    ("dead", "full_followers", "older", "reports"),
    [
        pytest.param([3], [], {3}, 0, id="node 2 is upgraded"),
        pytest.param([3], [], {2}, 1, id="node 2 is older, and node 3 is silent"),
        pytest.param([], [2], {2}, 0, id="nobody is silent"),
    ],
)
def test_a_leader_reports_its_full_disk_only_to_older_followers_and_only_if_a_member_is_silent(
    dead, full_followers, older, reports
):
    """Such a follower may still reach the silent member, and could then take over.

    `older` are the nodes of 0.7.0, and `reports` is the number of `NoDiskSpace` messages that the leader sends.
    """
    cluster = MixedCluster()
    cluster.replica(1).older_peers.nodes = older
    for node in dead:
        cluster.crash(node)
    cluster.run_for(seconds=1.0)

    # One follower is dead or full, so the leader hears no quorum with room once its own disk fills up.
    cluster.fill(*full_followers)
    cluster.run_for(seconds=0.1)
    cluster.fill(1)
    cluster.run_timers()
    assert len(cluster.on_wire(NoDiskSpace, frm=1)) == reports


def test_a_leader_does_not_report_its_full_disk_while_it_hears_a_quorum_with_room():
    cluster = MixedCluster(nodes=5)

    # Nodes 2, 3 and 4 are a quorum with room, so the leader can resign without asking for an offer.
    cluster.crash(5)
    cluster.run_for(seconds=1.0)
    cluster.fill(1)
    cluster.run_timers()
    assert not cluster.on_wire(NoDiskSpace)


@pytest.mark.parametrize(("dead", "stays"), [((), False), ((3,), True)])
def test_a_leader_with_a_backlog_makes_way_only_for_followers_that_it_hears(dead, stays):
    cluster = MixedCluster()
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


@pytest.mark.parametrize("after_s", [0.3, 0.35])
def test_a_full_disk_does_not_seem_good_at_the_moment_when_its_node_falls_silent(after_s):
    """If the report of a full disk expired while its node still counted as reachable, the leader would resign."""
    cluster = MixedCluster()

    # The disks of nodes 2 and 1 are full, so no other node could do better than the leader.
    cluster.fill(2)
    cluster.run_for(seconds=0.1)
    cluster.fill(1)

    # Node 2 repeats its report at intervals, and then dies. `after_s` varies the age of its last report.
    cluster.run_for(seconds=after_s)
    cluster.crash(2)
    cluster.run_for(seconds=2 * TIMEOUT_S)
    assert cluster.resignations == []
