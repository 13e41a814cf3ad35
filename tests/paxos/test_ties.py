"""Every comparison of ballots must use the node's number as well as the round (P65).

Candidates that campaign at the same time pick the same round, so such ties are common. LOW, MID and HIGH differ only in
their node.

They are round 7 of nodes 1, 2 and 3. OTHERS lists ballots that differ from MID only in the node or only in the round.
`new_acceptor` takes a promise and votes by slot. A handler such as `on_accept` takes the sender first, and puts its
messages and records into an `Effects`. An AcceptAgain refers to its value by the earlier ballot `of`, and ValueNeeded
asks for that value. `on_commit` is a leader's notice that the slots up to `commit_slot` are chosen.

`new_replica` starts node 1 of three at time 100.0. An empty `Effects()` means that nothing is sent or stored. A CatchUp
requests chosen values, and a Learn carries them as (slot, vote) pairs.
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
    CandidateProgress,
    CatchUp,
    Envelope,
    Heartbeat,
    HeartbeatAck,
    Learn,
    Message,
    Prepare,
    PreVote,
    PreVoteReply,
    Promise,
    Rejected,
    ValueNeeded,
)
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.reads import LeaderReads
from paxoskv.paxos.replica import Replica, Settings
from paxoskv.paxos.timing import Timing

pytestmark = pytest.mark.core

LOW, MID, HIGH = Ballot(round=7, node=1), Ballot(round=7, node=2), Ballot(round=7, node=3)
OTHERS = [LOW, HIGH, Ballot(round=6, node=2), Ballot(round=8, node=2)]
"""Ballots that differ from MID only in the node, or only in the round."""

THREE_NODES = Quorums.of([1, 2, 3])


def new_acceptor(promised: Ballot, votes: dict[int, Vote] | None = None) -> Acceptor:
    return Acceptor(node=1, log=Log(commit_slot=0, open_votes=votes), promised=promised, first_answer=0)


def new_replica(promised: Ballot = NO_BALLOT, lease: LeaseTerms = NO_LEASES) -> Replica:
    """Node 1 of three."""
    return Replica(
        Settings(node=1, quorums=THREE_NODES, timing=Timing(), lease=lease), Log(), promised, Random(1), now=100.0
    )


# Promises and votes (P1a)


@pytest.mark.parametrize(
    "message",
    [
        Prepare(ballot=LOW, from_slot=1),
        Accept(ballot=LOW, slot=1, value=b"x", commit_slot=0),
        AcceptAgain(ballot=LOW, slot=1, of=NO_BALLOT, commit_slot=0),
    ],
)
def test_a_lower_ballot_of_the_promised_round_is_rejected(message: Message) -> None:
    """P1a: otherwise two candidates of one round could each get a different value chosen."""
    acceptor, out = new_acceptor(MID), Effects()
    handlers = {Prepare: acceptor.on_prepare, Accept: acceptor.on_accept, AcceptAgain: acceptor.on_accept_again}
    is_admitted = handlers[type(message)](LOW.node, message, out)
    assert not is_admitted
    assert out == Effects(send_now=[Envelope(to=1, message=Rejected(ballot=LOW, promised=MID))])


@pytest.mark.parametrize(
    "message", [Prepare(ballot=HIGH, from_slot=1), Accept(ballot=HIGH, slot=1, value=b"x", commit_slot=0)]
)
def test_a_higher_ballot_of_the_promised_round_is_a_new_promise(message: Message) -> None:
    """P64: it has to be stored, although the round is the same."""
    acceptor, out = new_acceptor(MID), Effects()
    handler = acceptor.on_prepare if isinstance(message, Prepare) else acceptor.on_accept
    handler(HIGH.node, message, out)
    assert out.persist[0] == SavePromise(HIGH)
    assert acceptor.promised == HIGH


def test_a_vote_replaces_one_of_a_lower_ballot_of_its_round() -> None:
    acceptor, out = new_acceptor(MID, {1: Vote(LOW, b"old")}), Effects()
    acceptor.on_accept(2, Accept(ballot=MID, slot=1, value=b"new", commit_slot=0), out)
    assert out.persist == [SaveVote(slot=1, vote=Vote(MID, b"new"), commit_slot=0)]


def test_a_late_accept_of_a_lower_ballot_in_the_chosen_round_is_rejected() -> None:
    """P31: another value for a chosen slot is merely late if its ballot is below the chosen one.

    Under a higher ballot it would break Paxos, and the acceptor would report a `log_conflict`.
    """
    log = Log()

    # The node has learned that slot 1 is chosen under HIGH, but has promised only LOW.
    log.record(1, Vote(HIGH, b"chosen"))
    log.choose()
    out = Effects()
    acceptor = Acceptor(node=1, log=log, promised=LOW, first_answer=0)

    # The promise would allow MID. The chosen vote does not, so the rejection names HIGH.
    acceptor.on_accept(2, Accept(ballot=MID, slot=1, value=b"late", commit_slot=0), out)
    assert out == Effects(send_now=[Envelope(to=2, message=Rejected(ballot=MID, promised=HIGH))])
    assert acceptor.log_conflict is None
    assert log.votes[1] == Vote(HIGH, b"chosen")


@pytest.mark.parametrize("of", OTHERS)
def test_a_value_sent_by_reference_must_match_the_exact_ballot(of: Ballot) -> None:
    """P46: the acceptor has the value of MID, and the proposal refers to that of `of`. So it asks for the value."""
    acceptor, out = new_acceptor(MID, {1: Vote(MID, b"x")}), Effects()
    newest = Ballot(round=8, node=9)  # It is above MID and all of OTHERS.
    acceptor.on_accept_again(newest.node, AcceptAgain(ballot=newest, slot=1, of=of, commit_slot=0), out)
    assert out == Effects(send_now=[Envelope(to=newest.node, message=ValueNeeded(ballot=newest, slot=1))])


# Phase 1 (P2c)


@pytest.mark.parametrize("other", OTHERS)
def test_a_promise_of_another_ballot_of_the_round_elects_nobody(other: Ballot) -> None:
    """The candidate is node 2. It has its own promise, so a valid one from node 3 would elect it."""
    candidate = Candidate(MID, THREE_NODES)
    candidate.on_promise(
        sender=2,
        msg=Promise(
            ballot=MID, part=0, parts=1, commit_slot=0, compacted_slot=0, votes=(), faulty=(), answer=1, known_slot=0
        ),
    )
    is_counted = candidate.on_promise(
        sender=3,
        msg=Promise(
            ballot=other, part=0, parts=1, commit_slot=0, compacted_slot=0, votes=(), faulty=(), answer=1, known_slot=0
        ),
    )
    assert not is_counted
    assert not candidate.has_quorum()


def test_of_two_votes_of_one_round_the_higher_ballot_holds_the_value() -> None:
    """P2c: the lower one may have been overruled, and the higher one chosen.

    Each report is one acceptor's {slot: vote}, and `safe_vote` picks the vote whose value the new leader proposes.
    """
    reports = [{1: Vote(MID, b"mid")}, {1: Vote(HIGH, b"high")}, {1: Vote(LOW, b"low")}]
    for order in (reports, reports[::-1]):
        assert safe_vote(order, slot=1) == Vote(HIGH, b"high")


def test_a_vote_above_the_candidates_own_is_reported_though_it_is_of_the_same_round() -> None:
    """P46, P2c: `held` lists the candidate's own votes as (slot, ballot), and a Promise reports only higher votes.

    The acceptor has voted under MID in all three slots. That is above the candidate's vote only in slot 1.
    """
    acceptor, out = new_acceptor(MID, {slot: Vote(MID, b"x") for slot in (1, 2, 3)}), Effects()
    acceptor.on_prepare(
        3, Prepare(ballot=Ballot(round=8, node=3), from_slot=1, held=((1, LOW), (2, MID), (3, HIGH))), out
    )
    [promise] = [envelope.message for envelope in out.send_synced]
    assert isinstance(promise, Promise)
    assert promise.votes == ((1, Vote(MID, b"x")),)


# Phase 2 and learning (P11, P14)


@pytest.mark.parametrize("other", OTHERS)
def test_a_leader_ignores_replies_to_another_ballot_of_its_round(other: Ballot) -> None:
    """The leader is node 2. `on_accepted` returns whether the slot has a quorum, which needs one more vote."""
    leader = Leader(MID, peers=(1, 3), quorums=THREE_NODES, window=4, log=Log(), recovered=[])
    out = Effects()
    leader.propose(b"x", now=10.0, out=Effects())
    leader.on_accepted(2, Accepted(ballot=MID, slot=1))

    # Neither a vote nor a request for the value counts if it names another ballot.
    assert not leader.on_accepted(3, Accepted(ballot=other, slot=1))
    leader.on_lacks(3, ValueNeeded(ballot=other, slot=1), out)
    assert out == Effects()


@pytest.mark.parametrize("other", OTHERS)
def test_a_commit_notice_covers_no_vote_of_another_ballot_of_the_round(other: Ballot) -> None:
    """P14: the vote may be for the losing candidate's value, so the follower fetches the chosen one."""
    log, out = Log(commit_slot=0, open_votes={1: Vote(other, b"stale")}), Effects()
    Learner(node=1, log=log, timing=Timing()).on_commit(2, MID, commit_slot=1, now=10.0, out=out)
    assert out == Effects(send_now=[Envelope(to=2, message=CatchUp(from_slot=1, to_slot=1))])


