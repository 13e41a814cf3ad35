"""A leader with a lease answers reads locally, so no other node may be elected during the lease (P24).

A follower that acknowledges a heartbeat promises no other ballot for the length of a lease. This is its "hold".
`Cluster` checks at every step that nobody leads while a leader of a lower ballot has a lease.

A lease lasts 0.3 s by default, and heartbeats are 0.05 s apart. `cut_from_leader_for_one_lease` cuts a node's link to
node 1, and waits until its hold has ended. `rates` gives the speed of each node's clock.

`campaign_without_pre_vote` makes a node a candidate at once, and leaves only its Prepares on the wire. `drift_max` is
the fraction by which a clock may run fast or slow.

The cluster (see `tests.paxos.world`) has three nodes by default, and an election timeout of 0.4 s. `deliver_all` delivers
all messages, and `run_for` also lets seconds pass. `intercept` holds messages back until `inject`. `run_timers` skips the nodes in
`late`. `expect_leader` fails unless one of the given nodes leads in time.
"""

from __future__ import annotations

from random import Random

import pytest

from paxoskv.paxos import log
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.lease import LeaseTerms
from paxoskv.paxos.messages import Accept, Accepted, Heartbeat, HeartbeatAck, Prepare, PreVote, PreVoteReply, Promise
from paxoskv.paxos.replica import Role
from paxoskv.paxos.timing import Timing
from tests.paxos.world import Cluster, Packet

pytestmark = pytest.mark.core

LEASE = LeaseTerms(length_s=0.3, drift_max=0.0)


def cluster_with_lease_at_node_1(lease: LeaseTerms = LEASE, **more: object) -> Cluster:
    """A cluster that node 1 leads with a lease."""
    cluster = Cluster(lease=lease, **more)
    cluster.elect(1)
    assert cluster.has_lease(1)
    return cluster


def cut_from_leader_for_one_lease(cluster: Cluster, node: int) -> None:
    """Cut the link between `node` and the leader, and wait until `node` is free to promise again."""
    cluster.cut(1, node)
    cluster.run_for(seconds=LEASE.length_s + 0.02)


def campaign_without_pre_vote(cluster: Cluster, node: int) -> None:
    """Make `node` a candidate at once. Only its Prepares are on the wire afterwards."""
    cluster.drop_all()
    now, replica, out = cluster.local_s(node), cluster.replica(node), Effects()
    assert not replica._hold.is_on(now), f"node {node} is still bound by a lease"
    replica._become_candidate(now, out)
    cluster.carry_out(cluster.nodes[node], replica._finish(now, out))


def test_a_lease_lasts_as_long_as_heartbeats_come_back_and_no_longer() -> None:
    cluster = cluster_with_lease_at_node_1()
    cluster.run_for(seconds=5.0)
    assert cluster.has_lease(1)

    # Without acknowledgements, the lease runs out.
    cluster.isolate(1)
    cluster.run_for(seconds=LEASE.length_s + 0.01)
    assert not cluster.has_lease(1)


def test_a_lease_counts_from_when_its_round_was_sent_however_late_the_answer() -> None:
    """P24: the followers start their own timers when they get the heartbeat, not when their answer arrives."""
    cluster = cluster_with_lease_at_node_1()

    # The leader sends a heartbeat, and both acknowledgements are delayed.
    cluster.now += 0.06
    cluster.run_timers(late={2, 3})
    cluster.deliver(Heartbeat, frm=1)
    acks = cluster.intercept(HeartbeatAck, to=1)
    cluster.drop_all()

    # The first arrives just before a lease has passed since the heartbeat.
    cluster.now += LEASE.length_s - 0.01
    late, later = acks
    cluster.deliver_packet(late)
    assert cluster.has_lease(1), "0.01 s of the lease are left"

    # The second arrives just after that, and extends nothing.
    cluster.now += 0.02
    cluster.deliver_packet(later)
    assert not cluster.has_lease(1)


def test_a_follower_promises_no_other_candidate_until_the_leader_lease_ends() -> None:
    """P24: this must hold even for a candidate that has got past the pre-vote."""
    cluster = cluster_with_lease_at_node_1()

    # The hold of node 3 ends, while node 2 keeps renewing the lease. Node 2 therefore ignores the Prepare of node 3.
    cut_from_leader_for_one_lease(cluster, node=3)
    cluster.isolate(1)
    campaign_without_pre_vote(cluster, node=3)
    same_prepare = cluster.on_wire(Prepare, to=2)
    cluster.deliver(Prepare, to=2)
    assert cluster.on_wire(Promise) == []
    assert cluster.has_lease(1)

    # After the lease, the same Prepare elects node 3.
    cluster.now += LEASE.length_s + 0.01
    cluster.inject(same_prepare)
    cluster.deliver(Prepare, to=2)
    cluster.deliver(Promise, to=3)
    assert cluster.replica(3).role is Role.LEADER
    assert not cluster.has_lease(1)


