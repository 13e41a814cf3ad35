"""A damaged journal record never counts as "no vote", and is repaired from peers (P5, P13, P15).

A node's `known_slot` says how far it knows the log to be chosen. Its commit slot stops before the first damaged record.

Each stored vote carries the commit slot so far, so a journal lags. `elect_node_1_and_write` gets "v0" to "v7" chosen in
slots 2 to 9, and the followers' journals then know that up to slot 7. `assert_repaired` checks that a node has no
damage left, and that all running nodes have the same commit slot. A CatchUp requests chosen values, and a Learn carries
them.

The cluster (see `tests.paxos.world`) has three nodes by default, and an election timeout of 0.4 s. Each new leader
proposes a no-op, so values begin in slot 2. `deliver_all` delivers all messages, and `run_for` also lets seconds pass.
`start_phase1` stops when the Prepares are sent. `intercept` holds messages back until `inject`. `pause_syncs` stops a node's syncs.
`expect_leader` fails unless one of the given nodes leads in time. `chosen` holds what a quorum has voted for, and
`commit_slots` how far each node knows that.

Messages wait on the `wire` until `deliver` picks them by type, or `deliver_packet` delivers one. `drop_all` loses them all.
`propose(node, value)` leaves its Accepts there, while `write` also delivers everything. `journal.damaged` holds the bad
records on a disk, and `damaged_slots` those that the node knows of. The cluster's `oracle` fails the test at any step
that breaks a safety rule.
"""

from __future__ import annotations

from collections.abc import Iterable

import pytest

from paxoskv.paxos import log
from paxoskv.paxos.ballot import NOOP
from paxoskv.paxos.effects import SaveVote
from paxoskv.paxos.messages import Accept, Accepted, CatchUp, Heartbeat, Learn, Prepare, Promise
from paxoskv.paxos.replica import Role
from tests.paxos.world import Cluster

pytestmark = pytest.mark.core


def restart_with_damaged_slots(cluster: Cluster, node: int, slots: Iterable[int]) -> None:
    """The records of `slots` turn out to be damaged at the node's next start."""
    cluster.crash(node)
    cluster.nodes[node].journal.damaged |= set(slots)
    cluster.start(node)


def elect_node_1_and_write(cluster: Cluster, values: int = 8) -> None:
    """Fill slots 1 to `values` + 1. The followers' journals do not yet record that the last two are chosen."""
    cluster.elect(1)
    cluster.write(1, *(b"v%d" % number for number in range(values)))


def assert_repaired(cluster: Cluster, node: int) -> None:
    """Assert that `node` has no damaged record, and that all running nodes have the same commit slot."""
    assert cluster.nodes[node].journal.damaged == set()
    assert cluster.replica(node).damaged_slots == []
    assert len({slot for one, slot in cluster.commit_slots().items() if cluster.nodes[one].up}) == 1


def test_a_damaged_chosen_record_is_fetched_and_the_rest_read_from_the_journal() -> None:
    cluster = Cluster()
    elect_node_1_and_write(cluster)

    # Node 3 finds slots 4 and 5 damaged.
    restart_with_damaged_slots(cluster, node=3, slots=[4, 5])
    assert cluster.commit_slots()[3] == 3, "it can apply only the slots before the damage"
    assert cluster.replica(3).log.known_slot == 7, "its journal says that slots up to 7 are chosen"

    # Run the cluster, and record the ranges that node 3 requests.
    asked = []
    for _ in range(60):
        cluster.now += 0.01
        cluster.run_timers()
        while cluster.wire:
            packet = cluster.wire.pop(0)
            if isinstance(packet.message, CatchUp) and packet.frm == 3:
                asked.append((packet.message.from_slot, packet.message.to_slot))
            cluster.deliver_packet(packet)

    # It fetches slots 4 and 5, but not the intact slots 6 and 7. It may ask for later slots, because its journal does
    # not say that they are chosen.
    assert asked[0] == (4, 5)
    assert all(first >= 8 for first, _ in asked[1:])
    assert_repaired(cluster, node=3)
    assert cluster.replica(3).log.repaired == 2, "two records were rewritten"


