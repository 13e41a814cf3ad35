"""Slow disks make a cluster slow, and do not stop it (P18, P19)."""

import pytest

from paxoskv.paxos.messages import Prepare, Promise
from paxoskv.paxos.timing import Timing
from tests.paxos.world import TICK_S, TIMEOUT_S, Cluster

pytestmark = pytest.mark.core


def led(nodes=3, seed=1):
    c = Cluster(nodes, seed=seed)
    c.elect(1)
    c.write(1, b"quick")
    return c


def hang(c, *nodes):
    for node in nodes:
        c.hold_disk(node)
    return c.propose(1, b"slow")


def time_to_elect(c, syncs_s, within_s):
    """Run disks that commit in groups, until a node other than 1 leads. syncs_s: for nodes 2 and up."""
    began_s, syncing = c.now, {}
    while c.leaders() in ([], [1]):
        assert c.now - began_s < within_s
        for node, sync_s in enumerate(syncs_s, 2):
            c.hold_disk(node)
            if node in syncing and syncing[node][0] <= c.now:
                c.sync(node, syncing.pop(node)[1])
            if node not in syncing and c.nodes[node].cache:
                syncing[node] = c.now + sync_s, len(c.nodes[node].cache)
        c.tick(TICK_S)
    return c.now - began_s


@pytest.mark.parametrize("slow", [(1, 2, 3), (1, 2)])
def test_a_leader_stays_and_serves_reads_if_no_other_node_would_do_better(slow):
    c = led()
    slot, ballot = hang(c, *slow), c.replica(1).ballot
    c.tick(Timing().hung_s + 1)
    token = c.read(3)
    c.settle()
    assert c.reads_done[token] == "ready"
    for node in slow:
        c.release_disk(node)
    c.settle()
    assert (c.chosen[slot], c.replica(1).ballot) == (b"slow", ballot)


@pytest.mark.parametrize("nodes", [3, 5])
def test_a_leader_whose_disk_alone_is_slow_serves_without_it_until_it_hangs(nodes):
    c = led(nodes)
    hang(c, 1)
    c.tick(Timing().hung_s)
    slot, token = c.propose(1, b"still quick"), c.read(1)
    c.settle()
    assert (c.chosen[slot], c.reads_done[token]) == (b"still quick", "ready")
    c.tick_until("a successor leads", within_s=TIMEOUT_S + 0.15, leader_in=list(range(2, nodes + 1)))


@pytest.mark.parametrize(("slow", "stays"), [((1,), False), ((1, 2), True), ((1, 2, 3), True)])
def test_a_leader_whose_backlog_holds_up_writes_makes_way_for_better_disks(slow, stays):
    c = led()
    hang(c, *slow)
    c.propose(1, b"more")
    c.replica(1).is_backlogged = True
    c.tick(TIMEOUT_S + 0.15)
    assert (c.leaders() == [1]) == stays


def test_a_leader_with_a_backlog_stays_if_a_successor_would_need_its_disk():
    c = led()
    c.crash(3)
    c.tick(1)
    hang(c, 1)
    c.replica(1).is_backlogged = True
    c.tick(TIMEOUT_S + 0.15)
    assert c.leaders() == [1]


def test_a_leader_with_a_hung_disk_makes_way_for_a_quorum_that_it_cannot_see():
    c = led()
    c.cut(1, 3)
    hang(c, 1)
    c.tick(3)
    assert c.leaders() == [1]
    c.tick_until("a successor leads", within_s=Timing().hung_s, leader_in=[2, 3])


@pytest.mark.parametrize("seed", [1, 2, 3])
@pytest.mark.parametrize("syncs_s", [(0.5, 0.5), (2, 2), (0, 2), (2, 1.2), (0.3, 1, 2, 2), (2, 2, 2, 2)])
def test_an_election_takes_a_few_syncs(syncs_s, seed):
    c = led(1 + len(syncs_s), seed)
    c.crash(1)
    assert time_to_elect(c, syncs_s, 30) < 1 + 3 * max(syncs_s)


def test_an_election_ends_however_slow_the_disks_are():
    c = led()
    c.crash(1)
    assert time_to_elect(c, (12, 12), 200) > 24


def test_a_candidate_asks_again_for_a_promise_that_was_lost():
    c = Cluster()
    c.campaign(1)
    ballot = c.replica(1).promised
    c.deliver(Prepare)
    c.take(Promise)
    c.tick_until("it leads", within_s=2 * TIMEOUT_S, leader=1)
    assert c.replica(1).ballot == ballot


def test_a_candidate_with_a_dead_disk_holds_up_nobody():
    c = led(5)
    c.crash(1)
    assert time_to_elect(c, (0, 0, 0, 1000), 30) < 1.5


def test_a_slow_leader_stays_if_its_successor_does_not_take_over():
    c = led()
    ballot = c.replica(1).ballot
    hang(c, 1, 2, 3)
    c.tick(2)
    c.carry_out(c.nodes[1], c.replica(1).hand_over(2, c.now))
    c.tick(2 * TIMEOUT_S)
    assert c.replica(1).can_propose()
    assert [c.replica(node).ballot for node in c.nodes] == [ballot] * 3


def test_a_proposal_that_has_only_just_been_sent_does_not_make_the_followers_look_slow():
    """A busy leader always has such a proposal, and so it would never make way."""
    c = led()
    hang(c, 1)
    c.tick(TIMEOUT_S + 0.15)
    c.propose(1, b"more")
    c.replica(1).is_backlogged = True
    c.run_timers()
    assert c.leaders() == []


def test_one_slow_sync_extends_the_time_for_writes_only_while_slots_are_open():
    c = led()
    hang(c, 1)
    c.tick(0.3)
    c.release_disk(1)
    assert [c.replica(node).sync_s(c.now) for node in (1, 2)] == [0, 0]
    hang(c, 1)
    assert c.replica(1).sync_s(c.now) == pytest.approx(0.3)
