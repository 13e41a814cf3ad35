"""A node does not count its own stalls against others, and still notices a real failure (P57)."""

from __future__ import annotations

import pytest

from paxoskv.paxos.effects import Effects
from paxoskv.paxos.lease import LeaseTerms
from paxoskv.paxos.messages import Heartbeat
from paxoskv.paxos.stalls import ALLOWED_TIMEOUTS_MAX, REMEMBERED_TIMEOUTS, Stalls
from paxoskv.paxos.timing import Timing
from tests.paxos.world import TICK_S, TIMEOUT_S, Cluster

pytestmark = pytest.mark.core

FAILOVER_S = TIMEOUT_S + Timing().election_jitter_s + 2 * TICK_S


@pytest.fixture
def c():
    cluster = Cluster(lease=LeaseTerms(0.2, 0.01))
    cluster.elect(1)
    return cluster


def stall_all(c, seconds):
    c.now += seconds
    for node in c.nodes:
        c.replica(node).on_stall(seconds, c.now)
    c.run_timers()


def test_a_write_that_waits_for_the_disk_survives_a_stall_of_all_nodes(c):
    c.hold_disk(1)
    slot = c.propose(1, b"v")
    stall_all(c, 1.0)
    assert [c.replica(node).leader for node in c.nodes] == [1, 1, 1]
    c.release_disk(1)
    c.settle()
    assert c.chosen[slot] == b"v"


def test_followers_that_stall_often_wait_longer_for_the_leader(c):
    for _ in range(3):
        stall_all(c, 0.2)
        c.tick(0.1)
    c.pause(1)
    c.tick(0.8)
    assert [c.replica(node).leader for node in c.nodes] == [1, 1, 1]
    c.tick_until("the allowance is used up", within_s=FAILOVER_S, leader_in=[2, 3])


def test_a_stall_extends_no_lease_and_proves_no_quorum(c):
    stall_all(c, 1.0)
    assert not c.has_lease(1)
    assert not c.replica(1).is_in_touch(c.now)
    assert [packet.message.connected for packet in c.on_wire(Heartbeat, frm=1)] == [False, False]


def test_one_punctual_follower_replaces_a_silent_leader_in_the_usual_time(c):
    c.replica(3).on_stall(1.0, c.now)
    c.pause(1)
    c.tick_until("node 3 consents", within_s=FAILOVER_S, leader=2)


def test_a_killed_leader_is_replaced_without_any_allowance(c):
    stall_all(c, 1.0)
    c.tick(0.1)
    c.crash(1)
    for node in (2, 3):
        c.carry_out(c.nodes[node], c.replica(node).on_peer_down(1, c.now))
    c.tick_until("its lease is over", within_s=TIMEOUT_S, leader_in=[2, 3])


def test_old_stalls_delay_no_failover(c):
    stall_all(c, 1.0)
    c.tick(REMEMBERED_TIMEOUTS * TIMEOUT_S)
    c.pause(1)
    c.tick_until("the stall is forgotten", within_s=FAILOVER_S, leader_in=[2, 3])


def test_the_allowance_has_a_limit(c):
    stall_all(c, (ALLOWED_TIMEOUTS_MAX + 1) * TIMEOUT_S + TICK_S)
    assert c.leaders() == []


def apply_for(c, seconds, busy):
    """The busy nodes apply a slot and read nothing. The others run as usual."""
    began_s = c.now
    for node in busy:
        c.pause(node)
    while c.now < began_s + seconds:
        for node in busy:
            c.carry_out(c.nodes[node], Effects(send_now=c.replica(node).on_applying(began_s, c.now)))
        c.tick(0.05)
    for node in busy:
        c.resume(node)


@pytest.mark.parametrize("busy", [[1], [1, 2], [1, 2, 3]])
def test_a_slot_that_takes_long_to_apply_causes_no_election(c, busy):
    ballot = c.replica(1).ballot
    apply_for(c, 10 * TIMEOUT_S, busy)
    c.run_timers()
    assert [c.replica(node).ballot for node in c.nodes] == [ballot] * 3
    c.tick(30 * TIMEOUT_S)
    assert [c.replica(node).ballot for node in c.nodes] == [ballot] * 3
    c.pause(1)
    c.tick_until("the long slot is forgotten", within_s=FAILOVER_S, leader_in=[2, 3])


def test_a_long_slot_counts_after_a_longer_one_is_forgotten() -> None:
    """Otherwise repeated slow writes cause failovers, each of which extends every lease."""
    stalls = Stalls(election_timeout_s=0.4)
    stalls.add_work(3.0, now=3.0)
    stalls.add_work(2.5, now=6.0)
    allowances_s = []
    for now in (6.0, 7.0, 9.0):
        stalls.expire(now)
        allowances_s.append(stalls.allowance_s)
    assert allowances_s == [6.0, 5.0, 0.0]
