"""A node does not blame its peers for a "stall", a time in which it did not run itself (P57).

It adds its recent stalls to its election timeout (TIMEOUT_S, 0.4 s). This "allowance" is limited, and expires, so real
failures are still noticed. Node 1 leads three nodes at the start of each scenario.
"""

from __future__ import annotations

import pytest

from paxoskv.paxos.effects import Effects
from paxoskv.paxos.lease import LeaseTerms
from paxoskv.paxos.messages import Heartbeat
from paxoskv.paxos.pause_aware_timeouts import ALLOWED_TIMEOUTS_MAX, REMEMBERED_TIMEOUTS, Stalls
from paxoskv.paxos.timing import Timing
from tests.paxos.world import TICK_S, TIMEOUT_S, Cluster

pytestmark = pytest.mark.core

USUAL_FAILOVER_S = TIMEOUT_S + Timing().election_jitter_s + 2 * TICK_S


@pytest.fixture
def cluster():
    """Three nodes with read leases, led by node 1."""
    cluster = Cluster(lease=LeaseTerms(length_s=0.2, drift_max=0.01))
    cluster.elect(1)
    return cluster


def stall_all(cluster, seconds):
    """Let `seconds` pass in which no node runs, as on an overloaded machine."""
    cluster.now += seconds
    for node in cluster.nodes:
        cluster.replica(node).on_stall(seconds, cluster.now)
    cluster.run_timers()


def test_a_write_that_waits_for_the_disk_survives_a_stall_of_all_nodes(cluster):
    cluster.pause_syncs(1)
    slot = cluster.propose(1, b"v")

    # The stall is longer than the election timeout, but nobody gives up on the leader.
    stall_all(cluster, seconds=1.0)
    assert [cluster.replica(node).leader for node in cluster.nodes] == [1, 1, 1]

    # The write then completes.
    cluster.resume_syncs(1)
    cluster.deliver_all()
    assert cluster.chosen[slot] == b"v"


def test_followers_that_stall_often_wait_longer_for_the_leader(cluster):
    # Three stalls raise every node's timeout from 0.4 s to 1 s.
    for _ in range(3):
        stall_all(cluster, seconds=0.2)
        cluster.run_for(seconds=0.1)

    # The leader falls silent, and is still followed after twice the normal timeout.
    cluster.pause(1)
    cluster.run_for(seconds=0.8)
    assert [cluster.replica(node).leader for node in cluster.nodes] == [1, 1, 1]

    # It is replaced in the end.
    cluster.expect_leader(within_s=USUAL_FAILOVER_S, among=[2, 3])


def test_a_stall_extends_no_lease_and_proves_no_quorum(cluster):
    """Another leader may have been elected during the stall, so trusting earlier answers would risk stale reads."""
    # The stall outlasts both the read lease of 0.2 s and the election timeout.
    stall_all(cluster, seconds=1.0)
    assert not cluster.has_lease(1)
    assert not cluster.replica(1).is_in_touch(cluster.now), "it has had no recent contact with a quorum"

    # Its heartbeats tell both followers that it is not connected to a quorum.
    assert [packet.message.connected for packet in cluster.on_wire(Heartbeat, frm=1)] == [False, False]


def test_one_punctual_follower_replaces_a_silent_leader_in_the_usual_time(cluster):
    """A stall delays only the stalled node's campaign. Otherwise one overloaded node would delay every failover."""
    # Node 3 has stalled, and would wait longer before it campaigns. It still helps to elect node 2.
    cluster.replica(3).on_stall(stall_s=1.0, now=cluster.now)
    cluster.pause(1)
    cluster.expect_leader(within_s=USUAL_FAILOVER_S, among=[2])


def test_a_recent_stall_does_not_delay_the_replacement_of_a_leader_known_to_be_dead(cluster):
    stall_all(cluster, seconds=1.0)
    cluster.run_for(seconds=0.1)

    # The followers find that the leader's port refuses connections, and wait only for its lease.
    cluster.crash(1)
    for node in (2, 3):
        cluster.notice_dead_peer(node, peer=1)
    cluster.expect_leader(within_s=TIMEOUT_S, among=[2, 3])


def test_old_stalls_delay_no_failover(cluster):
    stall_all(cluster, seconds=1.0)
    cluster.run_for(seconds=REMEMBERED_TIMEOUTS * TIMEOUT_S)

    # The stall is forgotten by now, so a silent leader is replaced in the usual time.
    cluster.pause(1)
    cluster.expect_leader(within_s=USUAL_FAILOVER_S, among=[2, 3])


def test_a_leader_steps_down_after_a_stall_longer_than_the_largest_allowance(cluster):
    """The stall just exceeds the normal timeout plus the largest allowance, so the quorum counts as lost."""
    largest_allowance_s = ALLOWED_TIMEOUTS_MAX * TIMEOUT_S
    stall_all(cluster, seconds=TIMEOUT_S + largest_allowance_s + TICK_S)
    assert cluster.leaders() == []


def spend_time_applying_a_slot(cluster, seconds, busy):
    """Let the `busy` nodes read no messages and run no timers. They only send what `on_applying` returns."""
    began_s = cluster.now
    for node in busy:
        cluster.pause(node)
    while cluster.now < began_s + seconds:
        for node in busy:
            heartbeats = cluster.replica(node).on_applying(began_s, cluster.now)
            cluster.carry_out(cluster.nodes[node], Effects(send_now=heartbeats))
        cluster.run_for(seconds=Timing().heartbeat_s)
    for node in busy:
        cluster.resume(node)


@pytest.mark.parametrize("busy", [[1], [1, 2], [1, 2, 3]], ids=["the leader", "a majority", "all nodes"])
def test_a_slot_that_takes_long_to_apply_causes_no_election(cluster, busy):
    """A node reads no messages while it applies a slot, so every huge write could cost the leader its quorum.

    A busy leader therefore keeps sending heartbeats, and each busy node extends its timeouts.
    """
    ballot = cluster.replica(1).ballot

    # The nodes in `busy` spend ten election timeouts on one slot. The ballot stays, then and afterwards.
    spend_time_applying_a_slot(cluster, seconds=10 * TIMEOUT_S, busy=busy)
    cluster.run_timers()
    assert [cluster.replica(node).ballot for node in cluster.nodes] == [ballot] * 3
    cluster.run_for(seconds=30 * TIMEOUT_S)
    assert [cluster.replica(node).ballot for node in cluster.nodes] == [ballot] * 3

    # The timeouts are back to normal by now, so a silent leader is replaced in the usual time.
    cluster.pause(1)
    cluster.expect_leader(within_s=USUAL_FAILOVER_S, among=[2, 3])


def test_a_long_slot_counts_after_a_longer_one_is_forgotten() -> None:
    """A node extends its timeouts by twice the longest time that it has recently needed to apply a slot.

    If it remembered only the longest slot, the extension would expire with that one, in the middle of slow writes.
    """
    stalls = Stalls(election_timeout_s=0.4)
    longer_s = 3.0
    shorter_s = 2.5

    # A slot is remembered for as long as it took, plus an election timeout.
    stalls.add_work(work_s=longer_s, now=3.0)  # until 6.4
    stalls.add_work(work_s=shorter_s, now=6.0)  # until 8.9

    stalls.expire(now=6.0)
    assert stalls.allowance_s == 2 * longer_s
    stalls.expire(now=7.0)
    assert stalls.allowance_s == 2 * shorter_s
    stalls.expire(now=9.0)
    assert stalls.allowance_s == 0.0
