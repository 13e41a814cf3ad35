"""Who leads when links, disks or processes fail, and how soon (P18 to P21).

As in Raft, a node must win a pre-vote before it raises its ballot, and a peer that hears a working leader refuses.
Every campaign uses a new ballot, so an unchanged `ballots_used` means that nobody has campaigned. TIMEOUT_S is the
election timeout, 0.4 s. Each new leader proposes a no-op, so values begin in slot 2.
"""

from __future__ import annotations

import pytest

from paxoskv.paxos.ballot import Ballot
from paxoskv.paxos.log import SLOT_AHEAD_MAX
from paxoskv.paxos.message_validation import Implausible
from paxoskv.paxos.messages import Accept, Prepare, PreVote, Promise
from paxoskv.paxos.replica import Role
from tests.paxos.steps import assert_all_nodes_caught_up, run_and_drop
from tests.paxos.world import TICK_S, TIMEOUT_S, Cluster, Packet

pytestmark = pytest.mark.core

SEEDS = range(1, 9)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("nodes", [1, 3, 5])
def test_a_fresh_cluster_finds_a_leader_and_keeps_it(nodes: int, seed: int) -> None:
    """P19: all nodes start at the same time, and still need only a few ballots."""
    cluster = Cluster(nodes, seed=seed)
    cluster.expect_leader(among=list(cluster.nodes))
    leaders, ballots = cluster.leaders(), cluster.oracle.ballots_used
    assert ballots <= 3

    # No further election follows.
    cluster.run_for(seconds=5.0)
    assert cluster.leaders() == leaders
    assert cluster.oracle.ballots_used == ballots


@pytest.mark.parametrize("seed", SEEDS)
def test_a_dead_leader_is_replaced(seed: int) -> None:
    """The first leader has used one ballot. The survivors may collide, but need at most three more."""
    cluster = Cluster(seed=seed)
    cluster.elect(1)
    cluster.crash(1)
    cluster.expect_leader(among=[2, 3])
    assert cluster.oracle.ballots_used <= 4


def test_one_of_two_duelling_candidates_wins() -> None:
    """P19: random waits keep candidates from outbidding each other for ever."""
    cluster = Cluster()

    # Nodes 1 and 3 both campaign, and both Prepares reach node 2.
    cluster.start_phase1(1)
    first = cluster.intercept(Prepare, frm=1)
    cluster.start_phase1(3)
    cluster.inject(first)
    cluster.deliver(Prepare, to=2)

    # A leader emerges, and no further ballot is used.
    cluster.expect_leader(among=[1, 2, 3])
    ballots = cluster.oracle.ballots_used
    cluster.run_for(seconds=2.0)
    assert len(cluster.leaders()) == 1
    assert cluster.oracle.ballots_used == ballots


def test_without_a_quorum_nobody_raises_a_ballot() -> None:
    """P19, P21: a minority cannot win a pre-vote, so it has no higher ballot with which to depose the leader."""
    cluster = Cluster(nodes=5)
    cluster.elect(1)

    # Nodes 4 and 5 are cut off for five seconds.
    cluster.cut_all_links_except((1, 2), (1, 3), (2, 3), (4, 5))
    ballots = cluster.oracle.ballots_used
    cluster.run_for(seconds=5.0)

    # Their return causes no election.
    cluster.heal()
    cluster.run_for(seconds=2.0)
    assert cluster.leaders() == [1]
    assert cluster.oracle.ballots_used == ballots


def test_the_only_node_that_reaches_a_quorum_replaces_a_cut_off_leader() -> None:
    """P20, P20a: a follower does not wait for a leader that it still hears, if that leader has lost its quorum."""
    cluster = Cluster(nodes=5)
    cluster.elect(3)
    cluster.write(3, b"before")

    # Only the links of node 1 remain. It reaches everybody, while the leader, node 3, reaches only node 1.
    cluster.cut_all_links_except((1, 2), (1, 3), (1, 4), (1, 5))
    cluster.expect_leader(among=[1])
    cluster.write(1, b"after")
    assert cluster.leaders() == [1]
    assert list(cluster.chosen.values())[-1] == b"after"


