"""Flexible Paxos: each decision uses the quorum size of the right phase, and never a plain majority.

The tested node is node 1 of five. Four promises elect a leader and two votes choose a value, or the other way round.
"""

from __future__ import annotations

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

with_unequal_quorums = pytest.mark.parametrize(
    ("phase1", "phase2"), [(4, 2), (2, 4)], ids=["4 elect, 2 choose", "2 elect, 4 choose"]
)


def five_nodes(phase2: int) -> Quorums:
    return Quorums.of(range(1, 6), phase2)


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


@with_unequal_quorums
def test_a_phase_1_quorum_elects(phase1: int, phase2: int) -> None:
    candidate = Candidate(OUR_BALLOT, five_nodes(phase2))

    # The nodes promise one by one.
    for promises_so_far, next_node in enumerate((1, 2, 3, 4, 5)):
        assert candidate.has_quorum() == (promises_so_far >= phase1)
        candidate.on_promise(next_node, promise())


@with_unequal_quorums
def test_each_slot_needs_undamaged_reports_from_a_phase_1_quorum(phase1: int, phase2: int) -> None:
    """P5, P13: the vote that was chosen may be the one that is damaged.

    `recovered` returns the votes to propose again, or None if the promises do not suffice yet.
    """
    candidate = Candidate(OUR_BALLOT, five_nodes(phase2))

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


@with_unequal_quorums
def test_a_phase_2_quorum_chooses(phase1: int, phase2: int) -> None:
    """`on_accepted` returns whether the slot has a quorum, and `take_chosen` whether it can be committed."""
    log = Log()
    leader = Leader(OUR_BALLOT, peers=(2, 3, 4, 5), quorums=five_nodes(phase2), window=4, log=log, recovered=[])
    accept = leader.propose(b"x", NOW, Effects())
    log.record(1, Vote(OUR_BALLOT, accept.value))  # The leader's own vote counts only with its Accepted.

    # Only the last of `phase2` votes completes the quorum and commits the slot.
    for node in range(1, phase2 + 1):
        is_last = node == phase2
        assert leader.on_accepted(node, Accepted(ballot=OUR_BALLOT, slot=1)) == is_last
        assert leader.take_chosen(now=NOW) == is_last


@with_unequal_quorums
def test_a_phase_2_quorum_confirms_a_read(phase1: int, phase2: int) -> None:
    """A deposed leader would answer with stale data, so a read waits for a round of heartbeats (P23).

    A phase-2 quorum has to answer, because it intersects every quorum that could have elected another leader.
    """
    read_id, heartbeat_round, noop_slot = 1, 7, 1
    reads = LeaderReads(node=1, ballot=OUR_BALLOT, quorums=five_nodes(phase2), barrier_slot=noop_slot)

    def confirmed_reads() -> list[int]:
        # Nothing else delays a read: the leader's first no-op is committed, and the members stay up to slot 99.
        out = Effects()
        reads.finish_rounds(commit_slot=noop_slot, open_to=99, out=out)
        reads.release(commit_slot=noop_slot, out=out)
        return out.reads_ready

    reads.add(token=read_id)
    reads.on_round(number=heartbeat_round, commit_slot=noop_slot, now=NOW)

    # The leader counts itself, so nodes 2 to `phase2` complete the quorum.
    for peer in range(2, phase2 + 1):
        assert confirmed_reads() == []
        reads.on_ack(peer, HeartbeatAck(ballot=OUR_BALLOT, round=heartbeat_round, promised=OUR_BALLOT))
    assert confirmed_reads() == [read_id]


@with_unequal_quorums
def test_a_pre_vote_needs_a_phase_1_quorum(phase1: int, phase2: int) -> None:
    """P19: a node may raise its ballot only if it could be elected."""
    election = Election(node=1, quorums=five_nodes(phase2), timing=Timing(), rng=Random(1), now=NOW)
    attempt = election.start_pre_vote(NOW)

    # Node 1 begins with its own consent, and each reply adds one.
    for consents, next_peer in enumerate((2, 3, 4, 5), start=1):
        assert election.is_granted() == (consents >= phase1)
        election.on_pre_vote_reply(next_peer, attempt)


def heartbeats_claim_a_quorum(out: Effects) -> bool:
    """Return the flag `connected` of the heartbeats in `out`, which must exist and agree."""
    [connected] = {beat.message.connected for beat in out.send_now if isinstance(beat.message, Heartbeat)}
    return connected


def follower_that_reaches(nodes_with_itself: int, phase2: int) -> Replica:
    """Start node 1 at NOW, and let the nodes from 2 to `nodes_with_itself` answer its first heartbeats."""
    replica = Replica(Settings(node=1, quorums=five_nodes(phase2), timing=Timing()), Log(), NO_BALLOT, Random(1), NOW)
    for beat in replica.on_timer(NOW).send_now:
        if isinstance(beat.message, Heartbeat) and beat.to <= nodes_with_itself:
            ack = HeartbeatAck(ballot=NO_BALLOT, round=beat.message.round, promised=NO_BALLOT)
            replica.on_message(beat.to, ack, NOW)
    return replica


