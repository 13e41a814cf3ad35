"""A large value is not sent to a node that probably has it (P46), and recovery is still safe (P2c).

A Prepare lists the candidate's own large votes in `held`. An AcceptAgain refers to a value by its ballot, and an
acceptor that does not have the value answers ValueNeeded.

In `propose_large_value_and_crash`, leader 1 and `voters` vote for LARGE, and node 1 dies.
`settle_and_list_large_values` delivers all messages, and returns each large value that they have carried.

The cluster (see `tests.paxos.world`) has three nodes by default, and an election timeout of 0.4 s. `deliver_all` delivers
all messages, and `run_for` also lets seconds pass. `start_phase1` stops when the Prepares are sent. `intercept` holds messages
back until `inject`. `expect_leader` fails unless one of the given nodes leads in time.
"""

from __future__ import annotations

from collections.abc import Iterable

import pytest

from paxoskv.paxos import acceptor
from paxoskv.paxos.acceptor import NAMED_BYTES_MIN
from paxoskv.paxos.messages import Accept, AcceptAgain, Accepted, Prepare, Promise, ValueNeeded
from paxoskv.paxos.replica import Role
from tests.paxos.world import TIMEOUT_S, Cluster, Packet

pytestmark = pytest.mark.core

LARGE, OTHER = b"x" * NAMED_BYTES_MIN, b"y" * NAMED_BYTES_MIN


def settle_and_list_large_values(cluster: Cluster) -> list[bytes]:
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


def propose_large_value_and_crash(cluster: Cluster, voters: Iterable[int]) -> int:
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
    slot = propose_large_value_and_crash(cluster, voters=[2])

    # The Prepares of node 2 to both peers list that vote by its slot and ballot.
    cluster.start_phase1(2)
    own_vote = (slot, cluster.nodes[2].journal.votes[slot].ballot)
    held = [packet.message.held for packet in cluster.on_wire(Prepare)]
    assert held == [(own_vote,), (own_vote,)]

    # The value crosses the network only once, to node 3, which lacks it.
    assert settle_and_list_large_values(cluster) == [LARGE]
    assert cluster.leaders() == [2]
    assert cluster.chosen[slot] == LARGE


def test_a_value_that_both_survivors_hold_does_not_travel_at_all() -> None:
    cluster = Cluster()

    # Nodes 2 and 3 vote for a large value, and the leader dies.
    slot = propose_large_value_and_crash(cluster, voters=[2, 3])

    # Node 3 recovers the slot, and no message carries the value.
    cluster.start_phase1(3)
    assert settle_and_list_large_values(cluster) == []
    assert cluster.leaders() == [3]
    assert cluster.chosen[slot] == LARGE


def test_a_promise_carries_a_large_value_that_the_candidate_lacks() -> None:
    cluster = Cluster()

    # Nodes 1 and 2 vote for a large value, and node 1 dies.
    slot = propose_large_value_and_crash(cluster, voters=[2])

    # Node 3 gets the value in the Promise of node 2, and does not send it back.
    cluster.start_phase1(3)
    assert settle_and_list_large_values(cluster) == [LARGE]
    assert cluster.chosen[slot] == LARGE


def test_a_promise_reports_a_large_vote_of_a_higher_ballot_than_the_candidate_holds() -> None:
    """P2c: an acceptor may leave out its vote only if the candidate's own is at least as high."""
    cluster = Cluster(nodes=5)
    cluster.elect(1)

    # Only nodes 1 and 2 vote for LARGE, in slot 3. "a" merely fills slot 2, where the next leader will put its no-op.
    cluster.propose(1, b"a")
    slot = cluster.propose(1, LARGE)
    cluster.deliver(Accept, to=2)
    cluster.drop_all()

    # Nodes 3, 4 and 5 choose OTHER in the same slot. Only their leader learns that.
    cluster.crash(1)
    cluster.isolate(2)
    cluster.elect(3)
    assert cluster.propose(3, OTHER) == slot
    cluster.deliver(Accept, to=4)
    cluster.deliver(Accept, to=5)
    cluster.deliver(Accepted, to=3)
    assert cluster.chosen[slot] == OTHER

    # That leader dies. Node 2 campaigns, and lists its vote for LARGE. The Promises still carry OTHER, which it adopts.
    cluster.crash(3)
    cluster.heal()
    cluster.drop_all()
    cluster.start_phase1(2)
    assert OTHER in settle_and_list_large_values(cluster)
    assert cluster.leaders() == [2]
    assert cluster.nodes[2].journal.votes[slot].value == OTHER


