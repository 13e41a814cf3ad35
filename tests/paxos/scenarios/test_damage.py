"""A damaged journal record never counts as "no vote", and is repaired from peers (P5, P13, P15).

The journal holds a node's votes on disk. Each vote also records which earlier slots the node knew to be chosen, so a
node may know that a slot is chosen and yet have lost its value. The first leader's no-op takes slot 1.
"""

from __future__ import annotations

from collections.abc import Iterable

import pytest

from paxoskv.paxos import log
from paxoskv.paxos.ballot import NOOP
from paxoskv.paxos.effects import SaveVote
from paxoskv.paxos.messages import Accept, Accepted, CatchUp, Heartbeat, Learn, Prepare, Promise
from paxoskv.paxos.replica import Role
from paxoskv.paxos.timing import Timing
from tests.paxos.steps import run_and_drop, run_and_record
from tests.paxos.world import Cluster

pytestmark = pytest.mark.core


def restart_with_damaged_slots(cluster: Cluster, node: int, slots: Iterable[int]) -> None:
    """The records of `slots` turn out to be damaged at the node's next start."""
    cluster.crash(node)
    cluster.nodes[node].journal.damaged |= set(slots)
    cluster.start(node)


def elect_node_1_and_fill_slots_1_to_9(cluster: Cluster) -> None:
    cluster.elect(1)
    cluster.write(1, *(b"s%d" % slot for slot in range(2, 10)))


def assert_repaired_and_caught_up(cluster: Cluster, node: int) -> None:
    """Assert that `node` has no damaged record, and that all running nodes have the same commit slot."""
    assert cluster.nodes[node].journal.damaged == set()
    assert cluster.replica(node).damaged_slots == []
    assert len({slot for one, slot in cluster.commit_slots().items() if cluster.nodes[one].up}) == 1


def test_a_damaged_chosen_record_is_fetched_and_the_rest_read_from_the_journal() -> None:
    """Otherwise one bad record would make a node fetch the whole log after it from its peers."""
    cluster = Cluster()
    elect_node_1_and_fill_slots_1_to_9(cluster)

    # A follower records a slot as chosen only with a later vote, so its journal is two slots behind here: its last
    # vote, in slot 9, was stored before it learned from the same Accept that slot 8 is chosen.
    last_recorded_as_chosen = 7
    restart_with_damaged_slots(cluster, node=3, slots=[4, 5])
    assert cluster.replica(3).log.known_slot == last_recorded_as_chosen
    assert cluster.commit_slots()[3] == 3, "it can apply only the slots before the damage"

    # A CatchUp asks a peer for chosen values. Node 3 asks for slots 4 and 5, but never for the intact slots 6 and 7.
    catch_ups = run_and_record(cluster, CatchUp, seconds=0.6)
    first_request, *later_requests = [packet.message for packet in catch_ups if packet.frm == 3]
    assert first_request == CatchUp(from_slot=4, to_slot=5)
    assert all(request.from_slot > last_recorded_as_chosen for request in later_requests)
    assert_repaired_and_caught_up(cluster, node=3)
    assert cluster.replica(3).log.repaired == 2, "two records were rewritten"


def test_a_node_fails_reads_while_it_repairs_its_journal() -> None:
    """A repair may take long, so the client should try another node."""
    cluster = Cluster()
    elect_node_1_and_fill_slots_1_to_9(cluster)

    # Node 3 finds slot 4 damaged. Only the leader's next heartbeat is delivered, so nothing is repaired yet.
    restart_with_damaged_slots(cluster, node=3, slots=[4])
    cluster.now += Timing().heartbeat_s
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
    elect_node_1_and_fill_slots_1_to_9(cluster)

    # Node 3 finds slots 1 to 8 damaged, and fetches them from its peers.
    restart_with_damaged_slots(cluster, node=3, slots=range(1, 9))
    cluster.run_for(seconds=0.5)
    assert_repaired_and_caught_up(cluster, node=3)


