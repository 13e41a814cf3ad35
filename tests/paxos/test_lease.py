"""The two sides of a read lease (P24).

`LeaderLease` says whether the leader may answer reads locally. It counts from `began_s`, when an acknowledged round of
heartbeats was sent. `Hold` is the acceptor's side: while it is on, the acceptor promises no other candidate.

The leader is node 1 of three by default. Its ballot has round 3, its opening no-op is in NOOP_SLOT, and `ack()` answers
its heartbeat number 7. Under TERMS, a hold lasts 0.4 s, and clocks may drift by 25 %. The leader therefore relies on
only 0.4 * 0.75 / 1.25 = 0.24 s, which is LEADER_LEASE_S. A leader gives up its lease when it hands over to a successor.
`on_given_up` tells an acceptor that, and returns False if the message is outdated.

Outside a `Ballot`, "round" and `number` mean a round of heartbeats. `Hold(TERMS, now)` is an acceptor that starts at
`now`. It begins with a hold, because it may have acknowledged a heartbeat just before a crash.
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
TERMS = LeaseTerms(length_s=0.4, drift_max=0.25)
LEADER_LEASE_S = 0.24
"""An acceptor's clock that is 25 % fast counts 0.4 s in 0.32 s. A leader's that is 25 % slow then shows 0.24 s."""


def new_lease(nodes: int = 3, phase2: int | None = None) -> LeaderLease:
    """Return the lease of a leader whose first round of heartbeats has the number 7."""
    return LeaderLease(OUR_BALLOT, Quorums.of(range(1, nodes + 1), phase2), TERMS, NOOP_SLOT, former_round=6)


def ack(ballot: Ballot = OUR_BALLOT, promised: Ballot = OUR_BALLOT) -> HeartbeatAck:
    return HeartbeatAck(ballot=ballot, round=7, promised=promised)


def test_the_leaders_lease_is_shortened_by_the_drift_of_both_clocks() -> None:
    assert TERMS.leader_s == pytest.approx(LEADER_LEASE_S)


def test_a_lease_counts_from_the_beginning_of_the_round_that_was_acknowledged() -> None:
    """The answer may have been delayed, so the time of its arrival proves nothing."""
    lease = new_lease()
    assert not lease.holds(commit_slot=NOOP_SLOT, now=10.0)
    lease.on_ack(sender=2, msg=ack(), began_s=10.0)
    assert lease.holds(commit_slot=NOOP_SLOT, now=10.0 + LEADER_LEASE_S - 0.001)
    assert not lease.holds(commit_slot=NOOP_SLOT, now=10.0 + LEADER_LEASE_S + 0.001)


def test_an_ack_of_a_round_from_before_this_leadership_grants_no_lease() -> None:
    """P24: this leadership began with heartbeat round 7, and the lease of earlier rounds may have been given up.

    The ballot does not reveal the old answer, because a leader can keep its ballot across a change of members.
    """
    lease = new_lease()
    lease.on_ack(sender=2, msg=HeartbeatAck(ballot=OUR_BALLOT, round=6, promised=OUR_BALLOT), began_s=10.0)
    assert not lease.holds(commit_slot=NOOP_SLOT, now=10.0)


def test_a_late_acknowledgement_of_an_earlier_round_takes_nothing_away() -> None:
    lease = new_lease()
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
    lease = new_lease()
    lease.on_ack(sender=2, msg=message, began_s=began_s)
    assert not lease.holds(commit_slot=NOOP_SLOT, now=10.0)


@pytest.mark.parametrize(("phase2", "needed"), [(2, 1), (3, 2), (4, 3), (5, 4)])
def test_a_lease_needs_acks_that_intersect_every_election_quorum(phase2: int, needed: int) -> None:
    """The leader and `needed` distinct peers make a phase-2 quorum."""
    lease = new_lease(nodes=5, phase2=phase2)

    # The peers answer rounds that began at the times 11, 12 and so on. Each answers twice, but counts once. No lease
    # can have expired at time 10, so only a lack of answers explains that there is none.
    for count, peer in enumerate(range(2, 2 + needed), 1):
        assert not lease.holds(commit_slot=NOOP_SLOT, now=10.0), f"{count - 1} peers are too few"
        lease.on_ack(peer, ack(), began_s=10.0 + count)
        lease.on_ack(peer, ack(), began_s=10.0 + count)

    # The lease counts from the oldest of those rounds.
    assert lease.holds(commit_slot=NOOP_SLOT, now=11.0 + LEADER_LEASE_S - 0.001)
    assert not lease.holds(commit_slot=NOOP_SLOT, now=11.0 + LEADER_LEASE_S + 0.001)


def test_more_acknowledgements_than_needed_leave_the_oldest_out() -> None:
    lease = new_lease(nodes=5)
    for peer, began_s in ((2, 10.0), (3, 10.2), (4, 10.3)):
        lease.on_ack(peer, ack(), began_s)

    # Two peers are needed among five nodes, so the lease counts from the second newest round.
    assert lease.holds(commit_slot=NOOP_SLOT, now=10.2 + LEADER_LEASE_S - 0.001)
    assert not lease.holds(commit_slot=NOOP_SLOT, now=10.2 + LEADER_LEASE_S + 0.001)


@pytest.mark.parametrize(("nodes", "phase2"), [(1, 1), (3, 1)])
def test_a_leader_that_is_a_phase_2_quorum_by_itself_always_has_the_lease(nodes: int, phase2: int) -> None:
    """An election then needs every node, so none can happen without the leader's knowledge."""
    assert new_lease(nodes, phase2).holds(commit_slot=NOOP_SLOT, now=1e9)


