"""A leader hands over to a node that was chosen for it (P37), and no read under its lease outlives that (P24)."""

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

TERMS = LeaseTerms(length_s=0.3, drift_max=0.0)
TIMING = Timing()


def led(nodes: int = 3, **more: object) -> Cluster:
    c = Cluster(nodes, **more)
    c.elect(1)
    c.write(1, b"before")
    return c


def hand_over(c: Cluster, successor: int, leader: int = 1) -> None:
    """Let the leader begin to hand over; what it says lies on the wire."""
    c.carry_out(c.nodes[leader], c.replica(leader).hand_over(successor, c.local_s(leader)))


@pytest.mark.parametrize("successor", [2, 3])
@pytest.mark.parametrize("lease", [NO_LEASES, TERMS], ids=["no leases", "leases"])
def test_the_successor_leads_before_any_time_has_passed(successor: int, lease: LeaseTerms) -> None:
    """Nobody waits for a silence, for consent or for the end of a lease."""
    c = led(lease=lease)
    hand_over(c, successor)
    c.settle()
    assert c.leaders() == [successor]
    assert c.replica(successor).can_propose()
    c.write(successor, b"after")
    assert c.replica(1).leader == successor


@pytest.mark.parametrize("exits", [False, True], ids=["the leader stays", "the leader exits"])
def test_a_successor_that_is_slow_is_not_outbid(exits: bool) -> None:
    """P19. A node that has promised the successor keeps waiting for it when the former leader steps down."""
    c = led(5)
    hand_over(c, 2)
    c.deliver(TimeoutNow)
    c.deliver(Prepare)
    promises = c.take(Promise)
    if exits:
        c.crash(1)
        for node in (2, 3, 4, 5):
            c.carry_out(c.nodes[node], c.replica(node).on_peer_down(1, c.local_s(node)))
    c.pause(2)
    c.tick(TIMING.repeat_s)
    assert c.leaders() == []
    c.resume(2)
    c.put(promises)
    c.settle()
    assert c.leaders() == [2]


def test_a_former_leader_knows_no_leader_until_it_hears_its_successor() -> None:
    """Node 2 was led by node 1, leads, and hands over to node 3: until that is heard, it knows of no leader."""
    c = led()
    hand_over(c, 2)
    c.settle()
    assert c.replica(2).leader == 2
    hand_over(c, 3, leader=2)
    c.deliver(TimeoutNow, to=3)
    c.deliver(Prepare, to=2)
    assert c.replica(2).leader is None


def test_a_non_voter_cannot_be_the_successor() -> None:
    """P17: members may have changed since it was chosen; clients do not wait for it."""
    c = led(4, members=(1, 2, 3))
    hand_over(c, 4)
    assert c.replica(1).successor is None
    assert c.replica(1).can_propose()


def test_nothing_new_is_proposed_while_the_successor_is_awaited() -> None:
    c = led()
    hand_over(c, 2)
    assert not c.replica(1).can_propose()
    assert c.replica(1).successor == 2


def test_proposals_in_flight_are_chosen_before_the_transfer() -> None:
    """Its clients get their answers from the leader that they asked."""
    c = led()
    slot = c.propose(1, b"in flight")
    hand_over(c, 2)
    assert not c.on_wire(TimeoutNow)
    c.deliver(Accept, to=3)
    c.deliver(Accepted, to=1)
    assert c.commit_slots()[1] == slot
    assert c.on_wire(TimeoutNow, to=2)
    c.settle()
    assert c.leaders() == [2]


def test_the_successor_recovers_a_proposal_that_is_still_in_flight() -> None:
    """A slow link must not keep a leadership where it is: the open slot goes through phase 1, as after a crash."""
    c = led()
    slot = c.propose(1, b"still open")
    c.drop(Accept, to=3)
    hand_over(c, 2)
    c.deliver(Accept, to=2)
    c.drop(Accepted, to=1)
    c.now += TIMING.heartbeat_s + 0.001
    c.run_timers(late={2, 3})
    assert c.commit_slots()[1] < slot
    c.settle()
    assert c.leaders() == [2]
    assert c.chosen[slot] == b"still open"


def test_if_nobody_takes_over_the_leader_goes_on_under_its_ballot() -> None:
    """P37. Clients wait for a moment, not for an election."""
    c = led()
    ballot = c.replica(1).ballot
    c.cut(1, 2)
    c.cut(2, 3)
    hand_over(c, 2)
    c.tick(TIMING.repeat_s + 0.02)
    assert c.replica(1).successor is None
    assert (c.leaders(), c.replica(1).ballot) == ([1], ballot)
    c.write(1, b"after")
    c.tick(2.0)
    assert c.replica(1).ballot == ballot


@pytest.mark.parametrize("trouble", ["a full disk", "no quorum", "slots behind"])
def test_a_successor_that_cannot_lead_does_not_campaign(trouble: str) -> None:
    """P37. It would depose a leader that works, and leave nobody in its place."""
    c = led()
    ballot = c.replica(1).ballot
    if trouble == "a full disk":
        c.carry_out(c.nodes[2], c.replica(2).on_disk_full(True, c.local_s(2)))
    elif trouble == "no quorum":
        c.cut_one_way(2, 1)
        c.cut(2, 3)
        c.tick(TIMING.election_timeout_s + 0.01)
    else:
        c.propose(1, b"missed")
        c.drop(Accept, to=2)
        c.deliver(Accept, to=3)
        c.deliver(Accepted, to=1)
    assert (c.replica(2).why_not_leading(c.local_s(2)) is None) == (trouble == "slots behind")
    hand_over(c, 2)
    c.deliver(TimeoutNow, to=2)
    assert c.replica(2).role is Role.FOLLOWER
    assert c.leaders() == [1]
    assert c.replica(1).ballot == ballot


