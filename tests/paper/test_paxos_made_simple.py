"""The rules of Paxos, each under its usual name from Lamport's paper "Paxos Made Simple".

Where the paper speaks of a proposal number, we say ballot. To accept a proposal is to vote, and one instance of the
algorithm is one slot.

A `Cluster` has three nodes by default, and its messages wait on the `wire` until the test delivers them. A node answers
its own Prepare and Accept at once. Each new leader proposes a no-op, so values begin in slot 2. `chosen` holds what a
quorum has voted for, even if no node knows that yet.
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
from tests.paxos.world import Cluster, Packet

pytestmark = pytest.mark.core

LOW, MID, HIGH = Ballot(round=1, node=2), Ballot(round=2, node=1), Ballot(round=3, node=3)


def send_prepare(acceptor: Acceptor, ballot: Ballot) -> Promise | Rejected:
    """Send a Prepare for all slots, and return the acceptor's answer."""
    out = Effects()
    acceptor.on_prepare(ballot.node, Prepare(ballot=ballot, from_slot=1), out)
    [envelope] = out.send_now + out.send_synced
    assert isinstance(envelope.message, Promise | Rejected)
    return envelope.message


def send_accept(acceptor: Acceptor, ballot: Ballot, value: bytes = b"v", slot: int = 1) -> Accepted | Rejected:
    """Send an Accept, and return the acceptor's answer."""
    out = Effects()
    acceptor.on_accept(ballot.node, Accept(ballot=ballot, slot=slot, value=value, commit_slot=0), out)
    [envelope] = out.send_now + out.send_synced
    assert isinstance(envelope.message, Accepted | Rejected)
    return envelope.message


def new_acceptor(promised: Ballot = NO_BALLOT, votes: dict[int, Vote] | None = None) -> Acceptor:
    return Acceptor(node=1, log=Log(commit_slot=0, open_votes=votes or {}), promised=promised, first_answer=0)


def first_promise(ballot: Ballot, votes_by_slot: dict[int, Vote]) -> Promise:
    """Return an acceptor's first Promise. The fields that are not from the paper serve long or damaged logs."""
    votes = tuple(votes_by_slot.items())
    return Promise(
        ballot=ballot, votes=votes, part=0, parts=1, commit_slot=0, compacted_slot=0, faulty=(), answer=1, known_slot=0
    )


# The model of failures


def test_any_node_can_crash_and_restart() -> None:
    """The model: any node may crash, and start again with what it has stored."""
    cluster = Cluster()
    cluster.elect(1)

    # Restart each node in turn, and write a value after each restart.
    for node in (3, 2, 1):
        cluster.restart(node)
        cluster.expect_leader(among=[1, 2, 3])
        cluster.write(cluster.leaders()[0], b"after %d" % node)
    assert {b"after 1", b"after 2", b"after 3"} <= set(cluster.chosen.values())


@pytest.mark.parametrize("seed", range(5))
def test_messages_can_be_delayed_lost_and_duplicated(seed: int) -> None:
    """The model: the network may hold a message back, drop it, or deliver it twice.

    The cluster checks the safety rules at every step, so the assertions here only have to show progress.
    """
    rng, cluster = random.Random(seed), Cluster(seed=seed)

    # For six seconds, whoever leads proposes values.
    for step in range(600):
        cluster.now += 0.01
        cluster.run_timers()
        for leader in cluster.leaders():
            if cluster.replica(leader).can_propose():
                cluster.propose(leader, b"%d" % step)

        # The network reorders all messages, and picks a fate for each.
        rng.shuffle(cluster.wire)
        packets, cluster.wire = cluster.wire, []
        for packet in packets:
            [fate] = rng.choices(["lost", "delayed", "duplicated", "delivered"], weights=[20, 10, 20, 50])
            if fate in {"delayed", "duplicated"}:
                cluster.inject([packet])  # It comes up again in the next step.
            if fate in {"duplicated", "delivered"}:
                cluster.deliver_packet(packet)
    assert len(cluster.chosen) > 10, "values are chosen in spite of the faults"

    # Once the network is reliable, all nodes catch up.
    cluster.run_for(seconds=3.0)
    assert len(set(cluster.commit_slots().values())) == 1


# The invariants


def test_p1_a_new_acceptor_votes_at_once() -> None:
    """P1: an acceptor that has promised nothing votes as soon as it is asked, or a lone proposal could fail."""
    assert send_accept(new_acceptor(), LOW) == Accepted(ballot=LOW, slot=1)


