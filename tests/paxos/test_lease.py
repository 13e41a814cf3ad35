"""The two sides of a read lease, which lets the leader answer reads without asking its peers (P24).

An acceptor that acknowledges a round of heartbeats promises no other candidate for a while. That is its `Hold`. The
leader's `LeaderLease` counts from `began_s`, when it sent a round that a quorum has acknowledged.
"""

from __future__ import annotations

import pytest

from paxoskv.paxos.ballot import Ballot
from paxoskv.paxos.lease import NO_LEASES, Hold, LeaderLease, LeaseTerms
from paxoskv.paxos.messages import HeartbeatAck
from paxoskv.paxos.quorum import Quorums

pytestmark = pytest.mark.core

OUR_BALLOT = Ballot(round=3, node=1)
NOOP_SLOT = 5
FIRST_ROUND = 7
"""The number of this leader's first round of heartbeats."""
HOLD_S = 0.4
TERMS = LeaseTerms(length_s=HOLD_S, drift_max=0.25)
LEADER_LEASE_S = 0.24
"""An acceptor's clock that is 25 % fast counts 0.4 s in 0.32 s. A leader's that is 25 % slow then shows 0.24 s."""


def new_lease(nodes: int, phase2: int | None = None) -> LeaderLease:
    quorums = Quorums.of(range(1, nodes + 1), phase2)
    return LeaderLease(OUR_BALLOT, quorums, TERMS, barrier_slot=NOOP_SLOT, former_round=FIRST_ROUND - 1)


def ack(heartbeat_round: int = FIRST_ROUND, ballot: Ballot = OUR_BALLOT, promised: Ballot = OUR_BALLOT) -> HeartbeatAck:
    return HeartbeatAck(ballot=ballot, round=heartbeat_round, promised=promised)


def hold_of_acceptor(started_at: float) -> Hold:
    return Hold(TERMS, now=started_at)


def test_the_leaders_lease_is_shortened_by_the_drift_of_both_clocks() -> None:
    """The lease must end no later than the hold, even if the acceptor's clock is fast and the leader's is slow."""
    fast_rate, slow_rate = 1.25, 0.75
    shortest_real_hold_s = HOLD_S / fast_rate
    assert LeaseTerms(length_s=HOLD_S, drift_max=0.25).leader_s == pytest.approx(shortest_real_hold_s * slow_rate)


def test_a_lease_counts_from_the_beginning_of_the_round_that_was_acknowledged() -> None:
    """The answer may have been delayed, so the time of its arrival proves nothing."""
    lease = new_lease(nodes=3)
    assert not lease.holds(commit_slot=NOOP_SLOT, now=10.0)
    lease.on_ack(sender=2, msg=ack(), began_s=10.0)
    assert lease.holds(commit_slot=NOOP_SLOT, now=10.0 + LEADER_LEASE_S - 0.001)
    assert not lease.holds(commit_slot=NOOP_SLOT, now=10.0 + LEADER_LEASE_S + 0.001)


def test_an_ack_of_a_round_from_before_this_leadership_grants_no_lease() -> None:
    """The leader may have released the acceptors from such a round, so they could elect another node (P24).

    The ballot does not reveal the old answer, because a leader can keep its ballot across a change of members.
    """
    lease = new_lease(nodes=3)
    lease.on_ack(sender=2, msg=ack(heartbeat_round=FIRST_ROUND - 1), began_s=10.0)
    assert not lease.holds(commit_slot=NOOP_SLOT, now=10.0)


def test_a_late_acknowledgement_of_an_earlier_round_takes_nothing_away() -> None:
    lease = new_lease(nodes=3)
    lease.on_ack(sender=2, msg=ack(), began_s=10.0)
    lease.on_ack(sender=2, msg=ack(), began_s=9.9)
    assert lease.holds(commit_slot=NOOP_SLOT, now=10.0 + LEADER_LEASE_S - 0.001)


@pytest.mark.parametrize(
    ("message", "began_s"),
    [
        (ack(ballot=Ballot(round=2, node=1)), 10.0),
        (ack(ballot=Ballot(round=4, node=1)), 10.0),
        (ack(promised=Ballot(round=3, node=2)), 10.0),
        (ack(), None),
    ],
    ids=["earlier ballot", "later ballot", "promised another", "unknown round"],
)
def test_an_ack_with_another_ballot_a_higher_promise_or_an_unknown_round_grants_no_lease(
    message: HeartbeatAck, began_s: float
) -> None:
    """A valid ack of node 2 would complete a quorum. None of these proves that it still refuses other candidates."""
    lease = new_lease(nodes=3)
    lease.on_ack(sender=2, msg=message, began_s=began_s)
    assert not lease.holds(commit_slot=NOOP_SLOT, now=10.0)


