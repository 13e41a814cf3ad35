"""A leader hands the leadership to a chosen successor (P37), and gives up its read lease first (P24).

It sends TimeoutNow to all nodes. That makes the successor campaign at once, and frees the others to promise.

`hand_over` begins a transfer, and the leader's `successor` is set while it lasts. The leader repeats the TimeoutNow in
place of its heartbeats, and abandons the transfer after about `repeat_s`, which is 0.2 s.

LEASE lasts 0.3 s. For that long after it has acknowledged a heartbeat, a follower promises no other node.
`let_transfer_time_out` drops every TimeoutNow until the leader has given up and sends heartbeats again.

The cluster (see `tests.paxos.world`) has three nodes by default, and an election timeout of 0.4 s. `deliver_all` delivers
all messages, and `run_for` also lets seconds pass. `intercept` holds messages back until `inject`. `run_timers` skips the nodes in
`late`.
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


def cluster_led_by_node_1(nodes: int = 3, **more: object) -> Cluster:
    cluster = Cluster(nodes, **more)
    cluster.elect(1)
    cluster.write(1, b"before")
    return cluster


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
    """P19. A node that has promised the successor keeps waiting for it when the former leader steps down."""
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
    cluster.run_for(seconds=TIMING.repeat_s)
    assert cluster.leaders() == []

    # The Promises arrive, and still elect it.
    cluster.resume(2)
    cluster.inject(promises)
    cluster.deliver_all()
    assert cluster.leaders() == [2]


def test_a_former_leader_knows_no_leader_until_it_hears_its_successor() -> None:
    cluster = cluster_led_by_node_1()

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
    cluster = cluster_led_by_node_1()
    cluster.hand_over(1, successor=2)
    assert not cluster.replica(1).can_propose()
    assert cluster.replica(1).successor == 2


def test_proposals_in_flight_are_chosen_before_the_transfer() -> None:
    """The waiting clients then get their answers from the leader that they asked."""
    cluster = cluster_led_by_node_1()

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
    cluster = cluster_led_by_node_1()

    # A slot stays open, because one Accept and the other follower's vote are lost.
    slot = cluster.propose(1, b"still open")
    cluster.drop(Accept, to=3)
    cluster.hand_over(1, successor=2)
    cluster.deliver(Accept, to=2)
    cluster.drop(Accepted, to=1)

    # After one heartbeat interval, the leader hands over anyway.
    cluster.now += TIMING.heartbeat_s + 0.001
    cluster.run_timers(late={2, 3})
    assert cluster.commit_slots()[1] < slot
    cluster.deliver_all()
    assert cluster.leaders() == [2]
    assert cluster.chosen[slot] == b"still open"


def test_if_nobody_takes_over_the_leader_goes_on_under_its_ballot() -> None:
    """P37: a failed transfer delays writes briefly, and causes no election."""
    cluster = cluster_led_by_node_1()
    ballot = cluster.replica(1).ballot

    # The successor is unreachable, so the transfer times out.
    cluster.cut(1, 2)
    cluster.cut(2, 3)
    cluster.hand_over(1, successor=2)
    cluster.run_for(seconds=TIMING.repeat_s + 0.02)
    assert cluster.replica(1).successor is None
    assert (cluster.leaders(), cluster.replica(1).ballot) == ([1], ballot)

    # Writes go on under the same ballot.
    cluster.write(1, b"after")
    cluster.run_for(seconds=2.0)
    assert cluster.replica(1).ballot == ballot


@pytest.mark.parametrize("trouble", ["a full disk", "no quorum", "slots behind"])
def test_a_successor_that_cannot_lead_does_not_campaign(trouble: str) -> None:
    """P37: it would depose a working leader, and leave nobody in its place."""
    cluster = cluster_led_by_node_1()
    ballot = cluster.replica(1).ballot

    # Node 2 has a full disk, reaches no peer, or misses the last chosen slot.
    if trouble == "a full disk":
        cluster.fill_disk(2)
    elif trouble == "no quorum":
        cluster.cut_one_way(frm=2, to=1)
        cluster.cut(2, 3)
        cluster.run_for(seconds=TIMING.election_timeout_s + 0.01)
    else:
        cluster.propose(1, b"missed")
        cluster.drop(Accept, to=2)
        cluster.deliver(Accept, to=3)
        cluster.deliver(Accepted, to=1)

    # It knows of the first two obstacles by itself. Only the TimeoutNow reveals the missing slot.
    known_obstacle = cluster.replica(2).why_not_leading(cluster.local_s(2))
    if trouble == "slots behind":
        assert known_obstacle is None
    else:
        assert known_obstacle is not None

    # In each case, it declines.
    cluster.hand_over(1, successor=2)
    cluster.deliver(TimeoutNow, to=2)
    assert cluster.replica(2).role is Role.FOLLOWER
    assert cluster.leaders() == [1]
    assert cluster.replica(1).ballot == ballot


def test_a_lagging_successor_catches_up_and_is_asked_again() -> None:
    cluster = cluster_led_by_node_1()

    # Node 2 misses a value.
    cluster.propose(1, b"missed")
    cluster.drop(Accept, to=2)
    cluster.deliver_all()

    # At the first TimeoutNow, it only fetches that value.
    cluster.hand_over(1, successor=2)
    cluster.deliver_all()
    assert cluster.leaders() == [1]

    # At the repeated one, it takes over.
    cluster.run_for(seconds=TIMING.heartbeat_s + 0.01)
    assert cluster.leaders() == [2]


def test_a_read_during_a_failed_transfer_is_answered_afterwards() -> None:
    cluster = cluster_led_by_node_1()

    # The successor is unreachable. The read waits, because a leader sends no heartbeats during a transfer.
    cluster.isolate(2)
    cluster.hand_over(1, successor=2)
    token = cluster.read(1)
    cluster.deliver_all()
    assert token not in cluster.read_results

    # The transfer times out, and heartbeats resume.
    cluster.run_for(seconds=TIMING.repeat_s + 0.02)
    assert cluster.read_results[token] == "ready"


def let_transfer_time_out(cluster: Cluster, seconds: float = TIMING.repeat_s + 0.1) -> None:
    """Let time pass, and drop every TimeoutNow."""
    for _ in range(round(seconds / TICK_S)):
        cluster.now += TICK_S
        cluster.run_timers()
        cluster.wire = [packet for packet in cluster.wire if not isinstance(packet.message, TimeoutNow)]
        cluster.deliver_all()


def test_a_late_timeout_now_message_is_ignored() -> None:
    """P31: a later heartbeat shows that the leader has abandoned the transfer."""
    cluster = cluster_led_by_node_1()
    ballot = cluster.replica(1).ballot

    # The TimeoutNow is delayed until the transfer has failed.
    cluster.hand_over(1, successor=2)
    late = cluster.intercept(TimeoutNow)
    let_transfer_time_out(cluster)

    # It then causes no election.
    cluster.inject(late)
    cluster.deliver_all()
    assert (cluster.leaders(), cluster.replica(1).ballot) == ([1], ballot)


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
    cluster.now += TIMING.heartbeat_s + 0.001
    cluster.run_timers(late={2, 3})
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
    cluster.now += TIMING.heartbeat_s + 0.001
    cluster.run_timers(late={2, 3})
    assert not cluster.on_wire(Heartbeat, frm=1)


def test_a_leader_regains_its_lease_after_a_failed_transfer_despite_a_late_timeout_now() -> None:
    """P24, P31: a TimeoutNow gives up only the lease from the heartbeats before it."""
    cluster = cluster_led_by_node_1(lease=LEASE)

    # The TimeoutNow is delayed, the transfer fails, and new heartbeats renew the lease.
    cluster.hand_over(1, successor=2)
    late = cluster.intercept(TimeoutNow)
    let_transfer_time_out(cluster)
    assert cluster.has_lease(1)

    # The old TimeoutNow arrives, and changes nothing.
    cluster.inject(late)
    cluster.deliver_all()
    assert cluster.has_lease(1)
    assert cluster.leaders() == [1]

    # Node 3 still honors the lease, and answers no Prepare.
    cluster.deliver_packet(Packet(frm=2, to=3, message=Prepare(ballot=Ballot(round=99, node=2), from_slot=1)))
    assert not cluster.on_wire(Promise)


def test_a_restarted_successor_waits_for_a_full_lease() -> None:
    """P24: it has forgotten whose lease it supported, so no TimeoutNow can free it."""
    cluster = cluster_led_by_node_1(lease=LEASE)

    # Just after its restart, node 2 declines a transfer.
    cluster.restart(2)
    cluster.hand_over(1, successor=2)
    cluster.deliver_all()
    assert cluster.leaders() == [1]

    # One lease later, it takes over.
    cluster.run_for(seconds=LEASE.length_s + 0.01)
    cluster.hand_over(1, successor=2)
    cluster.deliver_all()
    assert cluster.leaders() == [2]


@pytest.mark.parametrize("seed", range(8))
def test_transfers_keep_leases_and_chosen_values_safe_under_message_faults(seed: int) -> None:
    """`Cluster` checks leases and chosen values at every step."""
    rng = Random(seed)
    cluster = cluster_led_by_node_1(rng.choice((3, 5)), seed=seed, lease=rng.choice((LEASE, NO_LEASES)))
    transfers_done = 0
    late: list[Packet] = []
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
            if rng.choice((False, False, False, True)):
                late.append(packet)
            deliveries = rng.choice((0, 1, 1, 1, 1, 2))
            for _ in range(deliveries):
                cluster.deliver_packet(packet)

        # Let a little time pass, and sometimes deliver the old copies.
        cluster.now += rng.choice((0.0, 0.02, 0.06))
        cluster.run_timers()
        if rng.random() < 0.5:
            cluster.inject(late)
            late = []
        cluster.deliver_all()
        transfers_done += leader not in cluster.leaders()

    # The run proves something only if several transfers have succeeded.
    assert transfers_done > 5


def test_a_successor_takes_over_although_it_has_seen_the_leader_exit():
    cluster = cluster_led_by_node_1()
    cluster.hand_over(1, successor=2)

    # Node 2 notices that the leader's process is gone before the TimeoutNow arrives.
    cluster.notice_dead_peer(2, peer=1)
    cluster.deliver_all()
    assert cluster.leaders() == [2]


def test_a_stall_of_the_machine_does_not_count_against_the_successor() -> None:
    """`on_stall` tells a node for how long it has not run, and it extends its timeouts by that time."""
    cluster = cluster_led_by_node_1()
    cluster.hand_over(1, successor=2)

    # No node runs for longer than a transfer may take. The leader does not abandon the transfer.
    stall_s = TIMING.repeat_s + TICK_S
    cluster.now += stall_s
    cluster.replica(1).on_stall(stall_s, cluster.now)
    cluster.run_timers()
    assert cluster.replica(1).successor == 2
    cluster.deliver_all()
    assert cluster.leaders() == [2]