def test_an_acceptor_votes_again_in_a_higher_ballot() -> None:
    """A split vote must not block a slot, so a vote in a higher ballot replaces the earlier vote."""
    acceptor = new_acceptor()
    assert send_accept(acceptor, LOW, b"a", slot=1) == Accepted(ballot=LOW, slot=1)
    assert send_accept(acceptor, MID, b"b", slot=1) == Accepted(ballot=MID, slot=1)

    # The next Promise reports only the later vote.
    assert send_prepare(acceptor, HIGH) == first_promise(HIGH, votes_by_slot={1: Vote(MID, b"b")})


def new_leader_after_v_is_chosen() -> Cluster:
    """Return a cluster in which "v" was chosen in slot 2, and whose new leader, node 3, had not voted for it."""
    cluster = Cluster()
    cluster.elect(1)

    # Nodes 1 and 2 choose "v" without node 3.
    cluster.cut(1, 3)
    cluster.propose(1, b"v")
    cluster.deliver(Accept, to=2)
    cluster.deliver(Accepted, to=1)
    assert cluster.chosen[2] == b"v"

    # The leader dies, and node 3 is elected.
    cluster.crash(1)
    cluster.drop_all()
    cluster.start_phase1(3)
    cluster.deliver_all()
    assert cluster.leaders() == [3]
    return cluster


def test_p2_a_higher_ballot_chooses_the_same_value() -> None:
    """P2: once a value is chosen, no higher ballot chooses a different value."""
    # Nodes 1 and 2 choose "v" in slot 2. Node 1 dies, and node 3, which has never seen "v", is elected.
    cluster = new_leader_after_v_is_chosen()
    assert cluster.commit_slots()[3] >= 2, "node 3 got slot 2 chosen again under its own ballot"
    assert cluster.chosen[2] == b"v"


def test_p2a_later_votes_are_for_the_chosen_value() -> None:
    """P2a: once a value is chosen, no acceptor votes for a different value in a higher ballot."""
    # Nodes 1 and 2 choose "v" in slot 2. Node 1 dies, and node 3, which has never seen "v", is elected.
    cluster = new_leader_after_v_is_chosen()
    for node in (2, 3):
        vote = cluster.nodes[node].journal.votes[2]
        assert vote.ballot == cluster.replica(3).ballot, "the node has voted in slot 2 under the new leader's ballot"
        assert vote.value == b"v"


def deliver_all_and_collect_accepts(cluster: Cluster) -> list[Accept]:
    accepts = []
    while cluster.wire:
        packet = cluster.wire.pop(0)
        if isinstance(packet.message, Accept):
            accepts.append(packet.message)
        cluster.deliver_packet(packet)
    return accepts


def test_p2b_later_leaders_propose_the_chosen_value() -> None:
    """P2b: once a value is chosen, no leader proposes a different value in a higher ballot."""
    cluster = Cluster()
    cluster.elect(1)

    # Nodes 1 and 2 vote for "v", which chooses it. No node learns that, so the next leader must propose the slot again.
    slot = cluster.propose(1, b"v")
    cluster.deliver(Accept, to=2)
    cluster.drop_all()
    cluster.restart(1)

    # Four elections follow. After each, a follower restarts, and keeps only what is on its disk.
    later_accepts = []
    for leader, follower in ((2, 3), (3, 1), (1, 2), (3, 1)):
        cluster.start_phase1(leader)
        later_accepts += deliver_all_and_collect_accepts(cluster)
        cluster.restart(follower)
        cluster.run_for(seconds=0.5)

    assert {accept.value for accept in later_accepts if accept.slot == slot} == {b"v"}
    assert cluster.chosen[slot] == b"v"


def test_p2c_a_slot_without_a_vote_is_free() -> None:
    """P2c, first case: if a quorum reports no vote in a slot, the leader is free, and fills the slot with a no-op."""
    reports = [{}, {2: Vote(LOW, b"elsewhere")}]  # One acceptor has no vote, and the other only one in slot 2.
    assert safe_vote(reports, slot=1).value == NOOP


def test_p2c_the_highest_vote_decides() -> None:
    """P2c, second case: the reported vote with the highest ballot decides, in whatever order the reports arrive."""
    reports = [{1: Vote(LOW, b"low")}, {1: Vote(MID, b"mid")}, {}]  # Each of three acceptors reports {slot: vote}.
    assert safe_vote(reports, slot=1).value == b"mid"
    assert safe_vote(list(reversed(reports)), slot=1).value == b"mid"


