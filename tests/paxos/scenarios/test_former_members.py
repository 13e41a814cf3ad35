"""After a change of members, the former members may elect a second leader (P17).

They have voted for the change, but do not know that it is chosen. Their leader can only finish their last slots. It has
the highest ballot, and yet must not disturb the leader of the current members.

In `cluster_after_unnoticed_change`, leader 1 has changed the members from (1, 2, 3) to (1, 4, 5), or to `members`. The
new members decide from slot 6 on. Nodes 2 and 3 are cut off from node 1. `elect_node_2_by_former_members` returns the
second leader's ballot, and `settle_within_each_group` keeps nodes 2 and 3 apart from the rest.

A heartbeat is `connected` if its sender reaches a quorum. Its `round` is a serial number, and is arbitrary here.

The cluster (see `tests.paxos.world`) has three nodes by default, and an election timeout of 0.4 s. Each new leader
proposes a no-op, so values begin in slot 2. `deliver_all` delivers all messages, and `run_for` also lets seconds pass. `chosen`
holds what a quorum has voted for, and `commit_slots` how far each node knows that.
"""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from paxoskv.paxos.ballot import Ballot
from paxoskv.paxos.lease import NO_LEASES, LeaseTerms
from paxoskv.paxos.messages import Accept, Heartbeat, HeartbeatAck, Learn, Prepare, Promise, TimeoutNow
from paxoskv.paxos.replica import Role
from tests.paxos.members import change
from tests.paxos.world import TICK_S, TIMEOUT_S, Cluster, Packet

pytestmark = pytest.mark.core

FORMER = (2, 3)
LEASE = LeaseTerms(length_s=0.2, drift_max=0.01)


def cluster_after_unnoticed_change(members: tuple[int, ...] = (1, 4, 5), lease: LeaseTerms = NO_LEASES) -> Cluster:
    """Return a cluster whose leader, node 1, has changed the members from (1, 2, 3) to `members`.

    The former members decide slots 1 to 5. Nodes 2 and 3 do not know that the change is chosen.
    """
    cluster = Cluster(nodes=5, members=(1, 2, 3), alpha=4, lease=lease)
    cluster.elect(1)
    cluster.propose(1, change(members, [node for node in range(2, 6) if node not in members]))

    # Nodes 2 and 3 vote, but their Accepts are stripped of the leader's commit slot.
    while cluster.replica(1).members != members:
        packet = cluster.wire.pop(0)
        if packet.to in FORMER and isinstance(packet.message, Accept):
            packet = Packet(frm=1, to=packet.to, message=replace(packet.message, commit_slot=0))
        cluster.deliver_packet(packet)

    # Then they lose their links to the leader.
    cluster.wire = [packet for packet in cluster.wire if packet.to not in FORMER]
    for node in FORMER:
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
        settle_within_each_group(cluster)
    return cluster.replica(2).ballot


def settle_within_each_group(cluster: Cluster) -> None:
    """Deliver messages between nodes 2 and 3, and among the other nodes. Drop the Accepts of nodes 2 and 3."""
    while cluster.wire:
        packet = cluster.wire.pop(0)
        is_lost = packet.frm in FORMER and isinstance(packet.message, Accept)
        if (packet.frm in FORMER) == (packet.to in FORMER) and not is_lost:
            cluster.deliver_packet(packet)


def test_the_current_leader_is_not_deposed_by_a_leader_of_former_members() -> None:
    # Node 1 leads the new members. Nodes 2 and 3 have missed their removal, and elect node 2.
    cluster = cluster_after_unnoticed_change()
    ballot = cluster.replica(1).ballot
    assert elect_node_2_by_former_members(cluster) > ballot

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
    # Node 1 leads the new members. Nodes 2 and 3 have missed their removal, and promise a higher ballot.
    cluster = cluster_after_unnoticed_change()
    ballot = cluster.replica(1).ballot
    assert elect_node_2_by_former_members(cluster) > ballot

    # They report that promise to node 1, which ignores it, because they no longer vote.
    cluster.heal()
    cluster.run_for(seconds=TIMEOUT_S)
    cluster.write(1, b"x")
    assert cluster.leaders() == [1]
    assert cluster.replica(1).ballot == ballot

    # Node 3 follows node 1 despite its higher promise, and serves reads.
    assert cluster.replica(3).promised > ballot
    assert cluster.replica(3).leader == 1
    token = cluster.read(3)
    cluster.run_for(seconds=0.1)
    assert cluster.read_results[token] == "ready"
    assert len(set(cluster.commit_slots().values())) == 1


