"""Flexible Paxos: each decision uses the quorum size of the right phase, and never a plain majority.

Among five nodes, four promises elect a leader and two votes choose a value, or the other way round.

`each_size` runs a test both ways. The tested node is node 1, and `exchange_heartbeats` lets it reach the given peers.
"""

from __future__ import annotations

from collections.abc import Iterable
from random import Random

import pytest

from paxoskv.paxos.ballot import NO_BALLOT, Ballot, Vote
from paxoskv.paxos.candidate import Candidate
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.election import Election
from paxoskv.paxos.leader import Leader
from paxoskv.paxos.log import Log
from paxoskv.paxos.messages import Accept, Accepted, Heartbeat, HeartbeatAck, Prepare, PreVote, Promise
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.reads import LeaderReads
from paxoskv.paxos.replica import Replica, Role, Settings
from paxoskv.paxos.timing import Timing
from tests.paxos.world import Cluster

pytestmark = pytest.mark.core

OUR_BALLOT = Ballot(round=5, node=1)
NOW = 100.0
SIZES = [(4, 2), (2, 4)]
"""The quorum sizes of phase 1 and phase 2."""

each_size = pytest.mark.parametrize(("phase1", "phase2"), SIZES)


def quorums(phase2: int) -> Quorums:
    return Quorums.of(range(1, 6), phase2)


def new_replica(phase2: int) -> Replica:
    """Node 1 of five."""
    return Replica(Settings(node=1, quorums=quorums(phase2), timing=Timing()), Log(), NO_BALLOT, Random(1), NOW)


def promise(votes: tuple[tuple[int, Vote], ...] = (), faulty: tuple[int, ...] = ()) -> Promise:
    return Promise(
        ballot=OUR_BALLOT,
        part=0,
        parts=1,
        commit_slot=0,
        compacted_slot=0,
        votes=votes,
        faulty=faulty,
        answer=1,
        known_slot=0,
    )


@each_size
def test_a_phase_1_quorum_elects(phase1: int, phase2: int) -> None:
    candidate = Candidate(OUR_BALLOT, quorums(phase2))

    # The nodes promise one by one.
    for promises_so_far, next_node in enumerate((1, 2, 3, 4, 5)):
        assert candidate.has_quorum() == (promises_so_far >= phase1)
        candidate.on_promise(next_node, promise())


@each_size
def test_each_slot_needs_undamaged_reports_from_a_phase_1_quorum(phase1: int, phase2: int) -> None:
    """P5, P13: the vote that was chosen may be the one that is damaged.

    `recovered` returns the votes to propose again, or None if the promises do not suffice yet.
    """
    candidate = Candidate(OUR_BALLOT, quorums(phase2))

    # A phase-1 quorum promises, but the record of node 2 for slot 1 is damaged.
    candidate.on_promise(sender=1, msg=promise())
    for node in range(2, phase1 + 1):
        candidate.on_promise(node, promise(faulty=(1,) if node == 2 else ()))
    assert candidate.has_quorum()
    assert candidate.recovered(commit_slot=0) is None

    # One more intact report is enough.
    slot_and_vote = (1, Vote(Ballot(round=4, node=2), b"chosen"))
    candidate.on_promise(sender=5, msg=promise(votes=(slot_and_vote,)))
    recovered = candidate.recovered(commit_slot=0)
    assert recovered is not None
    assert [vote.value for vote in recovered] == [b"chosen"]


@each_size
def test_a_phase_2_quorum_chooses(phase1: int, phase2: int) -> None:
    """`on_accepted` returns whether the slot has a quorum, and `take_chosen` whether it can be committed."""
    log = Log()
    leader = Leader(OUR_BALLOT, peers=(2, 3, 4, 5), quorums=quorums(phase2), window=4, log=log, recovered=[])
    accept = leader.propose(b"x", NOW, Effects())
    log.record(1, Vote(OUR_BALLOT, accept.value))  # The leader's own vote counts only with its Accepted.

    # Only the last of `phase2` votes completes the quorum and commits the slot.
    for node in range(1, phase2 + 1):
        is_last = node == phase2
        assert leader.on_accepted(node, Accepted(ballot=OUR_BALLOT, slot=1)) == is_last
        assert leader.take_chosen(now=NOW) == is_last


@each_size
def test_a_phase_2_quorum_confirms_a_read(phase1: int, phase2: int) -> None:
    """P23: a phase-2 quorum intersects every quorum that could have elected another leader.

    `finish_rounds` and `release` put the tokens of confirmed reads into `reads_ready`. Nothing else delays this read:
    the leader's opening no-op (`barrier_slot`) is committed, and the members stay the same up to slot `open_to`.
    """
    reads = LeaderReads(node=1, ballot=OUR_BALLOT, quorums=quorums(phase2), barrier_slot=1)
    out = Effects()

    # A read arrives, and the leader sends heartbeat round 7 to confirm that it still leads.
    reads.add(token=1)
    reads.on_round(number=7, commit_slot=1, now=10.0)

    # The read waits until the leader and `phase2 - 1` peers have confirmed the round of heartbeats.
    for node in range(2, phase2 + 1):
        reads.finish_rounds(commit_slot=1, open_to=99, out=out)
        reads.release(commit_slot=1, out=out)
        assert out.reads_ready == []
        reads.on_ack(node, HeartbeatAck(ballot=OUR_BALLOT, round=7, promised=OUR_BALLOT))

    # The last of those answers releases it.
    reads.finish_rounds(commit_slot=1, open_to=99, out=out)
    reads.release(commit_slot=1, out=out)
    assert out.reads_ready == [1]


