"""Paxos, read as a read-modify-write of a slot.

Phase 1 reads the votes of a quorum, and phase 2 writes a value to a quorum. As with a compare-and-swap, the write fails
if another leader has read in between.
"""

from __future__ import annotations

from itertools import pairwise

import pytest

from paxoskv.paxos.ballot import NO_BALLOT, NOOP, Ballot
from paxoskv.paxos.messages import Accept, Accepted, Prepare, Promise, Rejected
from paxoskv.paxos.quorum import QuorumError, Quorums
from paxoskv.paxos.replica import Role
from tests.paxos.world import Cluster

pytestmark = pytest.mark.core


def test_ballots_are_totally_ordered() -> None:
    """Of any two ballots, one is higher: the round decides first, and then the number of the node."""
    order = [NO_BALLOT, Ballot(1, 1), Ballot(1, 2), Ballot(1, 3), Ballot(2, 1), Ballot(10, 1)]
    assert sorted(set(order)) == order
    assert all(low < high for low, high in pairwise(order))


def test_each_ballot_belongs_to_exactly_one_leader() -> None:
    """A ballot names the one node that may propose in it, and each election has a new ballot."""
    c = Cluster()
    seen = set()
    for node in (1, 2, 3, 2):
        c.elect(node)
        assert c.replica(node).ballot.node == node
        seen.add(c.replica(node).ballot)
    assert len(seen) == 4


def test_a_stable_leader_needs_one_round_trip() -> None:
    """A leader has done its read for all later slots, so each value needs only the write, which is phase 2."""
    c = Cluster()
    c.elect(1)
    slot = c.propose(1, b"x")
    assert {type(packet.message) for packet in c.wire} == {Accept}
    c.deliver(Accept)
    assert {type(packet.message) for packet in c.wire} == {Accepted}
    c.deliver(Accepted)
    assert c.commit_slots()[1] == slot


@pytest.mark.parametrize("down", [(), (1,), (2, 4)])
def test_any_minority_may_fail(down: tuple[int, ...]) -> None:
    """Five nodes choose a value while up to two of them are down."""
    c = Cluster(nodes=5)
    for node in down:
        c.crash(node)
    c.tick_until("a leader", leader_in=list(c.nodes))
    c.write(c.leaders()[0], b"x")
    assert b"x" in c.chosen.values()


def test_one_failure_more_stops_and_loses_nothing() -> None:
    """Without a majority, nobody leads. When a majority is back, the log goes on where it stopped."""
    c = Cluster()
    c.elect(1)
    c.write(1, b"before")
    c.crash(2)
    c.crash(3)
    c.tick(2.0)
    assert c.leaders() == []
    c.start(2)
    c.tick_until("a majority is back", leader_in=[1, 2])
    c.write(c.leaders()[0], b"after")
    assert [value for value in c.chosen.values() if value] == [b"before", b"after"]


def test_p1a_an_acceptor_refuses_a_replaced_leader() -> None:
    """P1a: once an acceptor has answered a new leader's read, it refuses the writes of the old leader."""
    c = Cluster()
    c.elect(1)
    c.campaign(3)
    c.deliver(Prepare, to=2)
    slot = c.propose(1, b"previous leader's")
    c.deliver(Accept, to=2)
    assert slot not in c.replica(2).log.votes
    assert [packet.to for packet in c.on_wire(Rejected)] == [1]


def test_p2b_a_later_ballot_proposes_the_chosen_value() -> None:
    """P2b: a chosen value survives every change of leader, whichever of its voters is absent."""
    c = Cluster(nodes=5)
    c.elect(1)
    slot = c.propose(1, b"X")
    for node in (2, 3):
        c.deliver(Accept, to=node)
    c.wire.clear()
    assert c.chosen[slot] == b"X"
    for leader, absent in ((4, 2), (5, 3), (2, 4)):
        c.crash(absent)
        c.elect(leader)
        c.start(absent)
        c.tick(0.2)
        vote = c.nodes[leader].journal.votes[slot]
        assert vote.value == b"X"
    assert c.chosen[slot] == b"X"


