"""A node that is not able neither leads nor campaigns while another node is able (P68)."""

import itertools
import random

import pytest

from paxoskv.paxos.ballot import NO_BALLOT
from paxoskv.paxos.messages import Ability, CatchUp, DiskState, Full, Heartbeat, PreVote, PreVoteReply
from paxoskv.paxos.replica import Role
from paxoskv.paxos.timing import Timing
from tests.paxos.members import change
from tests.paxos.progress import DEAD, FULL, GOOD, HUNG, Case, Run, problem, random_cases
from tests.paxos.slow_links import SlowCluster
from tests.paxos.world import TICK_S, TIMEOUT_S, Packet

pytestmark = pytest.mark.core


def both_ways(*links):
    return tuple(direction for link in links for direction in (link, link[::-1]))


def only(*links):
    """Return the cuts that leave five nodes with these links."""
    return both_ways(*set(itertools.combinations(range(1, 6), 2)) - set(links))


def count_sent(c, kind, seconds, frm=None):
    count = 0
    for _ in range(round(seconds / TICK_S)):
        c.now += TICK_S
        c.run_timers()
        count += len(c.on_wire(kind, frm=frm))
        c.settle()
    return count


CHAIN_DISKS, CHAIN = (FULL, GOOD, GOOD, GOOD, GOOD), only((1, 2), (1, 3), (3, 4), (4, 5))
"""Only node 4 is able. Node 3 links it to the leader, and refuses its consent for as long as it hears that leader."""
HARD = {
    "a hung leader reaches one follower": Case((HUNG, GOOD, GOOD), both_ways((1, 3))),
    "the leader needs a full follower": Case((GOOD, FULL, GOOD, GOOD, GOOD), both_ways((1, 4), (1, 5))),
    "the leader needs a hung follower": Case((GOOD, HUNG, GOOD, GOOD, GOOD), both_ways((1, 4), (1, 5))),
    "a full leader far from the others": Case((FULL, GOOD, GOOD), ((3, 1),), trip_s=0.3),
    "the able node is two links away": Case(CHAIN_DISKS, CHAIN, has_leases=True),
    "the able node is two long links away": Case(CHAIN_DISKS, CHAIN, trip_s=0.3),
    "full disks elect the only pair with room": Case((FULL, FULL, GOOD, GOOD, DEAD), phase2=2),
}


@pytest.mark.parametrize("name", HARD)
def test_writes_go_on_after_one_election(name):
    assert HARD[name].is_solvable
    run = Run(HARD[name])
    assert run.problem() is None
    assert len(run.cluster.resignations) == 1


def test_writes_go_on_in_some_other_cases():
    """The release tries all cases of three nodes, and thousands of five."""
    cases = itertools.islice(random_cases(3, random.Random(1)), 4)
    assert {case: wrong for case in cases if (wrong := problem(case))} == {}


def assert_stays_and_serves_reads(c):
    token = c.read(1)
    c.tick(1)
    assert (c.resignations, c.reads_done[token]) == ([], "ready")


def test_a_full_leader_stays_and_refuses_writes_if_its_followers_do_not_reach_each_other():
    c = SlowCluster()
    c.cut(2, 3)
    c.tick(1)
    c.fill_disk(1)
    c.tick(TIMEOUT_S)
    assert c.replica(1).starved_by == (), "writes wait for a successor at first"
    assert_stays_and_serves_reads(c)
    assert c.replica(1).starved_by == (1,)


def test_a_hung_leader_goes_on_writing_if_its_followers_do_not_reach_each_other():
    run = Run(Case((HUNG, GOOD, GOOD), both_ways((2, 3))))
    assert (run.problem(), run.cluster.resignations) == (None, [])


def test_a_leader_stays_if_the_nodes_with_room_could_not_be_elected():
    c = SlowCluster(5, phase2=2)
    c.crash(5)
    c.hold_disk(2)
    c.write(1, b"a")
    c.tick(1)
    c.fill_disk(1)
    assert_stays_and_serves_reads(c)