def test_a_lagging_node_is_elected_if_it_alone_reaches_a_quorum() -> None:
    """P20b: unlike in Raft, a candidate does not need an up-to-date log."""
    cluster = Cluster(nodes=5)
    cluster.elect(3)

    # Node 1 misses twenty values.
    cluster.isolate(1)
    cluster.write(3, *(f"v{n}".encode() for n in range(20)))

    # Then it is the only node that reaches a majority. It fetches the values, and leads.
    cluster.cut_all_links_except((1, 2), (1, 4), (1, 5))
    cluster.expect_leader(among=[1], within_s=4 * TIMEOUT_S + 0.1)
    assert cluster.commit_slots()[1] >= 21, "it has the first no-op and the twenty values"


def test_the_leader_stays_when_one_link_of_three_nodes_is_cut() -> None:
    """P20c: node 3 no longer hears the leader. Node 1 still does, and so refuses the pre-votes of node 3."""
    cluster = Cluster()
    cluster.elect(2)
    ballots = cluster.oracle.ballots_used
    cluster.cut(2, 3)
    cluster.run_for(seconds=10.0)
    assert cluster.leaders() == [2]
    assert cluster.oracle.ballots_used == ballots


@pytest.mark.parametrize("leader", [1, 2, 3])
def test_writes_go_on_with_one_link_cut_whichever_node_leads(leader: int) -> None:
    cluster = Cluster()
    cluster.elect(leader)

    # The nodes now form a chain: 2 - 1 - 3. Each still has a neighbor, and so a majority.
    cluster.cut(2, 3)
    cluster.run_for(seconds=4 * TIMEOUT_S)
    [leader_now] = cluster.leaders()
    cluster.write(leader_now, b"x")
    assert b"x" in cluster.chosen.values()


@pytest.mark.parametrize(("frm", "to"), [(1, 3), (3, 1), (2, 3), (3, 2)])
def test_one_link_that_works_one_way_deposes_nobody(frm: int, to: int) -> None:
    """P21: node 3 may lose touch with a peer, but cannot win a pre-vote while node 2 hears the leader."""
    cluster = Cluster()
    cluster.elect(1)
    ballots = cluster.oracle.ballots_used
    cluster.cut_one_way(frm, to)
    cluster.run_for(seconds=10.0)
    assert cluster.leaders() == [1]
    assert cluster.oracle.ballots_used == ballots
    cluster.write(1, b"x")
    assert b"x" in cluster.chosen.values()


@pytest.mark.parametrize("deaf", [True, False], ids=["only sends", "only hears"])
def test_a_node_that_only_sends_or_only_hears_deposes_nobody(deaf: bool) -> None:
    """P21: node 3 receives nothing if it is `deaf`, and otherwise its own messages are lost."""
    cluster = Cluster()
    cluster.elect(1)
    ballots = cluster.oracle.ballots_used
    for other in (1, 2):
        if deaf:
            cluster.cut_one_way(frm=other, to=3)
        else:
            cluster.cut_one_way(frm=3, to=other)
    cluster.run_for(seconds=10.0)
    assert cluster.leaders() == [1]
    assert cluster.oracle.ballots_used == ballots


@pytest.mark.parametrize("deaf", [True, False], ids=["only sends", "only hears"])
def test_a_leader_that_only_sends_or_only_hears_is_replaced(deaf: bool) -> None:
    """P21: a `deaf` leader is heard but receives nothing. Otherwise nobody hears it. Either way it gets no answers."""
    cluster = Cluster()
    cluster.elect(1)
    for other in (2, 3):
        if deaf:
            cluster.cut_one_way(frm=other, to=1)
        else:
            cluster.cut_one_way(frm=1, to=other)
    cluster.expect_leader(among=[2, 3])
    assert 1 not in cluster.leaders()


def test_a_node_without_a_phase_2_quorum_does_not_campaign() -> None:
    """A leader that reaches too few nodes to choose a value is useless, even if they are enough to elect it."""
    cluster = Cluster(nodes=5, phase2=4)  # A value needs four votes, so an election needs only two promises.

    # Node 5 reaches only node 4, so one of the others must lead.
    for other in (1, 2, 3):
        cluster.cut(other, 5)
    cluster.expect_leader(among=[1, 2, 3, 4], within_s=4.0)

    # Without node 4, no node reaches a phase-2 quorum.
    cluster.crash(4)
    cluster.run_for(seconds=2.0)
    assert cluster.leaders() == [], "three nodes cannot choose a value"

    # Nobody uses up ballots in vain.
    used = cluster.oracle.ballots_used
    cluster.run_for(seconds=5.0)
    assert cluster.oracle.ballots_used == used


