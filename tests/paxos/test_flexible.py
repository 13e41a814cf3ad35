"""Quorums of unequal sizes: whoever counts, counts to the size of the phase it is in (Flexible Paxos).

Among five, votes of 2 choose and promises of 4 elect, or the other way round. A majority means nothing there.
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

MINE = Ballot(5, 1)
NOW = 100.0
SIZES = [(4, 2), (2, 4)]
"""Of phase 1 and of phase 2."""

each_size = pytest.mark.parametrize(("phase1", "phase2"), SIZES)


def quorums(phase2: int) -> Quorums:
    return Quorums.of(range(1, 6), phase2)


def replica(phase2: int) -> Replica:
    """Node 1 of five."""
    return Replica(Settings(1, quorums(phase2), Timing()), Log(), NO_BALLOT, Random(1), NOW)


def promise(votes: tuple[tuple[int, Vote], ...] = (), faulty: tuple[int, ...] = ()) -> Promise:
    return Promise(MINE, 0, 1, 0, 0, votes, faulty, 1, 0)


@each_size
def test_a_phase_1_quorum_elects(phase1: int, phase2: int) -> None:
    one = Candidate(MINE, quorums(phase2))
    for node in range(1, 6):
        assert one.has_quorum() == (node > phase1)
        one.on_promise(node, promise())


@each_size
def test_each_slot_needs_undamaged_reports_from_a_phase_1_quorum(phase1: int, phase2: int) -> None:
    """P5, P13: the vote that was chosen may be the one that is damaged."""
    one = Candidate(MINE, quorums(phase2))
    one.on_promise(1, promise())
    for node in range(2, phase1 + 1):
        one.on_promise(node, promise(faulty=(1,) if node == 2 else ()))
    assert one.has_quorum()
    assert one.recovered(0) is None
    one.on_promise(5, promise(((1, Vote(Ballot(4, 2), b"chosen")),)))
    recovered = one.recovered(0)
    assert recovered is not None
    assert [vote.value for vote in recovered] == [b"chosen"]


@each_size
def test_a_phase_2_quorum_chooses(phase1: int, phase2: int) -> None:
    log, chosen = Log(), []
    one = Leader(MINE, (2, 3, 4, 5), quorums(phase2), 4, log, [])
    accept = one.propose(b"x", NOW, Effects())
    log.record(1, Vote(MINE, accept.value))
    for node in range(1, phase2 + 1):
        chosen.append((one.on_accepted(node, Accepted(MINE, 1)), one.take_chosen(10.0)))
    assert chosen == [(False, False)] * (phase2 - 1) + [(True, True)]


@each_size
def test_a_phase_2_quorum_confirms_a_read(phase1: int, phase2: int) -> None:
    """P23: it meets every quorum that could have elected another leader."""
    reads, out = LeaderReads(1, MINE, quorums(phase2), barrier_slot=1), Effects()
    reads.add(1)
    reads.on_round(7, 1, now=10.0)
    for node in range(2, phase2 + 1):
        reads.finish_rounds(1, 99, out)
        reads.release(1, out)
        assert out.reads_ready == []
        reads.on_ack(node, HeartbeatAck(MINE, 7, MINE))
    reads.finish_rounds(1, 99, out)
    reads.release(1, out)
    assert out.reads_ready == [1]


@each_size
def test_consent_is_that_of_a_phase_1_quorum(phase1: int, phase2: int) -> None:
    """P19: whoever can be elected may raise its ballot."""
    one = Election(1, quorums(phase2), Timing(), Random(1), NOW)
    attempt = one.start_pre_vote(NOW)
    for node in range(2, 6):
        assert one.is_granted() == (node > phase1)
        one.on_pre_vote_reply(node, attempt)


def claims(out: Effects) -> set[bool]:
    """What the heartbeats of a step say of their sender's connection."""
    return {beat.message.connected for beat in out.send_now if isinstance(beat.message, Heartbeat)}


def reach(one: Replica, *peers: int) -> None:
    """Complete a heartbeat round trip with each of `peers`, begun at NOW."""
    for beat in one.on_timer(NOW).send_now:
        if isinstance(beat.message, Heartbeat) and beat.to in peers:
            one.on_message(beat.to, HeartbeatAck(NO_BALLOT, beat.message.round, NO_BALLOT), NOW)


@each_size
def test_a_node_stands_when_it_reaches_quorums_of_both_phases(phase1: int, phase2: int) -> None:
    """P20: else it wins and cannot lead, or could lead and never wins."""
    for reached in (3, 4):
        one = replica(phase2)
        reach(one, *range(2, reached + 1))
        asks = [envelope for envelope in one.on_timer(NOW + 0.2).send_now if isinstance(envelope.message, PreVote)]
        assert len(asks) == (4 if reached == 4 else 0)


@each_size
def test_a_leader_is_in_touch_with_a_phase_2_quorum(phase1: int, phase2: int) -> None:
    """P20: it says so in its heartbeats, dates by it what it knows, and gives up without."""
    for reached in (phase2 - 1, phase2):
        one, out, is_enough = replica(phase2), Effects(), reached == phase2
        reach(one, *range(2, reached + 1))
        one._become_candidate(NOW, Effects())
        assert not one.is_in_touch(NOW), "that is a leader's word"
        assert one.reached_s(1, NOW) is None
        one._become_leader(one.promised, [], NOW, out)
        assert claims(out) == {is_enough}
        assert one.is_in_touch(NOW + 0.1) == is_enough
        assert one.reached_s(1, NOW + 0.1) == (NOW if is_enough else None)
        assert one.reached_s(0, NOW + 0.1) is None, "what was chosen before it led is not applied yet"
        one.on_timer(NOW + 0.1)
        assert (one.role is Role.LEADER) == is_enough


@each_size
def test_a_follower_is_connected_if_it_could_be_elected_and_choose_values(phase1: int, phase2: int) -> None:
    needed = max(phase1, phase2)
    for reached in (needed - 1, needed):
        one = replica(phase2)
        reach(one, *range(2, reached + 1))
        assert claims(one.on_timer(NOW + 0.06)) == {reached == needed}


def test_a_majority_does_not_elect_where_two_votes_choose() -> None:
    """P11, P2c. Nodes 1 and 2 chose "x"; the majority of 3, 4 and 5 never heard of it, and would choose a no-op."""
    c = Cluster(5, phase2=2)
    c.elect(1)
    slot = c.propose(1, b"x")
    c.deliver(Accept, to=2)
    c.deliver(Accepted, to=1)
    assert c.chosen[slot] == b"x"
    c.wire.clear()
    c.campaign(3)
    for node in (4, 5):
        c.deliver(Prepare, to=node)
    c.deliver(Promise)
    assert c.replica(3).role is Role.CANDIDATE
    c.settle()
    assert c.leaders() == [3]
    assert c.chosen[slot] == b"x"
