"""Who leads when disks are full or hang, and links are cut (P68).

A node is "able" if its disk takes votes and it reaches enough such nodes to be elected and to choose values. Nodes tell
each other in `Eligibility` reports. A leader that is not able resigns only if another node is able. Otherwise it stays
and serves reads. In a `SlowCluster`, node 1 leads at first.

A `Case` lists the disks, from node 1 on, and the cut links. A `Run` causes these faults while it keeps writing. Its
`problem()` is None if the writes go on under a stable ballot.

A full disk still takes promises. A disk is slow once a sync has taken an election timeout, and hung 8 s (`hung_s`)
later. `starved_by` lists the full disks for which a leader refuses writes. `slow_down` sets the round trip of all
links, or `only` of one node's. `resignations` collects the reasons of leaders that have resigned, and `count_sent`
counts messages while it runs the cluster.

`phase2` is the number of votes that choose a value. An election then needs `nodes - phase2 + 1` promises. `members` are
the voters, and `change` builds a value that replaces them `alpha` slots later.

The cluster (see `tests.paxos.world`) has three nodes by default, and an election timeout of 0.4 s. `deliver_all` delivers
all messages, and `run_for` also lets seconds pass. `pause_syncs` stops a node's syncs. `expect_leader` fails unless one of the
given nodes leads in time.
"""

import itertools
import random

import pytest

from paxoskv.paxos.ballot import NO_BALLOT
from paxoskv.paxos.messages import CatchUp, DiskState, Eligibility, Heartbeat, NoDiskSpace, PreVote, PreVoteReply
from paxoskv.paxos.replica import Role
from paxoskv.paxos.timing import Timing
from tests.paxos.members import change
from tests.paxos.progress import DEAD, FULL, GOOD, HUNG, Case, Run, problem, random_cases
from tests.paxos.slow_links import SlowCluster
from tests.paxos.world import TICK_S, TIMEOUT_S, Packet

pytestmark = pytest.mark.core


def both_ways(*links):
    return tuple(direction for link in links for direction in (link, link[::-1]))


def all_cuts_except(*links):
    """Return the cuts that leave five nodes with these links."""
    return both_ways(*set(itertools.combinations(range(1, 6), 2)) - set(links))


def count_sent(cluster, kind, seconds, frm=None):
    """Run the cluster for `seconds`, and count the messages of type `kind` that the timers send."""
    count = 0
    for _ in range(round(seconds / TICK_S)):
        cluster.now += TICK_S
        cluster.run_timers()
        count += len(cluster.on_wire(kind, frm=frm))
        cluster.deliver_all()
    return count


CHAIN_DISKS, CHAIN = (FULL, GOOD, GOOD, GOOD, GOOD), all_cuts_except((1, 2), (1, 3), (3, 4), (4, 5))
"""Only node 4 is able. Node 3 links it to the leader, and refuses its consent for as long as it hears that leader."""
HARD = {
    "a hung leader reaches one follower": Case(disks=(HUNG, GOOD, GOOD), cuts=both_ways((1, 3))),
    "the leader needs a full follower": Case(disks=(GOOD, FULL, GOOD, GOOD, GOOD), cuts=both_ways((1, 4), (1, 5))),
    "the leader needs a hung follower": Case(disks=(GOOD, HUNG, GOOD, GOOD, GOOD), cuts=both_ways((1, 4), (1, 5))),
    "a full leader far from the others": Case(disks=(FULL, GOOD, GOOD), cuts=((3, 1),), trip_s=0.3),
    "the able node is two links away": Case(CHAIN_DISKS, CHAIN, has_leases=True),
    "the able node is two long links away": Case(CHAIN_DISKS, CHAIN, trip_s=0.3),
    "full disks elect the only pair with room": Case(disks=(FULL, FULL, GOOD, GOOD, DEAD), phase2=2),
}


@pytest.mark.parametrize("name", HARD)
def test_writes_go_on_after_one_election(name):
    """In each case, bad disks and cut links stop node 1, while some other node could still get values chosen.

    HARD maps a description to each `Case`. Only node 1 resigns, so its first successor is the right one.
    """
    assert HARD[name].is_solvable, "some node is able"
    run = Run(HARD[name])
    assert run.problem() is None, "writes go on under a stable ballot"
    assert len(run.cluster.resignations) == 1


