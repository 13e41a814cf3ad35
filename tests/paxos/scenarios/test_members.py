"""Changes of members: whose votes and promises count for which slot (P17).

A change is a value in the log, and takes effect `alpha` slots later. The leader fills the slots in between with no-ops.
It keeps its ballot, but needs the promises of the new members, and `is_renewing` while it waits for them. A listener
receives all messages, but has no vote.

`members` are the first voters, and the other nodes listen. `change` builds the value that changes them. `alpha` is 64
by default, and ALPHA is 4. A replica's `members` are those in effect. `read_during_change_of_members` begins a read at
leader 1, changes the members to (1, 2, 4), and stops while the leader is renewing.

The cluster (see `tests.paxos.world`) has three nodes by default, and an election timeout of 0.4 s. Each new leader
proposes a no-op, so values begin in slot 2. `deliver_all` delivers all messages, and `run_for` also lets seconds pass.
`start_phase1` stops when the Prepares are sent. `intercept` holds messages back until `inject`. `expect_leader` fails unless one of
the given nodes leads in time. `chosen` holds what a quorum has voted for, and `commit_slots` how far each node knows
that.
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
    cluster = Cluster(nodes=5, alpha=ALPHA)
    cluster.elect(1)

    # Three of five nodes shrink the phase-2 quorum to two, which raises the phase-1 quorum to four.
    cluster.crash(5)
    cluster.crash(4)
    cluster.write(1, b"x", change(members=(1, 2, 3, 4, 5), phase2=2))
    assert cluster.replica(1).is_renewing, "the leader still waits for a fourth promise"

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


def choose_x_after_unnoticed_change(cluster: Cluster) -> int:
    """Change the members from (1, 2, 3) to (1, 2, 4, 5, 6), choose "x", and crash leader 1. Return the slot of "x".

    Nodes 2 and 3 have voted for the change, but do not know that it is chosen. They never see "x".
    """
    cluster.elect(1)
    cluster.propose(1, change(members=(1, 2, 4, 5, 6), listeners=(3,)))

    # The Accepts to nodes 2 and 3 are stripped of the leader's commit slot.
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
    slot = choose_x_after_unnoticed_change(cluster)

    # Node 2 is elected, and gets past that slot without replacing "x" by a no-op.
    cluster.elect(2)
    assert cluster.commit_slots()[2] > slot
    assert cluster.chosen[slot] == b"x"


def test_promises_requested_before_a_change_takes_effect_report_the_new_members_votes() -> None:
    cluster = Cluster(nodes=6, members=(1, 2, 3), alpha=ALPHA)

    # The members become (1, 2, 4, 5, 6). They choose "x" without node 2, and then leader 1 crashes.
    slot = choose_x_after_unnoticed_change(cluster)

    # Nodes 2 and 3 do not know that the change is chosen, and elect node 2.
    cluster.cut_all_links_except((2, 3))
    cluster.start_phase1(2)
    cluster.deliver(Prepare, to=3)
    cluster.deliver(Promise, to=2)
    ballot = cluster.replica(2).ballot

    # It proposes the open slots again, but only the first, the change, reaches node 3 and is chosen. Node 2 then
    # collects the promises of the new members, while the old ones are still in effect.
    cluster.heal()
    accept_of_change, *later_accepts = cluster.intercept(Accept, to=3)
    cluster.deliver_packet(accept_of_change)
    cluster.deliver(Accepted, to=2)
    cluster.deliver(Prepare)
    cluster.deliver(Promise)
    assert cluster.replica(2).members == (1, 2, 3)

    # It finishes the slots of the old members, keeps its ballot, and recovers "x".
    cluster.inject(later_accepts)
    cluster.deliver_all()
    assert cluster.leaders() == [2]
    assert cluster.replica(2).ballot == ballot
    assert cluster.replica(2).members == (1, 2, 4, 5, 6)
    assert cluster.commit_slots()[2] > slot
    assert cluster.chosen[slot] == b"x"


def test_late_parts_of_an_earlier_promise_do_not_end_the_leadership_at_a_change(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """P12: a new member answers two Prepares of one ballot. An incomplete first answer must not block the second."""
    monkeypatch.setattr(acceptor, "PART_VOTES_MAX", 1)  # Each vote needs a Promise message of its own.
    cluster = Cluster(nodes=4, members=(1, 2, 3), alpha=16)
    cluster.elect(3)

    # Node 3 proposes the members (1, 4) and two values, and dies.
    for value in (change(members=(1, 4), listeners=(2,)), b"a", b"b"):
        cluster.propose(3, value)
    cluster.deliver(Accept)
    cluster.crash(3)
    cluster.drop_all()

    # Node 1 is elected with the promise of node 2. Listener 4 answers too, but only its first part arrives.
    cluster.start_phase1(1)
    cluster.deliver(Prepare)
    first, *others = cluster.intercept(Promise, frm=4, to=1)
    cluster.deliver_packet(first)
    cluster.deliver(Promise, frm=2)
    ballot = cluster.replica(1).ballot

    # The change is chosen, and node 1 asks node 4 for a promise again. Now the old parts arrive.
    cluster.deliver(Accept, to=2)
    cluster.deliver(Accepted, frm=2, to=1)
    for part in others:
        cluster.deliver_packet(part)

    # Node 1 leads throughout the change, under the same ballot.
    while cluster.replica(1).members != (1, 4):
        cluster.run_for(seconds=TICK_S)
        assert cluster.leaders() == [1]
    assert cluster.replica(1).ballot == ballot


def test_a_repeated_prepare_finds_the_values_that_the_new_members_chose() -> None:
    """P2c: the Prepare that is sent when a change takes effect must cover all slots of the new members."""
    cluster = Cluster(nodes=6, members=(1, 2, 3), alpha=ALPHA)

    # The members become (1, 2, 4, 5, 6). They choose "x" without node 2, and then leader 1 crashes.
    slot = choose_x_after_unnoticed_change(cluster)

    # Nodes 2 and 3 do not know that the change is chosen, and elect node 2.
    cluster.cut_all_links_except((2, 3))
    cluster.start_phase1(2)
    cluster.deliver(Prepare, to=3)
    cluster.deliver(Promise, to=2)

    # It sends the new members one round of Prepares when it finds the change, and another when the change takes effect.
    # Neither has been delivered by then, so each round is one half of the Prepares on the wire.
    cluster.heal()
    while cluster.replica(2).members == (1, 2, 3):
        cluster.deliver_packet(cluster.wire.pop(0))
    asked = cluster.intercept(Prepare, frm=2)
    half = len(asked) // 2
    early, again = asked[:half], asked[half:]
    assert {packet.to for packet in early} == {packet.to for packet in again}

    # Only the second round arrives, and it is enough to recover "x".
    cluster.inject(again)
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
    """P11: promises that were collected in advance count only for their own ballot."""
    cluster = Cluster(nodes=4, members=(1, 2, 3), alpha=128)
    cluster.elect(1)

    # The next members promise the ballot of node 1 in advance.
    cluster.propose(1, change(members=(1, 2, 4), listeners=(3,)))
    cluster.deliver_all()
    ballot = cluster.replica(1).ballot

    # Node 2 takes over before the change takes effect.
    cluster.elect(2)
    assert cluster.replica(2).members == (1, 2, 3)

    # Node 1 leads again, and completes the change. Had it used the old promises, it would be back at their ballot.
    cluster.elect(1)
    cluster.run_for(seconds=1.0)
    assert cluster.leaders() == [1]
    assert cluster.replica(1).members == (1, 2, 4)
    assert cluster.replica(1).ballot > ballot


def test_a_leader_that_is_removed_steps_down_and_fails_its_reads_at_once() -> None:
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
    assert not cluster.replica(1).is_renewing
    assert cluster.read_results[token] == "failed"
    assert cluster.on_wire(Prepare, frm=1) == []


def test_a_candidate_that_learns_of_the_change_is_not_elected_by_former_members() -> None:
    cluster = Cluster(nodes=6, members=(1, 2, 3), alpha=ALPHA)

    # The members become (1, 2, 4, 5, 6), unknown to nodes 2 and 3. Then leader 1 crashes.
    choose_x_after_unnoticed_change(cluster)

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

    # That promise shows that node 2 lags, so it fetches the chosen slots before it leads. They reveal the change. Nodes
    # 2 and 3 are no quorum of the new members, so it gives up.
    cluster.deliver(CatchUp, to=3)
    cluster.deliver(Learn, to=2)
    assert cluster.commit_slots()[2] == cluster.commit_slots()[3]
    assert cluster.replica(2).role is Role.FOLLOWER

    # The current members have a leader once the network heals.
    cluster.heal()
    cluster.expect_leader(among=[2, 4, 5, 6])


def test_a_leader_does_not_propose_in_a_slot_whose_members_are_unknown() -> None:
    """Any open slot may hold a change of members, which would take effect ALPHA slots later."""
    cluster = Cluster(nodes=3, alpha=ALPHA)
    cluster.elect(1)

    # The leader stops after ALPHA open slots, although it could otherwise have 16 in flight.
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


def read_during_change_of_members(cluster: Cluster) -> int:
    """Begin a read at leader 1, and change the members until it waits for their promises. Return the read's token."""
    cluster.elect(1)
    cluster.propose(1, change(members=(1, 2, 4)))
    token = cluster.read(1)
    while cluster.leaders():
        packet = cluster.wire.pop(0)
        if not isinstance(packet.message, HeartbeatAck):  # the former members would confirm it
            cluster.deliver_packet(packet)
    assert cluster.replica(1).is_renewing
    return token


