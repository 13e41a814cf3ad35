"""Paxos, read as a read-modify-write of a slot.

Phase 1 reads the votes of a quorum, and phase 2 writes a value to a quorum. As with a compare-and-swap, the write fails
if another leader has read in between.

A `Cluster` has three nodes by default, and its messages wait on the `wire` until the test delivers them. A node answers
its own Prepare and Accept at once. `chosen` holds what a quorum has voted for, even if no node knows that yet.
"""

from __future__ import annotations

from itertools import pairwise

import pytest

from paxoskv.paxos.ballot import NO_BALLOT, NOOP, Ballot, Vote
from paxoskv.paxos.messages import Accept, Accepted, Prepare, Promise, Rejected
from paxoskv.paxos.quorum import QuorumError, Quorums
from paxoskv.paxos.replica import Role
from tests.paxos.world import Cluster

pytestmark = pytest.mark.core


def test_ballots_are_totally_ordered() -> None:
    """Of any two ballots, one is higher: the round decides first, and then the number of the node."""
    order = [
        NO_BALLOT,
        Ballot(round=1, node=1),
        Ballot(round=1, node=2),
        Ballot(round=1, node=3),
        Ballot(round=2, node=1),
        Ballot(round=10, node=1),
    ]
    assert sorted(set(order)) == order
    assert all(low < high for low, high in pairwise(order))


def test_each_ballot_belongs_to_exactly_one_leader() -> None:
    """A ballot names the one node that may propose in it, and each election has a new ballot."""
    cluster = Cluster()
    seen = set()
    for node in (1, 2, 3, 2):
        cluster.elect(node)
        assert cluster.replica(node).ballot.node == node
        seen.add(cluster.replica(node).ballot)
    assert len(seen) == 4


def test_a_stable_leader_needs_one_round_trip() -> None:
    """A leader has done its read for all later slots, so each value needs only the write, which is phase 2."""
    cluster = Cluster()
    cluster.elect(1)
    slot = cluster.propose(1, b"x")

    # No Prepare is sent. After one exchange of Accept and Accepted, the leader knows that the slot is chosen.
    assert {type(packet.message) for packet in cluster.wire} == {Accept}
    cluster.deliver(Accept)
    assert {type(packet.message) for packet in cluster.wire} == {Accepted}
    cluster.deliver(Accepted)
    assert cluster.commit_slots()[1] == slot


@pytest.mark.parametrize("down", [(), (1,), (2, 4)])
def test_any_minority_may_fail(down: tuple[int, ...]) -> None:
    """Five nodes choose a value while up to two of them are down."""
    cluster = Cluster(nodes=5)
    for node in down:
        cluster.crash(node)
    cluster.expect_leader(among=list(cluster.nodes))
    cluster.write(cluster.leaders()[0], b"x")
    assert b"x" in cluster.chosen.values()


def test_losing_the_majority_stops_the_cluster_but_loses_no_value() -> None:
    """Without a majority, nobody leads. When a majority is back, the log goes on where it stopped."""
    cluster = Cluster()
    cluster.elect(1)
    cluster.write(1, b"before")

    # Two of three nodes die.
    cluster.crash(2)
    cluster.crash(3)
    cluster.run_for(seconds=2.0)
    assert cluster.leaders() == []

    # One of them returns.
    cluster.start(2)
    cluster.expect_leader(among=[1, 2])
    cluster.write(cluster.leaders()[0], b"after")
    assert [value for value in cluster.chosen.values() if value] == [b"before", b"after"]  # No-ops are empty.


def test_p1a_an_acceptor_refuses_a_replaced_leader() -> None:
    """P1a: once an acceptor has answered a new leader's read, it refuses the writes of the old leader."""
    cluster = Cluster()
    cluster.elect(1)

    # Node 2 promises node 3 a higher ballot.
    cluster.start_phase1(3)
    cluster.deliver(Prepare, to=2)

    # The old leader's next proposal gets a rejection instead of a vote.
    slot = cluster.propose(1, b"previous leader's")
    cluster.deliver(Accept, to=2)
    assert slot not in cluster.replica(2).log.votes
    assert [packet.to for packet in cluster.on_wire(Rejected)] == [1]