def test_a_leader_with_a_stuck_disk_gives_up() -> None:
    """P18: it still sends heartbeats, so the followers would never replace it by themselves."""
    cluster = Cluster()
    cluster.elect(1)

    # The leader's disk stops syncing. Another node takes over, and the value is not lost.
    cluster.pause_syncs(1)
    cluster.propose(1, b"x")
    until_disk_counts_as_hung_s = 21 * TIMEOUT_S
    election_s = 4 * TIMEOUT_S
    cluster.expect_leader(among=[2, 3], within_s=until_disk_counts_as_hung_s + election_s)
    assert 1 not in cluster.leaders()
    assert b"x" in cluster.chosen.values()

    # The disk recovers, and node 1 catches up as a follower.
    cluster.run_for(seconds=3.0)
    ballots = cluster.oracle.ballots_used
    cluster.resume_syncs(1)
    cluster.run_for(seconds=2.0)
    assert cluster.oracle.ballots_used == ballots, "its return causes no election"
    cluster.write(cluster.leaders()[0], b"y")
    assert_all_nodes_caught_up(cluster)


def test_a_follower_with_a_stuck_disk_hinders_nobody() -> None:
    """Nodes 1 and 3 are a quorum without node 2."""
    cluster = Cluster()
    cluster.elect(1)
    cluster.pause_syncs(2)
    cluster.write(1, b"x")
    cluster.run_for(seconds=2.0)
    assert cluster.leaders() == [1]
    assert cluster.chosen[2] == b"x"


def test_a_paused_leader_wakes_up_deposed() -> None:
    """R6: a leader that does not know of its successor gets nothing chosen."""
    cluster = Cluster()
    cluster.elect(1)

    # Another node is elected while the leader is paused.
    cluster.pause(1)
    cluster.expect_leader(among=[2, 3])
    [successor] = [leader for leader in cluster.leaders() if leader != 1]
    cluster.write(successor, b"new")

    # Node 1 wakes up 30 s later. Its timer has not run yet, so it still believes that it leads, and proposes a value.
    cluster.now += 30.0
    cluster.resume(1)
    assert cluster.replica(1).role is Role.LEADER
    slot = cluster.propose(1, b"old")

    # The successor has already filled that slot. The proposal is rejected, and node 1 steps down.
    cluster.deliver_all()
    assert cluster.chosen[slot] != b"old"
    assert cluster.replica(1).role is Role.FOLLOWER
    cluster.run_for(seconds=2.0)
    assert len(cluster.leaders()) == 1
    assert b"old" not in cluster.chosen.values()


def test_a_leader_that_steps_down_is_replaced_within_an_election_timeout() -> None:
    """Its next heartbeat says that it no longer leads, so nobody waits for a timeout. It may win again itself."""
    cluster = Cluster()
    cluster.elect(1)
    cluster.step_down(1)
    cluster.expect_leader(among=[1, 2, 3], within_s=TIMEOUT_S)


def test_a_leader_known_to_be_dead_is_replaced_within_an_election_timeout() -> None:
    cluster = Cluster()
    cluster.elect(1)
    cluster.crash(1)

    # The followers find that its port refuses connections.
    for node in (2, 3):
        cluster.notice_dead_peer(node, peer=1)
    cluster.expect_leader(among=[2, 3], within_s=TIMEOUT_S)


def test_a_lost_pre_vote_is_repeated() -> None:
    """If each node asked only once, a short loss of messages would leave the cluster without a leader for ever."""
    cluster = Cluster()
    cluster.run_for(seconds=0.04)  # The nodes exchange heartbeats, but none starts a pre-vote yet.

    # The first attempts are lost. Each sends a PreVote to both peers.
    lost_attempts, peers = 3, 2
    dropped = []
    while len(dropped) < lost_attempts * peers:
        dropped += run_and_drop(cluster, PreVote, seconds=TICK_S)

    # A later attempt succeeds.
    cluster.expect_leader(among=[1, 2, 3])


@pytest.mark.parametrize("kind", [Prepare, Promise])
def test_an_election_is_repeated_if_its_prepares_or_promises_are_lost(kind: type[Prepare] | type[Promise]) -> None:
    cluster = Cluster()
    cluster.start_phase1(3)
    if kind is Promise:
        cluster.deliver(Prepare)
    cluster.drop(kind)
    cluster.expect_leader(among=[1, 2, 3])