def test_a_late_commit_from_a_lower_ballot_is_ignored() -> None:
    """P14: a late notice of MID must not replace the notice of HIGH."""
    learner = Learner(node=1, log=Log(commit_slot=0, open_votes={2: Vote(HIGH, b"b")}), timing=Timing())
    out = Effects()

    # HIGH announces that slot 2 is chosen, but slot 1 is missing. Then the late notice arrives.
    learner.on_commit(3, HIGH, commit_slot=2, now=10.0, out=Effects())
    learner.on_commit(2, MID, commit_slot=9, now=10.0, out=Effects())

    # Slot 1 arrives. A notice commits only votes of its own ballot, so slot 2 follows only if that of HIGH was kept.
    learner.on_learn(3, Learn(commit_slot=2, compacted_slot=0, votes=((1, Vote(HIGH, b"a")),)), now=10.0, out=out)
    assert out.chosen == [(1, b"a"), (2, b"b")]


def test_a_learned_value_replaces_a_stale_vote_of_its_round() -> None:
    """P14: the two ballots have the same round, but different values."""
    log, out = Log(commit_slot=0, open_votes={1: Vote(LOW, b"stale")}), Effects()
    learner = Learner(node=1, log=log, timing=Timing())
    learn = Learn(commit_slot=1, compacted_slot=0, votes=((1, Vote(HIGH, b"right")),))
    learner.on_learn(2, learn, now=10.0, out=out)
    assert out.chosen == [(1, b"right")]


