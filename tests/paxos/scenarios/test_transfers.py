"""A leader hands the leadership to a chosen successor (P37), and gives up its read lease first (P24).

It sends TimeoutNow to all nodes, in place of its heartbeats. That makes the successor campaign at once. It also
releases the followers from the lease, during which they would promise no other node. If the successor does not take
over in time, the leader goes on.
"""

from __future__ import annotations

from random import Random

import pytest

from paxoskv.paxos.ballot import Ballot
from paxoskv.paxos.lease import NO_LEASES, LeaseTerms
from paxoskv.paxos.messages import Accept, Accepted, Heartbeat, HeartbeatAck, Prepare, Promise, TimeoutNow
from paxoskv.paxos.replica import Role
from paxoskv.paxos.timing import Timing
from tests.paxos.world import TICK_S, Cluster, Packet

pytestmark = pytest.mark.core

LEASE = LeaseTerms(length_s=0.3, drift_max=0.0)
TIMING = Timing()
TRANSFER_TIMEOUT_S = TIMING.repeat_s


def cluster_led_by_node_1(nodes: int = 3, **more: object) -> Cluster:
    cluster = Cluster(nodes, **more)
    cluster.elect(1)
    cluster.write(1, b"before")
    return cluster


def run_leaders_timer_a_heartbeat_later(cluster: Cluster) -> None:
    """Let just over a heartbeat interval pass, and run the timer of node 1 alone. Nothing is delivered."""
    cluster.now += TIMING.heartbeat_s + 0.001
    cluster.run_timers(late={2, 3})


@pytest.mark.parametrize("successor", [2, 3])
@pytest.mark.parametrize("lease", [NO_LEASES, LEASE], ids=["no leases", "leases"])
def test_the_successor_leads_before_any_time_has_passed(successor: int, lease: LeaseTerms) -> None:
    """A transfer needs no election timeout and no pre-vote, and does not wait for a lease to end."""
    cluster = cluster_led_by_node_1(lease=lease)
    cluster.hand_over(1, successor)
    cluster.deliver_all()
    assert cluster.leaders() == [successor]
    assert cluster.replica(successor).can_propose()
    cluster.write(successor, b"after")
    assert cluster.replica(1).leader == successor


@pytest.mark.parametrize("exits", [False, True], ids=["the leader stays", "the leader exits"])
def test_a_successor_that_is_slow_is_not_outbid(exits: bool) -> None:
    """Followers normally campaign at once when their leader steps down or exits.

    After a transfer that would outbid the successor, so those who have promised it wait for an election timeout (P19).
    """
    cluster = cluster_led_by_node_1(nodes=5)

    # All nodes promise the successor, but their Promises are delayed.
    cluster.hand_over(1, successor=2)
    cluster.deliver(TimeoutNow)
    cluster.deliver(Prepare)
    promises = cluster.intercept(Promise)

    # The old leader has stepped down, and may also exit.
    if exits:
        cluster.crash(1)
        for node in (2, 3, 4, 5):
            cluster.notice_dead_peer(node, peer=1)

    # Nobody else takes over while the successor is paused.
    cluster.pause(2)
    cluster.run_for(seconds=TIMING.election_timeout_s / 2)
    assert cluster.leaders() == []

    # The Promises arrive, and still elect it.
    cluster.resume(2)
    cluster.inject(promises)
    cluster.deliver_all()
    assert cluster.leaders() == [2]


def test_a_former_leader_knows_no_leader_until_it_hears_its_successor() -> None:
    """A node that remembered the leader from before its own leadership would send clients to the wrong node."""
    cluster = cluster_led_by_node_1(nodes=3)

    # Node 2 takes over from node 1.
    cluster.hand_over(1, successor=2)
    cluster.deliver_all()
    assert cluster.replica(2).leader == 2

    # Node 2 hands over to node 3, and promises its ballot. Node 3 does not lead yet, and node 2 must not fall back to
    # the last leader that it has followed, node 1.
    cluster.hand_over(2, successor=3)
    cluster.deliver(TimeoutNow, to=3)
    cluster.deliver(Prepare, to=2)
    assert cluster.replica(2).leader is None


def test_a_non_voter_cannot_be_the_successor() -> None:
    """P17: node 4 has no vote, so the leader ignores the request and keeps taking writes."""
    cluster = cluster_led_by_node_1(nodes=4, members=(1, 2, 3))
    cluster.hand_over(1, successor=4)
    assert cluster.replica(1).successor is None
    assert cluster.replica(1).can_propose()


