"""After a change of members, the former members may elect a second leader (P17).

They have voted for the change, but do not know that it is chosen. Their leader can only finish their last slots. It has
the highest ballot, and yet must not disturb the leader of the current members.

Here the members are (1, 2, 3) at first. Node 1 leads before and after the change, and node 2 is the second leader.
"""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from paxoskv.paxos.ballot import Ballot
from paxoskv.paxos.lease import NO_LEASES, LeaseTerms
from paxoskv.paxos.messages import Accept, Heartbeat, HeartbeatAck, Learn, Prepare, Promise, TimeoutNow
from paxoskv.paxos.replica import Role
from tests.paxos.members import change
from tests.paxos.steps import assert_all_nodes_caught_up
from tests.paxos.world import TICK_S, TIMEOUT_S, Cluster, Packet

pytestmark = pytest.mark.core

UNAWARE_NODES = (2, 3)
"""The nodes that do not learn of the change."""
SLOT_BEFORE_CHANGE = 1
SLOT_OF_CHANGE = 2
LAST_SLOT_OF_FORMER_MEMBERS = 5
FIRST_SLOT_OF_NEW_MEMBERS = 6
ANY_ROUND = 7
"""The serial number of a heartbeat."""
LEASE = LeaseTerms(length_s=0.2, drift_max=0.01)


def cluster_where_nodes_2_and_3_miss_the_change_to(members: tuple[int, ...], lease: LeaseTerms = NO_LEASES) -> Cluster:
    """Return a cluster whose leader, node 1, has changed the members from (1, 2, 3) to `members`.

    Nodes 2 and 3 do not know that the change is chosen, and are cut off from node 1.
    """
    cluster = Cluster(nodes=5, members=(1, 2, 3), alpha=FIRST_SLOT_OF_NEW_MEMBERS - SLOT_OF_CHANGE, lease=lease)
    cluster.elect(1)
    cluster.propose(1, change(members, listeners=[node for node in range(2, 6) if node not in members]))

    # Nodes 2 and 3 vote, but their Accepts are stripped of the leader's commit slot.
    while cluster.replica(1).members != members:
        packet = cluster.wire.pop(0)
        if packet.to in UNAWARE_NODES and isinstance(packet.message, Accept):
            packet = Packet(frm=1, to=packet.to, message=replace(packet.message, commit_slot=0))
        cluster.deliver_packet(packet)

    # Then they lose their links to the leader.
    cluster.wire = [packet for packet in cluster.wire if packet.to not in UNAWARE_NODES]
    for node in UNAWARE_NODES:
        cluster.cut(1, node)
    cluster.deliver_all()
    return cluster


def elect_node_2_by_former_members(cluster: Cluster) -> Ballot:
    """Let node 3 elect node 2, which gets no further: its proposals are lost. Return its ballot."""
    deadline_s = cluster.now + 4 * TIMEOUT_S
    while cluster.replica(2).role is not Role.LEADER:
        assert cluster.now < deadline_s, "node 2 was not elected"
        cluster.now += TICK_S
        cluster.run_timers()
        deliver_with_nodes_2_and_3_partitioned_off(cluster)
    return cluster.replica(2).ballot


def deliver_with_nodes_2_and_3_partitioned_off(cluster: Cluster) -> None:
    """Deliver messages between nodes 2 and 3, and among the other nodes. Drop the Accepts of nodes 2 and 3."""
    while cluster.wire:
        packet = cluster.wire.pop(0)
        is_lost = packet.frm in UNAWARE_NODES and isinstance(packet.message, Accept)
        if (packet.frm in UNAWARE_NODES) == (packet.to in UNAWARE_NODES) and not is_lost:
            cluster.deliver_packet(packet)


def deliver_heartbeat_of_node_2(cluster: Cluster, *, to: int, commit_slot: int) -> None:
    """Node 2 says that it leads, reaches a quorum, and knows the slots up to `commit_slot` to be chosen."""
    heartbeat = Heartbeat(ballot=cluster.replica(2).ballot, commit_slot=commit_slot, round=ANY_ROUND, connected=True)
    cluster.deliver_packet(Packet(frm=2, to=to, message=heartbeat))


def assert_node_5_learns_a_new_value_from_node_1(cluster: Cluster) -> None:
    slot = cluster.propose(1, b"x")
    cluster.deliver_all()
    cluster.run_timers()
    cluster.run_for(seconds=0.1)
    assert cluster.commit_slots()[5] == slot