def test_a_node_fails_reads_while_it_repairs_its_journal() -> None:
    """A repair may take long, so the client should try another node."""
    cluster = Cluster()
    elect_node_1_and_write(cluster)

    # Node 3 finds slot 4 damaged. Only the leader's next heartbeat is delivered, so nothing is repaired yet.
    restart_with_damaged_slots(cluster, node=3, slots=[4])
    cluster.now += 0.05
    cluster.run_timers()
    for packet in cluster.intercept(Heartbeat, frm=1, to=3):
        cluster.deliver_packet(packet)

    # Node 3 knows the leader, but still fails a read at once.
    token = cluster.read(3)
    assert cluster.replica(3).leader == 1
    assert cluster.read_results == {token: "failed"}

    # After the repair, it serves reads again.
    cluster.run_for(seconds=0.5)
    token = cluster.read(3)
    cluster.run_for(seconds=0.1)
    assert cluster.read_results[token] == "ready"


def test_a_node_recovers_when_all_its_chosen_records_are_damaged() -> None:
    cluster = Cluster()
    elect_node_1_and_write(cluster)

    # Node 3 finds slots 1 to 8 damaged, and fetches them from its peers.
    restart_with_damaged_slots(cluster, node=3, slots=range(1, 9))
    cluster.run_for(seconds=0.5)
    assert_repaired(cluster, node=3)


def test_a_repairing_node_votes_in_new_slots_meanwhile() -> None:
    cluster = Cluster()
    elect_node_1_and_write(cluster)

    # Node 3 is dead, so every write needs node 2, which finds slot 4 damaged.
    cluster.crash(3)
    restart_with_damaged_slots(cluster, node=2, slots=[4])

    # Its requests for that slot are lost, so it cannot finish the repair.
    for _ in range(20):
        cluster.now += 0.01
        cluster.run_timers()
        while cluster.wire:
            packet = cluster.wire.pop(0)
            if not isinstance(packet.message, CatchUp):
                cluster.deliver_packet(packet)

    # Its vote still gets a new value chosen, while its own commit slot stays before the damage.
    slot = cluster.propose(1, b"new")
    cluster.deliver(Accept, to=2)
    cluster.deliver(Accepted)
    assert cluster.chosen[slot] == b"new"
    assert cluster.commit_slots()[2] == 3

    # The repair finishes once its requests get through.
    cluster.run_for(seconds=0.5)
    assert_repaired(cluster, node=2)


def damage_the_only_live_copy_of_slot_2(cluster: Cluster) -> None:
    """Nodes 1 and 2 choose slots 2 to 5 without node 3. Then node 1 dies, and node 2 finds slot 2 damaged."""
    cluster.elect(1)
    cluster.isolate(3)
    cluster.write(1, b"chosen", b"a", b"b", b"c")
    assert cluster.nodes[2].journal.commit_slot == 3
    cluster.crash(1)
    restart_with_damaged_slots(cluster, node=2, slots=[2])
    cluster.heal()


def test_a_damaged_chosen_slot_is_never_empty() -> None:
    """P13: if the damaged record of node 2 counted as "no vote", a new leader would fill slot 2 with a no-op."""
    cluster = Cluster()

    # Nodes 1 and 2 choose slots 2 to 5 without node 3. Then node 1 dies, and node 2 finds slot 2 damaged.
    damage_the_only_live_copy_of_slot_2(cluster)
    cluster.run_for(seconds=2.0)
    assert cluster.leaders() == [], "nodes 2 and 3 together cannot know slot 2"

    # Node 1 returns with an intact copy.
    cluster.start(1)
    cluster.expect_leader(among=[1, 2, 3])
    cluster.run_for(seconds=0.5)
    assert cluster.chosen[2] == b"chosen"
    assert_repaired(cluster, node=2)