def test_writes_go_on_under_random_bad_disks_and_cut_links_that_leave_a_quorum():
    """`problem` runs a case, and returns None if writes go on. `random_cases` yields only cases with an able node."""
    endless_cases = random_cases(nodes=3, rng=random.Random(1))
    for case in itertools.islice(endless_cases, 4):
        assert problem(case) is None, case


def assert_node_1_stays_leader_and_serves_reads(cluster):
    token = cluster.read(1)
    cluster.run_for(seconds=1)
    assert (cluster.resignations, cluster.read_results[token]) == ([], "ready")


def test_a_full_leader_stays_and_refuses_writes_if_its_followers_do_not_reach_each_other():
    cluster = SlowCluster()

    # Neither follower could choose a value without the leader's disk, which then fills up.
    cluster.cut(2, 3)
    cluster.run_for(seconds=1)
    cluster.fill_disk(1)
    cluster.run_for(seconds=TIMEOUT_S)
    assert cluster.replica(1).starved_by == (), "writes wait for a successor at first"

    # No successor appears, so the leader reports that its own disk blocks writes.
    assert_node_1_stays_leader_and_serves_reads(cluster)
    assert cluster.replica(1).starved_by == (1,)


def test_a_hung_leader_goes_on_writing_if_its_followers_do_not_reach_each_other():
    """The two followers' votes are a quorum, and only the leader reaches both of them."""
    run = Run(Case(disks=(HUNG, GOOD, GOOD), cuts=both_ways((2, 3))))
    assert run.problem() is None
    assert run.cluster.resignations == []


def test_a_leader_stays_if_the_nodes_with_room_could_not_be_elected():
    cluster = SlowCluster(nodes=5, phase2=2)

    # An election needs four promises here, but node 5 is dead and the disk of node 2 does not sync.
    cluster.crash(5)
    cluster.pause_syncs(2)
    cluster.write(1, b"a")
    cluster.run_for(seconds=1)

    # Nodes 3 and 4 could choose values, yet resigning would leave the cluster without a leader.
    cluster.fill_disk(1)
    assert_node_1_stays_leader_and_serves_reads(cluster)


def test_a_leader_that_can_choose_values_stays_although_it_could_not_be_elected_again():
    """Node 1 reaches only nodes 2 and 3. An election needs four nodes, but a value needs only two good disks."""
    run = Run(Case(disks=(GOOD, GOOD, FULL, GOOD, GOOD), cuts=both_ways((1, 4), (1, 5)), phase2=2))
    assert (run.problem(), run.cluster.resignations) == (None, [])


def test_a_leader_stays_if_the_only_able_node_must_not_lead():
    cluster = SlowCluster()

    # Only node 2 reaches both others. But both followers are barred from leading, as if their data were corrupt.
    cluster.cut(1, 3)
    cluster.bar_from_leading(2)
    cluster.bar_from_leading(3)
    cluster.run_for(seconds=1)

    # The leader's disk fills up, and nobody can take over.
    cluster.fill_disk(1)
    assert_node_1_stays_leader_and_serves_reads(cluster)


@pytest.mark.parametrize("trip_s", [0.0, 0.3])
def test_a_leader_stays_if_a_second_disk_fills_up_a_moment_after_its_own(trip_s):
    """Disks often fill up together, so a leader waits briefly before it resigns. Two full disks leave no quorum.

    The wait is 0.2 s plus a round trip, so the second disk fills up just within it.
    """
    cluster = SlowCluster()
    cluster.slow_down(trip_s)
    cluster.run_for(seconds=2)
    cluster.fill_disk(1)
    cluster.run_for(seconds=0.18)
    cluster.fill_disk(2)
    cluster.run_for(seconds=2)
    assert_node_1_stays_leader_and_serves_reads(cluster)


