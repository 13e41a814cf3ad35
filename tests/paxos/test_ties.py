"""Two ballots of one round are two ballots: their node breaks the tie, wherever two are compared (P65).

Candidates that stand at the same time use the same round, so this happens in every duel. A node's next ballot has
another round, and is another one as well.
"""

from __future__ import annotations

from random import Random

import pytest

from paxoskv.paxos.acceptor import Acceptor
from paxoskv.paxos.ballot import NO_BALLOT, Ballot, Vote
from paxoskv.paxos.candidate import Candidate, safe_vote
from paxoskv.paxos.effects import Effects, SavePromise, SaveVote
from paxoskv.paxos.election import Election
from paxoskv.paxos.leader import Leader
from paxoskv.paxos.learner import Learner
from paxoskv.paxos.lease import NO_LEASES, LeaderLease, LeaseTerms
from paxoskv.paxos.log import Log
from paxoskv.paxos.messages import (
    Accept,
    AcceptAgain,
    Accepted,
    CatchUp,
    Envelope,
    Heartbeat,
    HeartbeatAck,
    Lacks,
    Learn,
    Message,
    Prepare,
    PreVote,
    PreVoteReply,
    Promise,
    Rejected,
    Standing,
)
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.reads import LeaderReads
from paxoskv.paxos.replica import Replica, Settings
from paxoskv.paxos.timing import Timing

pytestmark = pytest.mark.core

LOW, MID, HIGH = Ballot(7, 1), Ballot(7, 2), Ballot(7, 3)
OTHERS = [LOW, HIGH, Ballot(6, 2), Ballot(8, 2)]
"""What MID is compared with."""

THREE = Quorums.of([1, 2, 3])


def acceptor(promised: Ballot, votes: dict[int, Vote] | None = None) -> Acceptor:
    return Acceptor(1, Log(0, votes), promised, first_answer=0)


def replica(promised: Ballot = NO_BALLOT, lease: LeaseTerms = NO_LEASES) -> Replica:
    """Node 1 of three."""
    return Replica(Settings(1, THREE, Timing(), lease=lease), Log(), promised, Random(1), now=100.0)


# Promises and votes (P1a)


@pytest.mark.parametrize("message", [Prepare(LOW, 1), Accept(LOW, 1, b"x", 0), AcceptAgain(LOW, 1, NO_BALLOT, 0)])
def test_a_lower_ballot_of_the_promised_round_is_rejected(message: Message) -> None:
    """P1a: both would get the promise of a quorum, and each could choose a value of its own."""
    one, out = acceptor(MID), Effects()
    handler = {Prepare: one.on_prepare, Accept: one.on_accept, AcceptAgain: one.on_accept_again}[type(message)]
    assert not handler(1, message, out)
    assert out == Effects(send_now=[Envelope(1, Rejected(LOW, MID))])


@pytest.mark.parametrize("message", [Prepare(HIGH, 1), Accept(HIGH, 1, b"x", 0)])
def test_a_higher_ballot_of_the_promised_round_is_a_new_promise(message: Message) -> None:
    """P64: it has to be durable, or a crash takes it back."""
    one, out = acceptor(MID), Effects()
    (one.on_prepare if isinstance(message, Prepare) else one.on_accept)(3, message, out)
    assert out.persist[0] == SavePromise(HIGH)
    assert one.promised == HIGH


def test_a_vote_replaces_one_of_a_lower_ballot_of_its_round() -> None:
    one, out = acceptor(MID, {1: Vote(LOW, b"old")}), Effects()
    one.on_accept(2, Accept(MID, 1, b"new", 0), out)
    assert out.persist == [SaveVote(1, Vote(MID, b"new"), 0)]


def test_a_late_accept_of_a_lower_ballot_in_the_chosen_round_is_rejected() -> None:
    """P31: no two values of one ballot, nor one above the choice, though both are of one round."""
    log = Log()
    log.record(1, Vote(HIGH, b"chosen"))
    log.choose()
    out = Effects()
    acceptor = Acceptor(1, log, LOW, 0)
    acceptor.on_accept(2, Accept(MID, 1, b"late", 0), out)
    assert out == Effects(send_now=[Envelope(2, Rejected(MID, HIGH))])
    assert acceptor.log_conflict is None
    assert log.votes[1] == Vote(HIGH, b"chosen")


