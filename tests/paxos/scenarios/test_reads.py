"""Linearizable reads never return stale data (P23), and messages from before a restart are ignored (P31).

A leader confirms a read with a round of heartbeats that begins after the read, and that a quorum acknowledges. A
follower asks the leader, with a ReadIndex, which slot it has to wait for. A read appears in `read_results` once it has
ended, and `Cluster` fails the test if it was stale.
"""

from __future__ import annotations

import pytest

from paxoskv.paxos.ballot import NOOP
from paxoskv.paxos.messages import (
    Accept,
    Accepted,
    Heartbeat,
    HeartbeatAck,
    Learn,
    Message,
    Prepare,
    PreVote,
    PreVoteReply,
    Promise,
    ReadIndex,
    ReadIndexReply,
)
from paxoskv.paxos.replica import Role
from paxoskv.paxos.timing import Timing
from tests.paxos.world import TICK_S, TIMEOUT_S, Cluster, Packet

pytestmark = pytest.mark.core


def deliver_all_except(cluster: Cluster, kind: type[Message]) -> list[Packet]:
    """Deliver messages until none is left, but withhold those of type `kind`, and return them."""
    withheld = []
    while cluster.wire:
        packet = cluster.wire.pop(0)
        if isinstance(packet.message, kind):
            withheld.append(packet)
        else:
            cluster.deliver_packet(packet)
    return withheld


def test_no_read_before_the_new_leader_has_finished_what_it_recovered() -> None:
    """P23: such a read could miss a write that the previous leader has acknowledged."""
    cluster = Cluster(nodes=3)
    cluster.elect(1)

    # A value is chosen, and only node 1 knows that.
    slot = cluster.propose(1, b"acknowledged")
    cluster.deliver(Accept, to=2)
    cluster.deliver(Accepted)
    assert cluster.commit_slots()[1] == slot

    # Node 2 takes over and proposes the value again, but its Accepts are delayed.
    cluster.crash(1)
    cluster.drop_all()
    cluster.start_phase1(2)
    cluster.deliver(Prepare, to=3)
    cluster.deliver(Promise, to=2)
    accepts = cluster.intercept(Accept)

    # A read waits, although a quorum confirms the leadership.
    read = cluster.read(2)
    cluster.deliver_all()
    assert cluster.commit_slots()[2] < slot
    assert read not in cluster.read_results

    # It is answered once the slot is chosen again.
    cluster.inject(accepts)
    cluster.deliver_all()
    assert cluster.read_results[read] == "ready"


def test_a_confirmation_under_way_does_not_serve_reads_that_arrive_later() -> None:
    """P23: an acknowledgement proves the leadership only for reads that began before its heartbeat."""
    cluster = Cluster(nodes=3)
    cluster.elect(1)

    # A first read starts a round of heartbeats, whose acknowledgements are delayed.
    read_before_write = cluster.read(1)
    cluster.deliver(Heartbeat)
    old_acks = cluster.intercept(HeartbeatAck, to=1)

    # Node 3 is elected and writes a value, unknown to node 1.
    cluster.start_phase1(3)
    cluster.deliver(Prepare, to=2)
    cluster.deliver(Promise, to=3)
    cluster.cut(1, 2)
    cluster.cut(1, 3)
    cluster.wire = [packet for packet in cluster.wire if packet.to != 1 and packet.frm != 1]
    cluster.write(3, b"new")
    assert cluster.replica(1).role is Role.LEADER

    # A second read begins at node 1. The old acknowledgements must not confirm it.
    # They may confirm the first read, which began before the write.
    read_after_write = cluster.read(1)
    cluster.inject(old_acks)
    cluster.deliver(HeartbeatAck, to=1)
    assert cluster.read_results.get(read_before_write) in (None, "ready")
    assert read_after_write not in cluster.read_results

    # The second read fails when node 1 misses its quorum and steps down.
    cluster.run_for(seconds=1.0)
    assert cluster.read_results[read_after_write] == "failed"


