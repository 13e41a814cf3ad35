"""The rules of Paxos, each under its usual name from Lamport's paper "Paxos Made Simple".

Where the paper speaks of a proposal number, we say ballot. To accept a proposal is to vote, and one instance of the
algorithm is one slot.
"""

from __future__ import annotations

import random

import pytest

from paxoskv.paxos.acceptor import Acceptor
from paxoskv.paxos.ballot import NO_BALLOT, NOOP, Ballot, NodeId, Vote
from paxoskv.paxos.candidate import safe_vote
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.log import Log
from paxoskv.paxos.messages import Accept, Accepted, Envelope, Heartbeat, Prepare, Promise, Rejected
from paxoskv.paxos.replica import Role
from tests.paxos.world import Cluster

pytestmark = pytest.mark.core

LOW, MID, HIGH = Ballot(1, 2), Ballot(2, 1), Ballot(3, 3)


def prepare(acceptor: Acceptor, ballot: Ballot) -> Promise | Rejected:
    out = Effects()
    acceptor.on_prepare(ballot.node, Prepare(ballot, 1), out)
    [envelope] = out.send_now + out.send_synced
    assert isinstance(envelope.message, Promise | Rejected)
    return envelope.message


def accept(acceptor: Acceptor, ballot: Ballot, value: bytes = b"v", slot: int = 1) -> Accepted | Rejected:
    out = Effects()
    acceptor.on_accept(ballot.node, Accept(ballot, slot, value, 0), out)
    [envelope] = out.send_now + out.send_synced
    assert isinstance(envelope.message, Accepted | Rejected)
    return envelope.message


def fresh(promised: Ballot = NO_BALLOT, votes: dict[int, Vote] | None = None) -> Acceptor:
    return Acceptor(1, Log(0, votes or {}), promised, 0)


# The model of failures


def test_any_node_can_crash_and_restart() -> None:
    """The model: any node may crash, and start again with what it has stored."""
    c = Cluster()
    c.elect(1)
    for node in (3, 2, 1):
        c.restart(node)
        c.tick_until("a leader", leader_in=[1, 2, 3])
        c.write(c.leaders()[0], b"after %d" % node)
    assert [b"after %d" % node in c.chosen.values() for node in (1, 2, 3)] == [True] * 3


@pytest.mark.parametrize("seed", range(5))
def test_messages_can_be_delayed_lost_and_duplicated(seed: int) -> None:
    """The model: the network may hold a message back, drop it, or deliver it twice."""
    rng, c = random.Random(seed), Cluster(seed=seed)
    for step in range(600):
        c.now += 0.01
        c.run_timers()
        for leader in c.leaders():
            if c.replica(leader).can_propose():
                c.propose(leader, b"%d" % step)
        rng.shuffle(c.wire)
        packets, c.wire = c.wire, []
        for packet in packets:
            fate = rng.random()
            if fate < 0.2:
                continue
            if fate < 0.5:
                c.put([packet])
            if fate > 0.3:
                c.hand(packet)
    assert len(c.chosen) > 10
    c.tick(3.0)
    assert len(set(c.commit_slots().values())) == 1


# The invariants


def test_p1_a_new_acceptor_votes_at_once() -> None:
    """P1: an acceptor that has promised nothing votes as soon as it is asked, or a lone proposal could fail."""
    assert accept(fresh(), LOW) == Accepted(LOW, 1)


def test_an_acceptor_votes_again_in_a_higher_ballot() -> None:
    """A split vote must not block a slot, so a vote in a higher ballot replaces the earlier vote."""
    acceptor = fresh()
    assert accept(acceptor, LOW, b"a") == Accepted(LOW, 1)
    assert accept(acceptor, MID, b"b") == Accepted(MID, 1)
    assert prepare(acceptor, HIGH) == Promise(HIGH, 0, 1, 0, 0, ((1, Vote(MID, b"b")),), (), 1, 0)


def chosen_then_contested() -> Cluster:
    """Nodes 1 and 2 alone choose "v"; then node 3, which never heard of it, takes the lead."""
    c = Cluster()
    c.elect(1)
    c.cut(1, 3)
    c.propose(1, b"v")
    c.deliver(Accept, to=2)
    c.deliver(Accepted, to=1)
    assert c.chosen[2] == b"v"
    c.crash(1)
    c.wire.clear()
    c.campaign(3)
    c.settle()
    assert c.leaders() == [3]
    return c