def test_a_leader_stays_if_a_second_disk_has_begun_to_hang_after_its_own():
    cluster = SlowCluster()

    # The leader's disk stops syncing.
    cluster.pause_syncs(1)
    cluster.write(1, b"a")
    cluster.run_for(seconds=Timing().hung_s / 2)

    # The disk of node 2 stops too, and is slow by the time that the leader's counts as hung. Node 3 then has the only
    # good disk, so no successor could do better.
    cluster.pause_syncs(2)
    cluster.write(1, b"b")
    cluster.run_for(seconds=Timing().hung_s / 2)
    assert_node_1_stays_leader_and_serves_reads(cluster)


def test_a_leader_stays_while_the_follower_that_it_needs_is_only_slow():
    cluster = SlowCluster()

    # Writes depend on the disk of node 2. It does not sync, but not for long enough to count as hung.
    cluster.cut(1, 3)
    cluster.pause_syncs(2)
    cluster.write(1, b"a")
    cluster.run_for(seconds=Timing().hung_s - 2)
    assert_node_1_stays_leader_and_serves_reads(cluster)


def test_a_leader_with_slow_links_stays_if_the_only_fast_quorum_has_full_disks():
    cluster = SlowCluster(nodes=5)

    # Nodes 3, 4 and 5 are a majority whose links stay fast, but two of them have full disks and cannot vote.
    cluster.cut_all_links_except((1, 2), (1, 4), (3, 4), (4, 5))
    cluster.fill_disk(3)
    cluster.fill_disk(5)

    # The leader's links become slow, and node 4 keeps following it.
    cluster.slow_down(trip_s=1.5 * TIMEOUT_S, only=1)
    cluster.run_for(seconds=3)
    assert (cluster.resignations, cluster.replica(4).leader) == ([], 1)


def test_a_leader_does_not_resign_for_a_dead_node_that_a_distant_peer_still_calls_able():
    """The leader first waits for `patience_s_max`, the longest time for which a peer may count on a silent node."""
    cluster = SlowCluster()

    # Node 2 has slow links and a full disk, so writes depend on node 3.
    cluster.slow_down(trip_s=0.3, only=2)
    cluster.fill_disk(2)
    cluster.run_for(seconds=1)

    # Node 3 dies, so the leader is no longer able. Reports also name the able peers of their sender, and node 2 is slow
    # to miss node 3. For a while, it therefore still reports that node 3 could lead.
    cluster.crash(3)
    cluster.run_for(seconds=Timing().patience_s_max + 1)
    assert_node_1_stays_leader_and_serves_reads(cluster)


def test_a_node_with_quick_links_follows_a_leader_with_slow_ones_until_it_is_known_to_be_able():
    """It can take over only once its peers have reported good disks. Until then, it must not be left leaderless."""
    cluster = SlowCluster(nodes=5)

    # While node 4 is down, the leader's links become slow.
    cluster.crash(4)
    cluster.cut_all_links_except((1, 2), (1, 3), (1, 4), (2, 4), (3, 4))
    cluster.run_for(seconds=2 * TIMEOUT_S)
    cluster.slow_down(trip_s=1.5 * TIMEOUT_S, only=1)
    cluster.run_for(seconds=TIMEOUT_S)

    # Node 4 starts with fast links to nodes 2 and 3. It does not know yet whether it is able, so it follows node 1.
    cluster.start(4)
    cluster.run_for(seconds=TIMEOUT_S)
    assert cluster.replica(4).leader == 1


def test_a_node_that_is_not_able_refuses_a_transfer():
    cluster = SlowCluster(nodes=5)

    # Node 2 reaches only nodes 1 and 4, and the disk of node 4 is full. That leaves it two of five votes.
    cluster.cut_all_links_except((1, 2), (1, 3), (1, 4), (2, 4))
    cluster.fill_disk(4)
    cluster.run_for(seconds=1)

    # The leader tries to hand over to node 2, which declines.
    cluster.hand_over(1, successor=2)
    assert "a disk that takes votes" in cluster.replica(2).why_not_leading(cluster.now)
    assert_node_1_stays_leader_and_serves_reads(cluster)