def test_nothing_new_is_proposed_while_the_successor_is_awaited() -> None:
    """New slots would keep the successor behind, and it campaigns only when it has all chosen slots."""
    cluster = cluster_led_by_node_1(nodes=3)
    cluster.hand_over(1, successor=2)
    assert not cluster.replica(1).can_propose()
    assert cluster.replica(1).successor == 2


def test_proposals_in_flight_are_chosen_before_the_transfer() -> None:
    """The waiting clients then get their answers from the leader that they asked."""
    cluster = cluster_led_by_node_1(nodes=3)

    # The leader holds back its TimeoutNow while a slot is open.
    slot = cluster.propose(1, b"in flight")
    cluster.hand_over(1, successor=2)
    assert not cluster.on_wire(TimeoutNow)

    # It sends it as soon as the slot is chosen.
    cluster.deliver(Accept, to=3)
    cluster.deliver(Accepted, to=1)
    assert cluster.commit_slots()[1] == slot
    assert cluster.on_wire(TimeoutNow, to=2)
    cluster.deliver_all()
    assert cluster.leaders() == [2]


def test_the_successor_recovers_a_proposal_that_is_still_in_flight() -> None:
    """The leader waits only briefly for open slots. The successor finds them in phase 1, as after a crash."""
    cluster = cluster_led_by_node_1(nodes=3)

    # A slot stays open, because one Accept and the other follower's vote are lost.
    slot = cluster.propose(1, b"still open")
    cluster.drop(Accept, to=3)
    cluster.hand_over(1, successor=2)
    cluster.deliver(Accept, to=2)
    cluster.drop(Accepted, to=1)

    # After one heartbeat interval, the leader hands over anyway.
    run_leaders_timer_a_heartbeat_later(cluster)
    assert cluster.commit_slots()[1] < slot
    cluster.deliver_all()
    assert cluster.leaders() == [2]
    assert cluster.chosen[slot] == b"still open"


def test_if_nobody_takes_over_the_leader_goes_on_under_its_ballot() -> None:
    """P37: a failed transfer delays writes briefly, and causes no election."""
    cluster = cluster_led_by_node_1(nodes=3)
    ballot = cluster.replica(1).ballot

    # The successor is unreachable, so the transfer times out.
    cluster.cut(1, 2)
    cluster.cut(2, 3)
    cluster.hand_over(1, successor=2)
    cluster.run_for(seconds=TRANSFER_TIMEOUT_S + 2 * TICK_S)
    assert cluster.replica(1).successor is None
    assert cluster.leaders() == [1]
    assert cluster.replica(1).ballot == ballot

    # Writes go on under the same ballot.
    cluster.write(1, b"after")
    cluster.run_for(seconds=2.0)
    assert cluster.replica(1).ballot == ballot


def assert_node_2_declines_a_transfer(cluster: Cluster, leaders_ballot: Ballot) -> None:
    cluster.hand_over(1, successor=2)
    cluster.deliver(TimeoutNow, to=2)
    assert cluster.replica(2).role is Role.FOLLOWER
    assert cluster.leaders() == [1]
    assert cluster.replica(1).ballot == leaders_ballot


def test_a_successor_with_a_full_disk_does_not_campaign() -> None:
    """It would depose a working leader, and then take no writes (P37)."""
    cluster = cluster_led_by_node_1(nodes=3)
    ballot = cluster.replica(1).ballot

    cluster.fill_disk(2)
    assert cluster.replica(2).why_not_leading(cluster.now) == "its disk takes no votes"
    assert_node_2_declines_a_transfer(cluster, ballot)


def test_a_successor_that_reaches_no_quorum_does_not_campaign() -> None:
    """It could not win, and its higher ballot would depose a working leader once the links heal (P37)."""
    cluster = cluster_led_by_node_1(nodes=3)
    ballot = cluster.replica(1).ballot

    # Node 2 still hears the leader, but nothing that it sends arrives.
    cluster.cut_one_way(frm=2, to=1)
    cluster.cut(2, 3)
    cluster.run_for(seconds=TIMING.election_timeout_s + TICK_S)
    assert cluster.replica(2).why_not_leading(cluster.now) == "it does not reach a quorum"
    assert_node_2_declines_a_transfer(cluster, ballot)


def test_a_successor_that_lacks_a_chosen_slot_does_not_campaign() -> None:
    """It would depose a working leader, and leave the cluster without one while it catches up (P37)."""
    cluster = cluster_led_by_node_1(nodes=3)
    ballot = cluster.replica(1).ballot

    # Nodes 1 and 3 choose a value without node 2.
    cluster.propose(1, b"missed")
    cluster.drop(Accept, to=2)
    cluster.deliver(Accept, to=3)
    cluster.deliver(Accepted, to=1)

    # Node 2 knows of no obstacle, until the TimeoutNow tells it how far the log is chosen.
    assert cluster.replica(2).why_not_leading(cluster.now) is None
    assert_node_2_declines_a_transfer(cluster, ballot)