@pytest.mark.parametrize("candidate", [2, 3])
def test_slots_above_a_damaged_one_are_not_empty_either(candidate: int) -> None:
    """Node 2 knows that slots 2 and 3 are chosen, so it reports no votes there. That must not count as "no vote"."""
    cluster = Cluster()

    # Nodes 1 and 2 choose slots 2 to 5 without node 3. Then node 1 dies, and node 2 finds slot 2 damaged.
    damage_the_only_live_copy_of_slot_2(cluster)

    # Both live nodes promise. The candidate must have all chosen values before it leads, and nobody can supply slot 2.
    cluster.start_phase1(candidate)
    cluster.deliver(Prepare)
    [packet] = cluster.on_wire(Promise)
    cluster.deliver_all()
    assert cluster.replica(candidate).role is Role.CANDIDATE

    # If node 3 campaigns, the Promise on the wire is that of node 2. It says: readable up to slot 1, chosen up to slot
    # 3, and votes from slot 4 on.
    if candidate == 3:
        assert isinstance(packet.message, Promise)
        first_voted_slot, _ = packet.message.votes[0]
        assert (packet.message.commit_slot, packet.message.known_slot, first_voted_slot) == (1, 3, 4)


def test_a_candidate_that_missed_only_the_slots_above_the_damaged_one_does_not_fill_them() -> None:
    """A damaged node reports no votes in slots that it knows to be chosen. That must not count as "no vote"."""
    cluster = Cluster()
    cluster.elect(1)

    # All nodes learn slot 2. Node 3 misses "a" in slot 3, and all later slots.
    cluster.write(1, b"chosen")
    cluster.isolate(3)
    cluster.write(1, b"a", b"b", b"c")

    # The leader dies, and node 2 finds slot 2 damaged.
    cluster.crash(1)
    restart_with_damaged_slots(cluster, node=2, slots=[2])
    cluster.heal()

    # Node 2 says that slot 3 is chosen, but supplies no value beyond its damage. So node 3 cannot lead yet.
    cluster.start_phase1(3)
    cluster.deliver(Prepare)
    cluster.deliver(Promise)
    assert cluster.replica(3).role is Role.CANDIDATE

    # Node 2 repairs slot 2 from node 3, and can then supply slot 3.
    cluster.expect_leader(among=[2, 3], within_s=4.0)
    cluster.run_for(seconds=0.3)
    assert cluster.chosen[3] == b"a"
    assert_repaired(cluster, node=2)


def test_no_leader_is_elected_if_every_copy_of_a_chosen_slot_is_damaged() -> None:
    """The cluster stops rather than choose another value in that slot."""
    cluster = Cluster()

    # Nodes 1 and 2 choose slots 2 to 5 without node 3. Then node 1 dies, and node 2 finds slot 2 damaged.
    damage_the_only_live_copy_of_slot_2(cluster)

    # Node 1 returns, but its copy of slot 2 is damaged too.
    cluster.start(1)
    restart_with_damaged_slots(cluster, node=1, slots=[2])
    cluster.run_for(seconds=5.0)
    assert cluster.leaders() == []
    assert cluster.chosen[2] == b"chosen"


def test_two_damaged_journals_complete_each_other() -> None:
    cluster = Cluster()
    cluster.elect(1)

    # Only nodes 1 and 2 get the values.
    cluster.isolate(3)
    cluster.write(1, *(b"v%d" % number for number in range(8)))

    # All nodes crash, and each of the two journals loses a different slot.
    for node in cluster.nodes:
        cluster.crash(node)
    cluster.nodes[1].journal.damaged = {3}
    cluster.nodes[2].journal.damaged = {5}

    # After the restart, each node fetches what it lacks.
    cluster.heal()
    for node in cluster.nodes:
        cluster.start(node)
    cluster.expect_leader(among=[1, 2, 3], within_s=8.0)
    cluster.run_for(seconds=0.5)
    for node in cluster.nodes:
        assert_repaired(cluster, node)