@pytest.mark.parametrize("lost", [ValueNeeded, Accept, Accepted, AcceptAgain])
def test_a_large_value_is_chosen_despite_a_lost_message(lost: type) -> None:
    """P31: the retry takes four messages (AcceptAgain, ValueNeeded, Accept, Accepted), and any of them may be lost."""
    cluster = Cluster()
    cluster.elect(1)

    # The quorum needs node 3, which misses the first Accept.
    cluster.crash(2)
    slot = cluster.propose(1, LARGE)
    cluster.drop(Accept)

    # Run for a second, and drop one more message, of the type `lost`.
    dropped = 0
    for _ in range(100):
        cluster.now += 0.01
        cluster.run_timers()
        while cluster.wire:
            packet = cluster.wire.pop(0)
            if isinstance(packet.message, lost) and not dropped:
                dropped += 1
            else:
                cluster.deliver_packet(packet)
    assert dropped == 1
    assert cluster.chosen[slot] == LARGE
    assert cluster.replica(1).role is Role.LEADER


def deliver_slowly(cluster: Cluster, parts: list[Packet], pause_s: float) -> None:
    """Let one part arrive after the other, and everything else at once."""
    for part in parts:
        for _ in range(round(pause_s / 0.01)):
            cluster.now += 0.01
            cluster.run_timers()
            cluster.deliver_all()
        cluster.deliver_packet(part)


def test_a_slow_phase_1_is_not_interrupted_while_parts_of_promises_arrive(monkeypatch: pytest.MonkeyPatch) -> None:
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

    # Each part arrives within an election timeout of the last, but all six take four. Nobody starts another ballot.
    deliver_slowly(cluster, parts, pause_s=0.7 * TIMEOUT_S)
    cluster.deliver_all()
    assert cluster.leaders() == [2]
    assert cluster.oracle.ballots_used == ballots


def test_a_value_that_arrives_in_pieces_keeps_phase_1_alive() -> None:
    cluster = Cluster()

    # Node 2 campaigns. The Promise of node 3 carries a large value, and is delayed.
    propose_large_value_and_crash(cluster, voters=[3])
    cluster.start_phase1(2)
    cluster.deliver(Prepare)
    promise = cluster.intercept(Promise, to=2, frm=3)

    # For three seconds, the transport reports that bytes from node 3 are arriving. The candidate waits.
    for _ in range(300):
        cluster.now += 0.01
        cluster.run_timers()
        cluster.replica(2).on_arriving(3, cluster.now)
        cluster.deliver_all()
    assert cluster.replica(2).role is Role.CANDIDATE

    # The bytes stop, and it gives up.
    for _ in range(round(1.5 * TIMEOUT_S / 0.01)):
        cluster.now += 0.01
        cluster.run_timers()
        cluster.drop_all()
    assert cluster.replica(2).role is Role.FOLLOWER

    # The Promise arrives too late.
    cluster.inject(promise)
    cluster.deliver_all()
    assert cluster.leaders() == [], "a promise of a ballot that was given up counts for nothing"


def test_a_candidate_that_died_is_not_waited_for() -> None:
    """A node that has promised refuses other campaigns while its candidate reports progress, but no longer."""
    cluster = Cluster()
    propose_large_value_and_crash(cluster, voters=[3])

    # Node 3 promises node 2, and waits for it to finish phase 1. The Promise is lost.
    cluster.start_phase1(2)
    cluster.deliver(Prepare)
    cluster.drop(Promise, to=2, frm=3)
    cluster.run_for(seconds=0.1)

    # Node 2 dies instead. Node 1 returns, and the two live nodes elect a leader.
    cluster.crash(2)
    cluster.restart(1)
    cluster.expect_leader(among=[1, 3])