def test_the_current_leader_is_not_deposed_by_a_leader_of_former_members() -> None:
    """A higher ballot usually deposes a leader. Here that would stop writes for a rival that can choose nothing new."""
    # Node 1 leads the new members. Nodes 2 and 3 have missed their removal, and elect node 2.
    cluster = cluster_where_nodes_2_and_3_miss_the_change_to(members=(1, 4, 5))
    ballot = cluster.replica(1).ballot
    rival_ballot = elect_node_2_by_former_members(cluster)
    assert rival_ballot > ballot

    # Node 1 gets the heartbeats and Accepts of that higher ballot, and still leads.
    cluster.heal()
    cluster.now += TIMEOUT_S / 2
    cluster.run_timers()
    cluster.deliver(Heartbeat, frm=2)
    cluster.deliver(Accept, frm=2)
    assert cluster.leaders() == [1, 2]

    # Node 2 learns of the change, and all nodes follow node 1, whose ballot has not changed.
    cluster.run_for(seconds=2 * TIMEOUT_S)
    assert cluster.leaders() == [1]
    assert cluster.replica(1).ballot == ballot
    assert {cluster.replica(node).leader for node in cluster.nodes} == {1}


def test_promises_of_removed_nodes_do_not_depose_the_leader() -> None:
    """A leader resigns if a member has promised a higher ballot. For a removed node, that would be needless."""
    # Node 1 leads the new members. Nodes 2 and 3 have missed their removal, and promise a higher ballot.
    cluster = cluster_where_nodes_2_and_3_miss_the_change_to(members=(1, 4, 5))
    ballot = cluster.replica(1).ballot
    rival_ballot = elect_node_2_by_former_members(cluster)
    assert rival_ballot > ballot

    # They report that promise to node 1, which ignores it, because they no longer vote.
    cluster.heal()
    cluster.run_for(seconds=TIMEOUT_S)
    cluster.write(1, b"x")
    assert cluster.leaders() == [1]
    assert cluster.replica(1).ballot == ballot

    # A removed node still gets the log. A promise only restricts votes, so node 3 follows node 1, and serves reads.
    assert cluster.replica(3).promised > ballot
    assert cluster.replica(3).leader == 1
    token = cluster.read(3)
    cluster.run_for(seconds=0.1)
    assert cluster.read_results[token] == "ready"
    assert_all_nodes_caught_up(cluster)


def test_a_member_leaves_the_leader_of_former_members_as_soon_as_it_learns_of_the_change() -> None:
    """A follower ignores leaders with a lower ballot than that of its own leader.

    A change of members must end that, or the follower would ignore the real leader until an election timeout passes.
    """
    cluster = cluster_where_nodes_2_and_3_miss_the_change_to(members=(1, 4, 5))

    # Node 5 forgets in a restart that the change is chosen.
    cluster.crash(5)
    cluster.nodes[5].journal.commit_slot = SLOT_BEFORE_CHANGE
    cluster.start(5)

    # It hears only node 2, whose ballot is higher than that of node 1, and follows it.
    cluster.isolate(5)
    elect_node_2_by_former_members(cluster)
    deliver_heartbeat_of_node_2(cluster, to=5, commit_slot=SLOT_BEFORE_CHANGE)
    assert cluster.replica(5).leader == 2

    # Nodes 2 and 3 die. Node 5 learns of the change from node 1, and follows it long before an election timeout.
    cluster.crash(2)
    cluster.crash(3)
    cluster.heal()
    cluster.run_for(seconds=TIMEOUT_S / 4)
    assert cluster.replica(5).leader == 1
    assert_node_5_learns_a_new_value_from_node_1(cluster)


def test_a_member_leaves_the_leader_of_former_members_when_that_falls_silent() -> None:
    """A follower ignores leaders with a lower ballot than that of its own leader.

    That must end when its leader times out, or the follower would ignore the real leader for ever.
    """
    cluster = cluster_where_nodes_2_and_3_miss_the_change_to(members=(1, 4, 5))

    # Node 2 has the higher ballot, and says that all slots of the former members are chosen. It then looks like a
    # leader of the new members, so node 5 follows it.
    cluster.isolate(5)
    elect_node_2_by_former_members(cluster)
    deliver_heartbeat_of_node_2(cluster, to=5, commit_slot=LAST_SLOT_OF_FORMER_MEMBERS)
    assert cluster.replica(5).leader == 2

    # Nodes 2 and 3 die. After the election timeout, node 5 returns to node 1.
    cluster.crash(2)
    cluster.crash(3)
    cluster.heal()
    cluster.run_for(seconds=2 * TIMEOUT_S)
    assert cluster.replica(5).leader == 1
    assert_node_5_learns_a_new_value_from_node_1(cluster)


