"""Changes of members: whose votes and promises count for which slot (P17).

A change is a value in the log, and takes effect `alpha` slots later. The leader fills the slots in between with no-ops.
It keeps its ballot, but needs promises from a quorum of the new members. Nodes that are not members are listeners: they
receive all messages, but have no vote.
"""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from paxoskv.paxos import acceptor
from paxoskv.paxos.lease import LeaseTerms
from paxoskv.paxos.messages import Accept, Accepted, CatchUp, HeartbeatAck, Learn, Prepare, Promise, ReadIndex
from paxoskv.paxos.replica import Role
from tests.paxos.members import change
from tests.paxos.world import TICK_S, TIMEOUT_S, Cluster, Packet

pytestmark = pytest.mark.core

ALPHA = 4


def test_a_member_is_replaced_without_a_change_of_leader() -> None:
    cluster = Cluster(nodes=4, members=(1, 2, 3))
    cluster.elect(1)

    # Node 4 replaces node 3 as a voter. The leader's no-ops advance the log until that takes effect.
    cluster.write(1, b"before", change(members=(1, 2, 4), listeners=(3,)))
    assert cluster.leaders() == [1]

    # Nodes 1 and 4 are now a quorum.
    cluster.isolate(2)
    cluster.run_for(seconds=0.1)
    cluster.write(1, b"after")
    assert b"after" in cluster.chosen.values(), "node 4 votes"
    commit_slots = cluster.commit_slots()
    assert commit_slots[3] == commit_slots[1] == commit_slots[4], "node 3 still listens"

    # Nodes 1 and 3 are not.
    cluster.heal()
    cluster.isolate(4)
    cluster.isolate(2)
    cluster.propose(1, b"never")
    cluster.run_for(seconds=0.1)
    assert b"never" not in cluster.chosen.values(), "node 3 no longer votes"


def test_all_members_are_replaced_at_once() -> None:
    """This works although the old and the new quorums do not intersect."""
    cluster = Cluster(nodes=6, members=(1, 2, 3), alpha=ALPHA)
    cluster.elect(1)
    cluster.write(1, b"before", change(members=(4, 5, 6), listeners=(1, 2, 3)))
    cluster.expect_leader(among=[4, 5, 6])

    # The new members choose values without the old ones.
    for former in (1, 2, 3):
        cluster.crash(former)
    cluster.write(cluster.leaders()[0], b"after")
    assert b"after" in cluster.chosen.values()

    # They also survive the loss of their own leader.
    cluster.crash(cluster.leaders()[0])
    cluster.expect_leader(among=[4, 5, 6])


def test_a_change_of_quorum_sizes_needs_new_promises_from_the_same_members() -> None:
    """Promises that were a quorum before the change may be too few to intersect the new, smaller phase-2 quorums."""
    cluster = Cluster(nodes=5, alpha=ALPHA)
    cluster.elect(1)

    # Three of five nodes shrink the phase-2 quorum to two, which raises the phase-1 quorum to four.
    cluster.crash(5)
    cluster.crash(4)
    cluster.write(1, b"x", change(members=(1, 2, 3, 4, 5), phase2=2))
    assert cluster.replica(1).is_renewing, "node 1 cannot lead on without a fourth promise"

    # A fourth node returns, and completes the phase-1 quorum.
    cluster.restart(4)
    cluster.expect_leader(among=[1, 2, 3, 4])


def test_the_leader_goes_on_under_its_ballot_while_members_change() -> None:
    """It asks the new members for their promises in advance, so its leadership has no gap."""
    cluster = Cluster(nodes=5, members=(1, 2, 3), alpha=64)
    cluster.elect(1)
    ballot = cluster.replica(1).ballot

    # Node 1 leads at every moment of the change.
    cluster.propose(1, change(members=(1, 4, 5), listeners=(2, 3)))
    for _ in range(200):
        cluster.run_for(seconds=0.01)
        assert cluster.leaders() == [1]
    assert cluster.replica(1).members == (1, 4, 5)
    assert cluster.replica(1).ballot == ballot

    # The new members choose its next value.
    slot = cluster.propose(1, b"x")
    cluster.deliver_all()
    assert cluster.chosen[slot] == b"x"