# The algorithm


def test_a_promise_rules_out_lower_ballots() -> None:
    """Phase 1b: after a promise, the acceptor refuses every lower ballot, in every slot."""
    acceptor = new_acceptor()
    send_prepare(acceptor, HIGH)
    assert send_accept(acceptor, MID) == Rejected(ballot=MID, promised=HIGH)
    assert send_accept(acceptor, MID, slot=99) == Rejected(ballot=MID, promised=HIGH), "the promise covers all slots"


def test_a_promise_reports_the_latest_vote() -> None:
    """Phase 1b: a Promise carries the acceptor's latest vote in each slot, and nothing if it has never voted."""
    acceptor = new_acceptor()
    send_accept(acceptor, LOW, b"a", slot=1)
    send_accept(acceptor, MID, b"b", slot=1)
    answer = send_prepare(acceptor, HIGH)
    assert isinstance(answer, Promise)
    assert answer.votes == ((1, Vote(MID, b"b")),)

    assert send_prepare(new_acceptor(), LOW) == first_promise(LOW, votes_by_slot={})


def test_a_candidate_proposes_only_with_a_quorum_of_promises() -> None:
    """Phase 2a: a candidate sends no Accept until a quorum has promised its ballot."""
    cluster = Cluster(nodes=5)
    cluster.start_phase1(1)

    # Two promises of five, counting the candidate's own, are too few.
    cluster.deliver(Prepare, to=2)
    cluster.deliver(Promise)
    assert not cluster.on_wire(Accept)

    # The third promise makes a majority, and the new leader proposes its no-op to its four peers.
    cluster.deliver(Prepare, to=3)
    cluster.deliver(Promise)
    assert len(cluster.on_wire(Accept)) == 4


def test_a_free_slot_takes_the_value_of_a_client() -> None:
    """Phase 2a: where nobody has reported a vote, the leader may propose a client's value."""
    cluster = Cluster()
    cluster.elect(1)
    slot = cluster.propose(1, b"the client's")
    cluster.deliver_all()
    assert cluster.chosen[slot] == b"the client's"


@pytest.mark.parametrize("promised", [NO_BALLOT, LOW, MID])
def test_p1a_an_acceptor_votes_at_or_above_its_promise(promised: Ballot) -> None:
    """P1a: an acceptor votes in any ballot that is at least as high as its promise."""
    assert send_accept(new_acceptor(promised), MID) == Accepted(ballot=MID, slot=1)


def test_p1a_an_acceptor_refuses_below_its_promise() -> None:
    """P1a: an acceptor votes in no ballot that is lower than its promise."""
    assert send_accept(new_acceptor(promised=HIGH), MID) == Rejected(ballot=MID, promised=HIGH)


def test_the_loser_of_phase_1_is_told() -> None:
    """Phase 1b: a Prepare below the promise gets a refusal. Silence would be safe too, but the candidate would wait."""
    acceptor = new_acceptor()
    send_prepare(acceptor, HIGH)
    assert send_prepare(acceptor, MID) == Rejected(ballot=MID, promised=HIGH)


def test_a_promise_does_not_rule_out_its_own_ballot() -> None:
    """Phase 2b: an acceptor votes in the ballot that it has promised, as long as no higher Prepare has arrived."""
    acceptor = new_acceptor()
    send_prepare(acceptor, MID)
    assert send_accept(acceptor, MID) == Accepted(ballot=MID, slot=1)


def test_an_acceptor_remembers_its_votes_and_its_promise_across_a_restart() -> None:
    """An acceptor needs two things on disk: its highest promise, and its latest vote in each slot."""
    cluster = Cluster()
    cluster.elect(1)

    # Node 2 votes for "v".
    slot = cluster.propose(1, b"v")
    cluster.deliver(Accept, to=2)
    cluster.drop_all()

    # It then promises node 3 a higher ballot.
    cluster.start_phase1(3)
    cluster.deliver(Prepare, to=2)
    promised = cluster.replica(2).promised
    assert promised == cluster.replica(3).promised

    # Both survive a restart.
    cluster.restart(2)
    assert cluster.replica(2).promised == promised
    assert cluster.replica(2).log.votes[slot].value == b"v"