def test_a_node_votes_again_in_its_damaged_slot_if_the_quorum_needs_it() -> None:
    """If it waited to learn the slot from a peer, while the peers waited for its vote, the cluster would deadlock.

    A value needs four votes of five here. Node 1 will be the only live node that knows slot 2 to be chosen.
    """
    cluster = Cluster(nodes=5, phase2=4)
    cluster.elect(2)

    # The four followers choose slot 2, while the disk of the leader stores nothing.
    cluster.pause_syncs(2)
    cluster.write(2, b"chosen")

    # A vote in slot 3 also records that slot 2 is chosen. Only nodes 1 and 5 sync that vote before all nodes crash.
    for node in (2, 3, 4):
        cluster.pause_syncs(node)
    cluster.write(2, b"more")
    for node in cluster.nodes:
        cluster.crash(node)
    assert [cluster.nodes[node].journal.commit_slot for node in (1, 3, 4)] == [2, 1, 1]

    # The vote of node 1 in slot 2 is damaged. Node 5 stays dead, so choosing that slot again needs node 1.
    cluster.nodes[1].journal.damaged = {2}
    for node in (1, 2, 3, 4):
        cluster.start(node)

    # The cluster recovers slot 2, and accepts new writes.
    cluster.expect_leader(among=[1, 2, 3, 4], within_s=8.0)
    cluster.write(cluster.leaders()[0], b"on")
    assert cluster.chosen[2] == b"chosen"
    assert list(cluster.chosen.values())[-1] == b"on"
    assert_repaired(cluster, node=1)


@pytest.mark.parametrize("synced", range(5))
def test_a_repair_survives_a_crash_at_any_point(synced: int) -> None:
    cluster = Cluster()
    elect_node_1_and_write(cluster)

    # Node 3 repairs four slots, but only the first `synced` disk writes become durable.
    restart_with_damaged_slots(cluster, node=3, slots=[2, 4, 5, 7])
    cluster.pause_syncs(3)
    cluster.run_for(seconds=0.4)
    cluster.sync(3, synced)

    # After a crash, it repairs the rest.
    cluster.restart(3)
    cluster.run_for(seconds=0.6)
    assert_repaired(cluster, node=3)


def test_a_repair_survives_a_change_of_leader() -> None:
    cluster = Cluster()
    elect_node_1_and_write(cluster)

    # Node 3 finds slot 4 damaged. Run until it asks for that slot.
    restart_with_damaged_slots(cluster, node=3, slots=[4])
    while not cluster.on_wire(CatchUp, frm=3):
        cluster.now += 0.01
        cluster.run_timers()
        for packet in [packet for packet in cluster.wire if not isinstance(packet.message, CatchUp)]:
            cluster.wire.remove(packet)
            cluster.deliver_packet(packet)

    # The answer is delayed, and the leader is replaced meanwhile.
    cluster.deliver(CatchUp, frm=3)
    late = cluster.intercept(Learn, to=3)
    cluster.drop_all()
    cluster.crash(1)
    cluster.elect(2)
    cluster.write(2, b"x")

    # The old answer arrives twice, and does no harm: slot 4 holds its original value.
    cluster.inject(late + late)
    cluster.deliver_all()
    assert_repaired(cluster, node=3)
    assert cluster.nodes[3].journal.votes[4].value == b"v2"


def test_a_late_accept_does_not_replace_a_damaged_chosen_value() -> None:
    """P1a: the promise still protects a slot whose record is damaged."""
    cluster = Cluster()
    cluster.elect(1)

    # The Accepts of node 1 are delayed, and its successor gets a no-op chosen in that slot.
    slot = cluster.propose(1, b"late")
    late = cluster.intercept(Accept)
    cluster.drop_all()
    cluster.crash(1)
    cluster.elect(3)
    cluster.write(3, b"a", b"b", b"c")
    assert cluster.chosen[slot] == NOOP

    # The record of node 2 is damaged when the old Accept arrives. Node 2 does not vote for it.
    cluster.crash(3)
    restart_with_damaged_slots(cluster, node=2, slots=[slot])
    cluster.inject(late)
    cluster.deliver_all()
    assert slot in cluster.replica(2).damaged_slots

    # Node 3 returns, and supplies the chosen value.
    cluster.start(3)
    cluster.expect_leader(among=[2, 3])
    cluster.run_for(seconds=0.3)
    assert cluster.nodes[2].journal.votes[slot].value == NOOP


