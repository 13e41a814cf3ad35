"""Slow links make a cluster slow, but do not stop it (P67).

A node's "patience" is how long it waits for a silent peer: five round trips of their link, but between one and eight
election timeouts (TIMEOUT_S, 0.4 s). Node 1 leads at the start of each test.
"""

import pytest

from paxoskv.paxos.acceptor import NAMED_BYTES_MIN
from paxoskv.paxos.lease import LeaseTerms
from paxoskv.paxos.messages import Heartbeat
from paxoskv.paxos.timing import Timing
from tests.paxos.slow_links import SlowCluster
from tests.paxos.world import TICK_S, TIMEOUT_S

pytestmark = pytest.mark.core

SLOW_ROUND_TRIP_S = 1.5 * TIMEOUT_S
PATIENCE_S_MAX = Timing().patience_s_max
USUAL_FAILOVER_S = TIMEOUT_S + Timing().election_jitter_s + 2 * TICK_S


@pytest.mark.parametrize("nodes", [3, 5])
def test_the_leader_stays_and_all_nodes_serve_when_every_answer_comes_after_the_timeout(nodes):
    cluster = SlowCluster(nodes)

    # Every round trip takes longer than the election timeout.
    cluster.slow_down(trip_s=SLOW_ROUND_TRIP_S)
    cluster.run_for(seconds=5)

    # A write and a follower's read still succeed, without any election.
    slot = cluster.propose(1, b"v")
    token = cluster.read(2)
    cluster.run_for(seconds=4 * TIMEOUT_S)
    assert cluster.chosen[slot] == b"v"
    assert cluster.read_results[token] == "ready"
    assert cluster.resignations == []
    assert {cluster.replica(node).leader for node in cluster.nodes} == {1}


def test_a_leader_is_elected_although_round_trips_exceed_the_election_timeout():
    cluster = SlowCluster(nodes=3)
    cluster.slow_down(trip_s=SLOW_ROUND_TRIP_S)
    cluster.crash(1)
    cluster.expect_leader(within_s=3 * PATIENCE_S_MAX, among=[2, 3])


def test_a_stall_on_the_only_link_that_is_left_causes_no_election():
    cluster = SlowCluster(nodes=3)

    # The leader depends on its link to node 2. Round trips of 0.15 s raise the patience on that link to 0.75 s.
    cluster.slow_down(trip_s=0.15)
    cluster.crash(3)
    cluster.run_for(seconds=2)

    # The link carries nothing for a normal election timeout.
    cluster.cut(1, 2)
    cluster.run_for(seconds=TIMEOUT_S)
    cluster.heal()
    cluster.run_for(seconds=1)
    assert cluster.replica(2).leader == 1
    assert cluster.resignations == []


def test_a_leader_makes_way_if_only_its_own_links_are_slow():
    cluster = SlowCluster(nodes=3)
    cluster.slow_down(trip_s=SLOW_ROUND_TRIP_S, only=1)
    cluster.run_for(seconds=3)
    assert cluster.leaders() in ([2], [3])
    assert cluster.resignations == ["this node's links are slow, and those of node 2 are not"]


@pytest.mark.parametrize("obstacle", ["corrupt state", "stuck disk"])
def test_a_leader_with_slow_links_does_not_resign_for_a_node_that_cannot_lead(obstacle):
    """A leader with slow links normally resigns for a node with fast ones. Here that node could not take over."""
    cluster = SlowCluster(nodes=5)

    # Node 2 is barred from leading because its state is wrong, or its disk does not sync.
    if obstacle == "corrupt state":
        cluster.bar_from_leading(2)
    else:
        cluster.pause_syncs(2)
    cluster.propose(1, b"v")
    cluster.run_for(seconds=1)

    # All links slow down except 2-3 and 2-4, so node 2 is the only node with fast links to a majority. If it could
    # lead, node 1 would resign for it.
    cluster.slow_down(trip_s=SLOW_ROUND_TRIP_S, spared=[{2, 3}, {2, 4}])
    cluster.run_for(seconds=3)
    assert cluster.leaders() == [1]
    assert cluster.resignations == []


def test_a_leader_with_slow_links_stays_if_no_node_has_fast_links_to_a_phase_2_quorum():
    """A leader with slow links resigns only if another node could get values chosen faster."""
    cluster = SlowCluster(nodes=5, phase2=4)

    # Only the link between nodes 2 and 3 stays fast. Two nodes can elect a leader, but a value needs four.
    cluster.slow_down(trip_s=SLOW_ROUND_TRIP_S, spared=[{2, 3}])
    cluster.run_for(seconds=3)
    assert cluster.leaders() == [1]
    assert cluster.resignations == []


def test_a_leader_that_has_made_way_lets_the_others_campaign_first():
    """It knows first that there is no leader, so it would otherwise tend to win again, despite its bad links."""
    cluster = SlowCluster(nodes=3)

    # The leader gets no answers, and resigns.
    cluster.cut_one_way(frm=2, to=1)
    cluster.cut_one_way(frm=3, to=1)
    while not cluster.resignations:
        cluster.run_for(seconds=TICK_S)

    # Its links recover. For half an election timeout only its own timer runs, but it does not use that head start.
    cluster.heal()
    for _ in range(round(TIMEOUT_S / 2 / TICK_S)):
        cluster.now += TICK_S
        cluster.run_timers(late=(2, 3))
        cluster.deliver_all()
    assert cluster.leaders() == []

    # Once all timers run, another node wins.
    cluster.expect_leader(among=[2, 3])