@pytest.mark.parametrize("of", OTHERS)
def test_a_value_sent_by_reference_must_match_the_exact_ballot(of: Ballot) -> None:
    """P46: another ballot of that round may have had another value in the slot."""
    one, out = acceptor(MID, {1: Vote(MID, b"x")}), Effects()
    one.on_accept_again(9, AcceptAgain(Ballot(8, 9), 1, of, 0), out)
    assert out == Effects(send_now=[Envelope(9, Lacks(Ballot(8, 9), 1))])


# Phase 1 (P2c)


@pytest.mark.parametrize("other", OTHERS)
def test_a_promise_of_another_ballot_of_the_round_elects_nobody(other: Ballot) -> None:
    one = Candidate(MID, THREE)
    one.on_promise(2, Promise(MID, 0, 1, 0, 0, (), (), 1, 0))
    assert not one.on_promise(3, Promise(other, 0, 1, 0, 0, (), (), 1, 0)), "nor is it progress"
    assert not one.has_quorum()


def test_of_two_votes_of_one_round_the_higher_ballot_holds_the_value() -> None:
    """P2c: the lower one may have been overruled, and the higher one chosen."""
    reports = [{1: Vote(MID, b"mid")}, {1: Vote(HIGH, b"high")}, {1: Vote(LOW, b"low")}]
    for order in (reports, reports[::-1]):
        assert safe_vote(order, 1) == Vote(HIGH, b"high")


def test_a_vote_above_the_candidates_own_is_reported_though_it_is_of_the_same_round() -> None:
    """P46, P2c: a Prepare names what the candidate holds; it makes lower votes needless, and equal ones."""
    one, out = acceptor(MID, {slot: Vote(MID, b"x") for slot in (1, 2, 3)}), Effects()
    one.on_prepare(3, Prepare(Ballot(8, 3), 1, ((1, LOW), (2, MID), (3, HIGH))), out)
    [promise] = [envelope.message for envelope in out.send_synced]
    assert isinstance(promise, Promise)
    assert promise.votes == ((1, Vote(MID, b"x")),)


# Phase 2 and learning (P11, P14)


@pytest.mark.parametrize("other", OTHERS)
def test_a_leader_ignores_replies_to_another_ballot_of_its_round(other: Ballot) -> None:
    one, out = Leader(MID, (1, 3), THREE, 4, Log(), []), Effects()
    one.propose(b"x", 10.0, Effects())
    one.on_accepted(2, Accepted(MID, 1))
    assert not one.on_accepted(3, Accepted(other, 1))
    one.on_lacks(3, Lacks(other, 1), out)
    assert out == Effects()


@pytest.mark.parametrize("other", OTHERS)
def test_a_commit_notice_covers_no_vote_of_another_ballot_of_the_round(other: Ballot) -> None:
    """P14: a follower would apply the value of the candidate that lost."""
    log, out = Log(0, {1: Vote(other, b"stale")}), Effects()
    Learner(1, log, Timing()).on_commit(2, MID, 1, 10.0, out)
    assert out == Effects(send_now=[Envelope(2, CatchUp(1, 1))])


def test_a_late_commit_from_a_lower_ballot_is_ignored() -> None:
    """P14: slot 2 is known to be chosen as soon as slot 1 is learned, whatever came late in between."""
    one, out = Learner(1, Log(0, {2: Vote(HIGH, b"b")}), Timing()), Effects()
    one.on_commit(3, HIGH, 2, 10.0, Effects())
    one.on_commit(2, MID, 9, 10.0, Effects())
    one.on_learn(3, Learn(2, 0, ((1, Vote(HIGH, b"a")),)), 10.0, out)
    assert out.chosen == [(1, b"a"), (2, b"b")]