def test_p2_a_higher_ballot_chooses_the_same_value() -> None:
    """P2: once a value is chosen, no higher ballot chooses a different value."""
    c = chosen_then_contested()
    assert c.commit_slots()[3] >= 2, "chosen again, under node 3's ballot"
    assert c.chosen[2] == b"v"


def test_p2a_later_votes_are_for_the_chosen_value() -> None:
    """P2a: once a value is chosen, no acceptor votes for a different value in a higher ballot."""
    c = chosen_then_contested()
    for node in (2, 3):
        vote = c.nodes[node].journal.votes[2]
        assert (vote.ballot, vote.value) == (c.replica(3).ballot, b"v")


def test_p2b_later_leaders_propose_the_chosen_value() -> None:
    """P2b: once a value is chosen, no leader proposes a different value in a higher ballot."""
    c = Cluster()
    c.elect(1)
    c.write(1, b"v")
    issued = []
    for leader in (2, 3, 1, 3):
        c.campaign(leader)
        while c.wire:
            packet = c.wire.pop(0)
            if isinstance(packet.message, Accept):
                issued.append(packet.message)
            c.hand(packet)
        c.restart(leader % 3 + 1)
        c.tick(0.5)
    assert all(message.value == b"v" for message in issued if message.slot == 2)
    assert c.chosen[2] == b"v"


def test_p2c_a_slot_without_a_vote_is_free() -> None:
    """P2c, first case: if a quorum reports no vote in a slot, the leader is free, and fills the slot with a no-op."""
    assert safe_vote([{}, {2: Vote(LOW, b"elsewhere")}], 1).value == NOOP


def test_p2c_the_highest_vote_decides() -> None:
    """P2c, second case: the reported vote with the highest ballot decides, in whatever order the reports arrive."""
    reports = [{1: Vote(LOW, b"low")}, {1: Vote(MID, b"mid")}, {}]
    assert safe_vote(reports, 1).value == b"mid"
    assert safe_vote(list(reversed(reports)), 1).value == b"mid"


# The algorithm


def test_a_promise_rules_out_lower_ballots() -> None:
    """Phase 1b: after a promise, the acceptor refuses every lower ballot, in every slot."""
    acceptor = fresh()
    prepare(acceptor, HIGH)
    assert accept(acceptor, MID) == Rejected(MID, HIGH)
    assert accept(acceptor, MID, slot=99) == Rejected(MID, HIGH), "in no slot"


def test_a_promise_reports_the_latest_vote() -> None:
    """Phase 1b: a Promise carries the acceptor's latest vote in each slot, and nothing if it has never voted."""
    acceptor = fresh()
    accept(acceptor, LOW, b"a")
    accept(acceptor, MID, b"b")
    answer = prepare(acceptor, HIGH)
    assert isinstance(answer, Promise)
    assert answer.votes == ((1, Vote(MID, b"b")),)
    assert prepare(fresh(), LOW) == Promise(LOW, 0, 1, 0, 0, (), (), 1, 0)


def test_a_candidate_proposes_only_with_a_quorum_of_promises() -> None:
    """Phase 2a: a candidate sends no Accept until a quorum has promised its ballot."""
    c = Cluster(nodes=5)
    c.campaign(1)
    c.deliver(Prepare, to=2)
    c.deliver(Promise)
    assert not c.on_wire(Accept)
    c.deliver(Prepare, to=3)
    c.deliver(Promise)
    assert len(c.on_wire(Accept)) == 4


def test_a_free_slot_takes_the_value_of_a_client() -> None:
    """Phase 2a: where nobody has reported a vote, the leader may propose a client's value."""
    c = Cluster()
    c.elect(1)
    slot = c.propose(1, b"the client's")
    c.settle()
    assert c.chosen[slot] == b"the client's"


@pytest.mark.parametrize("promised", [NO_BALLOT, LOW, MID])
def test_p1a_an_acceptor_votes_at_or_above_its_promise(promised: Ballot) -> None:
    """P1a: an acceptor votes in any ballot that is at least as high as its promise."""
    assert accept(fresh(promised), MID) == Accepted(MID, 1)