def test_the_slow_links_of_one_follower_delay_no_resignation():
    """If its slowest link set the patience with all peers, a leader that is cut off would keep its clients waiting."""
    cluster = SlowCluster(nodes=3)

    # The link to node 3 is slow, but the leader has a fast quorum with node 2.
    cluster.slow_down(trip_s=SLOW_ROUND_TRIP_S, only=3)

    # When it is cut off, it resigns after the normal timeout.
    cluster.isolate(1)
    cluster.run_for(seconds=TIMEOUT_S + 2 * TICK_S)
    assert cluster.leaders() == []


def test_a_cut_off_leader_resigns_within_a_fixed_limit_however_slow_its_links_were():
    cluster = SlowCluster(nodes=3)

    # The links slow down in two steps, so that the patience keeps up. Five round trips then exceed PATIENCE_S_MAX.
    cluster.slow_down(trip_s=TIMEOUT_S)
    cluster.slow_down(trip_s=3 * TIMEOUT_S)
    cluster.run_for(seconds=2)

    # The leader is cut off, and waits no longer than that limit.
    cluster.isolate(1)
    cluster.run_for(seconds=PATIENCE_S_MAX + TICK_S)
    assert cluster.resignations == ["0 of the other members answer, and a quorum needs 1"]


@pytest.mark.parametrize("is_deaf", [False, True], ids=["the leader stops", "the leader hears nothing"])
def test_patience_shrinks_when_the_links_are_quick_again(is_deaf):
    """Otherwise one period of slow links would delay every later failover. The patience halves every 4 s."""
    cluster = SlowCluster(nodes=3)

    # Slow links raise the patience to 3 s. In 14 s of fast links it halves three times, back to the election timeout.
    cluster.slow_down(trip_s=SLOW_ROUND_TRIP_S)
    cluster.run_for(seconds=1)
    cluster.speed_up()
    cluster.run_for(seconds=14)

    # The leader stops hearing its peers, or stops altogether. It is replaced in the normal time.
    if is_deaf:
        cluster.cut_one_way(frm=2, to=1)
        cluster.cut_one_way(frm=3, to=1)
    else:
        cluster.pause(1)
    cluster.expect_leader(within_s=USUAL_FAILOVER_S, among=[2, 3])


def test_late_answers_give_no_lease_and_prove_no_fresh_state():
    """Patience keeps a leader in place. If it also made old answers count as recent, reads could return stale data."""
    cluster = SlowCluster(nodes=3, lease=LeaseTerms(length_s=TIMEOUT_S, drift_max=0.01))
    leader = cluster.replica(1)

    # A lease counts from when a heartbeat was sent, so each answer arrives after the lease that it grants has ended.
    cluster.slow_down(trip_s=SLOW_ROUND_TRIP_S)
    cluster.run_for(seconds=1)

    # At every tick of half a second, the leader knows that its last contact with a quorum is a round trip old.
    heartbeats = []
    for _ in range(round(0.5 / TICK_S)):
        cluster.now += TICK_S
        cluster.run_timers()
        heartbeats += [packet.message for packet in cluster.on_wire(Heartbeat, frm=1)]
        cluster.deliver_all()
        assert not cluster.has_lease(1)
        assert not leader.is_in_touch(cluster.now), "it has had no contact within an election timeout"
        last_contact_s = leader.reached_s(leader.log.commit_slot, cluster.now)
        assert last_contact_s <= cluster.now - SLOW_ROUND_TRIP_S

    # It still leads, but no heartbeat has told the followers that it is connected to a quorum.
    assert cluster.leaders() == [1]
    assert {heartbeat.connected for heartbeat in heartbeats} == {False}


def test_a_leader_says_why_it_has_resigned():
    """An operator needs the reason to tell a planned change of leader from a fault."""
    cluster = SlowCluster(nodes=3)

    # Node 1 hands the leadership to node 2.
    cluster.hand_over(1, successor=2)
    cluster.run_for(seconds=0.2)

    # Node 2 steps down, as it does before a clean shutdown.
    cluster.step_down(2)

    # Node 3 is elected, and then barred from leading because its state is wrong.
    cluster.elect(3)
    cluster.bar_from_leading(3)

    after_transfer, after_step_down, after_bar = cluster.resignations
    assert after_transfer.startswith("node 2 campaigns under ")
    assert after_step_down == "this node is stopping"
    assert after_bar == "this node's state differs from that of the majority"


def test_only_a_leader_with_slow_links_and_few_open_bytes_waits_for_its_links():
    """P83: only then may it mirror its proposals."""
    cluster = SlowCluster(nodes=3)
    assert not cluster.replica(1).waits_for_links()

    cluster.slow_down(trip_s=0.15)
    cluster.run_for(seconds=1)
    cluster.propose(1, bytes(NAMED_BYTES_MIN // 2))
    assert [node for node in cluster.nodes if cluster.replica(node).waits_for_links()] == [1]

    # Two small values together are as large as a large one, until they are chosen.
    cluster.propose(1, bytes(NAMED_BYTES_MIN // 2))
    assert not cluster.replica(1).waits_for_links()
    cluster.run_for(seconds=1)
    assert cluster.replica(1).waits_for_links()