def test_p2b_a_later_ballot_proposes_the_chosen_value() -> None:
    """P2b: a chosen value survives every change of leader, whichever of its voters is absent."""
    cluster = Cluster(nodes=5)
    cluster.elect(1)

    # Nodes 1, 2 and 3 choose "X", but none of them learns that.
    slot = cluster.propose(1, b"X")
    for node in (2, 3):
        cluster.deliver(Accept, to=node)
    cluster.drop_all()
    assert cluster.chosen[slot] == b"X"

    # Three leaders follow, each elected while another node is down. Each ends up with "X" on its own disk.
    for leader, absent in ((4, 2), (5, 3), (2, 4)):
        cluster.crash(absent)
        cluster.elect(leader)
        cluster.start(absent)
        cluster.run_for(seconds=0.2)
        vote = cluster.nodes[leader].journal.votes[slot]
        assert vote.value == b"X"
    assert cluster.chosen[slot] == b"X"


def test_a_new_leader_reads_a_vote_and_writes_its_value_back() -> None:
    """A new leader reads the votes in phase 1, adopts the value that it finds, and writes it back in phase 2."""
    cluster = Cluster()
    cluster.elect(1)

    # Node 2 votes for a value, and the leader dies.
    slot = cluster.propose(1, b"potential")
    cluster.deliver(Accept, to=2)
    cluster.drop_all()
    cluster.crash(1)

    # Read: node 2 reports the vote in its Promise to node 3.
    cluster.start_phase1(3)
    cluster.deliver(Prepare, to=2)
    [read] = cluster.on_wire(Promise, to=3)
    assert isinstance(read.message, Promise)
    assert dict(read.message.votes)[slot].value == b"potential"

    # Write: node 3 proposes that value under its own ballot.
    cluster.deliver(Promise, to=3)
    written = [packet.message for packet in cluster.on_wire(Accept, to=2)]
    new_ballot, last_known_chosen = cluster.replica(3).ballot, slot - 1
    assert Accept(ballot=new_ballot, slot=slot, value=b"potential", commit_slot=last_known_chosen) in written


def test_the_read_modify_write_race_is_detected_at_write_time() -> None:
    """Two leaders read an empty slot. The second read raises the promise, so the first leader's write fails."""
    cluster = Cluster()

    # Node 1 finishes its read (phase 1). Like each new leader, it writes a no-op at once, but that Accept is delayed.
    cluster.start_phase1(1)
    cluster.deliver(Prepare, to=2)
    cluster.deliver(Promise, to=1)
    assert cluster.replica(1).role is Role.LEADER
    old_ballot = cluster.replica(1).ballot
    first_write = cluster.intercept(Accept, to=2)
    cluster.drop_all()

    # Node 3 reads from node 2 in between.
    cluster.start_phase1(3)
    cluster.deliver(Prepare, to=2)
    cluster.deliver(Promise, to=3)
    assert cluster.replica(3).role is Role.LEADER

    # The delayed write arrives, and is rejected.
    cluster.inject(first_write)
    cluster.deliver(Accept, to=2, frm=1)
    assert not cluster.on_wire(Accepted, to=1)
    new_ballot = cluster.replica(3).ballot
    assert [packet.message for packet in cluster.on_wire(Rejected, to=1)] == [
        Rejected(ballot=old_ballot, promised=new_ballot)
    ]

    # Both leaders have proposed their no-op in slot 1. It is chosen under the ballot of node 3.
    cluster.deliver_all()
    assert cluster.chosen == {1: NOOP}
    ballot_that_chose_slot_1 = cluster.oracle.chosen_in[1]
    assert ballot_that_chose_slot_1 == new_ballot