def test_p1a_an_acceptor_refuses_below_its_promise() -> None:
    """P1a: an acceptor votes in no ballot that is lower than its promise."""
    assert accept(fresh(HIGH), MID) == Rejected(MID, HIGH)


def test_the_loser_of_phase_1_is_told() -> None:
    """Phase 1b: a Prepare below the promise gets a refusal. Silence would be safe too, but the candidate would wait."""
    acceptor = fresh()
    prepare(acceptor, HIGH)
    assert prepare(acceptor, MID) == Rejected(MID, HIGH)


def test_a_promise_does_not_rule_out_its_own_ballot() -> None:
    """Phase 2b: an acceptor votes in the ballot that it has promised, as long as no higher Prepare has arrived."""
    acceptor = fresh()
    prepare(acceptor, MID)
    assert accept(acceptor, MID) == Accepted(MID, 1)


def test_an_acceptor_remembers_its_votes_and_its_promise_across_a_restart() -> None:
    """An acceptor needs two things on disk: its highest promise, and its latest vote in each slot."""
    c = Cluster()
    c.elect(1)
    slot = c.propose(1, b"v")
    c.deliver(Accept, to=2)
    c.wire.clear()
    c.campaign(3)
    c.deliver(Prepare, to=2)
    promised = c.replica(2).promised
    assert promised == c.replica(3).promised
    c.restart(2)
    assert c.replica(2).promised == promised
    assert c.replica(2).log.votes[slot].value == b"v"


def test_phase_1a_a_candidate_sends_its_ballot_to_all() -> None:
    """Phase 1a: a candidate picks a ballot of its own, and asks every node for a promise."""
    c = Cluster(nodes=5)
    c.campaign(4)
    [ballot] = {packet.message.ballot for packet in c.on_wire(Prepare) if isinstance(packet.message, Prepare)}
    assert ballot.node == 4
    assert {packet.to for packet in c.on_wire(Prepare)} == {1, 2, 3, 5}


@pytest.mark.parametrize(("promised", "answers"), [(LOW, True), (MID, True), (HIGH, False)])
def test_phase_1b_promises_what_is_not_below_its_promise(promised: Ballot, answers: bool) -> None:
    """Phase 1b: an acceptor promises a higher ballot, and also an equal one, which is a repeated Prepare."""
    assert isinstance(prepare(fresh(promised), MID), Promise if answers else Rejected)


def test_phase_2a_the_leader_proposes_the_highest_vote() -> None:
    """Phase 2a: if the promises report different votes, the leader proposes the one with the highest ballot."""
    c = Cluster(nodes=5)
    first_vote(c, 1, b"low", voter=2)
    first_vote(c, 3, b"high", voter=4)
    c.crash(1)
    c.crash(3)
    c.campaign(5)
    c.settle()
    assert c.chosen[1] == b"high"


def first_vote(c: Cluster, node: NodeId, value: bytes, voter: NodeId) -> None:
    """Have `voter` alone vote for `value` in slot 1 under a new ballot of `node`."""
    ballot = Ballot(max(c.replica(one).promised.round for one in c.nodes) + 1, node)
    message = Accept(ballot, 1, value, 0)
    c.oracle.on_sent(c.nodes[node], message)
    c.carry_out(c.nodes[voter], c.replica(voter).on_message(node, message, c.now))
    c.wire.clear()
    for one in c.nodes:
        c.carry_out(c.nodes[one], c.replica(one).on_message(node, Heartbeat(NO_BALLOT, 0, 1, connected=False), c.now))
    c.wire.clear()


def test_phase_2b_a_higher_promise_ends_the_votes_of_a_ballot() -> None:
    """Phase 2b: the same Accept gets a vote before a higher promise, and a refusal after it."""
    acceptor = fresh()
    prepare(acceptor, MID)
    assert accept(acceptor, MID) == Accepted(MID, 1)
    prepare(acceptor, HIGH)
    assert accept(acceptor, MID) == Rejected(MID, HIGH)


def test_a_refused_leader_steps_down() -> None:
    """A refusal names the higher ballot, so the old leader knows that it has been replaced."""
    c = Cluster()
    c.elect(1)
    c.campaign(3)
    c.deliver(Prepare, to=2)
    assert c.leaders() == [1]
    c.propose(1, b"late")
    c.deliver(Accept, to=2)
    [packet] = c.on_wire(Rejected)
    assert packet.message == Rejected(Ballot(1, 1), c.replica(3).promised)
    c.deliver(Rejected)
    assert c.replica(1).role is Role.FOLLOWER