def test_a_lagging_successor_catches_up_and_is_asked_again() -> None:
    cluster = cluster_led_by_node_1(nodes=3)

    # Node 2 misses a value.
    cluster.propose(1, b"missed")
    cluster.drop(Accept, to=2)
    cluster.deliver_all()

    # At the first TimeoutNow, it only fetches that value.
    cluster.hand_over(1, successor=2)
    cluster.deliver_all()
    assert cluster.leaders() == [1]

    # At the repeated one, it takes over.
    cluster.run_for(seconds=TIMING.heartbeat_s + TICK_S)
    assert cluster.leaders() == [2]


def test_a_read_during_a_failed_transfer_is_answered_afterwards() -> None:
    cluster = cluster_led_by_node_1(nodes=3)

    # The successor is unreachable. The read waits, because a leader sends no heartbeats during a transfer.
    cluster.isolate(2)
    cluster.hand_over(1, successor=2)
    token = cluster.read(1)
    cluster.deliver_all()
    assert token not in cluster.read_results

    # The transfer times out, and heartbeats resume.
    cluster.run_for(seconds=TRANSFER_TIMEOUT_S + 2 * TICK_S)
    assert cluster.read_results[token] == "ready"


def let_transfer_time_out(cluster: Cluster, seconds: float = TRANSFER_TIMEOUT_S + 0.1) -> None:
    """Let time pass, and drop every TimeoutNow."""
    for _ in range(round(seconds / TICK_S)):
        cluster.now += TICK_S
        cluster.run_timers()
        cluster.wire = [packet for packet in cluster.wire if not isinstance(packet.message, TimeoutNow)]
        cluster.deliver_all()


def test_a_late_timeout_now_message_is_ignored() -> None:
    """P31: a later heartbeat shows that the leader has abandoned the transfer."""
    cluster = cluster_led_by_node_1(nodes=3)
    ballot = cluster.replica(1).ballot

    # The TimeoutNow is delayed until the transfer has failed.
    cluster.hand_over(1, successor=2)
    late = cluster.intercept(TimeoutNow)
    let_transfer_time_out(cluster)

    # It then causes no election.
    cluster.inject(late)
    cluster.deliver_all()
    assert cluster.leaders() == [1]
    assert cluster.replica(1).ballot == ballot


# Leases


def test_the_leader_gives_up_its_lease_when_it_sends_timeout_now() -> None:
    """P24. The successor may lead at any time from now on."""
    cluster = cluster_led_by_node_1(lease=LEASE)
    assert cluster.has_lease(1)
    cluster.hand_over(1, successor=2)
    assert cluster.on_wire(TimeoutNow)
    assert not cluster.has_lease(1)


def test_acks_from_before_a_transfer_do_not_restore_the_lease() -> None:
    """P24: the TimeoutNow frees the followers from everything that they have acknowledged before."""
    cluster = cluster_led_by_node_1(lease=LEASE)

    # The acknowledgements of a heartbeat are delayed.
    run_leaders_timer_a_heartbeat_later(cluster)
    cluster.deliver(Heartbeat, frm=1)
    acks = cluster.intercept(HeartbeatAck, to=1)

    # They arrive after the transfer has begun.
    cluster.hand_over(1, successor=2)
    cluster.inject(acks)
    cluster.deliver(HeartbeatAck, to=1)
    assert not cluster.has_lease(1)


def test_a_leader_sends_no_heartbeat_while_it_waits_for_its_successor() -> None:
    """P24: a heartbeat would start a new lease, during which the followers could not promise the successor."""
    cluster = cluster_led_by_node_1(lease=LEASE)
    cluster.hand_over(1, successor=2)
    cluster.drop_all()

    # Neither a read nor the timer causes one.
    cluster.read(1)
    run_leaders_timer_a_heartbeat_later(cluster)
    assert not cluster.on_wire(Heartbeat, frm=1)