def test_acks_of_an_earlier_round_do_not_confirm_a_later_one() -> None:
    """Another leader may have been elected since an earlier round, so its acknowledgements prove nothing now (P23)."""
    cluster = Cluster(nodes=3)
    cluster.elect(1)

    # Time passes until a regular heartbeat is due. Its acknowledgements are delayed.
    cluster.run_for(seconds=0.04)
    cluster.run_timers()
    cluster.now += Timing().heartbeat_s
    cluster.run_timers()
    cluster.deliver(Heartbeat)
    old_acks = cluster.intercept(HeartbeatAck, to=1)

    # A read begins. Its own heartbeats are lost, and the old acknowledgements arrive instead.
    read = cluster.read(1)
    cluster.drop_all()
    cluster.inject(old_acks)
    cluster.deliver(HeartbeatAck)
    assert read not in cluster.read_results

    # The next regular heartbeat confirms it.
    cluster.run_for(seconds=0.1)
    assert cluster.read_results[read] == "ready"


def test_a_read_dies_with_the_leadership_that_was_to_confirm_it() -> None:
    """P23: acknowledgements count only for their own ballot, even if the same node leads again."""
    cluster = Cluster(nodes=3)
    cluster.elect(1)

    # The acknowledgements for a read are delayed, and the read fails when node 3 takes over.
    read = cluster.read(1)
    cluster.deliver(Heartbeat)
    old_acks = cluster.intercept(HeartbeatAck, to=1)
    cluster.elect(3)
    assert cluster.read_results[read] == "failed"

    # Node 1 leads again. The heartbeats for a new read are lost, and the old acknowledgements do not confirm it.
    cluster.elect(1)
    new_read = cluster.read(1)
    cluster.drop_all()
    cluster.inject(old_acks)
    cluster.deliver(HeartbeatAck)
    assert new_read not in cluster.read_results


def test_reads_wait_no_longer_than_a_heartbeat_for_a_follower_that_stands_still() -> None:
    """To save work, the heartbeats for reads go only to the fastest follower. Reads must not hang if that one stops."""
    cluster = Cluster(nodes=3)
    cluster.elect(1)

    # Find the follower that confirms reads, and pause it.
    cluster.read(1)
    [heartbeat] = cluster.on_wire(Heartbeat)
    [other_follower] = {2, 3} - {heartbeat.to}
    cluster.pause(heartbeat.to)
    cluster.drop_all()

    # Another read begins. The next regular heartbeat also reaches the other follower, whose answer confirms it.
    delayed_read = cluster.read(1)
    cluster.run_for(seconds=Timing().heartbeat_s + TICK_S)

    # Later reads ask that follower at once.
    later_read = cluster.read(1)
    assert [packet.to for packet in cluster.on_wire(Heartbeat)] == [other_follower]
    cluster.deliver_all()
    assert cluster.read_results[delayed_read] == "ready"
    assert cluster.read_results[later_read] == "ready"


def test_a_follower_answers_when_it_has_applied_the_slot() -> None:
    """P23: a follower's read must see everything that the leader had committed when the read began."""
    cluster = Cluster(nodes=3)
    cluster.elect(1)

    # Node 3 has the leader's no-op in slot 1, but misses the write in slot 2.
    cluster.cut_one_way(frm=1, to=3)
    cluster.propose(1, b"x")
    cluster.deliver_all()
    cluster.heal()
    assert cluster.commit_slots()[3] == 1

    # Node 3 begins a read. The leader confirms it, and tells node 3 to wait for slot 2.
    read = cluster.read(3)
    cluster.deliver(ReadIndex)
    cluster.deliver(Heartbeat)
    cluster.deliver(HeartbeatAck)
    cluster.deliver(ReadIndexReply)
    assert read not in cluster.read_results

    # Node 3 fetches the slot, and then answers.
    cluster.run_for(seconds=0.3)
    assert cluster.read_results[read] == "ready"
    assert cluster.commit_slots()[3] == 2