def test_former_members_confirm_no_read_of_slots_that_others_decide() -> None:
    """P23: a follower asks its leader which slot a read must wait for, and answers once it has that slot.

    A leader of former members must name none, because it cannot know how many slots the new members have chosen.
    """
    # Nodes 2 and 3 have missed their removal, and elect node 2. Meanwhile the new members choose "x".
    cluster = cluster_where_nodes_2_and_3_miss_the_change_to(members=(1, 4, 5))
    elect_node_2_by_former_members(cluster)
    slot_of_x = cluster.propose(1, b"x")
    deliver_with_nodes_2_and_3_partitioned_off(cluster)

    # Node 3 begins a read, and asks node 2. A new leader would name the slot of its own no-op, which is too early here.
    noop_slot = LAST_SLOT_OF_FORMER_MEMBERS + 1
    assert noop_slot < slot_of_x
    token = cluster.read(3)
    deliver_with_nodes_2_and_3_partitioned_off(cluster)

    # Node 4 sends node 3 the chosen values up to that slot. The read must still wait, or it would miss "x".
    votes = cluster.replica(4).log.chosen_from(from_slot=SLOT_OF_CHANGE, to_slot=noop_slot, bytes_max=1 << 20)
    assert votes is not None
    cluster.deliver_packet(Packet(frm=4, to=3, message=Learn(commit_slot=noop_slot, compacted_slot=0, votes=votes)))
    assert cluster.commit_slots()[1] == slot_of_x
    assert cluster.commit_slots()[3] == noop_slot
    assert token not in cluster.read_results

    # The read ends once the network heals.
    cluster.heal()
    cluster.run_for(seconds=2 * TIMEOUT_S)
    assert token in cluster.read_results


def test_a_follower_honors_the_lease_of_each_of_two_leaders() -> None:
    """P24: a follower that acknowledges a leader's heartbeat promises no other node for the length of a lease.

    With two leaders, it owes that to both. If it tracked only the higher ballot, it could help to elect node 2 while
    node 1 still answers reads locally.
    """
    # Node 1 leads the new members, and node 2 the former ones. Node 4 acknowledges a heartbeat of node 2.
    cluster = cluster_where_nodes_2_and_3_miss_the_change_to(members=(1, 2, 4), lease=LEASE)
    rival_ballot = elect_node_2_by_former_members(cluster)
    deliver_heartbeat_of_node_2(cluster, to=4, commit_slot=SLOT_BEFORE_CHANGE)

    # Half a lease later, node 4 acknowledges node 1, which renews that node's lease.
    cluster.now += LEASE.length_s / 2
    cluster.run_timers()
    cluster.deliver(Heartbeat, frm=1, to=4)
    cluster.deliver(HeartbeatAck, frm=4, to=1)
    cluster.drop_all()

    # The lease of node 2 runs out. That of node 1 still lasts, so node 4 does not answer a Prepare of node 2.
    cluster.now += LEASE.length_s / 2 + TICK_S
    assert cluster.has_lease(1)
    prepare = Packet(frm=2, to=4, message=Prepare(ballot=rival_ballot, from_slot=FIRST_SLOT_OF_NEW_MEMBERS))
    cluster.deliver_packet(prepare)
    assert cluster.on_wire(Promise) == []

    # It answers once the lease of node 1 has ended too.
    cluster.now += LEASE.length_s / 2
    assert not cluster.has_lease(1)
    cluster.deliver_packet(prepare)
    assert len(cluster.on_wire(Promise, to=2)) == 1


def test_a_timeout_now_from_a_leader_of_former_members_is_ignored() -> None:
    """P37: a leader hands over with a TimeoutNow, which tells its successor to campaign at once.

    If a leader of former members could do that, the campaign would depose the working leader of the current ones.
    """
    cluster = cluster_where_nodes_2_and_3_miss_the_change_to(members=(1, 3, 4))
    rival_ballot = elect_node_2_by_former_members(cluster)

    # The commit slot in the message shows node 4 that the sender does not know of the change.
    timeout_now = TimeoutNow(ballot=rival_ballot, round=ANY_ROUND, commit_slot=SLOT_BEFORE_CHANGE, successor=4)
    cluster.deliver_packet(Packet(frm=2, to=4, message=timeout_now))
    assert cluster.replica(4).role is Role.FOLLOWER
    assert cluster.replica(4).leader == 1