def test_a_candidate_stops_waiting_for_a_hung_disk_once_another_node_is_able():
    """A campaign blocks the nodes that have promised, so it must not last while another node could lead."""
    cluster = SlowCluster(nodes=5)

    # The working links form the chain 2-1-3-4-5. Only nodes 1, 2 and 3 run, and the disk of node 2 hangs.
    cluster.cut_all_links_except((1, 2), (1, 3), (3, 4), (4, 5))
    cluster.crash(4)
    cluster.crash(5)
    cluster.pause_syncs(2)

    # Node 1 resigns, and campaigns again. It has the promise of node 3, and keeps waiting for that of node 2.
    cluster.step_down(1)
    cluster.run_for(seconds=Timing().hung_s + 2)
    assert cluster.replica(1).role is Role.CANDIDATE

    # Nodes 4 and 5 return, and make a quorum with node 3. Node 1 gives up, which frees node 3 for their election.
    cluster.start(4)
    cluster.start(5)
    cluster.expect_leader(within_s=2, among=[3, 4])


def test_a_leader_with_a_full_disk_stays_if_a_successor_would_need_a_dead_node():
    cluster = SlowCluster()

    # The leader's disk fills up, so it is about to resign.
    cluster.fill_disk(1)
    cluster.run_for(seconds=0.1)

    # Node 3 dies just then, and both others notice at once.
    cluster.crash(3)
    for node in (1, 2):
        cluster.notice_dead_peer(node, peer=3)
    assert_node_1_stays_leader_and_serves_reads(cluster)


def test_a_leader_stays_if_its_disk_is_full_twice_for_a_moment():
    """Each time is too short to make the leader resign, and the two must not add up.

    A leader resigns after 0.2 s with a full disk.
    """
    cluster = SlowCluster()
    for is_full in (True, False, True, False):
        cluster.fill_disk(1, is_full)
        cluster.run_for(seconds=0.15)
    assert_node_1_stays_leader_and_serves_reads(cluster)


def test_a_full_leader_makes_way_for_a_new_voter():
    cluster = SlowCluster(nodes=5, members=(1, 2, 3), alpha=8)

    # Nodes 4 and 5 replace nodes 2 and 3 as voters.
    cluster.write(1, change(members=(1, 4, 5), listeners=(2, 3)))
    cluster.run_for(seconds=2 * TIMEOUT_S)

    # The leader's disk fills up. The two new voters are a quorum without it, so one of them takes over.
    cluster.fill_disk(1)
    cluster.expect_leader(among=[4, 5])


def test_a_hung_leader_refuses_no_writes_for_a_full_disk_that_it_does_not_need():
    cluster = SlowCluster(phase2=1)

    # The disk of node 3 is full, and the leader's hangs. One vote chooses a value here, so node 2 alone is enough.
    cluster.fill_disk(3)
    cluster.pause_syncs(1)
    cluster.propose(1, b"a")
    cluster.run_for(seconds=Timing().hung_s + 2)
    assert cluster.replica(1).can_propose()


def test_a_disk_is_not_blamed_for_the_time_in_which_its_node_stood_still():
    cluster = SlowCluster()
    cluster.run_for(seconds=2 * TIMEOUT_S)

    # The leader begins a sync that does not end. `on_stall` tells it that its process has not run for two election
    # timeouts, so it allows the disk that much more time.
    cluster.pause_syncs(1)
    cluster.write(1, b"a")
    cluster.replica(1).on_stall(stall_s=2 * TIMEOUT_S, now=cluster.now)

    # Otherwise the disk would count as slow after one timeout, and the leader would begin to send Eligibility reports.
    assert count_sent(cluster, Eligibility, seconds=2 * TIMEOUT_S) == 0


def test_a_node_that_repairs_its_journal_or_has_no_vote_does_not_call_itself_able():
    cluster = SlowCluster(nodes=4, members=(1, 2, 3))
    assert cluster.replica(2)._is_able(cluster.now)
    assert cluster.replica(3)._is_able(cluster.now)
    assert not cluster.replica(4)._is_able(cluster.now), "node 4 has no vote"

    # Node 3 now knows of a chosen slot that it cannot read, as after damage to its journal.
    cluster.replica(3).log.known_slot += 1
    assert not cluster.replica(3)._is_able(cluster.now)