def test_a_write_before_the_phase_1_of_another_proposer_is_adopted() -> None:
    """The other order of that race: the write comes first, so the second leader reads it and keeps its value."""
    cluster = Cluster()
    cluster.elect(1)

    # The write of node 1 reaches node 2.
    slot = cluster.propose(1, b"v0")
    cluster.deliver(Accept, to=2)
    cluster.drop_all()

    # Only then does node 3 run phase 1. It has never seen "v0", and still gets it chosen under its own ballot.
    cluster.start_phase1(3)
    cluster.deliver_all()
    assert cluster.replica(3).log.votes[slot] == Vote(cluster.replica(3).ballot, b"v0")
    assert cluster.chosen[slot] == b"v0"


def test_an_acceptor_promises_and_reports_under_the_ballot_of_the_prepare() -> None:
    """The ballot that asks for the votes in phase 1 is also the promise against which phase 2 is checked."""
    cluster = Cluster()
    cluster.elect(1)
    cluster.start_phase1(3)
    cluster.deliver(Prepare, to=2)
    ballot = cluster.replica(3).promised  # A candidate has promised its own ballot.
    assert cluster.replica(2).promised == ballot
    [packet] = cluster.on_wire(Promise, to=3)
    assert isinstance(packet.message, Promise)
    assert packet.message.ballot == ballot


def test_a_ballot_may_end_without_a_vote() -> None:
    """A failed election uses up its ballot and leaves no vote behind. A later ballot fills the slot."""
    cluster = Cluster()

    # Each node campaigns once, and its Prepares are lost.
    for node in (1, 2, 3):
        cluster.start_phase1(node)
        cluster.drop(Prepare)

    # The next election succeeds. Like each new leader, its winner proposes a no-op.
    cluster.expect_leader(among=[1, 2, 3])
    assert cluster.chosen == {1: NOOP}
    ballot_that_chose_slot_1 = cluster.oracle.chosen_in[1]
    assert ballot_that_chose_slot_1.round > 1, "the lost campaigns have used up round 1"


def test_flexible_paxos_only_phase_1_and_phase_2_have_to_intersect() -> None:
    """Flexible Paxos: a write may need less than a majority, if every read shares a node with every write."""
    # Among four nodes, quorums of 3 and 2 always intersect. Quorums of 2 and 2 do not.
    assert Quorums(members=(1, 2, 3, 4), phase1=3, phase2=2).phase2 == 2
    with pytest.raises(QuorumError):
        Quorums(members=(1, 2, 3, 4), phase1=2, phase2=2)

    # Two of four nodes choose a value.
    cluster = Cluster(nodes=4, phase2=2)
    cluster.elect(1)
    slot = cluster.propose(1, b"by two of four")
    cluster.deliver(Accept, to=2)
    cluster.deliver(Accepted)
    assert cluster.chosen[slot] == b"by two of four"

    # The next leader needs three promises, so it finds the vote of node 2.
    cluster.crash(1)
    cluster.elect(4)
    assert cluster.chosen[slot] == b"by two of four"


@pytest.mark.parametrize("seed", range(10))
def test_two_proposers_do_not_contend_for_ever(seed: int) -> None:
    """Two groups of nodes compete for the one node that both can reach. Random waits let one candidate win."""
    cluster = Cluster(nodes=5, seed=seed)

    # The groups are {1, 2} and {4, 5}. Each is a majority only together with node 3.
    cluster.cut_all_links_except((1, 2), (1, 3), (2, 3), (3, 4), (3, 5), (4, 5))
    cluster.expect_leader(among=list(cluster.nodes), within_s=4.0)

    campaigns_until_elected = cluster.oracle.ballots_used
    assert campaigns_until_elected <= 6, "a few campaigns may collide, but there is no long duel"

    # A new campaign would need the consent of node 3, which refuses it while it leads or hears the leader.
    cluster.run_for(seconds=5.0)
    assert cluster.oracle.ballots_used == campaigns_until_elected