# Reads (P23, P24)


@pytest.mark.parametrize(
    "ack",
    [
        HeartbeatAck(ballot=LOW, round=7, promised=LOW),
        HeartbeatAck(ballot=HIGH, round=7, promised=MID),
        HeartbeatAck(ballot=MID, round=7, promised=HIGH),
        HeartbeatAck(ballot=MID, round=7, promised=Ballot(round=8, node=1)),
    ],
)
def test_an_ack_for_another_ballot_of_the_round_confirms_no_read_and_grants_no_lease(ack: HeartbeatAck) -> None:
    """The leader has the ballot MID. Each answer is for another ballot, or reports a higher promise.

    A valid answer of node 3 to heartbeat number 7 would complete a quorum, release the read, and grant a lease.
    """
    # The read lacks only that answer: the leader's no-op (`barrier_slot`) is committed, and the members stay the same
    # up to slot 99 (`open_to`).
    reads, out = LeaderReads(node=2, ballot=MID, quorums=THREE_NODES, barrier_slot=1), Effects()
    reads.add(token=1)
    reads.on_round(number=7, commit_slot=1, now=10.0)
    reads.on_ack(sender=3, msg=ack)
    reads.finish_rounds(commit_slot=1, open_to=99, out=out)
    reads.release(commit_slot=1, out=out)
    assert out == Effects()

    # A lease would let the leader read without asking, for 0.4 s after the heartbeat was sent (`began_s`).
    lease = LeaderLease(MID, THREE_NODES, LeaseTerms(length_s=0.4, drift_max=0.0), barrier_slot=1, former_round=0)
    lease.on_ack(sender=3, msg=ack, began_s=10.0)
    assert not lease.holds(commit_slot=1, now=10.0)