def test_a_change_of_disk_state_is_reported_at_once_and_repeated_only_at_intervals():
    """The interval is `idle_leader_s`, which is 0.1 s."""
    cluster = SlowCluster()

    # An unchanged report goes to each of two peers at most once per interval.
    cluster.fill_disk(3)
    cluster.run_for(seconds=TIMEOUT_S)
    intervals_per_second = 1 / Timing().idle_leader_s
    assert count_sent(cluster, Eligibility, seconds=1, frm=3) <= 2 * intervals_per_second

    # A change goes to both peers in the next tick.
    for is_full in (True, False):
        cluster.fill_disk(2, is_full)
        assert count_sent(cluster, Eligibility, seconds=TICK_S, frm=2) == 2


def test_a_leader_whose_slow_disk_holds_up_writes_finds_a_successor_in_a_quiet_cluster():
    cluster = SlowCluster()

    # A healthy cluster sends no Eligibility reports, so those from the election expire.
    cluster.run_for(seconds=3 * TIMEOUT_S)

    # Writes queue up behind the leader's disk. It has to restart the reports to learn who can take over.
    cluster.pause_syncs(1)
    cluster.propose(1, b"a")
    cluster.replica(1).is_backlogged = True
    cluster.expect_leader(among=[2, 3])


def cluster_where_node_1_resigned_for_a_full_disk():
    """Return a cluster without a leader. Nodes 2 and 3 could lead, but the test keeps them from campaigning."""
    cluster = SlowCluster()
    for node in (2, 3):
        cluster.replica(node)._election.may_start_pre_vote = lambda now: False
    cluster.fill_disk(1)
    cluster.run_for(seconds=1)
    assert cluster.leaders() == []
    return cluster


def test_a_node_with_a_full_disk_sends_no_pre_vote_while_another_node_could_lead():
    """Node 1 has resigned for its full disk. Nodes 2 and 3 are able, but the test keeps them from campaigning.

    Any PreVote would therefore come from node 1.
    """
    cluster = cluster_where_node_1_resigned_for_a_full_disk()
    assert count_sent(cluster, PreVote, seconds=3) == 0


def test_a_node_that_is_not_able_leads_again_once_no_other_is_able():
    """Node 1 has resigned for its full disk. Nodes 2 and 3 are able, but the test keeps them from campaigning."""
    cluster = cluster_where_node_1_resigned_for_a_full_disk()

    # Without node 3, nobody can get writes chosen. Node 1 leads again, so that reads at least work.
    cluster.crash(3)
    cluster.run_for(seconds=2)
    assert cluster.leaders() == [1]


def test_a_node_with_a_full_disk_drops_a_won_pre_vote_when_it_learns_of_an_able_node():
    cluster = SlowCluster()

    # The leader dies. Node 2 starts a pre-vote despite its full disk, because it knows of no better node.
    cluster.crash(1)
    cluster.fill_disk(2)
    cluster.replica(3)._election.may_start_pre_vote = lambda now: False  # Node 3 never campaigns.
    while not cluster.on_wire(PreVote, frm=2):
        cluster.deliver_all()
        cluster.now += TICK_S
        cluster.run_timers()

    # Node 3 grants it, but first reports a good disk and calls itself able. So node 2 does not become a candidate.
    cluster.deliver(PreVote, to=3)
    cluster.deliver_packet(Packet(frm=3, to=2, message=Eligibility(disk=DiskState(), able=(3,))))
    cluster.deliver(PreVoteReply)
    assert cluster.replica(2).role is Role.FOLLOWER


def test_a_candidate_stays_able_while_its_campaign_keeps_a_slow_disk_busy():
    cluster = SlowCluster()

    # The leader resigns for its full disk. The next election waits for the others' slow syncs.
    cluster.fill_disk(1)
    cluster.pause_syncs(2)
    cluster.pause_syncs(3)
    cluster.run_for(seconds=1)

    # The candidate still calls itself able. Otherwise node 1 would conclude that nobody is, and campaign against it.
    assert count_sent(cluster, PreVote, seconds=3, frm=1) == 0
    assert cluster.replica(1).role is Role.FOLLOWER


def test_a_healthy_cluster_sends_no_reports_also_after_a_disk_was_full():
    cluster = SlowCluster()

    # A full disk causes Eligibility reports. The older message `NoDiskSpace` is only for nodes of 0.7.0.
    cluster.fill_disk(3)
    assert count_sent(cluster, NoDiskSpace, seconds=0.5) == 0
    assert count_sent(cluster, Eligibility, seconds=0.5) > 0

    # The reports stop once the disk has space.
    cluster.fill_disk(3, is_full=False)
    cluster.run_for(seconds=3 * TIMEOUT_S)
    assert count_sent(cluster, Eligibility, seconds=1) == 0