def settle_without_heartbeat_acks(cluster: Cluster) -> None:
    """Deliver everything except HeartbeatAcks, so that no peer confirms a read."""
    while cluster.wire:
        packet = cluster.wire.pop(0)
        if not isinstance(packet.message, HeartbeatAck):
            cluster.deliver_packet(packet)


def test_reads_wait_while_new_members_promise_the_ballot_of_the_leader() -> None:
    """P23: the reads do not fail, but are confirmed by the new members."""
    cluster = Cluster(nodes=4, members=(1, 2, 3), alpha=ALPHA)

    # One read begins before the change, and one while the leader waits for the new promises.
    tokens = [read_during_change_of_members(cluster), cluster.read(1)]
    assert not cluster.read_results

    # The promises arrive, and both reads succeed.
    cluster.deliver_all()
    assert cluster.leaders() == [1]
    assert not cluster.replica(1).is_renewing
    assert [cluster.read_results[token] for token in tokens] == ["ready"] * 2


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
        settle_without_heartbeat_acks(cluster)
    assert token not in cluster.read_results

    # The new members confirm it.
    cluster.run_for(seconds=0.1)
    assert cluster.read_results[token] == "ready"


def test_a_follower_read_succeeds_while_new_members_promise_the_ballot_of_the_leader() -> None:
    """The leader must keep the request, because nothing would tell the follower to ask again."""
    cluster = Cluster(nodes=4, members=(1, 2, 3), alpha=ALPHA)
    read_during_change_of_members(cluster)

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
    settle_without_heartbeat_acks(cluster)
    assert cluster.replica(1).members == (1,)
    assert cluster.read_results[token] == "ready"