def test_phase_1a_a_candidate_sends_its_ballot_to_all() -> None:
    """Phase 1a: a candidate picks a ballot of its own, and asks every node for a promise."""
    cluster = Cluster(nodes=5)
    cluster.start_phase1(4)
    [ballot] = {packet.message.ballot for packet in cluster.on_wire(Prepare) if isinstance(packet.message, Prepare)}
    assert ballot.node == 4
    assert {packet.to for packet in cluster.on_wire(Prepare)} == {1, 2, 3, 5}


@pytest.mark.parametrize(("promised", "promises"), [(LOW, True), (MID, True), (HIGH, False)])
def test_phase_1b_an_acceptor_promises_any_ballot_at_or_above_its_promise(promised: Ballot, promises: bool) -> None:
    """Phase 1b: an acceptor promises a higher ballot, and also an equal one, which is a repeated Prepare."""
    assert isinstance(send_prepare(new_acceptor(promised), MID), Promise if promises else Rejected)


def test_phase_2a_the_leader_proposes_the_highest_vote() -> None:
    """Phase 2a: if the promises report different votes, the leader proposes the one with the highest ballot."""
    cluster = Cluster(nodes=5)

    # Nodes 1 and 3 have each proposed a value, and each has got only one vote.
    deliver_lone_accept(cluster, Accept(Ballot(round=1, node=1), slot=1, value=b"low", commit_slot=0), to=2)
    deliver_lone_accept(cluster, Accept(Ballot(round=2, node=3), slot=1, value=b"high", commit_slot=0), to=4)

    # Both proposers die, so the quorum of node 5 includes both voters.
    cluster.crash(1)
    cluster.crash(3)
    cluster.start_phase1(5)
    cluster.deliver_all()
    assert cluster.chosen[1] == b"high"


def deliver_lone_accept(cluster: Cluster, accept: Accept, to: NodeId) -> None:
    """Give one node an Accept, as if the owner of its ballot had sent it. The answer is lost."""
    proposer = accept.ballot.node
    cluster.oracle.on_sent(cluster.nodes[proposer], accept)
    cluster.deliver_packet(Packet(proposer, to, accept))

    # The proposer says that it no longer leads, so that the next election need not wait for a timeout.
    stepped_down = Heartbeat(ballot=NO_BALLOT, commit_slot=0, round=1, connected=False)
    for node in cluster.nodes:
        cluster.deliver_packet(Packet(proposer, node, stepped_down))
    cluster.drop_all()


def test_phase_2b_a_higher_promise_ends_the_votes_of_a_ballot() -> None:
    """Phase 2b: the same Accept gets a vote before a higher promise, and a refusal after it."""
    acceptor = new_acceptor()
    send_prepare(acceptor, MID)
    assert send_accept(acceptor, MID) == Accepted(ballot=MID, slot=1)
    send_prepare(acceptor, HIGH)
    assert send_accept(acceptor, MID) == Rejected(ballot=MID, promised=HIGH)


def test_a_refused_leader_steps_down() -> None:
    """A refusal names the higher ballot, so the old leader knows that it has been replaced."""
    cluster = Cluster()
    cluster.elect(1)

    # Node 2 promises node 3 a higher ballot, unknown to the leader.
    cluster.start_phase1(3)
    cluster.deliver(Prepare, to=2)
    assert cluster.leaders() == [1]

    # Node 2 therefore rejects the leader's next proposal.
    cluster.propose(1, b"late")
    cluster.deliver(Accept, to=2)
    [packet] = cluster.on_wire(Rejected)
    assert packet.message == Rejected(ballot=Ballot(round=1, node=1), promised=cluster.replica(3).promised)

    # The rejection ends the leadership.
    cluster.deliver(Rejected)
    assert cluster.replica(1).role is Role.FOLLOWER


# Learning, progress, implementation


def test_the_leader_tells_the_learners() -> None:
    """Votes go to the leader alone, which counts them and tells the other nodes what is chosen."""
    cluster = Cluster()
    cluster.elect(1)

    # At first, only the leader knows that the value is chosen.
    slot = cluster.propose(1, b"v")
    cluster.deliver(Accept)
    assert {packet.to for packet in cluster.on_wire(Accepted)} == {1}
    cluster.deliver(Accepted)
    assert cluster.commit_slots() == {1: slot, 2: slot - 1, 3: slot - 1}

    # Its next heartbeat tells the followers.
    cluster.run_for(seconds=0.1)
    assert set(cluster.commit_slots().values()) == {slot}