def test_a_learned_value_replaces_a_stale_vote_of_its_round() -> None:
    """P14."""
    log, out = Log(0, {1: Vote(LOW, b"stale")}), Effects()
    Learner(1, log, Timing()).on_learn(2, Learn(1, 0, ((1, Vote(HIGH, b"right")),)), 10.0, out)
    assert out.chosen == [(1, b"right")]


# Reads (P23, P24)


@pytest.mark.parametrize(
    "ack",
    [
        HeartbeatAck(LOW, 7, LOW),
        HeartbeatAck(HIGH, 7, MID),
        HeartbeatAck(MID, 7, HIGH),
        HeartbeatAck(MID, 7, Ballot(8, 1)),
    ],
)
def test_an_ack_for_another_ballot_of_the_round_confirms_no_read_and_grants_no_lease(ack: HeartbeatAck) -> None:
    """Who promised the higher of two candidates of a round may have written with it since."""
    reads, out = LeaderReads(2, MID, THREE, barrier_slot=1), Effects()
    reads.add(1)
    reads.on_round(7, 1, now=10.0)
    reads.on_ack(3, ack)
    reads.finish_rounds(1, 99, out)
    reads.release(1, out)
    assert out == Effects()
    lease = LeaderLease(MID, THREE, LeaseTerms(0.4, 0.0), barrier_slot=1, former_round=0)
    lease.on_ack(3, ack, 10.0)
    assert not lease.holds(1, 10.0)


def test_a_hold_blocks_a_higher_candidate_of_the_promised_round() -> None:
    """P24: the leader of the lower ballot may count on us."""
    one = replica(promised=MID, lease=LeaseTerms(0.4, 0.0))
    assert one.on_message(3, Prepare(HIGH, 1), 100.1) == Effects()
    assert one.promised == MID


# Who is followed (P19, P20)


def test_of_two_leaders_of_one_round_the_higher_is_followed() -> None:
    one = Election(1, THREE, Timing(), Random(1), 100.0)
    assert one.hear_leader(2, MID, 100.0)
    assert one.hear_leader(3, HIGH, 100.0)
    assert not one.hear_leader(2, MID, 100.0)
    assert (one.leader, one.leader_ballot) == (3, HIGH)


def test_a_leader_below_our_promise_is_not_followed_though_it_is_of_the_same_round() -> None:
    """P20: its successor has our promise."""
    one = replica(promised=HIGH)
    one.on_message(2, Heartbeat(MID, 4, 5, connected=True), 100.0)
    assert one.leader is None


@pytest.mark.parametrize("kind", ["ack", "rejection"])
@pytest.mark.parametrize("role", ["candidate", "leader"])
def test_a_higher_promise_of_the_same_round_deposes(role: str, kind: str) -> None:
    """P19: the node that promised could never follow again."""
    one = replica()
    now = 100.0
    one._become_candidate(now, Effects())
    mine = one.promised
    if role == "leader":
        one._become_leader(mine, [], now, Effects())
    above = Ballot(mine.round, 3)
    if kind == "rejection":
        one.on_message(3, Rejected(Ballot(mine.round, 2), above), now)
        assert one.role.value == role, "the rejection of another candidate of the round is not ours"
        one.on_message(3, Rejected(mine, above), now)
    elif role == "leader":
        one.on_message(3, HeartbeatAck(mine, 1, above), now)
    else:
        one.on_message(3, Heartbeat(above, 0, 1, connected=True), now)
    assert one.role.value == "follower"


def test_a_node_defers_only_to_the_candidate_that_it_promised() -> None:
    """P46: the loser of a duel holds nobody up."""
    one = replica(promised=MID)
    for node, ballot in ((1, LOW), (3, HIGH)):
        one.on_message(node, Standing(ballot), 100.0)
        assert one.on_message(3, PreVote(77), 100.0) == Effects(send_now=[Envelope(3, PreVoteReply(77))])
    one.on_message(2, Standing(MID), 100.0)
    assert one.on_message(3, PreVote(77), 100.0) == Effects()
    assert one.on_message(2, PreVote(77), 100.0) == Effects(send_now=[Envelope(2, PreVoteReply(77))])