def test_a_leader_regains_its_lease_after_a_failed_transfer_despite_a_late_timeout_now() -> None:
    """If an old TimeoutNow released the followers from a newer lease, the leader could serve stale reads (P24, P31)."""
    cluster = cluster_led_by_node_1(lease=LEASE)

    # The TimeoutNow is delayed, the transfer fails, and new heartbeats renew the lease.
    cluster.hand_over(1, successor=2)
    old_timeout_now = cluster.intercept(TimeoutNow)
    let_transfer_time_out(cluster)
    assert cluster.has_lease(1)

    # The old TimeoutNow arrives, and changes nothing.
    cluster.inject(old_timeout_now)
    cluster.deliver_all()
    assert cluster.has_lease(1)
    assert cluster.leaders() == [1]

    # Node 3 still honors the lease, and answers no Prepare.
    higher_ballot = Ballot(round=99, node=2)
    cluster.deliver_packet(Packet(frm=2, to=3, message=Prepare(ballot=higher_ballot, from_slot=1)))
    assert not cluster.on_wire(Promise)


def test_a_restarted_successor_waits_for_a_full_lease() -> None:
    """A restarted node has forgotten whose read lease it supported, so no TimeoutNow can release it (P24).

    If it campaigned at once, it might lead while another node still answers reads under that lease.
    """
    cluster = cluster_led_by_node_1(lease=LEASE)

    # Just after its restart, node 2 declines a transfer.
    cluster.restart(2)
    cluster.hand_over(1, successor=2)
    cluster.deliver_all()
    assert cluster.leaders() == [1]

    # One lease later, it takes over.
    cluster.run_for(seconds=LEASE.length_s + TICK_S)
    cluster.hand_over(1, successor=2)
    cluster.deliver_all()
    assert cluster.leaders() == [2]


@pytest.mark.parametrize("seed", range(8))
def test_transfers_keep_leases_and_chosen_values_safe_under_message_faults(seed: int) -> None:
    """Transfers end leases early, so a late or repeated message could let a successor lead during a lease.

    `Cluster` fails the test at any step where that happens, or where a slot gets two chosen values.
    """
    rng = Random(seed)
    cluster = cluster_led_by_node_1(nodes=rng.choice((3, 5)), seed=seed, lease=rng.choice((LEASE, NO_LEASES)))
    transfers_done = 0
    old_copies: list[Packet] = []
    for _ in range(25):
        # Begin a transfer to a random node, with up to three proposals in flight.
        cluster.expect_leader(among=list(cluster.nodes))
        leader = next(node for node in cluster.leaders() if cluster.replica(node).can_propose())
        for _ in range(rng.randrange(4)):
            cluster.propose(leader, b"%d" % rng.getrandbits(40))
        cluster.hand_over(leader, successor=rng.choice([node for node in cluster.nodes if node != leader]))

        # Reorder, lose and duplicate messages, and keep some copies for later.
        for _ in range(min(len(cluster.wire), rng.randrange(40))):
            packet = cluster.wire.pop(rng.randrange(len(cluster.wire)))
            arrives_again_later = rng.choice((False, False, False, True))
            if arrives_again_later:
                old_copies.append(packet)
            deliveries = rng.choice((0, 1, 1, 1, 1, 2))
            for _ in range(deliveries):
                cluster.deliver_packet(packet)

        # Let a little time pass, and sometimes deliver the old copies.
        cluster.now += rng.choice((0.0, 0.02, 0.06))
        cluster.run_timers()
        if rng.random() < 0.5:
            cluster.inject(old_copies)
            old_copies = []
        cluster.deliver_all()
        if leader not in cluster.leaders():
            transfers_done += 1

    # The run proves something only if several transfers have succeeded.
    assert transfers_done > 5


def test_a_successor_takes_over_although_it_has_seen_the_leader_exit():
    """A leader may exit right after it hands over. Its TimeoutNow must still count, or the election starts late."""
    cluster = cluster_led_by_node_1(nodes=3)
    cluster.hand_over(1, successor=2)

    # Node 2 notices that the leader's process is gone before the TimeoutNow arrives.
    cluster.notice_dead_peer(2, peer=1)
    cluster.deliver_all()
    assert cluster.leaders() == [2]


def test_a_stall_of_the_machine_does_not_count_against_the_successor() -> None:
    """`on_stall` tells a node for how long it has not run, and it extends its timeouts by that time."""
    cluster = cluster_led_by_node_1(nodes=3)
    cluster.hand_over(1, successor=2)

    # No node runs for longer than a transfer may take. The leader does not abandon the transfer.
    stall_s = TRANSFER_TIMEOUT_S + TICK_S
    cluster.now += stall_s
    cluster.replica(1).on_stall(stall_s, cluster.now)
    cluster.run_timers()
    assert cluster.replica(1).successor == 2
    cluster.deliver_all()
    assert cluster.leaders() == [2]