def let_new_members_choose_x_unknown_to_nodes_2_and_3(cluster: Cluster) -> int:
    """Change the members from (1, 2, 3) to (1, 2, 4, 5, 6), choose "x", and crash leader 1. Return the slot of "x".

    Nodes 2 and 3 have voted for the change, but do not know that it is chosen. They never see "x".
    """
    cluster.elect(1)
    cluster.propose(1, change(members=(1, 2, 4, 5, 6), listeners=(3,)))

    # Run until the change takes effect, and node 1 stops leading to wait for the new members' promises. An Accept also
    # says how far the log is chosen, so that is erased on the way to nodes 2 and 3.
    while cluster.leaders():
        packet = cluster.wire.pop(0)
        if packet.to in (2, 3) and isinstance(packet.message, Accept):
            packet = Packet(frm=1, to=packet.to, message=replace(packet.message, commit_slot=0))
        cluster.deliver_packet(packet)

    # The new members choose "x" without them.
    cluster.wire = [packet for packet in cluster.wire if packet.to not in (2, 3)]
    cluster.cut(1, 2)
    cluster.cut(1, 3)
    cluster.deliver_all()
    slot = cluster.propose(1, b"x")
    cluster.deliver_all()
    cluster.crash(1)
    cluster.heal()
    assert cluster.chosen[slot] == b"x"
    assert cluster.commit_slots()[2] < slot - ALPHA
    return slot


def test_a_successor_that_does_not_know_of_the_change_yet_finds_what_the_new_members_chose() -> None:
    """Node 2 has missed a change of members. It must ask the new members before it proposes in their slots."""
    cluster = Cluster(nodes=6, members=(1, 2, 3), alpha=ALPHA)

    # The members become (1, 2, 4, 5, 6). They choose "x" without node 2, and then leader 1 crashes.
    slot = let_new_members_choose_x_unknown_to_nodes_2_and_3(cluster)

    # Node 2 is elected, and gets past that slot without replacing "x" by a no-op.
    cluster.elect(2)
    assert cluster.commit_slots()[2] > slot
    assert cluster.chosen[slot] == b"x"


def test_promises_requested_before_a_change_takes_effect_report_the_new_members_votes() -> None:
    """A leader asks the next members for promises in advance. If it ignored their votes, it would overwrite "x"."""
    cluster = Cluster(nodes=6, members=(1, 2, 3), alpha=ALPHA)

    # The members become (1, 2, 4, 5, 6). They choose "x" without node 2, and then leader 1 crashes.
    slot = let_new_members_choose_x_unknown_to_nodes_2_and_3(cluster)

    # Nodes 2 and 3 do not know that the change is chosen, and elect node 2.
    cluster.cut_all_links_except((2, 3))
    cluster.start_phase1(2)
    cluster.deliver(Prepare, to=3)
    cluster.deliver(Promise, to=2)
    ballot = cluster.replica(2).ballot

    # Node 2 proposes the change again, and the no-ops after it. Only the change reaches node 3, and is chosen.
    cluster.heal()
    accept_of_change, *accepts_of_no_ops = cluster.intercept(Accept, to=3)
    cluster.deliver_packet(accept_of_change)
    cluster.deliver(Accepted, to=2)

    # Node 2 now knows the next members, and collects their promises before the change takes effect.
    cluster.deliver(Prepare)
    cluster.deliver(Promise)
    assert cluster.replica(2).members == (1, 2, 3)

    # The no-ops arrive, so the change takes effect. Node 2 keeps its ballot, and recovers "x" from those promises.
    cluster.inject(accepts_of_no_ops)
    cluster.deliver_all()
    assert cluster.leaders() == [2]
    assert cluster.replica(2).ballot == ballot
    assert cluster.replica(2).members == (1, 2, 4, 5, 6)
    assert cluster.commit_slots()[2] > slot
    assert cluster.chosen[slot] == b"x"


