"""Beside members of 0.7.0, which send no `Ability`, a leader with a bad disk makes way as it did in that release."""

import pytest

from paxoskv.paxos.messages import Ability, Full, PreVote
from paxoskv.paxos.timing import Timing
from tests.paxos.slow_links import SlowCluster
from tests.paxos.world import TIMEOUT_S, Packet

pytestmark = pytest.mark.core


class MixedCluster(SlowCluster):
    """No report gets through, and each node takes all others for older ones."""

    def __init__(self, nodes=3, **options):
        super().__init__(nodes, **options)
        for node in self.nodes:
            self.replica(node).older_peers.nodes = self.nodes.keys() - {node}

    def hand(self, packet):
        if not isinstance(packet.message, Ability):
            super().hand(packet)

    def fill(self, *nodes, is_full=True):
        for node in nodes:
            self.fill_disk(node, is_full)


@pytest.mark.parametrize("trip_s", [0.0, 0.3])
def test_a_leader_with_a_full_disk_makes_way_for_followers_that_have_not_reported_one(trip_s):
    c = MixedCluster()
    c.slow_down(trip_s)
    c.fill(1)
    c.tick_until("a successor", within_s=10, leader_in=[2, 3])


@pytest.mark.parametrize("disk", ["full", "hung"])
def test_a_leader_with_a_bad_disk_makes_way_for_a_quorum_that_it_cannot_hear(disk):
    c = MixedCluster()
    c.cut(1, 3)
    c.tick(1)
    if disk == "full":
        c.fill(1)
    else:
        c.hold_disk(1)
        c.propose(1, b"a")
    c.tick_until("a successor", within_s=Timing().hung_s + 2, leader_in=[2, 3])


def test_a_leader_stays_if_its_disk_hangs_together_with_another():
    c = MixedCluster()
    c.hold_disk(1)
    c.hold_disk(2)
    c.propose(1, b"a")
    c.tick(Timing().hung_s + 2)
    assert c.resignations == []


@pytest.mark.parametrize(("dead", "full"), [((), (1, 2, 3)), ((5,), (1, 4)), ((5,), (3, 4))])
def test_a_leader_stays_if_full_disks_leave_no_quorum(dead, full):
    c = MixedCluster(5)
    for node in dead:
        c.crash(node)
    c.tick(1)
    c.fill(*full)
    c.tick(Timing().patience_s_max + 1)
    assert (c.resignations, c.replica(1).starved_by) == ([], full)


@pytest.mark.parametrize(("full", "leaders"), [((), [1]), ((1, 2), [1]), ((1,), [])])
def test_only_a_leader_with_a_full_disk_resigns_on_a_late_ask_of_a_follower_with_room(full, leaders):
    c = MixedCluster()
    c.crash(3)
    c.tick(1.0)
    c.fill(*full)
    c.tick(1.0)
    c.hand(Packet(2, 1, PreVote(7)))
    assert c.leaders() == leaders


def test_a_follower_with_a_full_disk_does_not_offer_to_take_over():
    c = MixedCluster()
    c.cut(1, 3)
    c.tick(1.0)
    c.fill(2)
    c.tick(1.0)
    c.hand(Packet(1, 2, Full(c.replica(1).ballot)))
    assert not c.on_wire(PreVote, frm=2)


def test_only_full_disk_reports_of_members_for_the_current_ballot_count():
    """P31: what was said to another leadership, or by somebody without a vote, starves nobody."""
    c = MixedCluster(4, members=(1, 2, 3))
    former = c.replica(1).ballot
    c.fill(2, 3)
    c.run_timers()
    late = c.take(Full)
    assert {(packet.frm, packet.to) for packet in late} == {(2, 1), (3, 1)}
    c.fill(2, 3, is_full=False)
    c.elect(2)
    c.elect(1)
    assert c.replica(1).ballot > former
    c.put([*late, Packet(4, 1, Full(c.replica(1).ballot))])
    c.tick(0.1)
    assert c.replica(1).can_propose()
    c.fill(2, 3, 4)
    c.tick(0.1)
    assert c.replica(1).starved_by == (2, 3)


@pytest.mark.parametrize("why", ["is upgraded", "is not heard"])
def test_an_ask_is_no_offer_from_an_upgraded_or_silent_follower(why):
    c = MixedCluster()
    c.crash(3)
    c.tick(1.0)
    c.fill(1)
    if why == "is upgraded":
        c.replica(1).older_peers.nodes = {3}
    else:
        c.now += 1.5 * TIMEOUT_S
    c.hand(Packet(2, 1, PreVote(7)))
    assert c.leaders() == [1]


@pytest.mark.parametrize(("dead", "full", "older", "told"), [(3, (1,), {3}, 0), (3, (1,), {2}, 1), (0, (1, 2), {2}, 0)])
def test_a_full_leader_tells_only_older_followers_and_only_if_a_member_is_silent(dead, full, older, told):
    c = MixedCluster()
    c.replica(1).older_peers.nodes = older
    if dead:
        c.crash(dead)
    c.tick(1.0)
    c.fill(*full[1:])
    c.tick(0.1)
    c.fill(1)
    c.run_timers()
    assert len(c.on_wire(Full, frm=1)) == told


def test_a_full_leader_that_hears_a_quorum_with_room_tells_no_follower_and_waits_for_their_reports():
    c = MixedCluster(5)
    c.crash(5)
    c.tick(1.0)
    c.fill(1)
    c.run_timers()
    assert not c.on_wire(Full)


@pytest.mark.parametrize(("dead", "stays"), [((), False), ((3,), True)])
def test_a_leader_with_a_backlog_makes_way_only_for_followers_that_it_hears(dead, stays):
    c = MixedCluster()
    for node in dead:
        c.crash(node)
    c.tick(1)
    c.hold_disk(1)
    c.propose(1, b"a")
    c.replica(1).is_backlogged = True
    c.tick(1)
    assert (c.leaders() == [1]) == stays


@pytest.mark.parametrize("after_s", [0.3, 0.35])
def test_a_full_disk_does_not_seem_good_at_the_moment_when_its_node_falls_silent(after_s):
    """A peer answers two heartbeats for each report that it sends, so its last report may be the older sign."""
    c = MixedCluster()
    c.fill(2)
    c.tick(0.1)
    c.fill(1)
    c.tick(after_s)
    c.crash(2)
    c.tick(2 * TIMEOUT_S)
    assert c.resignations == []
