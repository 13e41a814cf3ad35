"""Slow links make a cluster slow, and do not stop it. Nothing that safety rests on becomes patient (P67)."""

import pytest

from paxoskv.paxos.lease import LeaseTerms
from paxoskv.paxos.messages import Heartbeat
from paxoskv.paxos.timing import Timing
from tests.paxos.slow_links import SlowCluster
from tests.paxos.world import TICK_S, TIMEOUT_S

pytestmark = pytest.mark.core

PATIENCE_S_MAX = Timing().patience_s_max
FAILOVER_S = TIMEOUT_S + Timing().election_jitter_s + 2 * TICK_S


@pytest.mark.parametrize("nodes", [3, 5])
def test_the_leader_stays_and_all_nodes_serve_when_every_answer_comes_after_the_timeout(nodes):
    c = SlowCluster(nodes)
    c.slow_down(1.5 * TIMEOUT_S)
    c.tick(5)
    slot, token = c.propose(1, b"v"), c.read(2)
    c.tick(4 * TIMEOUT_S)
    assert (c.chosen[slot], c.reads_done[token], c.resignations) == (b"v", "ready", [])
    assert {c.replica(node).leader for node in c.nodes} == {1}


def test_a_leader_is_elected_on_such_links():
    c = SlowCluster()
    c.slow_down(1.5 * TIMEOUT_S)
    c.crash(1)
    c.tick_until("a successor", within_s=3 * PATIENCE_S_MAX, leader_in=[2, 3])


def test_a_stall_on_the_only_link_that_is_left_causes_no_election():
    c = SlowCluster()
    c.slow_down(0.15)
    c.crash(3)
    c.tick(2)
    c.cut(1, 2)
    c.tick(TIMEOUT_S)
    c.heal()
    c.tick(1)
    assert (c.replica(2).leader, c.resignations) == (1, [])


def test_a_leader_makes_way_if_only_its_own_links_are_slow():
    c = SlowCluster()
    c.slow_down(1.5 * TIMEOUT_S, only=1)
    c.tick(3)
    assert c.leaders() in ([2], [3])
    assert c.resignations == ["this node's links are slow, and those of node 2 are not"]


@pytest.mark.parametrize("obstacle", ["state", "disk"])
def test_a_leader_makes_no_way_for_a_node_that_cannot_lead(obstacle):
    c = SlowCluster(5)
    if obstacle == "state":
        c.carry_out(c.nodes[2], c.replica(2).bar(True, c.now))
    else:
        c.hold_disk(2)
    c.propose(1, b"v")
    c.tick(1)
    c.slow_down(1.5 * TIMEOUT_S, spared=[{2, 3}, {2, 4}])
    c.tick(3)
    assert (c.leaders(), c.resignations) == ([1], [])


def test_a_leader_makes_no_way_for_a_node_whose_quick_links_could_choose_no_value():
    c = SlowCluster(5, phase2=4)
    c.slow_down(1.5 * TIMEOUT_S, spared=[{2, 3}])
    c.tick(3)
    assert (c.leaders(), c.resignations) == ([1], [])


def test_a_leader_that_has_made_way_lets_the_others_campaign_first():
    c = SlowCluster()
    c.cut_one_way(2, 1)
    c.cut_one_way(3, 1)
    while not c.resignations:
        c.tick(TICK_S)
    c.heal()
    for _ in range(round(TIMEOUT_S / 2 / TICK_S)):
        c.now += TICK_S
        c.run_timers(late=(2, 3))
        c.settle()
    assert c.leaders() == []
    c.tick_until("a successor", leader_in=[2, 3])


def test_the_slow_links_of_one_follower_delay_no_resignation():
    c = SlowCluster()
    c.slow_down(1.5 * TIMEOUT_S, only=3)
    c.isolate(1)
    c.tick(TIMEOUT_S + 2 * TICK_S)
    assert c.leaders() == []


def test_patience_has_a_limit():
    c = SlowCluster()
    c.slow_down(TIMEOUT_S)
    c.slow_down(3 * TIMEOUT_S)
    c.tick(2)
    c.isolate(1)
    c.tick(PATIENCE_S_MAX + TICK_S)
    assert c.resignations == ["0 of the other members answer, and a quorum needs 1"]


@pytest.mark.parametrize("is_deaf", [False, True], ids=["silent", "deaf"])
def test_patience_shrinks_when_the_links_are_quick_again(is_deaf):
    c = SlowCluster()
    c.slow_down(1.5 * TIMEOUT_S)
    c.tick(1)
    c.speed_up()
    c.tick(14)
    if is_deaf:
        c.cut_one_way(2, 1)
        c.cut_one_way(3, 1)
    else:
        c.pause(1)
    c.tick_until("a successor", within_s=FAILOVER_S, leader_in=[2, 3])


def test_late_answers_give_no_lease_and_prove_no_fresh_state():
    c = SlowCluster(lease=LeaseTerms(TIMEOUT_S, 0.01))
    c.slow_down(1.5 * TIMEOUT_S)
    c.tick(1)
    leader, beats = c.replica(1), []
    for _ in range(50):
        c.now += TICK_S
        c.run_timers()
        beats += [packet.message.connected for packet in c.on_wire(Heartbeat, frm=1)]
        c.settle()
        assert not c.has_lease(1)
        assert not leader.is_in_touch(c.now)
        assert leader.reached_s(leader.log.commit_slot, c.now) <= c.now - 1.5 * TIMEOUT_S
    assert (c.leaders(), set(beats)) == ([1], {False})


def test_a_leader_says_why_it_has_resigned():
    c = SlowCluster()
    c.carry_out(c.nodes[1], c.replica(1).hand_over(2, c.now))
    c.tick(0.2)
    c.carry_out(c.nodes[2], c.replica(2).step_down(c.now))
    c.elect(3)
    c.carry_out(c.nodes[3], c.replica(3).bar(True, c.now))
    assert [reason.split(" under ")[0] for reason in c.resignations] == [
        "node 2 campaigns",
        "this node is stopping",
        "this node's state differs from that of the majority",
    ]
