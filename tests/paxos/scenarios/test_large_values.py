"""A large value is not sent to a node that probably has it (P46), and recovery is still safe (P2c).

A slot and a ballot identify a value. A Prepare lists the candidate's own large votes in that way, so that Promises can
leave them out. A leader that proposes a large value again also sends only its slot and ballot.
"""

from __future__ import annotations

from collections.abc import Iterable

import pytest

from paxoskv.paxos import acceptor
from paxoskv.paxos.acceptor import NAMED_BYTES_MIN
from paxoskv.paxos.messages import Accept, AcceptAgain, Accepted, Prepare, Promise, ValueNeeded
from paxoskv.paxos.replica import Role
from tests.paxos.steps import run_and_drop
from tests.paxos.world import TICK_S, TIMEOUT_S, Cluster, Packet

pytestmark = pytest.mark.core

LARGE, OTHER_LARGE = b"x" * NAMED_BYTES_MIN, b"y" * NAMED_BYTES_MIN


def deliver_all_and_list_large_values_sent(cluster: Cluster) -> list[bytes]:
    """Deliver all messages, and return each large value that an Accept or a Promise has carried."""
    values: list[bytes] = []
    while cluster.wire:
        packet = cluster.wire.pop(0)
        message = packet.message
        if isinstance(message, Accept) and len(message.value) >= NAMED_BYTES_MIN:
            values.append(message.value)
        if isinstance(message, Promise):
            values += [vote.value for _, vote in message.votes if len(vote.value) >= NAMED_BYTES_MIN]
        cluster.deliver_packet(packet)
    return values


def let_leader_1_propose_large_value_and_die(cluster: Cluster, voters: Iterable[int]) -> int:
    """Node 1 proposes a large value, for which `voters` vote, and dies; return its slot."""
    cluster.elect(1)
    slot = cluster.propose(1, LARGE)
    for node in voters:
        cluster.deliver(Accept, to=node)
    cluster.drop_all()
    cluster.crash(1)
    return slot


def test_a_candidate_recovers_its_own_large_value_without_receiving_it() -> None:
    """P2c: peers leave out the votes that the candidate holds, so it must count its own."""
    cluster = Cluster()

    # Nodes 1 and 2 vote for a large value, and node 1 dies.
    slot = let_leader_1_propose_large_value_and_die(cluster, voters=[2])

    # The Prepares of node 2 to both peers list that vote by its slot and ballot.
    cluster.start_phase1(2)
    own_vote = (slot, cluster.nodes[2].journal.votes[slot].ballot)
    for peer in (1, 3):
        [prepare] = cluster.on_wire(Prepare, to=peer)
        assert prepare.message.held == (own_vote,)

    # The value crosses the network only once, to node 3, which lacks it.
    assert deliver_all_and_list_large_values_sent(cluster) == [LARGE]
    assert cluster.leaders() == [2]
    assert cluster.chosen[slot] == LARGE


def test_a_value_that_both_survivors_hold_does_not_travel_at_all() -> None:
    cluster = Cluster()

    # Nodes 2 and 3 vote for a large value, and the leader dies.
    slot = let_leader_1_propose_large_value_and_die(cluster, voters=[2, 3])

    # Node 3 recovers the slot, and no message carries the value.
    cluster.start_phase1(3)
    assert deliver_all_and_list_large_values_sent(cluster) == []
    assert cluster.leaders() == [3]
    assert cluster.chosen[slot] == LARGE


def test_a_promise_carries_a_large_value_that_the_candidate_lacks() -> None:
    cluster = Cluster()

    # Nodes 1 and 2 vote for a large value, and node 1 dies.
    slot = let_leader_1_propose_large_value_and_die(cluster, voters=[2])

    # Node 3 gets the value in the Promise of node 2, and does not send it back.
    cluster.start_phase1(3)
    assert deliver_all_and_list_large_values_sent(cluster) == [LARGE]
    assert cluster.chosen[slot] == LARGE


def test_a_promise_reports_a_large_vote_of_a_higher_ballot_than_the_candidate_holds() -> None:
    """P2c: an acceptor may leave out its vote only if the candidate's own vote in that slot is at least as high.

    Otherwise the candidate would propose its outdated value over a chosen one.
    """
    cluster = Cluster(nodes=5)
    cluster.elect(1)

    # Only nodes 1 and 2 vote for LARGE, in slot 3. "a" merely fills slot 2, where the next leader will put its no-op.
    cluster.propose(1, b"a")
    slot = cluster.propose(1, LARGE)
    cluster.deliver(Accept, to=2)
    cluster.drop_all()

    # Nodes 3, 4 and 5 choose OTHER_LARGE in the same slot. Only their leader learns that.
    cluster.crash(1)
    cluster.isolate(2)
    cluster.elect(3)
    assert cluster.propose(3, OTHER_LARGE) == slot
    cluster.deliver(Accept, to=4)
    cluster.deliver(Accept, to=5)
    cluster.deliver(Accepted, to=3)
    assert cluster.chosen[slot] == OTHER_LARGE

    # That leader dies. The Prepare of node 2 lists its vote for LARGE, but it still gets OTHER_LARGE, and adopts it.
    cluster.crash(3)
    cluster.heal()
    cluster.drop_all()
    cluster.start_phase1(2)
    assert OTHER_LARGE in deliver_all_and_list_large_values_sent(cluster)
    assert cluster.leaders() == [2]
    assert cluster.nodes[2].journal.votes[slot].value == OTHER_LARGE