def test_a_value_is_chosen_only_by_a_majority() -> None:
    """Two votes of five choose nothing. The third vote chooses the value."""
    cluster = Cluster(nodes=5)
    cluster.elect(1)
    slot = cluster.propose(1, b"v")

    # The leader and node 2 vote.
    cluster.deliver(Accept, to=2)
    cluster.deliver(Accepted)
    assert slot not in cluster.chosen
    assert cluster.commit_slots()[1] == slot - 1

    # Node 5 votes too.
    cluster.deliver(Accept, to=5)
    cluster.deliver(Accepted)
    assert cluster.chosen[slot] == b"v"
    assert cluster.commit_slots()[1] == slot


def test_two_proposers_may_outbid_each_other_and_choose_nothing() -> None:
    """Paxos alone promises no progress: two candidates can take turns raising the ballot. That is still safe."""
    cluster = Cluster()

    # Nodes 1 and 3 take turns getting a promise from node 2, and neither reaches phase 2.
    promised = []
    for node in (1, 3, 1, 3):
        cluster.start_phase1(node)
        cluster.deliver(Prepare, to=2)
        promised.append(cluster.replica(2).promised)
        cluster.drop_all()
    assert promised == sorted(promised)
    assert cluster.chosen == {}


@pytest.mark.parametrize("seed", range(6))
def test_a_single_leader_makes_progress(seed: int) -> None:
    """Progress comes from a single leader, which runs phase 1 once for all its writes."""
    cluster = Cluster(nodes=5, seed=seed)
    cluster.expect_leader(among=list(cluster.nodes))
    cluster.run_for(seconds=1.0)

    # Fifty writes need no further ballot. They follow the leader's no-op in slot 1.
    ballots = cluster.oracle.ballots_used
    [leader] = cluster.leaders()
    cluster.write(leader, *(b"%d" % n for n in range(50)))
    assert cluster.leaders() == [leader]
    assert cluster.oracle.ballots_used == ballots, "phase 1 once per leadership"
    assert set(cluster.commit_slots().values()) == {51}


def test_ballots_differ_if_their_nodes_or_their_rounds_do() -> None:
    """Two candidates may pick the same round, and must still have different ballots."""
    assert len({Ballot(round=1, node=1), Ballot(round=1, node=2), Ballot(round=2, node=1)}) == 3


def test_no_ballot_is_used_twice() -> None:
    """A node that used a ballot again after a restart could propose two values under it.

    So a candidate stores its ballot as its own promise, and picks a higher one next time.
    """
    cluster = Cluster()
    used_ballots = set()
    for node in (1, 2, 3, 1, 1, 2):
        cluster.start_phase1(node)
        ballot = cluster.replica(node).promised
        assert ballot.node == node
        assert ballot not in used_ballots
        used_ballots.add(ballot)

        # No peer gets the Prepare, so no peer's promise records the ballot.
        cluster.drop(Prepare)
        cluster.restart(node)


def test_each_server_applies_the_same_commands_in_the_same_order() -> None:
    """State machine replication: each node gets the chosen values in order, once. `Cluster` checks every step."""
    cluster = Cluster()
    cluster.elect(1)
    cluster.write(1, b"a", b"b", b"a")
    assert list(cluster.chosen.items()) == [(1, NOOP), (2, b"a"), (3, b"b"), (4, b"a")]
    assert cluster.commit_slots() == {1: 4, 2: 4, 3: 4}


def test_clients_send_commands_to_the_leader() -> None:
    """Only the leader proposes a client's command, and every node knows who leads."""
    cluster = Cluster()
    cluster.elect(2)
    assert [cluster.replica(node).can_propose() for node in (1, 2, 3)] == [False, True, False]
    assert [cluster.replica(node).leader for node in (1, 2, 3)] == [2, 2, 2]
    with pytest.raises(AssertionError, match="without leading"):
        cluster.propose(1, b"x")


def test_the_leader_sends_its_own_vote_to_itself_after_the_sync() -> None:
    """The leader is an acceptor too. If its vote counted before it was on disk, a crash could erase a chosen value."""
    cluster = Cluster(nodes=1)
    cluster.expect_leader(among=[1])
    _, effects = cluster.replica(1).propose(b"x", cluster.now)

    own_vote = Accepted(ballot=Ballot(round=1, node=1), slot=2)  # Slot 1 holds the leader's opening no-op.
    assert effects.send_now == [], "nothing is sent before the sync"
    assert effects.send_synced == [Envelope(to=1, message=own_vote)]
