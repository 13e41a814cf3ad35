"""Two leaders at a time: one of the members of today, and under a higher ballot one of the former members (P17).

The former members have voted for the change and do not know that it is chosen, so they may elect a leader that finishes
their last slots. Its ballot is the highest of all, and it leads nobody else: the other one goes on as if it were not
there.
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
LEASE = LeaseTerms(0.2, 0.01)


def parted(members: tuple[int, ...] = (1, 4, 5), lease: LeaseTerms = NO_LEASES) -> Cluster:
    """Node 1 has led 1 to 3, and leads `members`; nodes 2 and 3 hear nothing of node 1 any more."""
    c = Cluster(5, members=(1, 2, 3), alpha=4, lease=lease)
    c.elect(1)
    c.propose(1, change(members, [node for node in range(2, 6) if node not in members]))
    while c.replica(1).members != members:
        packet = c.wire.pop(0)
        if packet.to in FORMER and isinstance(packet.message, Accept):
            packet = Packet(1, packet.to, replace(packet.message, commit_slot=0))
        c.hand(packet)
    c.wire = [packet for packet in c.wire if packet.to not in FORMER]
    for node in FORMER:
        c.cut(1, node)
    c.settle()
    return c


def elect_former(c: Cluster) -> Ballot:
    """Let node 3 elect node 2, which gets no further: its proposals are lost. Return its ballot."""
    deadline_s = c.now + 4 * TIMEOUT_S
    while c.replica(2).role is not Role.LEADER:
        assert c.now < deadline_s, "node 2 was not elected"
        c.now += TICK_S
        c.run_timers()
        settle_parted(c)
    return c.replica(2).ballot


def settle_parted(c: Cluster) -> None:
    """Deliver what former members, and all others, say among themselves, but for proposals of former members."""
    while c.wire:
        packet = c.wire.pop(0)
        is_lost = packet.frm in FORMER and isinstance(packet.message, Accept)
        if (packet.frm in FORMER) == (packet.to in FORMER) and not is_lost:
            c.hand(packet)


def test_the_current_leader_is_not_deposed_by_a_leader_of_former_members() -> None:
    """Not by its heartbeats, nor by what it proposes in slots that are chosen long since."""
    c = parted()
    ballot = c.replica(1).ballot
    assert elect_former(c) > ballot
    c.heal()
    c.now += TIMEOUT_S / 2
    c.run_timers()
    c.deliver(Heartbeat, frm=2)
    c.deliver(Accept, frm=2)
    assert c.leaders() == [1, 2]
    c.tick(2 * TIMEOUT_S)
    assert c.leaders() == [1]
    assert c.replica(1).ballot == ballot
    assert {c.replica(node).leader for node in c.nodes} == {1}


def test_promises_of_removed_nodes_do_not_depose_the_leader() -> None:
    """Nodes 2 and 3 have no vote any more, and tell node 1 of a higher ballot."""
    c = parted()
    ballot = c.replica(1).ballot
    assert elect_former(c) > ballot
    c.heal()
    c.tick(TIMEOUT_S)
    c.write(1, b"x")
    assert c.leaders() == [1]
    assert c.replica(1).ballot == ballot
    assert c.replica(3).promised > ballot
    assert c.replica(3).leader == 1, "it follows all the same"
    token = c.read(3)
    c.tick(0.1)
    assert c.reads_done[token] == "ready"
    assert len(set(c.commit_slots().values())) == 1


@pytest.mark.parametrize("told", [1, 5], ids=["before it knows of the change", "when all former slots are chosen"])
def test_a_member_that_has_followed_the_leader_of_former_members_comes_back(told: int) -> None:
    """A heartbeat of node 2 is the last one that node 5 hears of it."""
    c = parted()
    if told == 1:
        c.restart(5)
        c.nodes[5].journal.commit_slot = 1
        c.restart(5)
    c.isolate(5)
    heard = elect_former(c)
    c.hand(Packet(2, 5, Heartbeat(heard, told, 7, connected=True)))
    assert c.replica(5).leader == 2
    c.crash(2)
    c.crash(3)
    c.heal()
    c.tick(2 * TIMEOUT_S if told == 5 else 0.1)
    assert c.replica(5).leader == 1
    slot = c.propose(1, b"x")
    c.settle()
    c.run_timers()
    c.tick(0.1)
    assert c.commit_slots()[5] == slot


def test_former_members_confirm_no_read_of_slots_that_others_decide() -> None:
    """P23. Node 3 asks node 2, which has recovered all slots of the former members, and waits for the one after them.

    Those who decide that one have chosen more since, under a lower ballot.
    """
    c = parted()
    elect_former(c)
    c.propose(1, b"x")
    settle_parted(c)
    token = c.read(3)
    settle_parted(c)
    votes = c.replica(4).log.chosen_from(2, 6, 1 << 20)
    assert votes is not None
    c.hand(Packet(4, 3, Learn(6, 0, votes)))
    assert c.commit_slots()[1] > c.commit_slots()[3] == 6
    assert token not in c.reads_done
    c.heal()
    c.tick(2 * TIMEOUT_S)
    assert token in c.reads_done


def test_a_follower_owes_each_of_two_leaders_its_own_hold() -> None:
    """P24. Node 4 has acknowledged node 2, and node 1 since, which counts on it when node 2 asks for a promise."""
    c = parted((1, 2, 4), LEASE)
    heard = elect_former(c)
    c.hand(Packet(2, 4, Heartbeat(heard, 1, 7, connected=True)))
    c.now += LEASE.length_s / 2
    c.run_timers()
    c.deliver(Heartbeat, frm=1, to=4)
    c.deliver(HeartbeatAck, frm=4, to=1)
    c.wire.clear()
    c.now += LEASE.length_s / 2 + 0.01
    assert c.has_lease(1)
    prepare = Packet(2, 4, Prepare(heard, 6))
    c.hand(prepare)
    assert c.on_wire(Promise) == []
    c.now += LEASE.length_s / 2
    assert not c.has_lease(1)
    c.hand(prepare)
    assert len(c.on_wire(Promise, to=2)) == 1


def test_a_timeout_now_from_a_leader_of_former_members_is_ignored() -> None:
    """P37. Node 4 was told late; it follows node 1, which needs no successor."""
    c = parted((1, 3, 4))
    heard = elect_former(c)
    c.hand(Packet(2, 4, TimeoutNow(heard, 7, 1, 4)))
    assert c.replica(4).role is Role.FOLLOWER
    assert c.replica(4).leader == 1