# Learning, progress, implementation


def test_the_leader_tells_the_learners() -> None:
    """Votes go to the leader alone, which counts them and tells the other nodes what is chosen."""
    c = Cluster()
    c.elect(1)
    slot = c.propose(1, b"v")
    c.deliver(Accept)
    assert {packet.to for packet in c.on_wire(Accepted)} == {1}
    c.deliver(Accepted)
    assert c.commit_slots() == {1: slot, 2: slot - 1, 3: slot - 1}
    c.tick(0.1)
    assert set(c.commit_slots().values()) == {slot}


def test_chosen_by_a_majority_only() -> None:
    """Two votes of five choose nothing. The third vote chooses the value."""
    c = Cluster(nodes=5)
    c.elect(1)
    slot = c.propose(1, b"v")
    c.deliver(Accept, to=2)
    c.deliver(Accepted)
    assert slot not in c.chosen
    assert c.commit_slots()[1] == slot - 1
    c.deliver(Accept, to=5)
    c.deliver(Accepted)
    assert c.chosen[slot] == b"v"
    assert c.commit_slots()[1] == slot


def test_two_proposers_may_outbid_each_other_and_choose_nothing() -> None:
    """Paxos alone promises no progress: two candidates can take turns raising the ballot. That is still safe."""
    c = Cluster()
    promised = []
    for node in (1, 3, 1, 3):
        c.campaign(node)
        c.deliver(Prepare, to=2)
        promised.append(c.replica(2).promised)
        c.wire.clear()
    assert promised == sorted(promised)
    assert c.chosen == {}


@pytest.mark.parametrize("seed", range(6))
def test_a_single_leader_makes_progress(seed: int) -> None:
    """Progress comes from a single leader, which runs phase 1 once for all its writes."""
    c = Cluster(nodes=5, seed=seed)
    c.tick_until("one leads", leader_in=list(c.nodes))
    c.tick(1.0)
    ballots = c.oracle.ballots_used
    [leader] = c.leaders()
    c.write(leader, *(b"%d" % n for n in range(50)))
    assert c.leaders() == [leader]
    assert c.oracle.ballots_used == ballots, "phase 1 once per leadership"
    assert set(c.commit_slots().values()) == {51}


def test_no_ballot_is_used_twice() -> None:
    """The node's number tells the ballots of two nodes apart, and its stored promise makes its next one higher."""
    assert len({Ballot(1, 1), Ballot(1, 2), Ballot(2, 1)}) == 3
    c = Cluster()
    used = []
    for node in (1, 2, 3, 1, 1, 2):
        c.campaign(node)
        used.append(c.replica(node).promised)
        c.drop(Prepare)
        c.restart(node)
    assert len(set(used)) == len(used)
    assert all(ballot.node == node for ballot, node in zip(used, (1, 2, 3, 1, 1, 2), strict=True))


def test_each_server_applies_the_same_commands_in_the_same_order() -> None:
    """State machine replication: each node gets the chosen values in order, once. `Cluster` checks every step."""
    c = Cluster()
    c.elect(1)
    c.write(1, b"a", b"b", b"a")
    assert list(c.chosen.items()) == [(1, NOOP), (2, b"a"), (3, b"b"), (4, b"a")]
    assert c.commit_slots() == {1: 4, 2: 4, 3: 4}


def test_clients_send_commands_to_the_leader() -> None:
    """Only the leader proposes a client's command, and every node knows who leads."""
    c = Cluster()
    c.elect(2)
    assert [c.replica(node).can_propose() for node in (1, 2, 3)] == [False, True, False]
    assert [c.replica(node).leader for node in (1, 2, 3)] == [2, 2, 2]
    with pytest.raises(AssertionError, match="without leading"):
        c.propose(1, b"x")


def test_our_own_vote_travels_like_any_other() -> None:
    """The leader is an acceptor too, and sends itself the same messages as the other nodes."""
    c = Cluster(nodes=1)
    c.tick_until("the only node leads", leader=1)
    _, out = c.replica(1).propose(b"x", c.now)
    assert out.send_now == []
    assert out.send_synced == [Envelope(1, Accepted(Ballot(1, 1), 2))]