def test_phase_1_needs_a_majority_of_intact_records_for_an_open_slot() -> None:
    cluster = Cluster(nodes=5)
    cluster.elect(1)

    # Nodes 1, 2 and 3 vote for "x".
    slot = cluster.propose(1, b"x")
    cluster.deliver(Accept, to=2)
    cluster.deliver(Accept, to=3)
    cluster.drop_all()

    # Nodes 2, 3 and 4 remain. They are a majority, but the vote of node 2 is damaged.
    cluster.crash(1)
    restart_with_damaged_slots(cluster, node=2, slots=[slot])
    cluster.crash(5)
    cluster.run_for(seconds=1.0)
    assert cluster.leaders() == [], "only nodes 3 and 4 can report on the slot"

    # Node 5 gives the third report. The new leader proposes "x" again, which replaces the damaged vote.
    cluster.start(5)
    cluster.expect_leader(among=[2, 3, 4, 5])
    cluster.run_for(seconds=0.5)
    assert cluster.chosen[slot] == b"x"
    assert cluster.replica(2).damaged_slots == []


# Damage that is found while the node runs


def test_damage_found_later_is_repaired_from_memory() -> None:
    cluster = Cluster()
    elect_node_1_and_write(cluster)

    # Node 2 has the chosen slots 1 to 9 in memory. It votes in slot 10, and has not yet heard the result.
    cluster.pause_syncs(2)
    cluster.propose(1, b"open")
    cluster.deliver_all()

    # It rewrites the damaged records, whether chosen or open, and asks no peer. Each carries the commit slot, 9.
    out = cluster.replica(2).on_damaged(slots=[5, 9, 10], now=cluster.now)
    rewritten = [(record.slot, record.commit_slot) for record in out.persist if isinstance(record, SaveVote)]
    assert rewritten == [(5, 9), (9, 9), (10, 9)]
    assert out.send_now == []


def test_damage_found_later_is_repaired_by_peers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log, "TAIL_SLOTS", 2)  # Only two chosen slots stay in memory.
    cluster = Cluster()
    elect_node_1_and_write(cluster)

    # Node 3 finds three old records damaged while it runs.
    cluster.nodes[3].journal.damaged = {2, 3, 5}
    cluster.notice_damage(3, slots=[2, 3, 5])
    assert cluster.replica(3).damaged_slots == [2, 3, 5]

    # Its first request is lost and its link to the leader is cut, so it has to get all three from node 2.
    cluster.drop(CatchUp, frm=3)
    cluster.cut(1, 3)
    cluster.run_for(seconds=1.0)
    assert_repaired(cluster, node=3)
    assert cluster.replica(3).log.repaired == 3


def test_a_leader_repairs_its_journal_without_resigning(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log, "TAIL_SLOTS", 2)  # Only two chosen slots stay in memory.
    cluster = Cluster()
    elect_node_1_and_write(cluster)

    # The leader finds slot 3 damaged, and has to fetch it from a follower.
    cluster.nodes[1].journal.damaged = {3}
    cluster.notice_damage(1, slots=[3])
    cluster.run_for(seconds=0.5)
    assert cluster.leaders() == [1]
    assert_repaired(cluster, node=1)