def test_late_parts_of_an_earlier_promise_do_not_end_the_leadership_at_a_change(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A leader that waited for the rest of an old, incomplete Promise would never get its quorum of new members (P12).

    A large Promise is sent in parts. Node 4 sends two Promises for one ballot: at the election, and before the change.
    """
    monkeypatch.setattr(acceptor, "PART_VOTES_MAX", 1)  # Each vote needs a Promise message of its own.
    cluster = Cluster(nodes=4, members=(1, 2, 3), alpha=16)
    cluster.elect(3)

    # Node 3 proposes the members (1, 4) and two values. All nodes get the three proposals, and node 3 dies.
    for value in (change(members=(1, 4), listeners=(2,)), b"a", b"b"):
        cluster.propose(3, value)
    cluster.deliver(Accept)
    cluster.crash(3)
    cluster.drop_all()

    # Node 1 is elected with the promise of node 2. Listener 4 answers too, but only its first part arrives.
    cluster.start_phase1(1)
    cluster.deliver(Prepare)
    first_part, *late_parts = cluster.intercept(Promise, frm=4, to=1)
    cluster.deliver_packet(first_part)
    cluster.deliver(Promise, frm=2)
    ballot = cluster.replica(1).ballot

    # The change is chosen, and node 1 begins a fresh phase 1 with node 4. The rest of the old Promise arrives only now,
    # so this phase 1 never sees its first part.
    cluster.deliver(Accept, to=2)
    cluster.deliver(Accepted, frm=2, to=1)
    for part in late_parts:
        cluster.deliver_packet(part)

    # The second Promise counts all the same, so node 1 leads throughout the change, under the same ballot.
    while cluster.replica(1).members != (1, 4):
        cluster.run_for(seconds=TICK_S)
        assert cluster.leaders() == [1]
    assert cluster.replica(1).ballot == ballot


def test_a_repeated_prepare_finds_the_values_that_the_new_members_chose() -> None:
    """If the repeated Prepare skipped a slot of the new members, the leader could overwrite their value there (P2c).

    A leader sends Prepares when it learns of a change, and again if it lacks promises when the change takes effect.
    """
    cluster = Cluster(nodes=6, members=(1, 2, 3), alpha=ALPHA)

    # The members become (1, 2, 4, 5, 6). They choose "x" without node 2, and then leader 1 crashes.
    slot = let_new_members_choose_x_unknown_to_nodes_2_and_3(cluster)

    # Nodes 2 and 3 do not know that the change is chosen, and elect node 2.
    cluster.cut_all_links_except((2, 3))
    cluster.start_phase1(2)
    cluster.deliver(Prepare, to=3)
    cluster.deliver(Promise, to=2)

    # Node 2 recovers the change, which takes effect before any of its new Prepares is delivered.
    cluster.heal()
    while cluster.replica(2).members == (1, 2, 3):
        cluster.deliver_packet(cluster.wire.pop(0))

    # The wire therefore holds both rounds of Prepares, one after the other.
    prepares = cluster.intercept(Prepare, frm=2)
    round_size = len(prepares) // 2
    first_round = prepares[:round_size]
    second_round = prepares[round_size:]
    assert {packet.to for packet in first_round} == {packet.to for packet in second_round}

    # Only the second round arrives, and it is enough to recover "x".
    cluster.inject(second_round)
    cluster.deliver(Prepare)
    cluster.deliver(Promise)
    cluster.run_for(seconds=0.1)
    assert cluster.leaders() == [2]
    assert cluster.commit_slots()[2] > slot
    assert cluster.chosen[slot] == b"x"


def test_the_next_members_are_asked_once_for_their_promises() -> None:
    """A Promise may be large, so the leader does not repeat its Prepare at every tick."""
    cluster = Cluster(nodes=4, members=(1, 2, 3), alpha=64)
    cluster.elect(1)

    # The change is chosen, and the leader asks the next members for their promises.
    cluster.propose(1, change(members=(1, 2, 4)))
    cluster.deliver_all()

    # It sends no further Prepare while the change is pending.
    for _ in range(5):
        cluster.now += TICK_S
        cluster.run_timers()
        assert cluster.on_wire(Prepare) == []
        cluster.deliver_all()
    assert cluster.replica(1).members == (1, 2, 3)


def test_promises_for_the_next_members_end_with_the_leadership_that_asked_for_them() -> None:
    """A leader collects the next members' promises in advance. They are worthless under any later ballot (P11)."""
    cluster = Cluster(nodes=4, members=(1, 2, 3), alpha=128)  # The change stays pending through an election.
    cluster.elect(1)

    # The next members promise the ballot of node 1 in advance.
    cluster.propose(1, change(members=(1, 2, 4), listeners=(3,)))
    cluster.deliver_all()
    first_ballot = cluster.replica(1).ballot

    # Node 2 takes over before the change takes effect.
    cluster.elect(2)
    assert cluster.replica(2).members == (1, 2, 3)

    # Node 1 leads again, and completes the change. Had it used the old promises, it would be back at their ballot.
    cluster.elect(1)
    cluster.run_for(seconds=1.0)
    assert cluster.leaders() == [1]
    assert cluster.replica(1).members == (1, 2, 4)
    assert cluster.replica(1).ballot > first_ballot


def test_a_leader_that_is_removed_steps_down_and_fails_its_reads_at_once() -> None:
    """A removed leader can never confirm its open reads, so their clients would wait in vain."""
    cluster = Cluster(nodes=4, members=(1, 2, 3), alpha=ALPHA)
    cluster.elect(1)

    # The leader proposes its own removal, and a read stays open until that takes effect.
    cluster.propose(1, change(members=(2, 3, 4), listeners=(1,)))
    token = cluster.read(1)
    while cluster.replica(1).members == (1, 2, 3):
        packet = cluster.wire.pop(0)
        if not isinstance(packet.message, HeartbeatAck):  # the former members would confirm the read
            cluster.deliver_packet(packet)

    # It fails the read, and does not ask the new members for promises.
    assert cluster.replica(1).role is Role.FOLLOWER
    assert not cluster.replica(1).is_renewing, "node 1 waits for no promises"
    assert cluster.read_results[token] == "failed"
    assert cluster.on_wire(Prepare, frm=1) == []


def test_a_candidate_that_learns_of_the_change_is_not_elected_by_former_members() -> None:
    """If the promises of former members still counted, node 2 would lead beside the leader of the new members."""
    cluster = Cluster(nodes=6, members=(1, 2, 3), alpha=ALPHA)

    # The members become (1, 2, 4, 5, 6), unknown to nodes 2 and 3. Then leader 1 crashes.
    let_new_members_choose_x_unknown_to_nodes_2_and_3(cluster)

    # The new members elect a leader. Node 3 learns of the change, and node 2 does not.
    cluster.isolate(2)
    cluster.expect_leader(among=[4, 5, 6])
    cluster.run_for(seconds=0.1)

    # They choose "y" without either node.
    cluster.isolate(3)
    cluster.write(cluster.leaders()[0], b"y")

    # Node 2 campaigns among the former members, and gets the promise of node 3.
    cluster.cut_all_links_except((2, 3), (4, 5), (5, 6), (4, 6))
    cluster.start_phase1(2)
    assert cluster.commit_slots()[2] < cluster.commit_slots()[3]
    cluster.deliver(Prepare, to=3)
    cluster.deliver(Promise, to=2)

    # That promise shows that node 2 lags, so it fetches the chosen slots (CatchUp, Learn) before it leads. They reveal
    # the change. Nodes 2 and 3 are no quorum of the new members, so it gives up.
    cluster.deliver(CatchUp, to=3)
    cluster.deliver(Learn, to=2)
    assert cluster.commit_slots()[2] == cluster.commit_slots()[3]
    assert cluster.replica(2).role is Role.FOLLOWER

    # The current members have a leader once the network heals.
    cluster.heal()
    cluster.expect_leader(among=[2, 4, 5, 6])


def test_a_leader_does_not_propose_in_a_slot_whose_members_are_unknown() -> None:
    """Any open slot may hold a change of members, which would take effect ALPHA slots later."""
    cluster = Cluster(nodes=3, alpha=ALPHA, window=16)
    cluster.elect(1)

    # The leader stops after ALPHA open slots, although its window allows 16.
    slots = [cluster.propose(1, b"x") for _ in range(ALPHA)]
    assert not cluster.replica(1).can_propose()

    # It goes on once those are chosen and applied.
    cluster.deliver_all()
    assert cluster.commit_slots()[1] == slots[-1]
    assert cluster.replica(1).can_propose()


def test_a_leader_does_not_propose_to_the_old_members_in_a_slot_of_the_new_ones() -> None:
    cluster = Cluster(nodes=4, members=(1, 2, 3), alpha=ALPHA)
    cluster.elect(1)

    # A change is chosen. The new members decide from `slot + ALPHA` on.
    slot = cluster.propose(1, change(members=(1, 2, 4)))
    cluster.deliver(Accept, to=2)
    cluster.deliver(Accepted, to=1)
    assert cluster.commit_slots()[1] == slot

    # The leader has proposed no-ops up to there, and waits until they are chosen.
    assert cluster.replica(1).next_slot == slot + ALPHA
    assert not cluster.replica(1).can_propose()


def deliver_until_leader_awaits_new_promises(cluster: Cluster) -> None:
    """Let the change that node 1 has proposed take effect. Drop HeartbeatAcks, so that no peer confirms a read."""
    while cluster.leaders():
        packet = cluster.wire.pop(0)
        if not isinstance(packet.message, HeartbeatAck):
            cluster.deliver_packet(packet)
    assert cluster.replica(1).is_renewing, "node 1 waits for the promises of the new members"


def deliver_all_but_heartbeat_acks(cluster: Cluster) -> None:
    """Deliver everything except HeartbeatAcks, so that no peer confirms a read."""
    while cluster.wire:
        packet = cluster.wire.pop(0)
        if not isinstance(packet.message, HeartbeatAck):
            cluster.deliver_packet(packet)


def test_reads_wait_while_new_members_promise_the_ballot_of_the_leader() -> None:
    """The wait is usually one round trip. Failing the reads would give clients errors in a healthy cluster (P23)."""
    cluster = Cluster(nodes=4, members=(1, 2, 3), alpha=ALPHA)
    cluster.elect(1)

    # One read begins before the change, and one while the leader waits for the new promises.
    cluster.propose(1, change(members=(1, 2, 4)))
    read_before_change = cluster.read(1)
    deliver_until_leader_awaits_new_promises(cluster)
    read_during_wait = cluster.read(1)
    assert not cluster.read_results

    # The promises arrive, and both reads succeed.
    cluster.deliver_all()
    assert cluster.leaders() == [1]
    assert not cluster.replica(1).is_renewing, "node 1 waits for no promises"
    assert cluster.read_results[read_before_change] == "ready"
    assert cluster.read_results[read_during_wait] == "ready"


def test_a_pending_follower_read_survives_a_change_of_members() -> None:
    """The leader and its ballot stay the same, so the follower would not notice if its request were dropped."""
    cluster = Cluster(nodes=4, members=(1, 2, 3), alpha=64)
    cluster.elect(1)
    cluster.propose(1, change(members=(1, 2, 4)))
    cluster.deliver_all()

    # Node 2 begins a read. The answers to heartbeats would confirm it, but are dropped until the change takes effect.
    token = cluster.read(2)
    while cluster.replica(1).members == (1, 2, 3):
        cluster.now += TICK_S
        cluster.run_timers()
        deliver_all_but_heartbeat_acks(cluster)
    assert token not in cluster.read_results

    # The new members confirm it.
    cluster.run_for(seconds=0.1)
    assert cluster.read_results[token] == "ready"


def test_a_follower_read_succeeds_while_new_members_promise_the_ballot_of_the_leader() -> None:
    """The leader must keep the request, because nothing would tell the follower to ask again."""
    cluster = Cluster(nodes=4, members=(1, 2, 3), alpha=ALPHA)
    cluster.elect(1)

    # The members change while the leader has an open read of its own.
    cluster.propose(1, change(members=(1, 2, 4)))
    cluster.read(1)
    deliver_until_leader_awaits_new_promises(cluster)

    # The request of node 2 reaches the leader while that waits for the new members' promises.
    token = cluster.read(2)
    cluster.deliver(ReadIndex, to=1)
    cluster.deliver_all()
    cluster.run_for(seconds=0.1)
    assert cluster.read_results[token] == "ready"


def test_a_pending_read_needs_no_ack_once_the_leader_is_the_only_member() -> None:
    """A read normally waits until a quorum answers a heartbeat. After the change, node 1 alone is a quorum."""
    cluster = Cluster(nodes=3, alpha=ALPHA)
    cluster.elect(1)
    cluster.propose(1, change(members=(1,), listeners=(2, 3)))
    token = cluster.read(1)
    deliver_all_but_heartbeat_acks(cluster)
    assert cluster.replica(1).members == (1,)
    assert cluster.read_results[token] == "ready"


def test_reads_fail_where_the_new_members_promise_nothing() -> None:
    """Reads that are held for the promises of new members would hang for ever if those promises never came."""
    cluster = Cluster(nodes=4, members=(1, 2, 3), alpha=ALPHA)
    cluster.elect(1)

    # Two reads wait while the leader asks the new members for their promises.
    cluster.propose(1, change(members=(1, 2, 4)))
    read_before_change = cluster.read(1)
    deliver_until_leader_awaits_new_promises(cluster)
    read_during_wait = cluster.read(1)

    # It is cut off, gives up, and fails both.
    cluster.isolate(1)
    cluster.run_for(seconds=2 * TIMEOUT_S)
    assert not cluster.replica(1).is_renewing, "node 1 waits for no promises"
    assert cluster.read_results[read_before_change] == "failed"
    assert cluster.read_results[read_during_wait] == "failed"


def test_writes_go_on_while_no_ops_carry_the_log_to_the_new_members() -> None:
    cluster = Cluster(nodes=4, members=(1, 2, 3), alpha=64)
    cluster.elect(1)

    # A change is chosen, and will take effect 64 slots later.
    cluster.propose(1, change(members=(1, 2, 4)))
    cluster.deliver_all()

    # The old members choose a write meanwhile. The leader adds a few no-ops after it, to use up the 64 slots sooner.
    slot = cluster.propose(1, b"between")
    assert cluster.replica(1).next_slot > slot + 1, "no-ops take the slots after the write"
    cluster.deliver_all()
    assert cluster.chosen[slot] == b"between"
    assert cluster.replica(1).members == (1, 2, 3)

    # Further no-ops complete the change.
    cluster.run_for(seconds=0.3)
    assert cluster.replica(1).members == (1, 2, 4)


def test_the_timer_adds_no_more_no_ops_while_a_slot_is_open() -> None:
    """A steady stream of no-ops would keep some slot open all the time, and so delay the expiry of leases.

    The leader writes its time into the log only while all earlier slots are chosen, and some writes wait for that.
    """
    cluster = Cluster(nodes=4, members=(1, 2, 3), alpha=64, window=32)
    cluster.elect(1)

    # A change is chosen. The timer proposes no-ops towards the slot where it takes effect, but their Accepts are lost.
    cluster.propose(1, change(members=(1, 2, 4)))
    cluster.deliver_all()
    cluster.run_timers()
    open_slots = {packet.message.slot for packet in cluster.on_wire(Accept)}
    assert 0 < len(open_slots) < 16, "no-ops may fill half of the window of 32 slots, so there is room for more"
    cluster.drop(Accept)

    # The next tick proposes nothing, because those slots are still open.
    cluster.run_timers()
    assert cluster.on_wire(Accept) == []


def test_no_ops_leave_half_of_the_window_to_writes() -> None:
    """The no-ops that advance the log to a change of members must not block clients on slow links.

    The window is the number of slots that may be open at once.
    """
    window = 4
    cluster = Cluster(nodes=4, members=(1, 2, 3), alpha=64, window=window)
    cluster.elect(1)

    # A change is chosen, and takes effect 64 slots later. The leader does not fill all of them at once.
    slot = cluster.propose(1, change(members=(1, 2, 4)))
    cluster.deliver_all()
    no_op_slots = range(slot + 1, cluster.replica(1).next_slot)
    assert len(no_op_slots) <= window

    # The timer runs five times, and none of its no-ops is answered. The window still has room for a write.
    for _ in range(5):
        cluster.now += TICK_S
        cluster.run_timers()
    assert cluster.replica(1).can_propose()


def test_votes_of_listeners_choose_nothing() -> None:
    cluster = Cluster(nodes=5, members=(1, 2, 3))
    cluster.elect(1)
    slot = cluster.propose(1, b"x")
    cluster.deliver(Accept)

    # The listeners 4 and 5 answer first.
    cluster.deliver(Accepted, frm=4)
    cluster.deliver(Accepted, frm=5)
    assert cluster.commit_slots()[1] < slot

    # One more member makes the quorum.
    cluster.deliver(Accepted, frm=3)
    assert cluster.commit_slots()[1] == slot


def test_listeners_confirm_no_read_and_keep_no_leader() -> None:
    """P23: only members can confirm that no other leader has been elected."""
    cluster = Cluster(nodes=5, members=(1, 2, 3))
    cluster.elect(1)

    # Only the listeners 4 and 5 still answer the leader, so its read waits.
    cluster.crash(2)
    cluster.crash(3)
    token = cluster.read(1)
    cluster.deliver_all()
    assert token not in cluster.read_results

    # It steps down, and the read fails.
    cluster.run_for(seconds=2 * TIMEOUT_S)
    assert cluster.read_results[token] == "failed"
    assert cluster.leaders() == []


def test_listeners_grant_no_lease() -> None:
    """P24: listeners take no part in elections, so their acknowledgements protect nothing."""
    cluster = Cluster(nodes=5, members=(1, 2, 3), lease=LeaseTerms(length_s=0.2, drift_max=0.0))
    cluster.elect(1)
    assert cluster.has_lease(1)

    # For longer than a lease, only the listeners 4 and 5 answer.
    cluster.cut(1, 2)
    cluster.cut(1, 3)
    cluster.run_for(seconds=0.25)
    assert not cluster.has_lease(1)


def test_promises_of_listeners_elect_nobody() -> None:
    cluster = Cluster(nodes=5, members=(1, 2, 3))
    cluster.start_phase1(1)
    cluster.deliver(Prepare)

    # The listeners 4 and 5 answer first.
    for listener in (4, 5):
        cluster.deliver(Promise, frm=listener)
    assert cluster.replica(1).role is Role.CANDIDATE

    # One more member makes the quorum.
    cluster.deliver(Promise, frm=2)
    assert cluster.replica(1).role is Role.LEADER


def test_a_listener_never_campaigns() -> None:
    cluster = Cluster(nodes=4, members=(1, 2, 3))
    cluster.elect(1)

    # Only member 3 and listener 4 remain. They would be a quorum if node 4 counted itself, but neither sends a Prepare.
    for member in (1, 2):
        cluster.crash(member)
    ballots_before = cluster.oracle.ballots_used
    cluster.run_for(seconds=4 * TIMEOUT_S)
    assert cluster.oracle.ballots_used == ballots_before


def test_a_member_that_missed_its_removal_catches_up_and_follows() -> None:
    cluster = Cluster(nodes=5, members=(1, 2, 3), alpha=ALPHA)
    cluster.elect(1)

    # Node 3 is cut off, and is made a listener meanwhile.
    cluster.isolate(3)
    cluster.write(1, change(members=(1, 4, 5), listeners=(2, 3)))
    cluster.write(1, b"x")
    cluster.run_for(seconds=2 * TIMEOUT_S)

    # It returns, and learns the slots that it has missed.
    cluster.heal()
    cluster.run_for(seconds=2 * TIMEOUT_S)
    assert len(set(cluster.commit_slots().values())) == 1
    assert cluster.replica(3).role is Role.FOLLOWER
    assert len(cluster.leaders()) == 1