def test_a_repairing_node_votes_in_new_slots_meanwhile() -> None:
    """Otherwise one dead node and one bad record would stop all writes until the repair is done."""
    cluster = Cluster()
    elect_node_1_and_fill_slots_1_to_9(cluster)

    # Node 3 is dead, so every write needs node 2, which finds slot 4 damaged.
    cluster.crash(3)
    restart_with_damaged_slots(cluster, node=2, slots=[4])

    # Its requests for that slot are lost, so it cannot finish the repair.
    run_and_drop(cluster, CatchUp, seconds=0.2)

    # Its vote still gets a new value chosen, while its own commit slot stays before the damage.
    slot = cluster.propose(1, b"new")
    cluster.deliver(Accept, to=2)
    cluster.deliver(Accepted)
    assert cluster.chosen[slot] == b"new"
    assert cluster.commit_slots()[2] == 3

    # The repair finishes once its requests get through.
    cluster.run_for(seconds=0.5)
    assert_repaired_and_caught_up(cluster, node=2)


def damage_the_only_live_copy_of_slot_2(cluster: Cluster) -> None:
    """Nodes 1 and 2 choose slots 2 to 5 without node 3. Then node 1 dies, and node 2 finds slot 2 damaged."""
    cluster.elect(1)
    cluster.isolate(3)
    cluster.write(1, b"chosen", b"a", b"b", b"c")
    assert cluster.nodes[2].journal.commit_slot == 3, "node 2 has recorded that slots up to 3 are chosen"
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
    assert_repaired_and_caught_up(cluster, node=2)


@pytest.mark.parametrize("candidate", [2, 3], ids=["the damaged node", "the node that missed the slots"])
def test_a_majority_of_promises_elects_nobody_while_a_chosen_value_is_unreadable(candidate: int) -> None:
    """No Promise has a vote for the damaged slot. A candidate that led anyway would put a no-op over a chosen value."""
    cluster = Cluster()

    # Nodes 1 and 2 choose slots 2 to 5 without node 3. Then node 1 dies, and node 2 finds slot 2 damaged.
    damage_the_only_live_copy_of_slot_2(cluster)

    cluster.start_phase1(candidate)
    cluster.deliver(Prepare)
    assert len(cluster.on_wire(Promise)) == 1, "with the candidate's own promise, that is a majority"
    cluster.deliver_all()
    assert cluster.replica(candidate).role is Role.CANDIDATE


def test_a_promise_says_which_slots_are_chosen_beyond_a_damaged_one() -> None:
    """A Promise carries no votes for slots known to be chosen. Unless it named them, they would look empty."""
    cluster = Cluster()

    # Node 2 has voted in slots 1 to 5, and has recorded that those up to 3 are chosen.
    damage_the_only_live_copy_of_slot_2(cluster)
    cluster.start_phase1(3)
    cluster.deliver(Prepare)

    [promise] = [packet.message for packet in cluster.on_wire(Promise, frm=2)]
    assert isinstance(promise, Promise)
    assert promise.commit_slot == 1, "it can supply chosen values only up to the damage"
    assert promise.known_slot == 3, "it knows that slots 2 and 3 are chosen too"
    assert [slot for slot, _vote in promise.votes] == [4, 5]


def test_a_candidate_that_missed_only_the_slots_above_the_damaged_one_does_not_fill_them() -> None:
    """A Promise carries no votes for slots that its sender knows to be chosen, so a candidate must fetch those.

    If it took them for empty while the sender cannot supply them, it would put a no-op over a chosen value.
    """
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

    # Node 2 says that slot 3 is chosen. But it supplies values only up to its first damaged slot, so node 3 must wait.
    cluster.start_phase1(3)
    cluster.deliver(Prepare)
    cluster.deliver(Promise)
    assert cluster.replica(3).role is Role.CANDIDATE

    # Node 2 repairs slot 2 from node 3, and can then supply slot 3.
    cluster.expect_leader(among=[2, 3], within_s=4.0)
    cluster.run_for(seconds=0.3)
    assert cluster.chosen[3] == b"a"
    assert_repaired_and_caught_up(cluster, node=2)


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
        assert_repaired_and_caught_up(cluster, node)