def test_a_repeated_prepare_is_answered_again_but_waits_for_the_lease_after_a_restart() -> None:
    cluster = Cluster(lease=LEASE)

    # Every node starts with a hold, so wait until that ends. Then node 2 gets a Prepare twice, and answers both.
    cluster.now += LEASE.length_s + 0.01
    campaign_without_pre_vote(cluster, node=3)
    cluster.duplicate(Prepare, to=2)
    first, second = cluster.intercept(Prepare, to=2)
    cluster.deliver_packet(first)
    assert len(cluster.intercept(Promise, to=3)) == 1
    cluster.deliver_packet(second)
    assert len(cluster.intercept(Promise, to=3)) == 1

    # After a restart, it cannot know whether it has granted a lease, so it stays silent.
    cluster.restart(2)
    cluster.deliver_packet(second)
    assert cluster.on_wire(Promise) == []

    # One lease later, it answers again.
    cluster.now += LEASE.length_s + 0.01
    cluster.deliver_packet(second)
    assert len(cluster.intercept(Promise, to=3)) == 1


def test_a_promise_from_a_state_transfer_does_not_end_a_lease_hold(monkeypatch: pytest.MonkeyPatch) -> None:
    """P24: a copied snapshot raises the node's promise, but the node still must not send a Promise during a lease."""
    monkeypatch.setattr(log, "TAIL_SLOTS", 2)  # Only two chosen slots stay in memory.
    cluster = cluster_with_lease_at_node_1()

    # Node 3 misses slots that the others then trim, so it needs a snapshot.
    cluster.isolate(3)
    cluster.write(1, *(b"v%d" % number for number in range(6)))
    for node in (1, 2):
        cluster.compact(node, slot=5)

    # Node 2 loses the leader and campaigns. The lease now rests on node 3 alone.
    cluster.heal()
    cluster.cut(1, 2)
    cluster.run_for(seconds=LEASE.length_s + 0.02)
    campaign_without_pre_vote(cluster, node=2)
    late = cluster.intercept(Prepare, to=3)

    # Node 3 installs a snapshot of node 2, which carries the new ballot as its promise.
    cluster.needs_snapshot_from[3] = 2  # Node 3 asks node 2 for a snapshot.
    cluster.install_snapshot(node=3, peer=2)

    # The Prepare for that ballot arrives, and looks like a repetition of one that node 3 has already promised. Node 3
    # still does not answer, so node 2 is not elected.
    cluster.isolate(1)
    cluster.drop_all()
    cluster.inject(late)
    cluster.deliver_all()
    assert cluster.has_lease(1)
    assert cluster.leaders() == [1]


def test_a_restarted_node_promises_nothing_for_the_length_of_a_lease() -> None:
    """P24: it has forgotten which heartbeats it acknowledged, and a leader may still rely on them."""
    cluster = cluster_with_lease_at_node_1()

    # The lease rests on node 2 alone, which then restarts.
    cut_from_leader_for_one_lease(cluster, node=3)
    cluster.isolate(1)
    cluster.restart(2)

    # Node 2 ignores the Prepare of node 3.
    campaign_without_pre_vote(cluster, node=3)
    same_prepare = cluster.on_wire(Prepare, to=2)
    cluster.deliver(Prepare, to=2)
    assert cluster.on_wire(Promise) == []
    assert cluster.has_lease(1)

    # One lease later, it answers.
    cluster.now += LEASE.length_s + 0.01
    cluster.inject(same_prepare)
    cluster.deliver(Prepare, to=2)
    assert len(cluster.on_wire(Promise, to=3)) == 1


def test_followers_neither_consent_nor_campaign_during_the_leader_lease() -> None:
    """A pre-vote is useless while no promise may follow it."""
    cluster = cluster_with_lease_at_node_1()

    # The followers believe that the leader is dead. Without a lease, they would campaign at once.
    cluster.isolate(1)
    for node in (2, 3):
        cluster.notice_dead_peer(node, peer=1)

    # During the lease, they do not campaign, and do not answer a PreVote.
    cluster.run_for(seconds=LEASE.length_s - 0.1)
    assert cluster.leaders() == [1]
    assert cluster.replica(2).role is cluster.replica(3).role is Role.FOLLOWER
    cluster.deliver_packet(Packet(frm=3, to=2, message=PreVote(attempt=1)))
    assert cluster.on_wire(PreVoteReply) == []

    # They elect a leader as soon as the lease is over.
    cluster.expect_leader(within_s=0.3, among=[2, 3])