@pytest.mark.parametrize("lost", [ValueNeeded, Accept, Accepted, AcceptAgain])
def test_a_large_value_is_chosen_despite_a_lost_message(lost: type) -> None:
    """P31: repeating a large proposal takes four messages, and the loss of one must not leave the slot open.

    The leader sends AcceptAgain, which has no value. The follower answers ValueNeeded, and Accept and Accepted follow.
    """
    cluster = Cluster()
    cluster.elect(1)

    # The quorum needs node 3, which misses the first Accept.
    cluster.crash(2)
    slot = cluster.propose(1, LARGE)
    cluster.drop(Accept)

    dropped = run_and_drop(cluster, lost, only_first=1, seconds=1.0)
    assert len(dropped) == 1
    assert cluster.chosen[slot] == LARGE
    assert cluster.replica(1).role is Role.LEADER


def deliver_slowly(cluster: Cluster, parts: list[Packet], pause_s: float) -> None:
    """Let one part arrive after the other, and everything else at once."""
    for part in parts:
        cluster.run_for(seconds=pause_s)
        cluster.deliver_packet(part)


def test_a_slow_phase_1_is_not_interrupted_while_parts_of_promises_arrive(monkeypatch: pytest.MonkeyPatch) -> None:
    """A large Promise comes in parts. If all had to arrive in one election timeout, slow links would elect nobody."""
    monkeypatch.setattr(acceptor, "PART_VOTES_MAX", 1)  # Each vote needs a Promise message of its own.
    cluster = Cluster(nodes=5)
    cluster.elect(1)

    # Nodes 3 and 4 vote for three large values, and nodes 1 and 5 die.
    for _ in range(3):
        cluster.propose(1, LARGE)
    for node in (3, 4):
        cluster.deliver(Accept, to=node)
    cluster.drop_all()
    cluster.crash(1)
    cluster.crash(5)

    # Node 2 campaigns, and needs both Promises, of three parts each.
    cluster.start_phase1(2)
    cluster.deliver(Prepare)
    ballots = cluster.oracle.ballots_used
    parts = cluster.intercept(Promise, to=2, frm=3) + cluster.intercept(Promise, to=2, frm=4)
    assert len(parts) == 6

    # Each part arrives within an election timeout of the last, but all six take over four timeouts.
    deliver_slowly(cluster, parts, pause_s=0.7 * TIMEOUT_S)
    cluster.deliver_all()
    assert cluster.leaders() == [2]
    assert cluster.oracle.ballots_used == ballots, "nobody has started another campaign"


def test_a_value_that_arrives_in_pieces_keeps_phase_1_alive() -> None:
    """One large Promise may take longer than the election timeout. A candidate that gave up then would never lead.

    It therefore waits for as long as bytes arrive, but no longer.
    """
    cluster = Cluster()

    # Node 2 campaigns. The Promise of node 3 carries a large value, and is delayed.
    let_leader_1_propose_large_value_and_die(cluster, voters=[3])
    cluster.start_phase1(2)
    cluster.deliver(Prepare)
    promise = cluster.intercept(Promise, to=2, frm=3)

    # For three seconds, the transport reports that bytes from node 3 are arriving. The candidate waits.
    for _ in range(round(3.0 / TICK_S)):
        cluster.now += TICK_S
        cluster.run_timers()
        cluster.replica(2).on_arriving(sender=3, now=cluster.now)
        cluster.deliver_all()
    assert cluster.replica(2).role is Role.CANDIDATE

    # The bytes stop, and it gives up.
    for _ in range(round(1.5 * TIMEOUT_S / TICK_S)):
        cluster.now += TICK_S
        cluster.run_timers()
        cluster.drop_all()
    assert cluster.replica(2).role is Role.FOLLOWER

    # The Promise arrives too late.
    cluster.inject(promise)
    cluster.deliver_all()
    assert cluster.leaders() == [], "a promise of a ballot that was given up counts for nothing"


def test_a_candidate_that_died_is_not_waited_for() -> None:
    """A node that has promised supports no other campaign while its candidate says that it is still in phase 1.

    That wait must end when the candidate falls silent, or its death would block all elections.
    """
    cluster = Cluster()
    let_leader_1_propose_large_value_and_die(cluster, voters=[3])

    # Node 3 promises node 2, and waits for it to finish phase 1. The Promise is lost.
    cluster.start_phase1(2)
    cluster.deliver(Prepare)
    cluster.drop(Promise, to=2, frm=3)
    cluster.run_for(seconds=0.1)

    # Node 2 dies instead. Node 1 returns, and the two live nodes elect a leader.
    cluster.crash(2)
    cluster.restart(1)
    cluster.expect_leader(among=[1, 3])