def test_a_read_does_not_hang_at_a_follower_that_cannot_catch_up() -> None:
    """P33: the read fails, so that the client can try another node."""
    cluster = Cluster(nodes=3)
    cluster.elect(1)

    # Node 3 has the leader's no-op in slot 1, but misses the write in slot 2.
    cluster.cut_one_way(frm=1, to=3)
    cluster.propose(1, b"x")
    cluster.deliver_all()
    cluster.heal()

    # Its read needs that slot, but for a second every Learn, which would bring the value, is lost.
    read = cluster.read(3)
    for _ in range(round(1 / TICK_S)):
        cluster.now += TICK_S
        cluster.run_timers()
        deliver_all_except(cluster, Learn)
    assert cluster.commit_slots() == {1: 2, 2: 2, 3: 1}
    assert cluster.read_results[read] == "failed"


def test_a_deposed_leader_that_knows_nothing_of_it_answers_no_read() -> None:
    cluster = Cluster(nodes=3)
    cluster.elect(1)

    # Node 1 is cut off, and node 3 is elected and writes a value.
    cluster.isolate(1)
    cluster.start_phase1(3)
    cluster.deliver_all()
    cluster.write(3, b"new")

    # No quorum confirms a read at node 1.
    read = cluster.read(1)
    cluster.run_for(seconds=1.0)
    assert cluster.read_results[read] == "failed"


def test_a_leader_that_was_paused_and_replaced_serves_no_stale_read() -> None:
    """R6, P42: the read arrives in the first moment after the pause, before any timer."""
    cluster = Cluster(nodes=3)
    cluster.elect(1)

    # While node 1 is paused, another node is elected and writes a value.
    cluster.pause(1)
    cluster.expect_leader(among=[2, 3])
    [successor] = set(cluster.leaders()) - {1}
    cluster.write(successor, b"new")

    # Node 1 still believes that it leads, but the answers to its heartbeats depose it.
    cluster.resume(1)
    read = cluster.read(1)
    cluster.deliver_all()
    assert cluster.read_results[read] == "failed"


@pytest.mark.parametrize("reader", [1, 2, 3], ids=["leader", "follower 2", "follower 3"])
@pytest.mark.parametrize("lost", [Heartbeat, HeartbeatAck, ReadIndex, ReadIndexReply])
def test_no_read_hangs_whatever_is_lost(reader: int, lost: type[Message]) -> None:
    """A client can retry a read that has failed, but would wait for ever for one that the node has forgotten."""
    cluster = Cluster(nodes=3)
    cluster.elect(1)
    cluster.run_timers()

    # Begin five reads while every message of type `lost` is dropped.
    reads = []
    for _ in range(5):
        reads.append(cluster.read(reader))
        deliver_all_except(cluster, lost)
        cluster.now += TICK_S

    # Soon after an election timeout, each read has succeeded or failed.
    cluster.run_for(seconds=1.5 * TIMEOUT_S)
    assert {cluster.read_results.get(read, "hangs") for read in reads} <= {"ready", "failed"}


def test_two_are_enough_to_confirm_a_read_if_two_are_enough_to_choose() -> None:
    """With flexible quorums, an election needs four of five nodes, and so includes one of any two."""
    cluster = Cluster(nodes=5, phase2=2)
    cluster.elect(1)
    for node in (3, 4, 5):
        cluster.crash(node)
    cluster.run_for(seconds=0.1)
    assert cluster.leaders() == [1]
    read = cluster.read(1)
    cluster.deliver_all()
    assert cluster.read_results[read] == "ready"


def test_duplicating_every_message_changes_nothing() -> None:
    """A duplicate that was taken for a new message could repeat a write, start an election or fail a read (P31)."""
    cluster = Cluster(nodes=3)
    reads = []

    # Run for three seconds. Once there is a leader, it writes at every tenth step, and the nodes take turns to read.
    for step in range(300):
        cluster.now += TICK_S
        cluster.run_timers()
        for leader in cluster.leaders():
            if step % 10 == 0 and cluster.replica(leader).can_propose():
                cluster.propose(leader, b"v%d" % step)
            reader = step % 3 + 1
            reads.append(cluster.read(reader))

        # Deliver all messages, and then all of them again.
        duplicates = []
        while cluster.wire:
            packet = cluster.wire.pop(0)
            duplicates.append(packet)
            cluster.deliver_packet(packet)
        for packet in duplicates:
            cluster.deliver_packet(packet)

    # No write is chosen twice, one election was enough, and all reads have succeeded.
    cluster.run_for(seconds=0.5)
    values = list(cluster.chosen.values())
    assert len(values) > 20, "the cluster was writing for most of the run"
    writes = [value for value in values if value != NOOP]
    assert len(writes) == len(set(writes))
    assert cluster.oracle.ballots_used == 1
    assert all(cluster.read_results[read] == "ready" for read in reads)