def test_a_lagging_successor_catches_up_and_is_asked_again() -> None:
    c = led()
    c.propose(1, b"missed")
    c.drop(Accept, to=2)
    c.settle()
    hand_over(c, 2)
    c.settle()
    assert c.leaders() == [1]
    c.tick(TIMING.heartbeat_s + 0.01)
    assert c.leaders() == [2]


def test_reads_that_wait_are_answered_by_the_leader_that_goes_on() -> None:
    c = led()
    c.isolate(2)
    hand_over(c, 2)
    token = c.read(1)
    c.settle()
    assert token not in c.reads_done
    c.tick(TIMING.repeat_s + 0.02)
    assert c.reads_done[token] == "ready"


def wait_in_vain(c: Cluster, seconds: float = TIMING.repeat_s + 0.1) -> None:
    """Let time pass, and nobody hear that another one takes over."""
    for _ in range(round(seconds / TICK_S)):
        c.now += TICK_S
        c.run_timers()
        c.wire = [packet for packet in c.wire if not isinstance(packet.message, TimeoutNow)]
        c.settle()


def test_a_late_timeout_now_message_is_ignored() -> None:
    """P31. The leader has gone on meanwhile, and was heard."""
    c = led()
    ballot = c.replica(1).ballot
    hand_over(c, 2)
    late = c.take(TimeoutNow)
    wait_in_vain(c)
    c.put(late)
    c.settle()
    assert (c.leaders(), c.replica(1).ballot) == ([1], ballot)


# Leases


def test_the_leader_gives_up_its_lease_when_it_sends_timeout_now() -> None:
    """P24. The successor may lead at any time from now on."""
    c = led(lease=TERMS)
    assert c.has_lease(1)
    hand_over(c, 2)
    assert c.on_wire(TimeoutNow)
    assert not c.has_lease(1)


def test_acks_from_before_a_transfer_do_not_restore_the_lease() -> None:
    """P24. The acknowledgement was given before the word was heard; whoever gave it is free since."""
    c = led(lease=TERMS)
    c.now += TIMING.heartbeat_s + 0.001
    c.run_timers(late={2, 3})
    c.deliver(Heartbeat, frm=1)
    acks = c.take(HeartbeatAck, to=1)
    hand_over(c, 2)
    c.put(acks)
    c.deliver(HeartbeatAck, to=1)
    assert not c.has_lease(1)


def test_no_round_begins_while_the_successor_is_awaited() -> None:
    """P24. It would bind again those who were just freed, and keep the successor waiting."""
    c = led(lease=TERMS)
    hand_over(c, 2)
    c.wire.clear()
    c.read(1)
    c.now += TIMING.heartbeat_s + 0.001
    c.run_timers(late={2, 3})
    assert not c.on_wire(Heartbeat, frm=1)


def test_a_leader_regains_its_lease_after_a_failed_transfer_despite_a_late_timeout_now() -> None:
    """P24, P31. Node 3 has acknowledged a later round: it promises nobody anything."""
    c = led(lease=TERMS)
    hand_over(c, 2)
    late = c.take(TimeoutNow)
    wait_in_vain(c)
    assert c.has_lease(1)
    c.put(late)
    c.settle()
    assert c.has_lease(1)
    assert c.leaders() == [1]
    c.hand(Packet(2, 3, Prepare(Ballot(99, 2), 1)))
    assert not c.on_wire(Promise)


def test_a_restarted_successor_waits_for_a_full_lease() -> None:
    """P24. Who has just started does not know whom it has acknowledged: nobody can free it but time."""
    c = led(lease=TERMS)
    c.restart(2)
    hand_over(c, 2)
    c.settle()
    assert c.leaders() == [1]
    c.tick(TERMS.length_s + 0.01)
    hand_over(c, 2)
    c.settle()
    assert c.leaders() == [2]


@pytest.mark.parametrize("seed", range(8))
def test_transfers_keep_leases_and_chosen_values_safe_under_message_faults(seed: int) -> None:
    """The world looks at both after every step."""
    rng = Random(seed)
    c = led(rng.choice((3, 5)), seed=seed, lease=rng.choice((TERMS, NO_LEASES)))
    moved, late = 0, list[Packet]()
    for _ in range(25):
        c.tick_until("somebody leads", leader_in=list(c.nodes))
        leader = next(node for node in c.leaders() if c.replica(node).can_propose())
        for _ in range(rng.randrange(4)):
            c.propose(leader, b"%d" % rng.getrandbits(40))
        hand_over(c, rng.choice([node for node in c.nodes if node != leader]), leader)
        for _ in range(min(len(c.wire), rng.randrange(40))):
            packet = c.wire.pop(rng.randrange(len(c.wire)))
            late += [packet] * rng.choice((0, 0, 0, 1))
            for _ in range(rng.choice((0, 1, 1, 1, 1, 2))):
                c.hand(packet)
        c.now += rng.choice((0.0, 0.02, 0.06))
        c.run_timers()
        if rng.random() < 0.5:
            c.put(late)
            late = []
        c.settle()
        moved += leader not in c.leaders()
    assert moved > 5


def test_a_successor_takes_over_although_it_has_seen_the_leader_exit():
    c = led()
    hand_over(c, 2)
    c.carry_out(c.nodes[2], c.replica(2).on_peer_down(1, c.local_s(2)))
    c.settle()
    assert c.leaders() == [2]


def test_a_stall_of_the_machine_does_not_count_against_the_successor() -> None:
    c = led()
    hand_over(c, 2)
    stall_s = TIMING.repeat_s + TICK_S
    c.now += stall_s
    c.replica(1).on_stall(stall_s, c.now)
    c.run_timers()
    assert c.replica(1).successor == 2
    c.settle()
    assert c.leaders() == [2]