def test_a_node_votes_again_in_its_damaged_slot_if_the_quorum_needs_it() -> None:
    """Node 1 knows that slot 2 is chosen, but has lost the value. Its peers have the value, but only as a vote.

    They need node 1 to choose it again. If node 1 only waited to be told the chosen value, the cluster would deadlock.
    """
    cluster = Cluster(nodes=5, phase2=4)  # A value needs four votes.
    cluster.elect(2)

    # The four followers choose slot 2, while the disk of the leader stores nothing.
    cluster.pause_syncs(2)
    cluster.write(2, b"chosen")

    # A node records that slot 2 is chosen only with its next vote. Only nodes 1 and 5 sync that before all nodes crash.
    for node in (2, 3, 4):
        cluster.pause_syncs(node)
    cluster.write(2, b"more")
    for node in cluster.nodes:
        cluster.crash(node)
    assert cluster.nodes[1].journal.commit_slot == 2
    for node in (3, 4):
        assert cluster.nodes[node].journal.commit_slot == 1, "it has not recorded that slot 2 is chosen"

    # The vote of node 1 in slot 2 is damaged. Node 5 stays dead, so choosing that slot again needs node 1.
    cluster.nodes[1].journal.damaged = {2}
    for node in (1, 2, 3, 4):
        cluster.start(node)

    # The cluster recovers slot 2, and accepts new writes.
    cluster.expect_leader(among=[1, 2, 3, 4], within_s=8.0)
    cluster.write(cluster.leaders()[0], b"new")
    assert cluster.chosen[2] == b"chosen"
    assert list(cluster.chosen.values())[-1] == b"new"
    assert_repaired_and_caught_up(cluster, node=1)


@pytest.mark.parametrize("synced_writes", range(5))
def test_a_repair_survives_a_crash_at_any_point(synced_writes: int) -> None:
    cluster = Cluster()
    elect_node_1_and_fill_slots_1_to_9(cluster)

    # Node 3 repairs four slots, but only the first `synced_writes` disk writes become durable.
    restart_with_damaged_slots(cluster, node=3, slots=[2, 4, 5, 7])
    cluster.pause_syncs(3)
    cluster.run_for(seconds=0.4)
    cluster.sync(3, synced_writes)

    # After a crash, it repairs the rest.
    cluster.restart(3)
    cluster.run_for(seconds=0.6)
    assert_repaired_and_caught_up(cluster, node=3)


def test_a_repair_survives_a_change_of_leader() -> None:
    """A node that kept waiting for the answer of a dead leader would never finish its repair."""
    cluster = Cluster()
    elect_node_1_and_fill_slots_1_to_9(cluster)
    original_value = cluster.chosen[4]

    # Node 3 finds slot 4 damaged. When it hears the leader, it asks for that slot with a CatchUp.
    restart_with_damaged_slots(cluster, node=3, slots=[4])
    cluster.now += Timing().heartbeat_s
    cluster.run_timers()
    cluster.deliver(Heartbeat, frm=1, to=3)

    # The answer, a Learn, is delayed, and the leader is replaced meanwhile.
    cluster.deliver(CatchUp, frm=3)
    late_answer = cluster.intercept(Learn, to=3)
    cluster.drop_all()
    cluster.crash(1)
    cluster.elect(2)
    cluster.write(2, b"x")

    # The old answer arrives twice, and does no harm: slot 4 holds its original value.
    cluster.inject(late_answer * 2)
    cluster.deliver_all()
    assert_repaired_and_caught_up(cluster, node=3)
    assert cluster.nodes[3].journal.votes[4].value == original_value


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
    """A damaged record may hide the only vote that a majority has for a chosen value, so it counts as no report."""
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
    """A running node still has its recent votes in memory, chosen or not, so it needs no peer to write them again."""
    cluster = Cluster()
    elect_node_1_and_fill_slots_1_to_9(cluster)
    older_chosen_slot, last_chosen_slot = 5, 9

    # Node 2 votes in one more slot, and has not yet heard the result.
    cluster.pause_syncs(2)
    open_slot = cluster.propose(1, b"open")
    cluster.deliver_all()

    # It is told of the damage, and returns what has to be stored and sent.
    damaged_slots = [older_chosen_slot, last_chosen_slot, open_slot]
    effects = cluster.replica(2).on_damaged(damaged_slots, now=cluster.now)
    rewritten = [record for record in effects.persist if isinstance(record, SaveVote)]
    assert [record.slot for record in rewritten] == damaged_slots
    assert effects.send_now == [], "it asks no peer"

    # Like any stored vote, each new record says how far the log is chosen now.
    assert {record.commit_slot for record in rewritten} == {last_chosen_slot}


def test_damage_found_later_is_repaired_by_peers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log, "TAIL_SLOTS", 2)  # Only two chosen slots stay in memory.
    cluster = Cluster()
    elect_node_1_and_fill_slots_1_to_9(cluster)

    # Node 3 finds three old records damaged while it runs.
    cluster.nodes[3].journal.damaged = {2, 3, 5}
    cluster.notice_damage(3, slots=[2, 3, 5])
    assert cluster.replica(3).damaged_slots == [2, 3, 5]

    # Its first request is lost and its link to the leader is cut, so it has to get all three from node 2.
    cluster.drop(CatchUp, frm=3)
    cluster.cut(1, 3)
    cluster.run_for(seconds=1.0)
    assert_repaired_and_caught_up(cluster, node=3)
    assert cluster.replica(3).log.repaired == 3