def test_a_leader_that_can_choose_values_stays_although_it_could_not_be_elected_again():
    run = Run(Case((GOOD, GOOD, FULL, GOOD, GOOD), both_ways((1, 4), (1, 5)), phase2=2))
    assert (run.problem(), run.cluster.resignations) == (None, [])


def test_a_leader_stays_if_the_only_able_node_must_not_lead():
    c = SlowCluster()
    c.cut(1, 3)
    c.carry_out(c.nodes[2], c.replica(2).bar(True, c.now))
    c.carry_out(c.nodes[3], c.replica(3).bar(True, c.now))
    c.tick(1)
    c.fill_disk(1)
    assert_stays_and_serves_reads(c)


@pytest.mark.parametrize("trip_s", [0.0, 0.3])
def test_a_leader_stays_if_a_second_disk_fills_up_a_moment_after_its_own(trip_s):
    c = SlowCluster()
    c.slow_down(trip_s)
    c.tick(2)
    c.fill_disk(1)
    c.tick(0.18)
    c.fill_disk(2)
    c.tick(2)
    assert_stays_and_serves_reads(c)


def test_a_leader_stays_if_a_second_disk_has_begun_to_hang_after_its_own():
    c = SlowCluster()
    c.hold_disk(1)
    c.write(1, b"a")
    c.tick(Timing().hung_s / 2)
    c.hold_disk(2)
    c.write(1, b"b")
    c.tick(Timing().hung_s / 2)
    assert_stays_and_serves_reads(c)


def test_a_leader_stays_while_the_follower_that_it_needs_is_only_slow():
    c = SlowCluster()
    c.cut(1, 3)
    c.hold_disk(2)
    c.write(1, b"a")
    c.tick(Timing().hung_s - 2)
    assert_stays_and_serves_reads(c)


def test_a_leader_with_slow_links_makes_no_way_for_a_node_whose_quick_links_lead_to_full_disks():
    c = SlowCluster(5)
    c.keep_links((1, 2), (1, 4), (3, 4), (4, 5))
    c.fill_disk(3)
    c.fill_disk(5)
    c.slow_down(1.5 * TIMEOUT_S, only=1)
    c.tick(3)
    assert (c.resignations, c.replica(4).leader) == ([], 1)


def test_a_leader_makes_no_way_for_a_dead_node_that_a_distant_peer_still_calls_able():
    c = SlowCluster()
    c.slow_down(0.3, only=2)
    c.fill_disk(2)
    c.tick(1)
    c.crash(3)
    c.tick(Timing().patience_s_max + 1)
    assert_stays_and_serves_reads(c)


def test_a_node_with_quick_links_follows_a_leader_with_slow_ones_until_it_is_known_to_be_able():
    """Its peers follow that leader and send no reports, so without a leader it would lack the proof for ever."""
    c = SlowCluster(5)
    c.crash(4)
    c.keep_links((1, 2), (1, 3), (1, 4), (2, 4), (3, 4))
    c.tick(2 * TIMEOUT_S)
    c.slow_down(1.5 * TIMEOUT_S, only=1)
    c.tick(TIMEOUT_S)
    c.start(4)
    c.tick(TIMEOUT_S)
    assert c.replica(4).leader == 1


def test_a_node_that_is_not_able_refuses_a_transfer():
    c = SlowCluster(5)
    c.keep_links((1, 2), (1, 3), (1, 4), (2, 4))
    c.fill_disk(4)
    c.tick(1)
    c.carry_out(c.nodes[1], c.replica(1).hand_over(2, c.now))
    assert "a disk that takes votes" in c.replica(2).why_not_leading(c.now)
    assert_stays_and_serves_reads(c)


