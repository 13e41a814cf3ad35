"""Members can have conflicting logs if a data directory was swapped or has lost votes.

An acceptor never accepts a value that differs from the one that it knows to be chosen (P51).

It sets `log_conflict` instead, and stops taking part. A Learn carries chosen values to a node that has requested them
with a CatchUp. A journal records that a slot is chosen only with a later vote.

The cluster (see `tests.paxos.world`) has three nodes by default, and an election timeout of 0.4 s. Each new leader
proposes a no-op, so values begin in slot 2. `deliver_all` delivers all messages, and `run_for` also lets seconds pass.
`start_phase1` stops when the Prepares are sent. `chosen` holds what a quorum has voted for, and `commit_slots` how far each
node knows that.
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


def test_a_node_whose_log_differs_from_the_quorum_stops_participating() -> None:
    """H15: otherwise it would help to choose a second value, and later pass on the first one."""
    # A value is chosen in slot 2. Nodes 1 and 2 lose their votes, and elect node 1 while node 3 is cut off.
    cluster = cluster_where_only_node_3_remembers_slot_2()

    # The leader has begun its log anew, so it proposes in slot 2 again. Node 3 reports a conflict instead of voting.
    cluster.crash(2)
    cluster.heal()
    slot = cluster.propose(1, b"other")
    assert slot == 2
    cluster.deliver(Accept, to=3)
    assert cluster.on_wire(Accepted, frm=3) == []
    assert "slot 2" in (cluster.replica(3).log_conflict or "")

    # From then on, node 3 follows nobody, sends nothing, and fails reads. With node 2 down, node 1 has no quorum.
    cluster.run_for(seconds=4 * TIMEOUT_S)
    assert cluster.leaders() == []
    assert cluster.replica(3).leader is None
    cluster.now += TIMEOUT_S
    cluster.run_timers()
    assert cluster.on_wire(frm=1) != [], "a healthy node sends heartbeats even without a leader"
    assert cluster.on_wire(frm=3) == []
    token = cluster.read(3)
    assert cluster.read_results[token] == "failed"

    # The other two go on without it.
    cluster.start(2)
    cluster.expect_leader(among=[1, 2])
    cluster.write(cluster.leaders()[0], b"more")
    assert b"more" in cluster.chosen.values()


def test_a_learn_message_from_a_conflicting_log_is_refused() -> None:
    """The receiver raises `Implausible`, which closes the connection, and carries on."""
    cluster = Cluster()
    cluster.elect(1)
    cluster.write(1, b"a", b"b")

    # Node 3 claims that slot 3 holds "other", while nodes 1 and 2 know that it holds "b".
    ballot = cluster.replica(1).ballot
    votes_by_slot = ((2, Vote(ballot, b"a")), (3, Vote(ballot, b"other")))
    conflicting = Learn(commit_slot=9, compacted_slot=0, votes=votes_by_slot)
    for node in (1, 2):
        before = cluster.commit_slots()[node]
        with pytest.raises(Implausible, match="do not share a log"):
            cluster.deliver_packet(Packet(frm=3, to=node, message=conflicting))
        assert cluster.commit_slots()[node] == before
    assert cluster.leaders() == [1]


def test_a_leader_gets_past_slots_that_its_only_follower_knows_to_be_chosen() -> None:
    """An acceptor answers Accepted for a chosen slot if the proposal matches the value in its journal."""
    cluster = Cluster()
    cluster.elect(1)

    # Two values are chosen. Only node 1 knows that, and records it with its next vote.
    cluster.propose(1, b"a")
    chosen_slot = cluster.propose(1, b"b")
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
    assert cluster.commit_slots() == {1: chosen_slot, 2: 1, 3: 1}

    # Node 1 accepts both values, and the new leader's no-op after them.
    cluster.deliver(Accept, to=1)
    cluster.deliver(Accepted, to=2)
    assert cluster.commit_slots()[2] == chosen_slot + 1
    cluster.run_for(seconds=TIMEOUT_S)
    assert cluster.leaders() == [2]
    assert cluster.commit_slots()[1] == cluster.commit_slots()[2] > chosen_slot


def test_a_conflict_is_detected_for_a_chosen_value_that_is_only_on_disk() -> None:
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


def test_a_leader_does_not_count_learn_messages_as_votes() -> None:
    """P2c, P51: three ballots compete for one slot: a low one of node 1, a middle one of node 4, a high one of node 3.

    If node 1 counted Learn messages as votes, it would believe that the slot was chosen under the low ballot. The
    different value of the middle ballot would then look like a conflict of logs.
    """
    cluster = Cluster(nodes=5)
    cluster.elect(4)
    slot = cluster.propose(4, b"only node 4 has voted for it")
    cluster.drop_all()

    # Low ballot: node 1 campaigns without node 4, and is paused before the Promises arrive.
    cluster.isolate(4)
    cluster.start_phase1(1)
    cluster.deliver(Prepare, frm=1)
    promises = cluster.intercept(Promise, to=1)
    cluster.drop_all()
    cluster.pause(1)

    # Middle ballot: node 4 proposes its value again, and dies. Its Accept to node 1 is delayed.
    cluster.heal()
    cluster.start_phase1(4)
    cluster.deliver(Prepare, frm=4)
    cluster.deliver(Promise, to=4)
    late = [packet for packet in cluster.intercept(Accept, to=1) if packet.message.slot == slot]
    cluster.drop_all()
    cluster.crash(4)

    # High ballot: node 3 gets a no-op chosen in the slot.
    cluster.elect(3)
    assert cluster.chosen[slot] == NOOP

    # Node 1 wakes up. Heartbeats of the followers 2 and 5 say that the slot is chosen, so it asks each for the value.
    # It waits half a timeout between requests. Their answers are delayed.
    cluster.resume(1)
    for node in (2, 5):
        cluster.now += TIMEOUT_S / 2
        cluster.deliver_packet(
            Packet(node, to=1, message=Heartbeat(ballot=NO_BALLOT, commit_slot=slot, round=1, connected=True))
        )
        cluster.deliver(CatchUp, frm=1)
    learns = cluster.intercept(Learn, to=1)

    # The old Promises make it a leader under the low ballot, and it proposes a no-op in the slot. The two Learns and
    # its own vote would look like a quorum for that. Then the Accept of node 4 arrives with the other value.
    for packet in [*promises, *learns, *late]:
        cluster.deliver_packet(packet)
    assert cluster.replica(1).log_conflict is None
    cluster.run_for(seconds=4 * TIMEOUT_S)
    assert cluster.commit_slots()[1] == cluster.commit_slots()[3] > slot


def test_a_learn_message_from_a_non_voter_does_not_count_as_a_vote() -> None:
    """P17: node 4 only listens, so it is part of no quorum."""
    cluster = Cluster(nodes=4, members=(1, 2, 3))
    cluster.elect(1)
    slot = cluster.propose(1, b"x")

    # Node 4 claims that the value is chosen, which the leader ignores.
    vote = Vote(cluster.replica(1).ballot, b"x")
    learn = Learn(commit_slot=slot, compacted_slot=0, votes=((slot, vote),))
    cluster.deliver_packet(Packet(frm=4, to=1, message=learn))
    assert cluster.commit_slots()[1] < slot

    # The votes of the members do count.
    cluster.deliver_all()
    assert cluster.commit_slots()[1] == slot