def test_the_disk_of_a_node_without_a_vote_does_not_matter():
    cluster = SlowCluster(nodes=4, members=(1, 2, 3))
    cluster.fill_disk(4)
    cluster.run_for(seconds=3 * TIMEOUT_S)

    # The leader ignores the report of listener 4. For a voter's full disk, it would send reports itself.
    cluster.deliver_packet(Packet(frm=4, to=1, message=Eligibility(disk=DiskState(is_full=True), able=(4,))))
    assert count_sent(cluster, Eligibility, seconds=0.5, frm=1) == 0


def test_a_leader_learns_of_a_full_disk_whose_node_does_not_know_that_it_has_become_a_voter():
    cluster = SlowCluster(members=(1, 2), alpha=8)

    # Node 3 becomes a voter, but its full disk keeps it from learning that.
    cluster.fill_disk(3)
    cluster.write(1, change(members=(1, 2, 3)))

    # Once writes need node 3, the leader reports that its disk blocks them.
    cluster.crash(2)
    cluster.run_for(seconds=2 * TIMEOUT_S)
    assert cluster.replica(1).starved_by == (3,)


def test_a_leader_learns_of_a_full_disk_whose_node_does_not_know_it_as_a_voter():
    cluster = SlowCluster(nodes=4, members=(1, 2, 3), alpha=8)

    # Node 4 becomes a voter and the leader. The full disk of node 3 keeps it from learning of that change.
    cluster.fill_disk(3)
    cluster.write(1, change(members=(2, 3, 4), listeners=(1,)))
    cluster.elect(4)

    # Once writes need node 3, the leader reports that its disk blocks them.
    cluster.crash(2)
    cluster.run_for(seconds=2 * TIMEOUT_S)
    assert cluster.replica(4).starved_by == (3,)


def test_a_node_without_a_leader_fetches_values_over_a_link_that_works():
    """A CatchUp asks for chosen values. Only one may be open at a time, so it must not be wasted on a broken link."""
    cluster = SlowCluster()

    # Node 3 falls behind, because its disk is full. It hears node 1, but cannot send to it.
    cluster.cut_one_way(frm=3, to=1)
    cluster.fill_disk(3)
    cluster.write(1, b"a")
    cluster.run_for(seconds=2 * TIMEOUT_S)

    # A heartbeat without a ballot says that node 1 no longer leads. It also shows node 3 that it lacks a slot. Node 3
    # has space again, and asks node 2 rather than the sender.
    cluster.fill_disk(3, is_full=False)
    heartbeat = Heartbeat(ballot=NO_BALLOT, commit_slot=cluster.commit_slots()[1], round=1, connected=False)
    cluster.deliver_packet(Packet(frm=1, to=3, message=heartbeat))
    assert [packet.to for packet in cluster.on_wire(CatchUp)] == [2]


def test_a_leader_with_slow_links_does_not_resign_for_followers_whose_slow_disks_are_idle():
    """An idle disk looks healthy, so a follower has to remember that its recent syncs were slow.

    Otherwise its heartbeats would offer to lead, and the leader would resign for a node that is no faster.
    """
    cluster = SlowCluster(nodes=4)
    cluster.fill_disk(4)  # A full disk makes all nodes exchange Eligibility reports.

    # Nodes 2 and 3 take two election timeouts to sync a vote, twice in a row.
    for value in (b"a", b"b"):
        cluster.pause_syncs(2)
        cluster.pause_syncs(3)
        cluster.write(1, value)
        cluster.run_for(seconds=2 * TIMEOUT_S)
        cluster.resume_syncs(2)
        cluster.resume_syncs(3)

    # Their disks are idle when the leader's links become slow.
    cluster.slow_down(trip_s=1.5 * TIMEOUT_S, only=1)
    cluster.run_for(seconds=2)
    assert (cluster.resignations, cluster.replica(2).leader) == ([], 1)
