"""What a follower may take for chosen, and how a lagging node catches up (P14, P22, P33).

A node's commit slot says how far it knows the chosen values. It requests missing ones with a CatchUp, and gets them in
a Learn. An unanswered request or proposal is repeated after 0.2 s. The first leader's no-op takes slot 1.
"""

from __future__ import annotations

import pytest

from paxoskv.paxos import learner, log
from paxoskv.paxos.acceptor import NAMED_BYTES_MIN
from paxoskv.paxos.ballot import NO_BALLOT, NOOP
from paxoskv.paxos.messages import Accept, AcceptAgain, Accepted, CatchUp, Learn
from tests.paxos.steps import assert_all_nodes_caught_up, run_and_drop
from tests.paxos.world import Cluster, Packet

pytestmark = pytest.mark.core


def leave_node_2_with_a_losing_vote(cluster: Cluster) -> int:
    """Among five, node 2 alone votes for "stale" of leader 1; nodes 3, 4, 5 elect 3 and choose a no-op there."""
    cluster.elect(1)
    slot = cluster.propose(1, b"stale")
    cluster.deliver(Accept, to=2)
    cluster.drop_all()
    cluster.crash(1)
    cluster.isolate(2)
    cluster.elect(3)
    assert cluster.nodes[2].journal.votes[slot].value == b"stale"
    return slot


def test_a_commit_notice_does_not_commit_a_stale_vote() -> None:
    """P14: "chosen up to slot N" applies only to votes in the ballot of the leader that says so."""
    cluster = Cluster(nodes=5)

    # Node 2 votes for "stale", and is cut off. Leader 1 dies, and nodes 3, 4 and 5 choose a no-op in that slot.
    slot = leave_node_2_with_a_losing_vote(cluster)

    # Node 2 hears that the slot is chosen. It fetches the chosen no-op instead of applying its own vote.
    cluster.heal()
    cluster.run_for(seconds=0.5)
    assert cluster.chosen[slot] == NOOP
    assert cluster.commit_slots()[2] == cluster.commit_slots()[3]
    assert cluster.nodes[2].journal.votes[slot].value == NOOP


def test_a_node_with_a_stale_vote_commits_only_after_it_has_fetched_the_value() -> None:
    """P14: a vote of an older ballot may not hold the chosen value."""
    cluster = Cluster(nodes=5)

    # Node 2 votes for "stale", and is cut off. Leader 1 dies, and nodes 3, 4 and 5 choose a no-op in that slot.
    slot = leave_node_2_with_a_losing_vote(cluster)

    # Node 2 hears that the slot is chosen, but its requests for the value are lost.
    cluster.heal()
    run_and_drop(cluster, CatchUp, seconds=1.0)
    assert cluster.commit_slots()[2] == slot - 1

    # Once a request gets through, it catches up.
    cluster.run_for(seconds=0.3)
    assert cluster.commit_slots()[2] == cluster.commit_slots()[3]
    assert cluster.commit_slots()[2] >= slot


def test_a_laggard_catches_up_from_memory() -> None:
    cluster = Cluster()
    cluster.elect(1)

    # Node 3 misses thirty values, which follow the leader's no-op.
    cluster.isolate(3)
    cluster.write(1, *(f"v{n}".encode() for n in range(30)))

    # It returns, and fetches them.
    cluster.heal()
    cluster.run_for(seconds=0.5)
    assert cluster.commit_slots() == {1: 31, 2: 31, 3: 31}


def test_a_laggard_catches_up_from_the_journal_in_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    """P22, P32: a node must be able to miss more values than fit into the leader's memory, or into one message."""
    monkeypatch.setattr(log, "TAIL_SLOTS", 4)  # Only four chosen slots stay in memory.
    monkeypatch.setattr(learner, "PART_BYTES_MAX", 8)  # An answer holds only a few values.
    cluster = Cluster()
    cluster.elect(1)

    # Node 3 misses thirty values, most of which leave the leader's memory.
    cluster.isolate(3)
    cluster.write(1, *(f"v{n}".encode() for n in range(30)))
    assert len(cluster.replica(1).log.votes) == 4

    # It returns, and gets all of them from disk. With the leader's no-op, that makes 31 slots.
    cluster.heal()
    cluster.run_for(seconds=0.5)
    assert cluster.commit_slots() == {1: 31, 2: 31, 3: 31}


