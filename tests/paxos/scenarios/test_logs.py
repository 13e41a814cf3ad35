"""Members can have conflicting logs if a data directory was swapped or has lost votes.

An acceptor never accepts a value that differs from the one that it knows to be chosen (P51). If the proposal is not
simply outdated, the node describes it in `log_conflict`, and stops taking part. The first leader's no-op takes slot 1.
"""

from __future__ import annotations

import pytest

from paxoskv.paxos.ballot import NO_BALLOT, NOOP, Ballot, Vote
from paxoskv.paxos.message_validation import Implausible
from paxoskv.paxos.messages import Accept, Accepted, CatchUp, Heartbeat, Learn, Prepare, Promise
from paxoskv.paxos.replica import Role
from tests.paxos.journal import FakeJournal
from tests.paxos.world import TIMEOUT_S, Cluster, Packet

pytestmark = pytest.mark.core


def cluster_where_only_node_3_remembers_slot_2() -> Cluster:
    """A value is chosen in slot 2. Nodes 1 and 2 then lose their votes, and elect node 1 while node 3 is cut off."""
    cluster = Cluster()
    cluster.elect(1)
    cluster.write(1, b"acknowledged")
    for node in (1, 2):
        cluster.crash(node)
        cluster.nodes[node].journal = FakeJournal(promised=cluster.replica(3).promised)
    cluster.isolate(3)
    cluster.oracle.chosen.clear()  # The oracle forgets too, or it would stop the test here.
    cluster.oracle.chosen_in.clear()
    cluster.oracle.prefix_slot = 0
    cluster.start(1)
    cluster.start(2)
    cluster.elect(1)
    return cluster


def propose_another_value_in_slot_2_to_node_3(cluster: Cluster) -> None:
    """Leader 1 has begun its log anew, so it uses slot 2 again. Node 2 dies first, so that the quorum needs node 3."""
    cluster.crash(2)
    cluster.heal()
    slot = cluster.propose(1, b"other")
    assert slot == 2
    cluster.deliver(Accept, to=3)


def test_a_node_reports_a_conflict_instead_of_voting_against_a_chosen_value() -> None:
    """H15: nodes 1 and 2 have lost their votes. If node 3 trusted their leader, a slot would get a second value."""
    cluster = cluster_where_only_node_3_remembers_slot_2()
    propose_another_value_in_slot_2_to_node_3(cluster)
    assert cluster.on_wire(Accepted, frm=3) == []
    assert "slot 2" in (cluster.replica(3).log_conflict or "")


def test_a_node_whose_log_differs_from_the_quorum_stops_participating() -> None:
    """H15: it cannot know which log is right. If it went on, peers and clients would get values from both logs."""
    cluster = cluster_where_only_node_3_remembers_slot_2()
    propose_another_value_in_slot_2_to_node_3(cluster)

    # Node 3 follows nobody. Node 2 is down, so node 1 loses its quorum.
    cluster.run_for(seconds=4 * TIMEOUT_S)
    assert cluster.replica(3).leader is None
    assert cluster.leaders() == []

    # Node 3 sends nothing.
    cluster.now += TIMEOUT_S
    cluster.run_timers()
    assert cluster.on_wire(frm=1) != [], "a healthy node sends heartbeats even without a leader"
    assert cluster.on_wire(frm=3) == []

    # It fails reads.
    token = cluster.read(3)
    assert cluster.read_results[token] == "failed"

    # The other two go on without it.
    cluster.start(2)
    cluster.expect_leader(among=[1, 2])
    cluster.write(cluster.leaders()[0], b"more")
    assert b"more" in cluster.chosen.values()


def test_a_learn_message_from_a_conflicting_log_is_refused() -> None:
    """A Learn carries chosen values. A node that took them from a peer with another log would mix two histories.

    It raises `Implausible` instead, on which a real node closes the connection and carries on.
    """
    cluster = Cluster()
    cluster.elect(1)
    cluster.write(1, b"a", b"b")

    # Node 3 claims that slot 3 holds "other", while nodes 1 and 2 know that it holds "b".
    ballot = cluster.replica(1).ballot
    votes_by_slot = ((2, Vote(ballot, b"a")), (3, Vote(ballot, b"other")))
    far_ahead = 9
    conflicting = Learn(commit_slot=far_ahead, compacted_slot=0, votes=votes_by_slot)
    for node in (1, 2):
        before = cluster.commit_slots()[node]
        with pytest.raises(Implausible, match="do not share a log"):
            cluster.deliver_packet(Packet(frm=3, to=node, message=conflicting))
        assert cluster.commit_slots()[node] == before
    assert cluster.leaders() == [1]


def test_a_leader_gets_past_slots_that_its_only_follower_knows_to_be_chosen() -> None:
    """A new leader may propose a value that a follower already knows to be chosen.

    The follower must still answer Accepted, or a leader that needs its vote would never get past that slot.
    """
    cluster = Cluster()
    cluster.elect(1)

    # Two values are chosen. Only node 1 knows that, and records it with its next vote.
    cluster.propose(1, b"a")
    slot_of_b = cluster.propose(1, b"b")
    cluster.deliver(Accept)
    cluster.deliver(Accepted)
    cluster.propose(1, b"only node 1 votes for this")

    # Node 1 dies. Node 2 is elected, and proposes both values again.
    cluster.crash(1)
    cluster.drop_all()
    cluster.start_phase1(2)
    cluster.deliver(Prepare, to=3)
    cluster.deliver(Promise, to=2)
    assert cluster.replica(2).role is Role.LEADER

    # Node 3 dies and node 1 returns, so the only follower knows more than the leader.
    cluster.crash(3)
    cluster.start(1)
    assert cluster.commit_slots() == {1: slot_of_b, 2: 1, 3: 1}, "nodes 2 and 3 know only the first no-op"

    # Node 1 accepts both values, and the new leader's no-op after them.
    cluster.deliver(Accept, to=1)
    cluster.deliver(Accepted, to=2)
    assert cluster.commit_slots()[2] == slot_of_b + 1
    cluster.run_for(seconds=TIMEOUT_S)
    assert cluster.leaders() == [2]
    assert cluster.commit_slots()[1] == cluster.commit_slots()[2]
    assert cluster.commit_slots()[2] > slot_of_b