def test_a_candidate_stops_waiting_for_a_hung_disk_once_another_node_is_able():
    """Node 3 has promised its ballot, and neither campaigns nor consents while the campaign lasts."""
    c = SlowCluster(5)
    c.keep_links((1, 2), (1, 3), (3, 4), (4, 5))
    c.crash(4)
    c.crash(5)
    c.hold_disk(2)
    c.carry_out(c.nodes[1], c.replica(1).step_down(c.now))
    c.tick(Timing().hung_s + 2)
    assert c.replica(1).role is Role.CANDIDATE
    c.start(4)
    c.start(5)
    c.tick_until("an able node leads", within_s=2, leader_in=[3, 4])


def test_a_full_leader_makes_no_way_for_a_node_whose_process_is_known_to_be_gone():
    c = SlowCluster()
    c.fill_disk(1)
    c.tick(0.1)
    c.crash(3)
    for node in (1, 2):
        c.carry_out(c.nodes[node], c.replica(node).on_peer_down(3, c.now))
    assert_stays_and_serves_reads(c)


def test_a_leader_stays_if_its_disk_is_full_twice_for_a_moment():
    c = SlowCluster()
    for is_full in (True, False, True, False):
        c.fill_disk(1, is_full)
        c.tick(0.15)
    assert_stays_and_serves_reads(c)


def test_a_full_leader_makes_way_for_a_new_voter():
    c = SlowCluster(5, members=(1, 2, 3), alpha=8)
    c.write(1, change((1, 4, 5), listeners=(2, 3)))
    c.tick(2 * TIMEOUT_S)
    c.fill_disk(1)
    c.tick_until("a successor", leader_in=[4, 5])


def test_a_hung_leader_refuses_no_writes_for_a_full_disk_that_it_does_not_need():
    c = SlowCluster(phase2=1)
    c.fill_disk(3)
    c.hold_disk(1)
    c.propose(1, b"a")
    c.tick(Timing().hung_s + 2)
    assert c.replica(1).can_propose()


def test_a_disk_is_not_blamed_for_the_time_in_which_its_node_stood_still():
    c = SlowCluster()
    c.tick(2 * TIMEOUT_S)
    c.hold_disk(1)
    c.write(1, b"a")
    c.replica(1).on_stall(2 * TIMEOUT_S, c.now)
    assert count_sent(c, Ability, 2 * TIMEOUT_S) == 0


def test_a_node_that_repairs_its_journal_or_has_no_vote_does_not_call_itself_able():
    c = SlowCluster(4, members=(1, 2, 3))
    assert [c.replica(node)._is_able(c.now) for node in (2, 3, 4)] == [True, True, False]
    c.replica(3).log.known_slot += 1
    assert not c.replica(3)._is_able(c.now)


def test_a_change_is_reported_at_once_and_the_same_state_only_now_and_then():
    c = SlowCluster()
    c.fill_disk(3)
    c.tick(TIMEOUT_S)
    assert count_sent(c, Ability, 1, frm=3) <= 2 / Timing().idle_leader_s
    for is_full in (True, False):
        c.fill_disk(2, is_full)
        assert count_sent(c, Ability, TICK_S, frm=2) == 2


def test_a_leader_with_a_backlog_asks_for_the_reports_that_it_needs_to_make_way():
    c = SlowCluster()
    c.tick(3 * TIMEOUT_S)
    c.hold_disk(1)
    c.propose(1, b"a")
    c.replica(1).is_backlogged = True
    c.tick_until("a successor", leader_in=[2, 3])


def without_leader_beside_a_full_disk():
    """Nodes 2 and 3 are able, but do not campaign, and node 1 has resigned for its full disk."""
    c = SlowCluster()
    for node in (2, 3):
        c.replica(node)._election.may_start_pre_vote = lambda now: False
    c.fill_disk(1)
    c.tick(1)
    assert c.leaders() == []
    return c


def test_a_node_that_is_not_able_does_not_ask_for_consent_while_another_is_able():
    assert count_sent(without_leader_beside_a_full_disk(), PreVote, 3) == 0