def test_a_laggard_catches_up_from_a_follower_when_there_is_no_leader() -> None:
    cluster = Cluster(nodes=5)
    cluster.elect(1)

    # Node 3 misses slots 2 and 3.
    cluster.isolate(3)
    cluster.write(1, b"a", b"b")

    # The leader dies, and only the link between nodes 2 and 3 works. Two of five nodes can elect nobody, but node 3
    # still fetches both slots from node 2.
    cluster.crash(1)
    cluster.cut_all_links_except((2, 3))
    cluster.run_for(seconds=1.0)
    assert cluster.leaders() == []
    assert cluster.commit_slots()[3] == 3


def test_a_catch_up_is_repeated_if_its_answer_is_lost() -> None:
    cluster = Cluster()
    cluster.elect(1)

    # Node 3 misses slot 2.
    cluster.isolate(3)
    cluster.write(1, b"a")

    # It returns, and the first two answers to its requests are lost. The third brings it slot 2.
    cluster.heal()
    dropped = run_and_drop(cluster, Learn, only_first=2, seconds=1.0)
    assert len(dropped) == 2
    assert cluster.commit_slots()[3] == 2


def test_late_accepts_change_no_slot_that_is_known_to_be_chosen(monkeypatch: pytest.MonkeyPatch) -> None:
    """P14, P31: a node that fetches a chosen value makes no promise, so its promise may still allow an older Accept.

    If it voted for that Accept, it would overwrite the chosen value, and pass the wrong one on to its peers.
    """
    monkeypatch.setattr(log, "TAIL_SLOTS", 2)  # Only two chosen slots stay in memory.
    cluster = Cluster(nodes=5)
    cluster.elect(1)

    # An Accept to node 5 is delayed, all other messages are lost, and the leader dies.
    slot = cluster.propose(1, b"late")
    late = cluster.intercept(Accept, to=5)
    cluster.drop_all()
    cluster.crash(1)

    # Node 3 gets a no-op chosen in that slot. Node 5 learns it from node 4, and never promises the new ballot.
    cluster.cut_all_links_except((2, 3), (2, 4), (3, 4), (4, 5))
    cluster.elect(3)
    cluster.write(3, *(f"v{n}".encode() for n in range(8)))
    cluster.run_for(seconds=0.5)
    assert cluster.commit_slots()[5] == cluster.commit_slots()[3]
    assert cluster.replica(5).promised < cluster.replica(3).ballot

    # The old Accept arrives after the slot has left the memory of node 5. The no-op stays on its disk.
    cluster.inject(late)
    cluster.deliver(Accept, to=5)
    assert cluster.nodes[5].journal.votes[slot].value == NOOP

    # Node 1 catches up from node 5 alone. `Cluster` fails the test if it applies a value that was not chosen.
    cluster.start(1)
    cluster.cut_all_links_except((1, 5))
    cluster.run_for(seconds=0.5)
    assert cluster.commit_slots()[1] == cluster.commit_slots()[5]


def test_writes_go_on_after_electing_a_node_that_forgot_that_a_slot_is_chosen() -> None:
    """A node stores its commit slot only with its next vote, so a restart can make it forget that a slot is chosen.

    As a leader, it must still get past that slot, or no later write could be applied.
    """
    cluster = Cluster()
    cluster.elect(2)

    # All nodes learn that "x" is chosen.
    slot = cluster.propose(2, b"x")
    cluster.deliver(Accept)
    cluster.deliver(Accepted)
    cluster.deliver_all()
    cluster.run_for(seconds=0.1)

    # Node 1 restarts, and forgets that the slot is chosen.
    cluster.restart(1)
    assert cluster.commit_slots()[1] < slot
    assert cluster.commit_slots()[3] >= slot

    # It is elected while node 3 is down.
    cluster.crash(3)
    cluster.elect(1)

    # Node 3 then takes the place of node 2 in the quorum, and writes go on.
    cluster.crash(2)
    cluster.start(3)
    cluster.run_for(seconds=0.5)
    cluster.expect_leader(among=[1, 3])
    cluster.write(cluster.leaders()[0], b"y")
    assert list(cluster.chosen.values())[-1] == b"y"


def test_a_full_window_waits_and_lost_accepts_are_repeated() -> None:
    """P33: the window limits the number of slots that are proposed but not chosen."""
    cluster = Cluster(window=2)
    cluster.elect(1)

    # Two proposals fill the window, and their Accepts are lost.
    cluster.propose(1, b"a")
    cluster.propose(1, b"b")
    cluster.drop(Accept)
    assert not cluster.replica(1).can_propose()

    # The leader repeats them, which frees the window.
    cluster.run_for(seconds=0.3)
    assert cluster.chosen[2] == b"a"
    assert cluster.chosen[3] == b"b"
    assert cluster.replica(1).can_propose()