def test_a_read_index_reply_from_before_a_restart_is_ignored() -> None:
    """P31: an old reply would let a new read miss the writes in between."""
    cluster = Cluster(nodes=3)
    cluster.elect(1)

    # The leader's reply to a read of node 3 is delayed.
    old_read = cluster.read(3)
    cluster.deliver(ReadIndex)
    cluster.deliver(Heartbeat)
    cluster.deliver(HeartbeatAck, to=1)
    old_replies = cluster.intercept(ReadIndexReply, to=3)

    # Node 3 restarts, and so forgets that read. Then a value is written.
    cluster.restart(3)
    cluster.run_for(seconds=0.1)
    assert old_read not in cluster.read_results
    cluster.write(1, b"x")

    # The request for a new read is lost, and the old reply arrives instead.
    new_read = cluster.read(3)
    cluster.drop(ReadIndex)
    cluster.inject(old_replies)
    cluster.deliver(ReadIndexReply)
    assert new_read not in cluster.read_results


def test_pre_vote_replies_from_before_a_restart_make_no_candidate() -> None:
    """Before phase 1, a node asks in a pre-vote whether its peers also lack a leader (P21).

    An old reply may no longer be true, so a node that acted on it could depose a working leader (P31).
    """
    cluster = Cluster(nodes=3)

    # Run until some node's pre-vote is granted, and hold the replies back.
    grants: list[Packet] = []
    while not grants:
        cluster.now += TICK_S
        cluster.run_timers()
        grants = deliver_all_except(cluster, PreVoteReply)

    # They arrive after that node has restarted.
    [node] = {packet.to for packet in grants}
    cluster.restart(node)
    cluster.inject(grants)
    cluster.deliver_all()
    assert cluster.replica(node).role is Role.FOLLOWER


def test_a_heartbeat_ack_from_before_a_restart_proves_no_link() -> None:
    """A node begins a campaign, with a PreVote, only if a quorum answers its heartbeats (P21).

    If answers to its previous process counted, it would campaign over links that may no longer work (P31).
    """
    cluster = Cluster(nodes=3)

    # The answers to the first heartbeat of node 3 are delayed, and it restarts.
    cluster.run_timers()
    cluster.deliver(Heartbeat)
    old_acks = cluster.intercept(HeartbeatAck, to=3)
    cluster.drop(HeartbeatAck)
    cluster.restart(3)

    # A node with working links would campaign within about 0.1 s. For twice as long, it gets only the old answers.
    pre_votes = []
    for _ in range(round(0.2 / TICK_S)):
        cluster.now += TICK_S
        cluster.run_timers()
        pre_votes += cluster.on_wire(PreVote, frm=3)
        cluster.drop_all()
        for packet in old_acks:
            cluster.deliver_packet(packet)
    assert pre_votes == []


def test_late_votes_for_a_former_leadership_of_the_same_node_do_not_count() -> None:
    """P11, P31: a vote counts only for its own ballot, even if the leader and the slot are the same."""
    cluster = Cluster(nodes=3)
    cluster.elect(1)

    # The vote of node 2 is delayed.
    slot = cluster.propose(1, b"old")
    cluster.deliver(Accept, to=2)
    late = cluster.intercept(Accepted, to=1)
    cluster.drop_all()

    # Node 1 restarts, is elected under a new ballot, and proposes the value again.
    cluster.restart(1)
    cluster.start_phase1(1)
    cluster.deliver(Prepare, to=3)
    cluster.deliver(Promise)
    assert cluster.leaders() == [1]

    # The old vote and the leader's new one would be a quorum, but they do not commit the slot.
    cluster.inject(late)
    cluster.deliver(Accepted, to=1)
    assert cluster.commit_slots()[1] == slot - 1

    # Votes in the new ballot do.
    cluster.deliver_all()
    assert cluster.chosen[slot] == b"old"