def test_a_failed_candidate_with_a_high_promise_follows_the_leader_again() -> None:
    """A failed candidate has promised its own ballot, and so rejects the Accepts of the current leader.

    It would never vote again, unless the cluster moved to a higher ballot.
    """
    cluster = Cluster()
    cluster.elect(1)

    # Node 3 promises its own ballot, and its Prepares are lost.
    cluster.start_phase1(3)
    cluster.drop(Prepare)

    # Node 3 answers heartbeats with that promise, which deposes node 1. The writes of the next leader reach all nodes.
    cluster.expect_leader(among=[1, 2, 3])
    cluster.run_for(seconds=1.0)
    [leader] = cluster.leaders()
    cluster.write(leader, b"x")
    assert_all_nodes_caught_up(cluster)


def test_flexible_quorums_go_on_with_two_and_elect_with_four() -> None:
    """Among five nodes, a phase-2 quorum of two requires a phase-1 quorum of four."""
    cluster = Cluster(nodes=5, phase2=2)
    cluster.elect(1)

    # Two nodes are enough to choose a value.
    for node in (3, 4, 5):
        cluster.crash(node)
    cluster.write(1, b"by two")
    assert cluster.chosen[2] == b"by two"

    # The leader dies, and three nodes are too few to elect another.
    cluster.crash(1)
    cluster.start(3)
    cluster.start(4)
    cluster.run_for(seconds=3.0)
    assert cluster.leaders() == [], "three might miss what two have chosen"

    # Four nodes elect a leader, which finds the value.
    cluster.start(5)
    cluster.expect_leader(among=[2, 3, 4, 5], within_s=3.0)
    cluster.run_for(seconds=0.5)
    assert cluster.chosen[2] == b"by two"
    assert cluster.commit_slots()[5] >= 2


@pytest.mark.parametrize(
    "message",
    [
        Prepare(ballot=Ballot(round=1 << 63, node=2), from_slot=1),
        Accept(ballot=Ballot(round=1 << 63, node=2), slot=1, value=b"x", commit_slot=0),
    ],
    ids=["Prepare", "Accept"],
)
def test_an_implausibly_high_ballot_is_refused_and_elections_still_work(message: Prepare | Accept) -> None:
    """H14: a promise of the highest possible ballot could never be outbid."""
    cluster = Cluster()
    cluster.elect(1)

    # A node raises `Implausible` for a message that no correct peer would send.
    with pytest.raises(Implausible):
        cluster.deliver_packet(Packet(frm=2, to=3, message=message))

    # The receiver is unharmed, and can even lead.
    cluster.elect(3)
    cluster.write(3, b"x")
    assert_all_nodes_caught_up(cluster)


def test_a_prepare_with_the_ballot_of_another_node_is_refused_and_elections_still_work() -> None:
    """If two nodes could use one ballot, they could propose different values under it."""
    cluster = Cluster()
    cluster.elect(1)

    # A node raises `Implausible` for a message that no correct peer would send.
    ballot_of_node_3 = Ballot(round=9, node=3)
    with pytest.raises(Implausible):
        cluster.deliver_packet(Packet(frm=2, to=3, message=Prepare(ballot=ballot_of_node_3, from_slot=1)))

    # The receiver is unharmed, and can even lead.
    cluster.elect(3)
    cluster.write(3, b"x")
    assert_all_nodes_caught_up(cluster)


@pytest.mark.parametrize("slot", [3 + SLOT_AHEAD_MAX, (1 << 63) - 1], ids=["a little too far", "the largest slot"])
def test_an_accept_for_a_slot_far_ahead_gets_no_vote(slot: int) -> None:
    """H14: after such a vote, the next leader would have to fill every slot up to it with a no-op.

    An acceptor votes at most SLOT_AHEAD_MAX slots beyond the last chosen one, which is slot 1 here.
    """
    cluster = Cluster()
    cluster.elect(1)
    far_accept = Accept(ballot=cluster.replica(1).ballot, slot=slot, value=b"x", commit_slot=1)
    cluster.deliver_packet(Packet(frm=1, to=2, message=far_accept))
    cluster.deliver_all()

    # The receiver becomes the leader, and finds no far vote. The log holds only one no-op of each leader.
    cluster.elect(2)
    assert cluster.replica(2).next_slot == 3