def test_no_lease_before_the_leaders_opening_noop_is_chosen() -> None:
    """P23: until then, the leader may lack writes that its predecessor has acknowledged."""
    lease = new_lease()
    lease.on_ack(sender=2, msg=ack(), began_s=10.0)
    assert not lease.holds(commit_slot=NOOP_SLOT - 1, now=10.0)
    assert lease.holds(commit_slot=NOOP_SLOT, now=10.0)
    assert lease.holds(commit_slot=NOOP_SLOT + 1, now=10.0)


def test_an_acceptor_withholds_promises_for_one_lease_after_its_start_and_after_each_ack() -> None:
    """A starting acceptor has forgotten what it acknowledged, so it assumes that a leader relies on it."""
    hold = Hold(TERMS, now=10.0)
    assert hold.is_on(now=10.39)
    assert not hold.is_on(now=10.41)
    hold.on_acknowledged(OUR_BALLOT, number=1, now=11.0)
    assert hold.is_on(now=11.39)
    assert not hold.is_on(now=11.41)


def test_a_hold_ends_when_its_leader_gives_up_the_latest_round() -> None:
    """P24, P31: a leader gives up its lease in a transfer, but that message may arrive late."""
    hold = Hold(TERMS, now=10.0)

    # The acceptor acknowledges round 7, and then the delayed round 6. It withholds its promises until time 11.4.
    hold.on_acknowledged(OUR_BALLOT, number=7, now=11.0)
    hold.on_acknowledged(OUR_BALLOT, number=6, now=11.0)

    # Giving up an earlier round or an earlier ballot does not free it.
    for ballot, number in ((OUR_BALLOT, 6), (Ballot(round=2, node=1), 99)):
        assert not hold.on_given_up(ballot, number)
        assert hold.is_on(now=11.39)

    # Giving up round 7 does.
    assert hold.on_given_up(OUR_BALLOT, number=7)
    assert not hold.is_on(now=11.0)


def test_a_hold_does_not_block_a_new_ballot_of_its_own_leader() -> None:
    """P24: a leader that campaigns again has given up its lease. Other candidates still have to wait."""
    hold = Hold(TERMS, now=10.0)
    hold.on_acknowledged(OUR_BALLOT, number=7, now=11.0)
    assert not hold.is_on(now=11.1, candidate=OUR_BALLOT.node)
    assert hold.is_on(now=11.1, candidate=OUR_BALLOT.node + 1)

    # Just after a start, the acceptor does not know whose lease it supports, so it blocks everybody.
    assert Hold(TERMS, now=10.0).is_on(now=10.1, candidate=OUR_BALLOT.node)


def test_the_hold_after_a_restart_cannot_be_ended_early() -> None:
    """P24: the acceptor has forgotten whose lease it supported, so no leader can free it before 0.4 s have passed.

    The leader gives up only the hold that began at time 10.1. The one from the start still lasts until 10.4.
    """
    hold = Hold(TERMS, now=10.0)
    hold.on_acknowledged(OUR_BALLOT, number=7, now=10.1)
    assert hold.on_given_up(OUR_BALLOT, number=7)
    assert hold.is_on(now=10.39)
    assert not hold.is_on(now=10.41)


def test_a_leader_cannot_end_the_hold_for_an_earlier_leader() -> None:
    """P24: the acceptor withholds its promises for each leader separately."""
    hold = Hold(TERMS, now=10.0)

    # It supports the lease of node 2 until time 11.4. It accepts that node 1 gives up, but keeps that hold.
    hold.on_acknowledged(Ballot(round=2, node=2), number=1, now=11.0)
    assert hold.on_given_up(OUR_BALLOT, number=7)
    assert hold.is_on(now=11.39)

    # That remains so after node 1 has had a lease of its own.
    hold.on_acknowledged(OUR_BALLOT, number=7, now=11.2)
    assert hold.on_given_up(OUR_BALLOT, number=7)
    assert hold.is_on(now=11.39)
    assert not hold.is_on(now=11.41)


def test_a_lease_that_was_given_up_comes_back_with_a_later_round_only() -> None:
    lease = new_lease()

    # Round 7 grants a lease, which the leader gives up.
    lease.on_ack(sender=2, msg=ack(), began_s=10.0)
    lease.give_up(number=7)
    assert not lease.holds(commit_slot=NOOP_SLOT, now=10.0)

    # A duplicate answer to round 7 does not restore it.
    lease.on_ack(sender=2, msg=ack(), began_s=10.0)
    assert not lease.holds(commit_slot=NOOP_SLOT, now=10.0)

    # An answer to round 8 does.
    lease.on_ack(sender=2, msg=HeartbeatAck(ballot=OUR_BALLOT, round=8, promised=OUR_BALLOT), began_s=10.0)
    assert lease.holds(commit_slot=NOOP_SLOT, now=10.0)


def test_without_leases_nothing_is_held_back() -> None:
    assert not NO_LEASES.are_granted
    hold = Hold(NO_LEASES, now=10.0)
    assert not hold.is_on(now=10.0)
    hold.on_acknowledged(OUR_BALLOT, number=1, now=11.0)
    assert not hold.is_on(now=11.0)