def test_lost_votes_are_asked_for_again() -> None:
    cluster = Cluster()
    cluster.elect(1)
    slot = cluster.propose(1, b"a")
    cluster.deliver(Accept)
    cluster.drop(Accepted)

    # The leader repeats its Accept, and the followers answer again.
    cluster.run_for(seconds=0.3)
    assert cluster.commit_slots() == {1: slot, 2: slot, 3: slot}


def test_accepts_out_of_order_are_chosen_in_order() -> None:
    cluster = Cluster()
    cluster.elect(1)
    for value in (b"a", b"b", b"c"):
        cluster.propose(1, value)

    # The followers get the Accepts for slots 4, 3 and 2, in that order. Each value still keeps its slot.
    accepts = cluster.intercept(Accept)
    cluster.inject(accepts[::-1])
    cluster.deliver_all()
    cluster.run_for(seconds=0.1)
    assert [cluster.chosen[slot] for slot in (2, 3, 4)] == [b"a", b"b", b"c"]
    assert set(cluster.commit_slots().values()) == {4}


def test_a_peer_that_lost_unsynced_slots_does_not_hold_up_a_laggard() -> None:
    """A node stores its commit slot only with its next vote, so it may know less after a restart than it has said.

    A lagging node that relied on the earlier report could keep asking that peer for a slot that it cannot supply.
    """
    cluster = Cluster()
    cluster.elect(1)

    # Node 3 misses three values. No vote follows "c", so node 2 never stores that "c" is chosen.
    cluster.isolate(3)
    cluster.write(1, b"a", b"b", b"c")

    # Node 3 hears only from node 2 that they are chosen, but its requests to node 2 do not get through.
    cluster.heal()
    cluster.cut_one_way(frm=1, to=3)
    cluster.cut_one_way(frm=3, to=2)
    cluster.run_for(seconds=0.1)

    # Node 2 restarts with a lower commit slot. All nodes still catch up.
    reported_slot = cluster.commit_slots()[2]
    cluster.restart(2)
    assert cluster.commit_slots()[2] < reported_slot
    cluster.heal()
    cluster.run_for(seconds=0.6)
    assert_all_nodes_caught_up(cluster)


def test_a_follower_votes_at_once_if_the_proposal_frees_its_memory(monkeypatch) -> None:
    """P33: the leader has room as soon as a slot is chosen, and a follower learns that only from the next proposal."""
    monkeypatch.setattr(log, "OPEN_BYTES_MAX", 4)
    cluster = Cluster()
    cluster.elect(1)

    # Each value fills the memory for open votes. No time passes, so there is no heartbeat and no repetition.
    for value in (b"first", b"second", b"third"):
        slot = cluster.propose(1, value)
        cluster.deliver(Accept)
        assert [packet.message.slot for packet in cluster.on_wire(Accepted, to=1)] == [slot, slot]
        cluster.deliver_all()
        assert cluster.commit_slots() == {1: slot, 2: slot - 1, 3: slot - 1}


def test_a_follower_asks_at_once_for_a_named_value_if_the_proposal_frees_its_memory(monkeypatch) -> None:
    """P33, P46: the same holds if the leader only names its value, because the follower has probably received it."""
    monkeypatch.setattr(log, "OPEN_BYTES_MAX", 4)
    cluster = Cluster()
    cluster.elect(1)
    cluster.propose(1, b"first")
    cluster.deliver_all()

    # The proposal of a large value is lost, and the repetition names it.
    slot = cluster.propose(1, b"x" * NAMED_BYTES_MIN)
    cluster.drop_all()
    ballot = cluster.replica(1).ballot
    cluster.deliver_packet(Packet(1, 2, AcceptAgain(ballot, slot, of=NO_BALLOT, commit_slot=slot - 1)))

    cluster.deliver_all()
    assert cluster.commit_slots()[1] == slot


def test_a_follower_that_lacks_a_chosen_value_keeps_its_memory_bounded(monkeypatch) -> None:
    """P33: only slots that the follower can take for chosen free its memory, and not all that are announced."""
    monkeypatch.setattr(log, "OPEN_BYTES_MAX", 4)
    cluster = Cluster()
    cluster.elect(1)
    cluster.run_for(seconds=0.2)

    # Node 2 misses the first value, and its requests for that value are lost.
    missed = cluster.propose(1, b"missed")
    cluster.intercept(Accept, to=2)
    cluster.deliver_all()
    cluster.cut_one_way(2, 1)
    for value in (b"kept", b"put off", b"put off too"):
        cluster.propose(1, value)
        cluster.deliver_all()

    assert [slot for slot, _ in cluster.replica(2).log.open_votes(missed)] == [missed + 1]