def test_a_leader_repairs_its_journal_without_resigning(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log, "TAIL_SLOTS", 2)  # Only two chosen slots stay in memory.
    cluster = Cluster()
    elect_node_1_and_fill_slots_1_to_9(cluster)

    # The leader finds slot 3 damaged, and has to fetch it from a follower.
    cluster.nodes[1].journal.damaged = {3}
    cluster.notice_damage(1, slots=[3])
    cluster.run_for(seconds=0.5)
    assert cluster.leaders() == [1]
    assert_repaired_and_caught_up(cluster, node=1)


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
    assert_repaired_and_caught_up(cluster, node=1)
    assert_repaired_and_caught_up(cluster, node=3)


def test_a_repair_lost_in_a_crash_is_done_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log, "TAIL_SLOTS", 2)  # Only two chosen slots stay in memory.
    cluster = Cluster()
    elect_node_1_and_fill_slots_1_to_9(cluster)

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
    assert_repaired_and_caught_up(cluster, node=3)


def test_a_repair_handles_further_damage_found_while_reading_the_journal() -> None:
    cluster = Cluster()
    elect_node_1_and_fill_slots_1_to_9(cluster)

    # Node 3 finds slot 4 damaged at its start. Slot 6 goes bad after that check, so the node notices it only when it
    # has repaired slot 4 and reads on.
    restart_with_damaged_slots(cluster, node=3, slots=[4])
    cluster.nodes[3].journal.damaged.add(6)
    cluster.run_for(seconds=1.0)
    assert_repaired_and_caught_up(cluster, node=3)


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


@pytest.mark.parametrize("damaged", [1, 2], ids=["the leader", "the follower"])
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
    assert_repaired_and_caught_up(cluster, damaged)


@pytest.mark.parametrize("dead_node", [1, 4], ids=["the leader", "a follower"])
def test_a_cluster_of_four_goes_on_with_one_dead_and_one_that_lost_its_last_vote(dead_node: int) -> None:
    """A value needs three of four votes, so any two intact records include one of its votes."""
    cluster = Cluster(nodes=4)

    # All nodes vote for "last", and crash before they learn the result. Node 2 loses that vote.
    slot = crash_all_and_damage_last_vote(cluster, damaged=2)

    # Another node stays dead. That leaves two intact records.
    for node in {1, 2, 3, 4} - {dead_node}:
        cluster.start(node)
    cluster.expect_leader(among=[1, 2, 3, 4])
    cluster.run_for(seconds=0.5)
    assert cluster.chosen[slot] == b"last"
    assert_repaired_and_caught_up(cluster, node=2)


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
    """Only node 2 knows that slot 1 is chosen, and only node 1 still has its value, the leader's no-op.

    Neither can tell the other the chosen value. They would wait for ever, unless phase 1 recovered it from that vote.
    """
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
    assert_repaired_and_caught_up(cluster, node=2)


@pytest.mark.parametrize(("phase1", "phase2"), [(4, 2), (3, 3)], ids=["flexible quorums", "majorities"])
def test_five_nodes_need_a_full_phase_1_quorum_of_undamaged_reports(phase1: int, phase2: int) -> None:
    """Fewer than `phase1` intact records could miss all `phase2` nodes whose votes have chosen a value."""
    cluster = Cluster(nodes=5, phase2=phase2)

    # All nodes vote for "last", and crash before they learn the result. Node 5 loses that vote.
    slot = crash_all_and_damage_last_vote(cluster, damaged=5)
    *intact_nodes, last_intact_node = range(1, phase1 + 1)

    # Exactly a phase-1 quorum starts, but node 5 is one of them.
    for node in [*intact_nodes, 5]:
        cluster.start(node)
    cluster.run_for(seconds=3.0)
    assert cluster.leaders() == []

    # One more intact node is enough.
    cluster.start(last_intact_node)
    cluster.expect_leader(among=[1, 2, 3, 4, 5], within_s=4.0)
    cluster.run_for(seconds=0.5)
    assert cluster.chosen[slot] == b"last"