def test_reads_fail_where_the_new_members_promise_nothing() -> None:
    cluster = Cluster(nodes=4, members=(1, 2, 3), alpha=ALPHA)

    # Two reads wait while the leader asks the new members for their promises.
    tokens = [read_during_change_of_members(cluster), cluster.read(1)]

    # It is cut off, gives up, and fails both.
    cluster.isolate(1)
    cluster.run_for(seconds=2 * TIMEOUT_S)
    assert not cluster.replica(1).is_renewing
    assert [cluster.read_results[token] for token in tokens] == ["failed"] * 2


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
    """P26: some writes wait until no slot is open, so a steady stream of no-ops would hold them up."""
    cluster = Cluster(nodes=4, members=(1, 2, 3), window=32)
    cluster.elect(1)

    # A change is chosen. The timer proposes no-ops towards the slot where it takes effect, but their Accepts are lost.
    cluster.propose(1, change(members=(1, 2, 4)))
    cluster.deliver_all()
    cluster.run_timers()
    cluster.drop(Accept)

    # The next tick proposes nothing.
    cluster.run_timers()
    assert cluster.on_wire(Accept) == []


def test_no_ops_leave_half_of_the_window_to_writes() -> None:
    """The no-ops that advance the log to a change of members must not block clients on slow links.

    The window is the number of slots that may be open at once.
    """
    window = 4
    cluster = Cluster(nodes=4, members=(1, 2, 3), window=window)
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
