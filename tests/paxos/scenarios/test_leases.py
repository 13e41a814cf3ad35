"""A leader with a lease answers reads locally, so no other node may be elected during the lease (P24).

A follower that acknowledges a leader's heartbeat promises no other node for the length of a lease. The leader has its
lease for as long as a quorum, counting itself, is bound in this way.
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
from tests.paxos.world import TICK_S, Cluster, Packet

pytestmark = pytest.mark.core

LEASE = LeaseTerms(length_s=0.3, drift_max=0.0)
JUST_OVER_A_LEASE_S = LEASE.length_s + TICK_S


def cluster_with_lease_at_node_1(lease: LeaseTerms = LEASE, **more: object) -> Cluster:
    """A cluster that node 1 leads with a lease."""
    cluster = Cluster(lease=lease, **more)
    cluster.elect(1)
    assert cluster.has_lease(1)
    return cluster


def cut_from_leader_until_free_to_promise(cluster: Cluster, node: int) -> None:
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
    cluster.run_for(seconds=JUST_OVER_A_LEASE_S)
    assert not cluster.has_lease(1)


def test_a_lease_counts_from_when_its_round_was_sent_however_late_the_answer() -> None:
    """P24: a follower is bound from when it gets a heartbeat, however long its answer then takes.

    A leader that counted from the answer would still read locally when its followers may already elect another node.
    """
    cluster = cluster_with_lease_at_node_1()

    # The leader sends a heartbeat, and both acknowledgements are delayed.
    cluster.now += Timing().heartbeat_s + TICK_S
    cluster.run_timers(late={2, 3})  # Only the timer of node 1 runs.
    cluster.deliver(Heartbeat, frm=1)
    first_ack, second_ack = cluster.intercept(HeartbeatAck, to=1)
    cluster.drop_all()

    # The first arrives just before a lease has passed since the heartbeat.
    cluster.now += LEASE.length_s - 0.01
    cluster.deliver_packet(first_ack)
    assert cluster.has_lease(1), "0.01 s of the lease are left"

    # The second arrives just after that, and extends nothing.
    cluster.now += 0.02
    cluster.deliver_packet(second_ack)
    assert not cluster.has_lease(1)


def test_a_follower_promises_no_other_candidate_until_the_leader_lease_ends() -> None:
    """P24: otherwise a new leader could get writes chosen that the local reads of the old one would miss."""
    cluster = cluster_with_lease_at_node_1()

    # Only node 2 keeps renewing the lease. It therefore ignores the Prepare of node 3.
    cut_from_leader_until_free_to_promise(cluster, node=3)
    cluster.isolate(1)
    campaign_without_pre_vote(cluster, node=3)
    same_prepare = cluster.on_wire(Prepare, to=2)
    cluster.deliver(Prepare, to=2)
    assert cluster.on_wire(Promise) == []
    assert cluster.has_lease(1)

    # After the lease, the same Prepare elects node 3.
    cluster.now += JUST_OVER_A_LEASE_S
    cluster.inject(same_prepare)
    cluster.deliver(Prepare, to=2)
    cluster.deliver(Promise, to=3)
    assert cluster.replica(3).role is Role.LEADER
    assert not cluster.has_lease(1)


def test_a_repeated_prepare_is_answered_again_but_waits_for_the_lease_after_a_restart() -> None:
    """A Promise may be lost, so a repeated Prepare gets another. That could elect a node, so it too obeys leases."""
    cluster = Cluster(lease=LEASE)

    # No node promises for one lease after its start. Then node 2 gets a Prepare twice, and answers both.
    cluster.now += JUST_OVER_A_LEASE_S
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
    cluster.now += JUST_OVER_A_LEASE_S
    cluster.deliver_packet(second)
    assert len(cluster.intercept(Promise, to=3)) == 1


def test_a_promise_from_a_state_transfer_does_not_end_a_lease_hold(monkeypatch: pytest.MonkeyPatch) -> None:
    """P24: a node that installs a peer's snapshot also adopts the ballot that the peer has promised.

    A Prepare of that ballot then looks like a harmless repetition. But the candidate has never had this node's Promise,
    and an answer would elect it during the leader's lease.
    """
    monkeypatch.setattr(log, "TAIL_SLOTS", 2)  # Only two chosen slots stay in memory.
    cluster = cluster_with_lease_at_node_1()

    # Node 3 misses slots 2 to 7. The others delete their logs up to slot 5, so it needs a snapshot.
    cluster.isolate(3)
    cluster.write(1, *(b"v%d" % number for number in range(6)))
    for node in (1, 2):
        cluster.compact(node, slot=5)

    # Node 2 loses the leader and campaigns. The lease now rests on node 3 alone.
    cluster.heal()
    cut_from_leader_until_free_to_promise(cluster, node=2)
    campaign_without_pre_vote(cluster, node=2)
    [delayed_prepare] = cluster.intercept(Prepare, to=3)

    # Node 3 installs a snapshot of node 2, which carries the new ballot as its promise.
    cluster.needs_snapshot_from[3] = 2  # Node 3 asks node 2 for a snapshot.
    cluster.install_snapshot(node=3, peer=2)
    assert cluster.replica(3).promised == delayed_prepare.message.ballot

    # The Prepare arrives. Node 3 does not answer, so node 2 is not elected.
    cluster.isolate(1)
    cluster.drop_all()
    cluster.inject([delayed_prepare])
    cluster.deliver_all()
    assert cluster.has_lease(1)
    assert cluster.leaders() == [1]


def test_a_restarted_node_promises_nothing_for_the_length_of_a_lease() -> None:
    """P24: it has forgotten which heartbeats it acknowledged, and a leader may still rely on them."""
    cluster = cluster_with_lease_at_node_1()

    # The lease rests on node 2 alone, which then restarts.
    cut_from_leader_until_free_to_promise(cluster, node=3)
    cluster.isolate(1)
    cluster.restart(2)

    # Node 2 ignores the Prepare of node 3.
    campaign_without_pre_vote(cluster, node=3)
    same_prepare = cluster.on_wire(Prepare, to=2)
    cluster.deliver(Prepare, to=2)
    assert cluster.on_wire(Promise) == []
    assert cluster.has_lease(1)

    # One lease later, it answers.
    cluster.now += JUST_OVER_A_LEASE_S
    cluster.inject(same_prepare)
    cluster.deliver(Prepare, to=2)
    assert len(cluster.on_wire(Promise, to=3)) == 1


def test_followers_neither_consent_nor_campaign_during_the_leader_lease() -> None:
    """Before it campaigns, a node asks its peers for consent with a PreVote.

    Consent during a lease would only start a campaign that can get no promises.
    """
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


def run_until_node_2_grants_the_pre_vote_of_node_3(cluster: Cluster) -> list[Packet]:
    """Return the grants, which are not delivered yet."""
    while not (grants := cluster.on_wire(PreVoteReply, to=3)):
        cluster.now += TICK_S
        cluster.run_timers(late={2})  # Without its timer, node 2 starts no pre-vote itself.
        for packet in list(cluster.wire):
            if packet.to in (2, 3) and isinstance(packet.message, Heartbeat | HeartbeatAck | PreVote):
                cluster.wire.remove(packet)
                cluster.deliver_packet(packet)
    return grants


def test_a_node_that_acknowledges_a_heartbeat_does_not_campaign_on_earlier_grants() -> None:
    """A node campaigns once a majority has granted its pre-vote, and begins with a promise to itself.

    If it has acknowledged the old leader since it asked, that promise could break a lease that it has just renewed.
    """
    cluster = cluster_with_lease_at_node_1()
    old_ballot = cluster.replica(1).ballot
    cluster.isolate(1)
    delayed_grants = run_until_node_2_grants_the_pre_vote_of_node_3(cluster)

    # One heartbeat of the old leader gets through. It says that its sender is not connected to a quorum, so node 3
    # goes on with its pre-vote. But node 3 does acknowledge it.
    any_round = 99
    heartbeat = Heartbeat(ballot=old_ballot, commit_slot=0, round=any_round, connected=False)
    cluster.deliver_packet(Packet(frm=1, to=3, message=heartbeat))

    # The grant of node 2 completes the majority, and yet node 3 does not become a candidate.
    for grant in delayed_grants:
        cluster.deliver_packet(grant)
    assert cluster.replica(3).role is Role.FOLLOWER


def test_the_lease_ends_when_the_leader_steps_down() -> None:
    cluster = cluster_with_lease_at_node_1()
    cluster.step_down(1)
    assert not cluster.has_lease(1)


def test_the_lease_ends_when_the_leader_promises_a_higher_ballot() -> None:
    """The leader may promise during its own lease. That can elect the candidate, so local reads must stop at once."""
    cluster = cluster_with_lease_at_node_1()
    cut_from_leader_until_free_to_promise(cluster, node=3)
    cluster.heal()
    campaign_without_pre_vote(cluster, node=3)
    cluster.deliver(Prepare, to=1)
    assert not cluster.has_lease(1)


def test_a_replaced_leader_does_not_get_its_lease_back_when_it_returns() -> None:
    """Its peers answer its heartbeats again, but its local reads would miss the writes of its successor."""
    cluster = cluster_with_lease_at_node_1()
    cluster.isolate(1)
    cluster.expect_leader(among=[2, 3])
    cluster.heal()
    cluster.run_for(seconds=0.2)
    assert not cluster.has_lease(1)


def test_an_acceptor_that_has_promised_a_higher_ballot_does_not_renew_the_lease() -> None:
    """Its promise may already have elected another leader, whose writes a local read at the old one would miss."""
    cluster = cluster_with_lease_at_node_1()

    # The lease runs out, and node 2 promises node 3.
    cluster.now += JUST_OVER_A_LEASE_S
    campaign_without_pre_vote(cluster, node=3)
    cluster.deliver(Prepare, to=2)

    # Node 2 answers the old leader's next heartbeat, but the answer reports the higher promise.
    cluster.run_timers(late={2, 3})  # Only the timer of node 1 runs.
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
    cluster.now += JUST_OVER_A_LEASE_S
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
    """A lease needs a phase-2 quorum, of `phase2` nodes. With fewer, the others would be enough to elect a leader."""
    cluster = cluster_with_lease_at_node_1(nodes=5, phase2=phase2)

    # The leader keeps only nodes 1 to `phase2`, which are exactly a phase-2 quorum.
    for node in cluster.nodes:
        if node > phase2:
            cluster.cut(1, node)
    cluster.run_for(seconds=LEASE.length_s)
    assert cluster.has_lease(1), f"{phase2} of 5 nodes, counting the leader, are enough"

    # One more cut ends the lease.
    cluster.cut(1, 2)
    cluster.run_for(seconds=JUST_OVER_A_LEASE_S)
    assert not cluster.has_lease(1)


@pytest.mark.parametrize(
    "clock_speeds", [{1: 0.8, 2: 1.2, 3: 1.2}, {1: 1.2, 2: 0.8, 3: 0.8}], ids=["slow leader", "fast leader"]
)
def test_a_lease_is_safe_at_the_largest_allowed_clock_drift(clock_speeds: dict[int, float]) -> None:
    """P24: a leader with a slow clock would rely on its lease after followers with fast clocks are free to promise.

    It therefore shortens its lease to allow for `drift_max`, the fraction by which any clock may run fast or slow.
    """
    cluster = cluster_with_lease_at_node_1(LeaseTerms(length_s=0.4, drift_max=0.2), rates=clock_speeds)

    # The followers believe that the leader is dead, and campaign as early as they may.
    cluster.isolate(1)
    for node in (2, 3):
        cluster.notice_dead_peer(node, peer=1)

    # `Cluster` fails the test if one of them leads while node 1 has its lease.
    cluster.expect_leader(among=[2, 3])


def test_the_lease_check_catches_clocks_that_drift_more_than_allowed() -> None:
    """`Cluster` checks that nobody is elected during a lease. Other tests rely on that, so it must be able to fail."""
    clock_speeds = {1: 0.5, 2: 1.5, 3: 1.5}  # They are off by 50 %, where the lease allows for 1 %.
    cluster = cluster_with_lease_at_node_1(LeaseTerms(length_s=0.4, drift_max=0.01), rates=clock_speeds)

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
    """`Cluster` fails the test as soon as a node leads while a leader of a lower ballot still has its lease."""
    # Pick a cluster size, a quorum, a lease, and clocks at the limits of the allowed drift.
    rng = Random(seed)
    nodes = rng.choice((3, 5))
    drift = rng.choice((0.0, 0.1, 0.3))
    clock_speeds = {node: rng.choice((1 - drift, 1.0, 1 + drift)) for node in range(1, nodes + 1)}
    majority = nodes // 2 + 1
    phase2 = rng.choice((majority, majority + 1))
    lease = LeaseTerms(length_s=rng.choice((0.2, 0.4)), drift_max=drift)
    cluster = Cluster(nodes, phase2=phase2, seed=seed, lease=lease, rates=clock_speeds)

    # Apply random cuts, restarts, and false reports that a node is dead.
    steps_with_lease = 0
    for _ in range(100):
        node = rng.randrange(1, nodes + 1)
        match rng.choice(("isolate", "heal", "restart", "cut one way", "report as dead", "heal")):
            case "isolate":
                cluster.isolate(node)
            case "heal":
                cluster.heal()
            case "restart":
                cluster.restart(node)
            case "cut one way":
                cluster.cut_one_way(node, rng.randrange(1, nodes + 1))
            case "report as dead":
                for other in cluster.nodes:
                    cluster.notice_dead_peer(other, peer=node)
        cluster.run_for(seconds=rng.uniform(0.0, 0.5))
        steps_with_lease += any(cluster.has_lease(one) for one in cluster.nodes)

    # The run proves something only if there often was a lease.
    assert steps_with_lease > 20