@pytest.mark.parametrize(
    "commit_slot", [1, 5], ids=["before it knows of the change", "when all former slots are chosen"]
)
def test_a_member_that_has_followed_the_leader_of_former_members_comes_back(commit_slot: int) -> None:
    """`commit_slot` is what the leader of the former members announces. Their last slot is 5.

    With 1, that leader is visibly still in their slots, so node 5 leaves it as soon as it learns of the change again.
    With 5, it looks like a leader of the new members, so node 5 has to wait until it times out.
    """
    # Node 1 leads the new members 1, 4 and 5. In the first case, node 5 forgets the change in a restart.
    cluster = cluster_after_unnoticed_change()
    if commit_slot == 1:
        cluster.crash(5)
        cluster.nodes[5].journal.commit_slot = 1  # The change is in slot 2.
        cluster.start(5)

    # Node 5 is cut off, gets one heartbeat from the leader of the former members, and follows it.
    cluster.isolate(5)
    rival_ballot = elect_node_2_by_former_members(cluster)
    heartbeat = Heartbeat(ballot=rival_ballot, commit_slot=commit_slot, round=7, connected=True)
    cluster.deliver_packet(Packet(frm=2, to=5, message=heartbeat))
    assert cluster.replica(5).leader == 2

    # The former members die. Node 5 returns to node 1, although that has the lower ballot.
    cluster.crash(2)
    cluster.crash(3)
    cluster.heal()
    cluster.run_for(seconds=2 * TIMEOUT_S if commit_slot == 5 else 0.1)
    assert cluster.replica(5).leader == 1

    # It learns new values from node 1 again.
    slot = cluster.propose(1, b"x")
    cluster.deliver_all()
    cluster.run_timers()
    cluster.run_for(seconds=0.1)
    assert cluster.commit_slots()[5] == slot


def test_former_members_confirm_no_read_of_slots_that_others_decide() -> None:
    """P23: such a read could miss what the new members have chosen under a lower ballot."""
    # Nodes 2 and 3 have missed their removal, and elect node 2. Meanwhile the new members choose "x".
    cluster = cluster_after_unnoticed_change()
    elect_node_2_by_former_members(cluster)
    cluster.propose(1, b"x")
    settle_within_each_group(cluster)

    # Node 3 asks node 2 to confirm a read. If node 2 did, the read would wait only for slot 6, where node 2 means to
    # put its no-op. But that slot belongs to the new members, and "x" comes after it.
    token = cluster.read(3)
    settle_within_each_group(cluster)

    # Node 4 sends node 3 the chosen values up to slot 6. An answer to the read would now miss "x".
    votes = cluster.replica(4).log.chosen_from(from_slot=2, to_slot=6, bytes_max=1 << 20)
    assert votes is not None
    cluster.deliver_packet(Packet(frm=4, to=3, message=Learn(commit_slot=6, compacted_slot=0, votes=votes)))
    assert cluster.commit_slots()[1] > cluster.commit_slots()[3] == 6
    assert token not in cluster.read_results

    # The read ends once the network heals.
    cluster.heal()
    cluster.run_for(seconds=2 * TIMEOUT_S)
    assert token in cluster.read_results


def test_a_follower_honors_the_lease_of_each_of_two_leaders() -> None:
    """P24: a leader that campaigns gives up its own lease, but not that of the other leader.

    A follower that acknowledges a leader's heartbeat promises no other node for the length of a lease.
    """
    # Node 1 leads the new members, and node 2 the former ones. Node 4 acknowledges a heartbeat of node 2.
    cluster = cluster_after_unnoticed_change(members=(1, 2, 4), lease=LEASE)
    rival_ballot = elect_node_2_by_former_members(cluster)
    cluster.deliver_packet(
        Packet(frm=2, to=4, message=Heartbeat(ballot=rival_ballot, commit_slot=1, round=7, connected=True))
    )

    # Half a lease later, node 4 acknowledges node 1, which renews that node's lease.
    cluster.now += LEASE.length_s / 2
    cluster.run_timers()
    cluster.deliver(Heartbeat, frm=1, to=4)
    cluster.deliver(HeartbeatAck, frm=4, to=1)
    cluster.drop_all()

    # The lease of node 2 runs out. That of node 1 still lasts, so node 4 does not answer a Prepare of node 2.
    cluster.now += LEASE.length_s / 2 + 0.01
    assert cluster.has_lease(1)
    prepare = Packet(frm=2, to=4, message=Prepare(ballot=rival_ballot, from_slot=6))
    cluster.deliver_packet(prepare)
    assert cluster.on_wire(Promise) == []

    # It answers once the lease of node 1 has ended too.
    cluster.now += LEASE.length_s / 2
    assert not cluster.has_lease(1)
    cluster.deliver_packet(prepare)
    assert len(cluster.on_wire(Promise, to=2)) == 1


def test_a_timeout_now_from_a_leader_of_former_members_is_ignored() -> None:
    """P37: only the leader of the current members can hand over the leadership."""
    cluster = cluster_after_unnoticed_change(members=(1, 3, 4))
    rival_ballot = elect_node_2_by_former_members(cluster)

    # Node 2 tells node 4 to campaign at once, but node 4 keeps following node 1.
    cluster.deliver_packet(
        Packet(frm=2, to=4, message=TimeoutNow(ballot=rival_ballot, round=7, commit_slot=1, successor=4))
    )
    assert cluster.replica(4).role is Role.FOLLOWER
    assert cluster.replica(4).leader == 1