def test_a_conflict_is_detected_for_a_chosen_value_that_is_only_on_disk() -> None:
    """If a node compared proposals only with its memory, a restart would let it accept a second value in a slot."""
    cluster = Cluster()
    cluster.elect(1)

    # The later votes record that slot 2 is chosen. After a restart, node 3 has its value on disk but not in memory.
    cluster.write(1, b"acknowledged", b"b", b"c")
    cluster.restart(3)

    # A higher ballot proposes another value there. Node 3 reads its journal, and reports a conflict instead of voting.
    ballot = Ballot(round=9, node=2)
    cluster.deliver_packet(Packet(frm=2, to=3, message=Accept(ballot=ballot, slot=2, value=b"other", commit_slot=1)))
    assert "slot 2" in (cluster.replica(3).log_conflict or "")
    assert cluster.on_wire(Accepted, frm=3) == []


def let_node_1_request_slot(cluster: Cluster, slot: int, *, peer: int) -> None:
    """A heartbeat of the follower `peer` says that `slot` is chosen, so node 1 asks for it. A Learn is then sent."""
    cluster.now += TIMEOUT_S / 2  # A node waits this long between two requests.
    heartbeat = Heartbeat(ballot=NO_BALLOT, commit_slot=slot, round=1, connected=True)
    cluster.deliver_packet(Packet(frm=peer, to=1, message=heartbeat))
    cluster.deliver(CatchUp, frm=1)


def test_a_leader_does_not_count_learn_messages_as_votes() -> None:
    """P2c, P51: a Learn tells a lagging node a chosen value. It is no vote for that node's own ballot.

    If an outdated leader counted it as one, it would believe that its low ballot had chosen the value. A harmless late
    Accept of a middle ballot with another value would then look like a conflict of logs, and stop the node.
    """
    cluster = Cluster(nodes=5)
    cluster.elect(4)
    slot = cluster.propose(4, b"only node 4 has voted for it")
    cluster.drop_all()

    # Low ballot: node 1 campaigns without node 4, and is paused before the Promises arrive.
    cluster.isolate(4)
    cluster.start_phase1(1)
    cluster.deliver(Prepare, frm=1)
    low_promises = cluster.intercept(Promise, to=1)
    cluster.drop_all()
    cluster.pause(1)

    # Middle ballot: node 4 proposes its value again, and dies. Its Accept to node 1 is delayed.
    cluster.heal()
    cluster.start_phase1(4)
    cluster.deliver(Prepare, frm=4)
    cluster.deliver(Promise, to=4)
    [middle_accept] = [packet for packet in cluster.intercept(Accept, to=1) if packet.message.slot == slot]
    cluster.drop_all()
    cluster.crash(4)

    # High ballot: node 3 gets a no-op chosen in the slot.
    cluster.elect(3)
    assert cluster.chosen[slot] == NOOP

    # Node 1 wakes up, and asks two peers for the chosen value. Their answers are delayed.
    cluster.resume(1)
    let_node_1_request_slot(cluster, slot, peer=2)
    let_node_1_request_slot(cluster, slot, peer=5)
    learns = cluster.intercept(Learn, to=1)

    # The old Promises make it a leader under the low ballot. It too proposes a no-op in the slot.
    for promise in low_promises:
        cluster.deliver_packet(promise)
    assert cluster.replica(1).role is Role.LEADER

    # With its own vote, the two Learns would look like three votes of five.
    for learn in learns:
        cluster.deliver_packet(learn)
    assert cluster.commit_slots()[1] < slot

    # The other value of the middle ballot is therefore no conflict, and node 1 catches up.
    cluster.deliver_packet(middle_accept)
    assert cluster.replica(1).log_conflict is None
    cluster.run_for(seconds=4 * TIMEOUT_S)
    assert cluster.commit_slots()[1] == cluster.commit_slots()[3]
    assert cluster.commit_slots()[1] > slot


def test_a_learn_message_from_a_non_voter_does_not_count_as_a_vote() -> None:
    """P17: node 4 gets the log, but is no member. If its word counted, one real vote of three would commit a value."""
    cluster = Cluster(nodes=4, members=(1, 2, 3))
    cluster.elect(1)
    slot = cluster.propose(1, b"x")

    # Node 4 claims in a Learn that the value is chosen, which the leader ignores.
    vote = Vote(cluster.replica(1).ballot, b"x")
    learn = Learn(commit_slot=slot, compacted_slot=0, votes=((slot, vote),))
    cluster.deliver_packet(Packet(frm=4, to=1, message=learn))
    assert cluster.commit_slots()[1] < slot

    # The votes of the members do count.
    cluster.deliver_all()
    assert cluster.commit_slots()[1] == slot