@each_size
def test_a_pre_vote_needs_a_phase_1_quorum(phase1: int, phase2: int) -> None:
    """P19: a node may raise its ballot only if it could be elected."""
    election = Election(node=1, quorums=quorums(phase2), timing=Timing(), rng=Random(1), now=NOW)
    attempt = election.start_pre_vote(NOW)

    # Node 1 begins with its own consent, and each reply adds one.
    for consents, next_peer in enumerate((2, 3, 4, 5), start=1):
        assert election.is_granted() == (consents >= phase1)
        election.on_pre_vote_reply(next_peer, attempt)


def connected_flags(out: Effects) -> set[bool]:
    """Return what the heartbeats in `out` say about whether their sender reaches a quorum."""
    return {beat.message.connected for beat in out.send_now if isinstance(beat.message, Heartbeat)}


def exchange_heartbeats(replica: Replica, peers: Iterable[int]) -> None:
    """Complete a heartbeat round trip with each of `peers`, begun at NOW."""
    for beat in replica.on_timer(NOW).send_now:
        if isinstance(beat.message, Heartbeat) and beat.to in peers:
            replica.on_message(
                beat.to, HeartbeatAck(ballot=NO_BALLOT, round=beat.message.round, promised=NO_BALLOT), NOW
            )


@each_size
def test_a_node_starts_a_pre_vote_only_if_it_reaches_quorums_of_both_phases(phase1: int, phase2: int) -> None:
    """P20: it must be able both to win and to choose values. That takes four nodes here, counting itself.

    After 0.2 s, its initial wait is over, and it sends a PreVote to all four peers or to none.
    """
    for reached in (3, 4):
        replica = new_replica(phase2)
        exchange_heartbeats(replica, peers=range(2, reached + 1))
        pre_votes = [
            envelope for envelope in replica.on_timer(NOW + 0.2).send_now if isinstance(envelope.message, PreVote)
        ]
        assert len(pre_votes) == (4 if reached == 4 else 0)


@each_size
def test_a_leader_needs_contact_with_a_phase_2_quorum(phase1: int, phase2: int) -> None:
    """P20: node 1 reaches either one node too few or just enough. `reached` counts node 1 too.

    `is_in_touch` says whether it leads and has heard a quorum lately. `reached_s` returns when, as a measure of how
    fresh its data is. It is therefore None until the leader's opening no-op in slot 1 is applied.
    """
    for reached in (phase2 - 1, phase2):
        is_enough = reached == phase2
        replica, out = new_replica(phase2), Effects()
        exchange_heartbeats(replica, peers=range(2, reached + 1))

        # A candidate never claims such contact.
        replica._become_candidate(NOW, Effects())
        assert not replica.is_in_touch(NOW)
        assert replica.reached_s(applied_slot=1, now=NOW) is None

        # A leader claims it, also in its heartbeats, only if it reaches enough nodes.
        replica._become_leader(replica.promised, recovered=[], now=NOW, out=out)
        assert connected_flags(out) == {is_enough}
        assert replica.is_in_touch(NOW + 0.1) == is_enough
        assert replica.reached_s(applied_slot=1, now=NOW + 0.1) == (NOW if is_enough else None)
        assert replica.reached_s(applied_slot=0, now=NOW + 0.1) is None, (
            "what was chosen before it led is not applied yet"
        )

        # A leader that reaches too few steps down at its next tick.
        replica.on_timer(NOW + 0.1)
        assert (replica.role is Role.LEADER) == is_enough


@each_size
def test_a_follower_is_connected_if_it_could_be_elected_and_choose_values(phase1: int, phase2: int) -> None:
    """Its heartbeats say `connected` only if it reaches the larger of the two quorums, counting itself.

    The next heartbeats are due after 0.05 s.
    """
    needed = max(phase1, phase2)
    for reached in (needed - 1, needed):
        replica = new_replica(phase2)
        exchange_heartbeats(replica, peers=range(2, reached + 1))
        assert connected_flags(replica.on_timer(NOW + 0.06)) == {reached == needed}


def test_a_majority_does_not_elect_where_two_votes_choose() -> None:
    """P11, P2c: a majority need not intersect a phase-2 quorum of two.

    `start_phase1` stops when the Prepares are sent, and `deliver_all` delivers all remaining messages.
    """
    cluster = Cluster(nodes=5, phase2=2)
    cluster.elect(1)

    # Nodes 1 and 2 choose "x".
    slot = cluster.propose(1, b"x")
    cluster.deliver(Accept, to=2)
    cluster.deliver(Accepted, to=1)
    assert cluster.chosen[slot] == b"x"

    # The other Accepts are lost, so nodes 3, 4 and 5 never see "x". Their three promises do not elect node 3.
    cluster.drop_all()
    cluster.start_phase1(3)
    for node in (4, 5):
        cluster.deliver(Prepare, to=node)
    cluster.deliver(Promise)
    assert cluster.replica(3).role is Role.CANDIDATE

    # A fourth promise does, and reports "x".
    cluster.deliver_all()
    assert cluster.leaders() == [3]
    assert cluster.chosen[slot] == b"x"