def test_a_leader_that_finds_damage_while_serving_a_catch_up_repairs_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log, "TAIL_SLOTS", 2)  # Only two chosen slots stay in memory.
    cluster = Cluster()
    cluster.elect(1)

    # Node 3 falls behind, and the leader's record of slot 3 is damaged unnoticed.
    cluster.isolate(3)
    cluster.write(1, *(b"v%d" % number for number in range(8)))
    cluster.nodes[1].journal.damaged = {3}

    # Node 3 asks for that slot. The leader notices the damage, and gets the value from node 2.
    cluster.heal()
    cluster.run_for(seconds=1.0)
    assert_repaired(cluster, node=1)
    assert_repaired(cluster, node=3)


def test_a_repair_lost_in_a_crash_is_done_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log, "TAIL_SLOTS", 2)  # Only two chosen slots stay in memory.
    cluster = Cluster()
    elect_node_1_and_write(cluster)

    # Node 3 repairs slot 3, but the new record is never synced.
    cluster.pause_syncs(3)
    cluster.nodes[3].journal.damaged = {3}
    cluster.notice_damage(3, slots=[3])
    cluster.run_for(seconds=0.2)
    assert cluster.replica(3).damaged_slots == []

    # After a crash, it finds the same damage, and repairs it again.
    cluster.restart(3)
    assert cluster.replica(3).damaged_slots == [3]
    cluster.run_for(seconds=0.5)
    assert_repaired(cluster, node=3)


def test_a_repair_handles_further_damage_found_while_reading_the_journal() -> None:
    cluster = Cluster()
    elect_node_1_and_write(cluster)

    # Node 3 finds slot 4 damaged at its start. Slot 6 goes bad after that check, so the node notices it only when it
    # has repaired slot 4 and reads on.
    restart_with_damaged_slots(cluster, node=3, slots=[4])
    cluster.nodes[3].journal.damaged.add(6)
    cluster.run_for(seconds=1.0)
    assert_repaired(cluster, node=3)


# In a cluster of even size, intact records on half of the nodes are enough to recover a slot


def crash_all_and_damage_last_vote(cluster: Cluster, damaged: int, leader: int = 1) -> int:
    """All nodes vote for "last", and crash before they learn the result. Node `damaged` loses its vote.

    Returns the slot.
    """
    cluster.elect(leader)
    cluster.write(leader, b"first")
    slot = cluster.propose(leader, b"last")
    cluster.deliver(Accept)
    for node in cluster.nodes:
        cluster.crash(node)
    cluster.drop_all()
    cluster.nodes[damaged].journal.damaged = {slot}
    return slot


@pytest.mark.parametrize("damaged", [1, 2])
def test_a_cluster_of_two_goes_on_after_one_lost_its_last_vote(damaged: int) -> None:
    """Both nodes must vote to choose a value, so one intact record is enough to recover it."""
    cluster = Cluster(nodes=2)

    # All nodes vote for "last", and crash before they learn the result. Node `damaged` loses that vote.
    slot = crash_all_and_damage_last_vote(cluster, damaged)
    for node in cluster.nodes:
        cluster.start(node)
    cluster.expect_leader(among=[1, 2])
    cluster.run_for(seconds=0.5)
    assert cluster.chosen[slot] == b"last"
    assert_repaired(cluster, damaged)


@pytest.mark.parametrize("gone", [1, 4])
def test_a_cluster_of_four_goes_on_with_one_dead_and_one_that_lost_its_last_vote(gone: int) -> None:
    """A value needs three of four votes, so any two intact records include one of its votes."""
    cluster = Cluster(nodes=4)

    # All nodes vote for "last", and crash before they learn the result. Node 2 loses that vote.
    slot = crash_all_and_damage_last_vote(cluster, damaged=2)

    # Node `gone`, the old leader or a follower, stays dead. That leaves two intact records.
    for node in {1, 2, 3, 4} - {gone}:
        cluster.start(node)
    cluster.expect_leader(among=[1, 2, 3, 4])
    cluster.run_for(seconds=0.5)
    assert cluster.chosen[slot] == b"last"
    assert_repaired(cluster, node=2)