def test_a_lease_blocks_a_higher_candidate_of_the_promised_round() -> None:
    """P24: while a leader's read lease runs, the nodes that granted it ignore the Prepares of other nodes.

    This node started 0.1 s ago. It must assume that it granted the leader of MID a lease of 0.4 s just before.
    """
    replica = new_replica(promised=MID, lease=LeaseTerms(length_s=0.4, drift_max=0.0))
    assert replica.on_message(sender=3, message=Prepare(ballot=HIGH, from_slot=1), now=100.1) == Effects()
    assert replica.promised == MID


# Who is followed (P19, P20)


def test_of_two_leaders_of_one_round_the_higher_is_followed() -> None:
    """`hear_leader` returns True if the node begins to follow that leader."""
    election = Election(node=1, quorums=THREE_NODES, timing=Timing(), rng=Random(1), now=100.0)
    assert election.hear_leader(2, MID, now=100.0)
    assert election.hear_leader(3, HIGH, now=100.0)
    assert not election.hear_leader(2, MID, now=100.0)
    assert (election.leader, election.leader_ballot) == (3, HIGH)


def test_a_leader_below_our_promise_is_not_followed_though_it_is_of_the_same_round() -> None:
    """P20: its successor has our promise."""
    replica = new_replica(promised=HIGH)
    replica.on_message(sender=2, message=Heartbeat(ballot=MID, commit_slot=4, round=5, connected=True), now=100.0)
    assert replica.leader is None


@pytest.mark.parametrize("kind", ["ack", "rejection"])
@pytest.mark.parametrize("role", ["candidate", "leader"])
def test_a_higher_promise_of_the_same_round_deposes(role: str, kind: str) -> None:
    """P19: a peer that has promised the higher ballot rejects ours, although the round is the same."""
    replica = new_replica()
    now = 100.0

    # Node 1 becomes a candidate or the leader.
    replica._become_candidate(now, Effects())
    mine = replica.promised
    if role == "leader":
        replica._become_leader(mine, recovered=[], now=now, out=Effects())

    # It learns of the ballot of node 3. Without a rejection, a leader sees it in the answer to a heartbeat, and a
    # candidate in the winner's own heartbeat.
    above = Ballot(mine.round, node=3)
    if kind == "rejection":
        replica.on_message(sender=3, message=Rejected(ballot=Ballot(mine.round, node=2), promised=above), now=now)
        assert replica.role.value == role, "the rejection of another candidate of the round is not ours"
        replica.on_message(sender=3, message=Rejected(ballot=mine, promised=above), now=now)
    elif role == "leader":
        replica.on_message(sender=3, message=HeartbeatAck(ballot=mine, round=1, promised=above), now=now)
    else:
        replica.on_message(sender=3, message=Heartbeat(ballot=above, commit_slot=0, round=1, connected=True), now=now)
    assert replica.role.value == "follower"


def test_a_node_defers_only_to_the_candidate_that_it_promised() -> None:
    """P46: a candidate sends CandidateProgress while its phase 1 makes progress, so that its acceptors ignore rivals.

    A rival needs consent before it campaigns. It asks with a PreVote, and a PreVoteReply grants it.
    """
    replica = new_replica(promised=MID)

    # A CandidateProgress for another ballot of the round blocks nobody.
    for node, ballot in ((1, LOW), (3, HIGH)):
        replica.on_message(node, CandidateProgress(ballot=ballot), now=100.0)
        assert replica.on_message(sender=3, message=PreVote(attempt=77), now=100.0) == Effects(
            send_now=[Envelope(to=3, message=PreVoteReply(attempt=77))]
        )

    # One for the promised ballot blocks the pre-votes of all nodes but that candidate.
    replica.on_message(sender=2, message=CandidateProgress(ballot=MID), now=100.0)
    assert replica.on_message(sender=3, message=PreVote(attempt=77), now=100.0) == Effects()
    assert replica.on_message(sender=2, message=PreVote(attempt=77), now=100.0) == Effects(
        send_now=[Envelope(to=2, message=PreVoteReply(attempt=77))]
    )