def test_a_node_that_acknowledges_a_heartbeat_does_not_campaign_on_earlier_grants() -> None:
    """Each acknowledgement may renew the lease, even if the node no longer follows that leader.

    A campaign begins with a promise to oneself, which the new hold forbids. `connected=False` says that the old leader
    reaches no quorum, so node 3 answers it but does not follow it.
    """
    cluster = cluster_with_lease_at_node_1()
    ballot = cluster.replica(1).ballot

    # The leader is cut off. Run until node 2 grants the pre-vote of node 3, and leave that grant on the wire. The timer
    # of node 2 does not run, so it starts no pre-vote itself.
    cluster.isolate(1)
    while not (grants := cluster.on_wire(PreVoteReply, to=3)):
        cluster.now += 0.01
        cluster.run_timers(late={2})
        for packet in list(cluster.wire):
            if packet.to in (2, 3) and isinstance(packet.message, Heartbeat | HeartbeatAck | PreVote):
                cluster.wire.remove(packet)
                cluster.deliver_packet(packet)

    # A heartbeat of the old leader reaches node 3 just before that grant, which would otherwise make it a candidate.
    cluster.deliver_packet(
        Packet(frm=1, to=3, message=Heartbeat(ballot=ballot, commit_slot=0, round=99, connected=False))
    )
    for grant in grants:
        cluster.deliver_packet(grant)
    assert cluster.replica(3).role is Role.FOLLOWER


@pytest.mark.parametrize("how", ["steps down", "promised another", "hears its successor"])
def test_the_lease_ends_with_the_leadership(how: str) -> None:
    """Node 1 resigns, or promises the higher ballot of node 3, or is replaced while it is cut off."""
    cluster = cluster_with_lease_at_node_1()
    if how == "steps down":
        cluster.step_down(1)
    elif how == "promised another":
        cut_from_leader_for_one_lease(cluster, node=3)
        cluster.heal()
        campaign_without_pre_vote(cluster, node=3)
        cluster.deliver(Prepare, to=1)
    else:
        cluster.isolate(1)
        cluster.expect_leader(among=[2, 3])
        cluster.heal()
        cluster.run_for(seconds=0.2)
    assert not cluster.has_lease(1)


def test_an_acceptor_that_has_promised_a_higher_ballot_does_not_renew_the_lease() -> None:
    cluster = cluster_with_lease_at_node_1()

    # The lease runs out, and node 2 promises node 3.
    cluster.now += LEASE.length_s + 0.01
    campaign_without_pre_vote(cluster, node=3)
    cluster.deliver(Prepare, to=2)

    # Node 2 answers the old leader's next heartbeat, but the answer reports the higher promise.
    cluster.run_timers(late={2, 3})
    cluster.deliver(Heartbeat, frm=1, to=2)
    cluster.deliver(HeartbeatAck, to=1)
    assert not cluster.has_lease(1)


def test_no_lease_before_the_new_leader_has_finished_what_it_recovered() -> None:
    """P23: a local read before then could miss a write that the previous leader has acknowledged."""
    cluster = cluster_with_lease_at_node_1()

    # A value is chosen, and only node 1 knows that.
    slot = cluster.propose(1, b"acknowledged")
    cluster.deliver(Accept, to=2)
    cluster.deliver(Accepted, to=1)
    assert cluster.commit_slots()[1] == slot

    # Node 2 takes over. Its heartbeat is acknowledged, but the recovered slot is still open.
    cluster.crash(1)
    cluster.now += LEASE.length_s + 0.01
    campaign_without_pre_vote(cluster, node=2)
    cluster.deliver(Prepare, to=3)
    cluster.deliver(Promise, to=2)
    cluster.deliver(Heartbeat, to=3)
    cluster.deliver(HeartbeatAck, to=2)
    assert cluster.replica(2).role is Role.LEADER
    assert not cluster.has_lease(2)

    # The lease begins when that slot is chosen again.
    cluster.deliver_all()
    assert cluster.has_lease(2)