def test_a_value_that_two_of_four_lost_is_not_taken_for_a_gap() -> None:
    """A gap is a slot without votes, which a new leader fills with a no-op. Here that would erase a chosen value."""
    cluster = Cluster(nodes=4)
    cluster.elect(1)

    # Nodes 1, 2 and 3 choose a value.
    slot = cluster.propose(1, b"chosen")
    cluster.deliver(Accept, to=2)
    cluster.deliver(Accept, to=3)
    cluster.deliver(Accepted)
    assert cluster.chosen[slot] == b"chosen"

    # All nodes crash, and the votes of nodes 1 and 2 are damaged.
    cluster.drop_all()
    for node in cluster.nodes:
        cluster.crash(node)
    for node in (1, 2):
        cluster.nodes[node].journal.damaged = {slot}

    # Without node 3, the only intact report is the "no vote" of node 4. That is too little to lead.
    for node in (1, 2, 4):
        cluster.start(node)
    cluster.run_for(seconds=4.0)
    assert cluster.leaders() == []

    # Node 3 returns with the value.
    cluster.start(3)
    cluster.expect_leader(among=[1, 2, 3, 4], within_s=4.0)
    cluster.run_for(seconds=0.5)
    assert cluster.chosen[slot] == b"chosen"


def test_a_slot_known_to_be_chosen_and_lost_does_not_stop_a_cluster_of_two() -> None:
    """Only node 2 knows that slot 1 is chosen, and only node 1 still has its value, the opening no-op."""
    cluster = Cluster(nodes=2)
    cluster.elect(1)

    # The vote of node 2 for "x" also records that slot 1 is chosen. Node 1 never syncs that fact.
    cluster.pause_syncs(1)
    cluster.write(1, b"x")

    # Both crash, and node 2 loses its vote in the chosen slot.
    for node in cluster.nodes:
        cluster.crash(node)
    assert cluster.nodes[2].journal.commit_slot == 1
    cluster.nodes[2].journal.damaged = {1}

    # A value needs both votes, so the vote of node 1 is enough to recover it.
    for node in cluster.nodes:
        cluster.start(node)
    cluster.expect_leader(among=[1, 2])
    cluster.run_for(seconds=0.5)
    assert_repaired(cluster, node=2)


@pytest.mark.parametrize(("phase2", "needed"), [(2, 4), (3, 3)])
def test_five_nodes_need_a_full_phase_1_quorum_of_undamaged_reports(phase2: int, needed: int) -> None:
    """`needed` is the size of a phase-1 quorum. Fewer intact reports could miss all `phase2` voters of a value."""
    cluster = Cluster(nodes=5, phase2=phase2)

    # All nodes vote for "last", and crash before they learn the result. Node 5 loses that vote.
    slot = crash_all_and_damage_last_vote(cluster, damaged=5)

    # Nodes 1 to `needed` - 1 start, and so does node 5. They are a phase-1 quorum, but one report is damaged.
    for node in [*range(1, needed), 5]:
        cluster.start(node)
    cluster.run_for(seconds=3.0)
    assert cluster.leaders() == [], f"{needed - 1} intact reports could miss all {phase2} voters"

    # One more intact node is enough.
    cluster.start(node=needed)
    cluster.expect_leader(among=[1, 2, 3, 4, 5], within_s=4.0)
    cluster.run_for(seconds=0.5)
    assert cluster.chosen[slot] == b"last"


def choose_value_known_only_to_node_1(cluster: Cluster, voters: Iterable[int]) -> int:
    """Node 1 and `voters` choose "x". Only node 1 learns that, and then restarts. Return the slot."""
    cluster.elect(1)
    slot = cluster.propose(1, b"x")
    for node in voters:
        cluster.deliver(Accept, to=node)
    cluster.deliver(Accepted, to=1)
    assert cluster.chosen[slot] == b"x"
    cluster.propose(1, b"its record tells the journal that x is chosen")
    cluster.drop_all()
    cluster.restart(1)
    return slot