@with_unequal_quorums
def test_a_node_starts_a_pre_vote_only_if_it_reaches_quorums_of_both_phases(phase1: int, phase2: int) -> None:
    """Otherwise it could start an election that it cannot win, or win and then get no value chosen (P20)."""
    larger_quorum = max(phase1, phase2)
    after_initial_wait = NOW + 0.2

    def peers_asked_by(replica: Replica) -> list[int]:
        sent = replica.on_timer(after_initial_wait).send_now
        return [envelope.to for envelope in sent if isinstance(envelope.message, PreVote)]

    assert peers_asked_by(follower_that_reaches(larger_quorum - 1, phase2)) == []
    assert peers_asked_by(follower_that_reaches(larger_quorum, phase2)) == [2, 3, 4, 5]


def make_leader(replica: Replica) -> Effects:
    """Skip the election, and return the new leader's first effects. It proposes a no-op in slot 1."""
    out = Effects()
    replica._become_candidate(NOW, Effects())
    replica._become_leader(replica.promised, recovered=[], now=NOW, out=out)
    return out


@with_unequal_quorums
def test_a_leader_that_reaches_a_phase_2_quorum_keeps_leading(phase1: int, phase2: int) -> None:
    """It needs no more promises, so demanding a phase-1 quorum could depose a leader that works (P20)."""
    replica = follower_that_reaches(nodes_with_itself=phase2, phase2=phase2)
    out = make_leader(replica)
    assert heartbeats_claim_a_quorum(out)
    assert replica.is_in_touch(NOW + 0.1)
    replica.on_timer(NOW + 0.1)
    assert replica.role is Role.LEADER


@with_unequal_quorums
def test_a_leader_that_reaches_no_phase_2_quorum_steps_down(phase1: int, phase2: int) -> None:
    """It can get no value chosen, so its clients would wait in vain (P20)."""
    replica = follower_that_reaches(nodes_with_itself=phase2 - 1, phase2=phase2)
    out = make_leader(replica)
    assert not heartbeats_claim_a_quorum(out)
    assert not replica.is_in_touch(NOW + 0.1)
    replica.on_timer(NOW + 0.1)
    assert replica.role is not Role.LEADER


@with_unequal_quorums
def test_a_leaders_data_is_as_fresh_as_its_last_contact_with_a_phase_2_quorum(phase1: int, phase2: int) -> None:
    """`reached_s` returns when the leader last surely had all acknowledged writes, or None if it cannot tell."""
    noop_slot = 1
    connected = follower_that_reaches(nodes_with_itself=phase2, phase2=phase2)
    cut_off = follower_that_reaches(nodes_with_itself=phase2 - 1, phase2=phase2)
    make_leader(connected)
    make_leader(cut_off)
    assert connected.reached_s(applied_slot=noop_slot, now=NOW + 0.1) == NOW
    assert cut_off.reached_s(applied_slot=noop_slot, now=NOW + 0.1) is None

    # Until a leader has applied its first no-op, it may lack writes of earlier leaders.
    for leader in (connected, cut_off):
        assert leader.reached_s(applied_slot=noop_slot - 1, now=NOW + 0.1) is None


@with_unequal_quorums
def test_a_candidate_never_claims_a_leaders_contact_with_a_quorum(phase1: int, phase2: int) -> None:
    """That contact, and its time `reached_s`, vouch for fresh data. Any candidate may still lack writes."""
    for nodes_with_itself in (phase2 - 1, phase2):
        replica = follower_that_reaches(nodes_with_itself, phase2)
        replica._become_candidate(NOW, Effects())
        assert not replica.is_in_touch(NOW)
        assert replica.reached_s(applied_slot=1, now=NOW) is None


@with_unequal_quorums
def test_a_follower_is_connected_if_it_could_be_elected_and_choose_values(phase1: int, phase2: int) -> None:
    """A leader with slow links resigns for a follower that claims a quorum, so that node must be able to take over."""
    larger_quorum = max(phase1, phase2)
    next_heartbeat_time = NOW + Timing().heartbeat_s + 0.01
    one_node_short = follower_that_reaches(larger_quorum - 1, phase2)
    just_enough = follower_that_reaches(larger_quorum, phase2)
    assert not heartbeats_claim_a_quorum(one_node_short.on_timer(next_heartbeat_time))
    assert heartbeats_claim_a_quorum(just_enough.on_timer(next_heartbeat_time))


def test_a_majority_does_not_elect_where_two_votes_choose() -> None:
    """Three of five nodes can miss both votes for a chosen value, so their leader could overwrite it (P11, P2c)."""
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