def test_read_modify_write() -> None:
    """A new leader reads the votes in phase 1, adopts the value that it finds, and writes it back in phase 2."""
    c = Cluster()
    c.elect(1)
    slot = c.propose(1, b"potential")
    c.deliver(Accept, to=2)
    c.wire.clear()
    c.crash(1)
    c.campaign(3)
    c.deliver(Prepare, to=2)
    [read] = c.on_wire(Promise, to=3)
    assert isinstance(read.message, Promise)
    assert dict(read.message.votes)[slot].value == b"potential"
    c.deliver(Promise, to=3)
    written = [packet.message for packet in c.on_wire(Accept, to=2)]
    assert Accept(c.replica(3).ballot, slot, b"potential", slot - 1) in written


def test_the_read_modify_write_race_is_detected_at_write_time() -> None:
    """Two leaders read an empty slot. The second read raises the promise, so the first leader's write fails."""
    c = Cluster()
    c.campaign(1)
    c.deliver(Prepare, to=2)
    c.deliver(Promise, to=1)
    assert c.replica(1).role is Role.LEADER
    lost = c.replica(1).ballot
    first_write = c.take(Accept, to=2)
    c.wire.clear()
    c.campaign(3)
    c.deliver(Prepare, to=2)
    c.deliver(Promise, to=3)
    assert c.replica(3).role is Role.LEADER
    c.put(first_write)
    c.deliver(Accept, to=2, frm=1)
    assert not c.on_wire(Accepted, to=1)
    won = c.replica(3).ballot
    assert [packet.message for packet in c.on_wire(Rejected, to=1)] == [Rejected(lost, won)]
    c.settle()
    assert c.chosen == {1: NOOP}
    assert c.oracle.chosen_in[1] == won


def test_a_write_before_the_phase_1_of_another_proposer_is_adopted() -> None:
    """The other order of that race: the write comes first, so the second leader reads it and keeps its value."""
    c = Cluster()
    c.elect(1)
    slot = c.propose(1, b"v0")
    c.deliver(Accept, to=2)
    c.wire.clear()
    c.campaign(3)
    c.settle()
    assert c.chosen[slot] == b"v0"


def test_one_number_finds_values_in_phase_1_and_detects_races_in_phase_2() -> None:
    """The ballot that asks for the votes in phase 1 is also the promise against which phase 2 is checked."""
    c = Cluster()
    c.elect(1)
    c.campaign(3)
    c.deliver(Prepare, to=2)
    ballot = c.replica(3).promised
    assert c.replica(2).promised == ballot
    [packet] = c.on_wire(Promise, to=3)
    assert isinstance(packet.message, Promise)
    assert packet.message.ballot == ballot


def test_a_ballot_may_end_without_a_vote() -> None:
    """A failed election uses up its ballot and leaves no vote behind. A later ballot fills the slot."""
    c = Cluster()
    for node in (1, 2, 3):
        c.campaign(node)
        c.drop(Prepare)
    c.tick_until("a later ballot has one", leader_in=[1, 2, 3])
    assert c.chosen == {1: NOOP}
    assert c.oracle.chosen_in[1].round > 1


def test_flexible_paxos_only_phase_1_and_phase_2_have_to_intersect() -> None:
    """Flexible Paxos: a write may need less than a majority, if every read shares a node with every write."""
    assert Quorums((1, 2, 3, 4), 3, 2).phase2 == 2
    with pytest.raises(QuorumError):
        Quorums((1, 2, 3, 4), 2, 2)
    c = Cluster(nodes=4, phase2=2)
    c.elect(1)
    slot = c.propose(1, b"by two of four")
    c.deliver(Accept, to=2)
    c.deliver(Accepted)
    assert c.chosen[slot] == b"by two of four"
    c.crash(1)
    c.elect(4)
    assert c.chosen[slot] == b"by two of four"


@pytest.mark.parametrize("seed", range(10))
def test_two_proposers_do_not_contend_for_ever(seed: int) -> None:
    """Two groups of nodes compete for the one node that both can reach. Random waits let one candidate win."""
    c = Cluster(nodes=5, seed=seed)
    c.keep_links((1, 2), (1, 3), (2, 3), (3, 4), (3, 5), (4, 5))
    c.tick_until("one of them wins", leader_in=list(c.nodes), within_s=4.0)
    ballots = c.oracle.ballots_used
    assert ballots <= 6
    c.tick(5.0)
    assert c.oracle.ballots_used == ballots