@pytest.mark.parametrize(("nodes", "voters"), [(3, (3,)), (5, (3, 5))])
def test_a_leader_recovers_a_damaged_chosen_value_from_the_votes_of_its_peers(
    nodes: int, voters: tuple[int, ...]
) -> None:
    """P5: no peer knows that the slot is chosen, so an ordinary catch-up cannot supply it."""
    cluster = Cluster(nodes)

    # Node 1 and the voters choose "x". Only node 1 learns that. It restarts, so its copy is only on disk.
    slot = choose_value_known_only_to_node_1(cluster, voters=voters)

    # The record is damaged after the start, and node 1 leads again.
    cluster.nodes[1].journal.damaged.add(slot)
    cluster.elect(1)
    cluster.write(1, b"later")

    # The peers request that slot, so node 1 notices the damage. It asks for their votes, and repairs the record.
    ballots = cluster.oracle.ballots_used
    cluster.run_for(seconds=1.5)
    assert_repaired(cluster, node=1)
    assert cluster.leaders() == [1]
    assert cluster.oracle.ballots_used == ballots, "the repair needs no election"


def test_a_damaged_chosen_value_is_not_guessed_from_too_few_votes() -> None:
    """P2b: the peers that answer must include one that voted for the chosen value."""
    cluster = Cluster()

    # Nodes 1 and 3 choose "x". Only node 1 learns that. It restarts, so its copy is only on disk.
    slot = choose_value_known_only_to_node_1(cluster, voters=[3])

    # The record of node 1 is damaged, and the only other voter, node 3, dies.
    cluster.nodes[1].journal.damaged.add(slot)
    cluster.crash(3)

    # Node 1 gets new values chosen. It cannot repair the slot from node 2, which never voted there.
    cluster.elect(1)
    cluster.write(1, b"later")
    cluster.run_for(seconds=2.0)
    assert list(cluster.chosen.values())[-1] == b"later"
    assert cluster.replica(1).damaged_slots == [slot]

    # Node 3 returns with its vote.
    cluster.start(3)
    cluster.run_for(seconds=1.5)
    assert_repaired(cluster, node=1)


def test_a_late_accept_does_not_replace_a_learned_value_whose_record_is_damaged() -> None:
    """P5, P1a: a restart raises the promise to the ballot of any stored vote, even a learned and damaged one."""
    cluster = Cluster()
    cluster.elect(1)

    # Node 1 proposes two values, and loses them in a crash. Its Accepts to node 3 are delayed.
    cluster.pause_syncs(1)
    slot = cluster.propose(1, b"lost with node 1")
    cluster.propose(1, b"also lost")
    first_accept, second_accept = cluster.intercept(Accept, to=3)
    cluster.drop_all()
    cluster.restart(1)

    # Node 2 is elected without node 3, and gets a no-op chosen in the first of those slots.
    cluster.isolate(3)
    cluster.elect(2)

    # Node 3 learns the no-op by catch-up, without promising the new ballot.
    cluster.heal()
    cluster.now += 0.05
    cluster.run_timers()
    cluster.deliver(Heartbeat, frm=2, to=3)
    cluster.deliver(CatchUp, frm=3)
    cluster.deliver(Learn, to=3)
    assert cluster.replica(3).promised < cluster.replica(2).ballot

    # So it still votes for the second old Accept, and that vote records on disk that `slot` is chosen. Then it
    # restarts, and finds the no-op's record damaged.
    cluster.deliver_packet(second_accept)
    restart_with_damaged_slots(cluster, node=3, slots=[slot])
    assert cluster.replica(3).log.known_slot == slot

    # The first old Accept would fill the hole with the wrong value. The restart has raised the promise of node 3 to the
    # ballot of the no-op, so it refuses, and later fetches the no-op again.
    cluster.deliver_packet(first_accept)
    assert cluster.commit_slots()[3] < slot
    cluster.run_for(seconds=0.5)
    assert_repaired(cluster, node=3)