@pytest.mark.parametrize("phase2", [2, 3, 4, 5], ids="{} of 5 choose".format)
def test_a_lease_needs_acks_that_intersect_every_election_quorum(phase2: int) -> None:
    """With less than a phase-2 quorum behind the lease, the other nodes could elect a new leader while it lasts."""
    lease = new_lease(nodes=5, phase2=phase2)
    needed_peers = range(2, phase2 + 1)  # The leader, node 1, counts itself.
    before_any_expiry, oldest_round_s = 10.0, 11.0

    # Each peer answers a later round than the one before. It answers twice, but counts once.
    for index, peer in enumerate(needed_peers):
        assert not lease.holds(commit_slot=NOOP_SLOT, now=before_any_expiry), f"{index} peers are too few"
        lease.on_ack(peer, ack(), began_s=oldest_round_s + index)
        lease.on_ack(peer, ack(), began_s=oldest_round_s + index)

    # Every one of them is needed, so the lease counts from the oldest round.
    assert lease.holds(commit_slot=NOOP_SLOT, now=oldest_round_s + LEADER_LEASE_S - 0.001)
    assert not lease.holds(commit_slot=NOOP_SLOT, now=oldest_round_s + LEADER_LEASE_S + 0.001)


def test_more_acknowledgements_than_needed_leave_the_oldest_out() -> None:
    lease = new_lease(nodes=5)
    for peer, began_s in ((2, 10.0), (3, 10.2), (4, 10.3)):
        lease.on_ack(peer, ack(), began_s)

    # Two peers are needed among five nodes, so the lease counts from the second newest round.
    assert lease.holds(commit_slot=NOOP_SLOT, now=10.2 + LEADER_LEASE_S - 0.001)
    assert not lease.holds(commit_slot=NOOP_SLOT, now=10.2 + LEADER_LEASE_S + 0.001)


@pytest.mark.parametrize(("nodes", "phase2"), [(1, 1), (3, 1)], ids=["single node", "one vote of three chooses"])
def test_a_leader_that_is_a_phase_2_quorum_by_itself_always_has_the_lease(nodes: int, phase2: int) -> None:
    """An election then needs every node, so none can happen without the leader's knowledge."""
    assert new_lease(nodes, phase2).holds(commit_slot=NOOP_SLOT, now=1e9)


def test_no_lease_before_the_leaders_opening_noop_is_chosen() -> None:
    """P23: until then, the leader may lack writes that its predecessor has acknowledged."""
    lease = new_lease(nodes=3)
    lease.on_ack(sender=2, msg=ack(), began_s=10.0)
    assert not lease.holds(commit_slot=NOOP_SLOT - 1, now=10.0)
    assert lease.holds(commit_slot=NOOP_SLOT, now=10.0)
    assert lease.holds(commit_slot=NOOP_SLOT + 1, now=10.0)


def test_an_acceptor_withholds_promises_for_one_lease_after_its_start_and_after_each_ack() -> None:
    """A starting acceptor has forgotten what it acknowledged, so it assumes that a leader relies on it."""
    hold = hold_of_acceptor(started_at=10.0)
    assert hold.is_on(now=10.0 + HOLD_S - 0.01)
    assert not hold.is_on(now=10.0 + HOLD_S + 0.01)
    hold.on_acknowledged(OUR_BALLOT, FIRST_ROUND, now=11.0)
    assert hold.is_on(now=11.0 + HOLD_S - 0.01)
    assert not hold.is_on(now=11.0 + HOLD_S + 0.01)