def test_a_node_that_is_not_able_leads_again_once_no_other_is_able():
    c = without_leader_beside_a_full_disk()
    c.crash(3)
    c.tick(2)
    assert c.leaders() == [1]


def test_consent_is_not_used_if_an_able_node_has_become_known_since_the_request():
    c = SlowCluster()
    c.crash(1)
    c.fill_disk(2)
    c.replica(3)._election.may_start_pre_vote = lambda now: False
    while not c.on_wire(PreVote, frm=2):
        c.settle()
        c.now += TICK_S
        c.run_timers()
    c.deliver(PreVote, to=3)
    c.hand(Packet(3, 2, Ability(DiskState(), able=(3,))))
    c.deliver(PreVoteReply)
    assert c.replica(2).role is Role.FOLLOWER


def test_a_candidate_stays_able_while_its_campaign_keeps_a_slow_disk_busy():
    c = SlowCluster()
    c.fill_disk(1)
    c.hold_disk(2)
    c.hold_disk(3)
    c.tick(1)
    assert (count_sent(c, PreVote, 3, frm=1), c.replica(1).role) == (0, Role.FOLLOWER)


def test_a_healthy_cluster_sends_no_reports_also_after_a_disk_was_full():
    c = SlowCluster()
    c.fill_disk(3)
    assert count_sent(c, Full, 0.5) == 0
    assert count_sent(c, Ability, 0.5) > 0
    c.fill_disk(3, False)
    c.tick(3 * TIMEOUT_S)
    assert count_sent(c, Ability, 1) == 0


def test_the_disk_of_a_node_without_a_vote_does_not_matter():
    c = SlowCluster(4, members=(1, 2, 3))
    c.fill_disk(4)
    c.tick(3 * TIMEOUT_S)
    c.hand(Packet(4, 1, Ability(DiskState(is_full=True), able=(4,))))
    assert count_sent(c, Ability, 0.5, frm=1) == 0


def test_a_leader_learns_of_a_full_disk_whose_node_does_not_know_that_it_has_become_a_voter():
    c = SlowCluster(members=(1, 2), alpha=8)
    c.fill_disk(3)
    c.write(1, change((1, 2, 3)))
    c.crash(2)
    c.tick(2 * TIMEOUT_S)
    assert c.replica(1).starved_by == (3,)


def test_a_leader_learns_of_a_full_disk_whose_node_does_not_know_it_as_a_voter():
    c = SlowCluster(4, members=(1, 2, 3), alpha=8)
    c.fill_disk(3)
    c.write(1, change((2, 3, 4), listeners=(1,)))
    c.elect(4)
    c.crash(2)
    c.tick(2 * TIMEOUT_S)
    assert c.replica(4).starved_by == (3,)


def test_a_node_without_a_leader_fetches_values_over_a_link_that_works():
    """Only one request may be open, so the peer whose heartbeat comes first would get every one of them."""
    c = SlowCluster()
    c.cut_one_way(3, 1)
    c.fill_disk(3)
    c.write(1, b"a")
    c.tick(2 * TIMEOUT_S)
    c.fill_disk(3, False)
    c.hand(Packet(1, 3, Heartbeat(NO_BALLOT, c.commit_slots()[1], 1, connected=False)))
    assert [packet.to for packet in c.on_wire(CatchUp)] == [2]


def test_a_leader_with_slow_links_makes_no_way_for_followers_whose_slow_disks_are_idle():
    """They would be busy with the promises of the next election, and idle again just when its winner begins to lead."""
    c = SlowCluster(4)
    c.fill_disk(4)  # so that reports prove them able
    for value in (b"a", b"b"):
        c.hold_disk(2)
        c.hold_disk(3)
        c.write(1, value)
        c.tick(2 * TIMEOUT_S)
        c.release_disk(2)
        c.release_disk(3)
    c.slow_down(1.5 * TIMEOUT_S, only=1)
    c.tick(2)
    assert (c.resignations, c.replica(2).leader) == ([], 1)