@pytest.mark.parametrize("phase2", [2, 3, 4])
def test_flexible_quorums_lose_a_lease_when_too_few_acknowledge(phase2: int) -> None:
    cluster = cluster_with_lease_at_node_1(nodes=5, phase2=phase2)

    # The leader keeps only nodes 1 to `phase2`, which are exactly a phase-2 quorum.
    for node in cluster.nodes:
        if node > phase2:
            cluster.cut(1, node)
    cluster.run_for(seconds=LEASE.length_s)
    assert cluster.has_lease(1), f"{phase2} of 5 nodes, counting the leader, are enough"

    # One more cut ends the lease.
    cluster.cut(1, 2)
    cluster.run_for(seconds=LEASE.length_s + 0.01)
    assert not cluster.has_lease(1)


@pytest.mark.parametrize("rates", [{1: 0.8, 2: 1.2, 3: 1.2}, {1: 1.2, 2: 0.8, 3: 0.8}], ids=["slow", "fast"])
def test_a_lease_is_safe_at_the_largest_allowed_clock_drift(rates: dict[int, float]) -> None:
    """P24: the leader's clock is 20 % slow and those of the followers are 20 % fast, or the other way round."""
    cluster = cluster_with_lease_at_node_1(LeaseTerms(length_s=0.4, drift_max=0.2), rates=rates)

    # The followers believe that the leader is dead, and campaign as early as they may.
    cluster.isolate(1)
    for node in (2, 3):
        cluster.notice_dead_peer(node, peer=1)

    # `Cluster` fails the test if one of them leads while node 1 has its lease.
    cluster.expect_leader(among=[2, 3])


def test_the_lease_check_catches_clocks_that_drift_more_than_allowed() -> None:
    """The clocks drift by 50 % where 1 % is allowed. This shows that the check in `Cluster` can fail."""
    cluster = cluster_with_lease_at_node_1(LeaseTerms(length_s=0.4, drift_max=0.01), rates={1: 0.5, 2: 1.5, 3: 1.5})

    # The followers believe that the leader is dead, and their fast clocks end the lease too early.
    cluster.isolate(1)
    for node in (2, 3):
        cluster.notice_dead_peer(node, peer=1)
    with pytest.raises(AssertionError, match="leads while node 1 has a lease"):
        cluster.expect_leader(among=[2, 3])


@pytest.mark.parametrize("seed", range(10))
def test_a_lease_does_not_delay_the_replacement_of_a_dead_leader(seed: int) -> None:
    """A lease of one election timeout has ended by the time that the followers miss the leader."""
    timing = Timing()
    cluster = cluster_with_lease_at_node_1(LeaseTerms(timing.election_timeout_s, drift_max=0.01), seed=seed)
    cluster.crash(1)
    within_s = timing.election_timeout_s + timing.election_jitter_s + timing.heartbeat_s
    cluster.expect_leader(within_s=within_s, among=[2, 3])


@pytest.mark.parametrize("seed", range(20))
def test_no_node_leads_during_the_lease_of_another_under_random_faults(seed: int) -> None:
    """`Cluster` checks the leases at every step."""
    # Pick a cluster size, a quorum, a lease, and clocks at the limits of the allowed drift.
    rng = Random(seed)
    nodes = rng.choice((3, 5))
    drift = rng.choice((0.0, 0.1, 0.3))
    rates = {node: rng.choice((1 - drift, 1.0, 1 + drift)) for node in range(1, nodes + 1)}
    majority = nodes // 2 + 1
    phase2 = rng.choice((majority, majority + 1))
    lease = LeaseTerms(length_s=rng.choice((0.2, 0.4)), drift_max=drift)
    cluster = Cluster(nodes, phase2=phase2, seed=seed, lease=lease, rates=rates)

    # Apply random cuts, restarts, and false reports that a node is dead.
    steps_with_lease = 0
    for _ in range(100):
        node = rng.randrange(1, nodes + 1)
        match rng.randrange(6):
            case 0:
                cluster.isolate(node)
            case 1:
                cluster.heal()
            case 2:
                cluster.restart(node)
            case 3:
                cluster.cut_one_way(node, rng.randrange(1, nodes + 1))
            case 4:
                for other in cluster.nodes:
                    cluster.notice_dead_peer(other, peer=node)
            case _:
                cluster.heal()
        cluster.run_for(seconds=rng.uniform(0.0, 0.5))
        steps_with_lease += any(cluster.has_lease(one) for one in cluster.nodes)

    # The run proves something only if there often was a lease.
    assert steps_with_lease > 20