def test_a_hold_ends_when_its_leader_gives_up_the_latest_round() -> None:
    """A leader that hands over gives up its lease up to some round of heartbeats, so that its successor need not wait.

    A late copy of that message must not end a newer hold, on which the leader relies again (P24, P31).
    """
    earlier_round, latest_round = 6, 7
    our_earlier_ballot = Ballot(round=2, node=1)
    hold = hold_of_acceptor(started_at=10.0)
    hold.on_acknowledged(OUR_BALLOT, latest_round, now=11.0)
    hold.on_acknowledged(OUR_BALLOT, earlier_round, now=11.0)  # This heartbeat was delayed.

    # `on_given_up` returns False for an outdated message.
    assert not hold.on_given_up(OUR_BALLOT, earlier_round)
    assert hold.is_on(now=11.0 + HOLD_S - 0.01)
    assert not hold.on_given_up(our_earlier_ballot, latest_round + 1)
    assert hold.is_on(now=11.0 + HOLD_S - 0.01)

    assert hold.on_given_up(OUR_BALLOT, latest_round)
    assert not hold.is_on(now=11.0)


def test_a_hold_does_not_block_a_new_ballot_of_its_own_leader() -> None:
    """P24: a leader that campaigns again has given up its lease. Other candidates still have to wait."""
    hold = hold_of_acceptor(started_at=10.0)
    hold.on_acknowledged(OUR_BALLOT, FIRST_ROUND, now=11.0)
    assert not hold.is_on(now=11.1, candidate=OUR_BALLOT.node)
    assert hold.is_on(now=11.1, candidate=OUR_BALLOT.node + 1)


def test_the_hold_after_a_restart_blocks_even_the_leader() -> None:
    """The acceptor has forgotten whose lease it supported, so it can make no exception for that node."""
    assert hold_of_acceptor(started_at=10.0).is_on(now=10.1, candidate=OUR_BALLOT.node)


def test_the_hold_after_a_restart_cannot_be_ended_early() -> None:
    """P24: the acceptor has forgotten whose lease it supported, so no leader can free it before 0.4 s have passed.

    The leader gives up only the hold that began at time 10.1. The one from the start still lasts until 10.4.
    """
    hold = hold_of_acceptor(started_at=10.0)
    hold.on_acknowledged(OUR_BALLOT, FIRST_ROUND, now=10.1)
    assert hold.on_given_up(OUR_BALLOT, FIRST_ROUND)
    assert hold.is_on(now=10.0 + HOLD_S - 0.01)
    assert not hold.is_on(now=10.0 + HOLD_S + 0.01)


def test_a_leader_cannot_end_the_hold_for_an_earlier_leader() -> None:
    """Two leaders can rely on one acceptor during a change of members.

    If one could end both holds, a third node could be elected while the other still answers reads (P24).
    """
    other_leaders_ballot = Ballot(round=2, node=2)
    hold = hold_of_acceptor(started_at=10.0)
    hold.on_acknowledged(other_leaders_ballot, number=1, now=11.0)
    other_hold_ends = 11.0 + HOLD_S

    # Our leader gives up its lease before this acceptor has acknowledged any of its heartbeats.
    assert hold.on_given_up(OUR_BALLOT, FIRST_ROUND)
    assert hold.is_on(now=other_hold_ends - 0.01)

    # It gets a hold of its own, and gives up again. Only that later hold ends.
    hold.on_acknowledged(OUR_BALLOT, FIRST_ROUND, now=11.2)
    assert hold.on_given_up(OUR_BALLOT, FIRST_ROUND)
    assert hold.is_on(now=other_hold_ends - 0.01)
    assert not hold.is_on(now=other_hold_ends + 0.01)


def test_a_lease_that_was_given_up_comes_back_with_a_later_round_only() -> None:
    """A leader that hands over releases the acceptors from the rounds so far, so their old answers prove nothing."""
    lease = new_lease(nodes=3)
    lease.on_ack(sender=2, msg=ack(FIRST_ROUND), began_s=10.0)
    lease.give_up(FIRST_ROUND)
    assert not lease.holds(commit_slot=NOOP_SLOT, now=10.0)

    lease.on_ack(sender=2, msg=ack(FIRST_ROUND), began_s=10.0)  # A duplicate arrives.
    assert not lease.holds(commit_slot=NOOP_SLOT, now=10.0)

    lease.on_ack(sender=2, msg=ack(FIRST_ROUND + 1), began_s=10.0)
    assert lease.holds(commit_slot=NOOP_SLOT, now=10.0)


def test_without_leases_nothing_is_held_back() -> None:
    assert not NO_LEASES.are_granted
    hold = Hold(NO_LEASES, now=10.0)
    assert not hold.is_on(now=10.0)
    hold.on_acknowledged(OUR_BALLOT, FIRST_ROUND, now=11.0)
    assert not hold.is_on(now=11.0)