def choose_value_that_only_node_1_learns(cluster: Cluster, voters: Iterable[int]) -> int:
    """Node 1 and `voters` choose "x". Only node 1 learns that, and records it on disk. Return the slot."""
    cluster.elect(1)
    slot = cluster.propose(1, b"x")
    for node in voters:
        cluster.deliver(Accept, to=node)
    cluster.deliver(Accepted, to=1)
    assert cluster.chosen[slot] == b"x"
    cluster.propose(1, b"its record tells the journal that x is chosen")
    cluster.drop_all()
    return slot


@pytest.mark.parametrize(("nodes", "voters"), [(3, (3,)), (5, (3, 5))], ids=["two of three vote", "three of five vote"])
def test_a_leader_recovers_a_damaged_chosen_value_from_the_votes_of_its_peers(
    nodes: int, voters: tuple[int, ...]
) -> None:
    """P5: the only node that knows a slot to be chosen loses its value, so no peer could ever get past that slot.

    The leader therefore asks its peers for their votes there. As in phase 1, the highest one has the chosen value.
    """
    cluster = Cluster(nodes)

    slot = choose_value_that_only_node_1_learns(cluster, voters=voters)
    cluster.restart(1)  # Its copy of the value is now only on disk.

    # The record goes bad unnoticed. Node 1 leads again, and its phase 1 covers only the slots after the chosen one.
    cluster.nodes[1].journal.damaged.add(slot)
    cluster.elect(1)
    cluster.write(1, b"later")

    # The peers request that slot, so node 1 notices the damage. It asks for their votes, and repairs the record.
    ballots = cluster.oracle.ballots_used
    cluster.run_for(seconds=1.5)
    assert_repaired_and_caught_up(cluster, node=1)
    assert cluster.leaders() == [1]
    assert cluster.oracle.ballots_used == ballots, "the repair needs no election"


def test_a_damaged_chosen_value_is_not_guessed_from_too_few_votes() -> None:
    """P2b: a node that has lost a chosen value may recover it from the votes of its peers.

    It must wait for so many peers that one of them has surely voted for that value, or it could store a wrong one.
    """
    cluster = Cluster()

    slot = choose_value_that_only_node_1_learns(cluster, voters=[3])
    cluster.restart(1)  # Its copy of the value is now only on disk.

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
    assert_repaired_and_caught_up(cluster, node=1)


def test_a_late_accept_does_not_replace_a_learned_value_whose_record_is_damaged() -> None:
    """P5, P1a: a node can fetch a chosen value from a peer without ever promising the ballot that chose it.

    If that record is then damaged, an Accept of an older ballot could put a losing value in its place. A restart
    therefore raises the promise to the highest ballot that the node has ever stored.
    """
    cluster = Cluster()
    cluster.elect(1)

    # Node 1 proposes two values, and loses them in a crash. Its Accepts to node 3 are delayed.
    cluster.pause_syncs(1)
    slot = cluster.propose(1, b"lost with node 1")
    cluster.propose(1, b"also lost")
    old_accept_for_slot, old_accept_for_next_slot = cluster.intercept(Accept, to=3)
    cluster.drop_all()
    cluster.restart(1)

    # Node 2 is elected without node 3, and gets a no-op chosen in the first of those slots.
    cluster.isolate(3)
    cluster.elect(2)
    new_ballot = cluster.replica(2).ballot
    assert cluster.chosen[slot] == NOOP

    # Node 3 hears that the slot is chosen, and fetches the no-op, without promising the new ballot.
    cluster.heal()
    cluster.now += Timing().heartbeat_s
    cluster.run_timers()
    cluster.deliver(Heartbeat, frm=2, to=3)
    cluster.deliver(CatchUp, frm=3)
    cluster.deliver(Learn, to=3)
    assert cluster.replica(3).promised < new_ballot

    # A node records a slot as chosen only with a later vote. The old Accept for the next slot provides that vote.
    cluster.deliver_packet(old_accept_for_next_slot)

    # Node 3 restarts, and has lost the no-op.
    restart_with_damaged_slots(cluster, node=3, slots=[slot])
    assert cluster.replica(3).log.known_slot == slot, "it still knows that the slot is chosen"
    assert cluster.replica(3).promised == new_ballot

    # It refuses the losing value, and later fetches the no-op again.
    cluster.deliver_packet(old_accept_for_slot)
    assert cluster.commit_slots()[3] < slot
    cluster.run_for(seconds=0.5)
    assert_repaired_and_caught_up(cluster, node=3)
