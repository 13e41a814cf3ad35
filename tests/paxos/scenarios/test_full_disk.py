"""A full disk: no votes and no leadership, but promises still (P9)."""

from __future__ import annotations

import pytest

from paxoskv.paxos.acceptor import NAMED_BYTES_MIN
from paxoskv.paxos.effects import SaveVote
from paxoskv.paxos.messages import Accept, AcceptAgain, CatchUp, Lacks, Prepare, PreVote, Promise
from paxoskv.paxos.replica import Role
from tests.paxos.slow_links import SlowCluster
from tests.paxos.world import TICK_S, Cluster

pytestmark = pytest.mark.core


def fill(c: Cluster, *nodes: int, full: bool = True) -> None:
    """The disks of `nodes` are full, or have space again."""
    for node in nodes:
        c.fill_disk(node, full)


def test_a_leader_whose_disk_is_full_makes_way_soon_and_does_not_come_back() -> None:
    """Not at once: the others have a moment to say that theirs is full, too. Then there is no silence to wait for."""
    c = Cluster()
    c.elect(1)
    fill(c, 1)
    assert not c.replica(1).can_propose()
    c.tick_until("another leads", leader_in=[2, 3], within_s=1.0)
    c.write(c.leaders()[0], b"a")
    for node in (2, 3):
        c.carry_out(c.nodes[node], c.replica(node).step_down(c.now))
        c.tick(1.0)
        assert c.leaders() in ([2], [3])


def test_a_candidate_whose_disk_fills_up_gives_up() -> None:
    c = Cluster()
    c.campaign(2)
    fill(c, 2)
    c.settle()
    assert c.replica(2).role is Role.FOLLOWER


def test_a_node_with_a_full_disk_promises_and_votes_only_for_the_opening_noop() -> None:
    """Its promise elects, and its reserve takes the no-op of the new leadership: default reads go on (P9, P23)."""
    c = Cluster()
    c.elect(1)
    c.crash(1)
    fill(c, 2)
    c.campaign(3)
    c.deliver(Prepare, to=2)
    c.deliver(Promise)
    assert c.leaders() == [3]
    c.tick(0.2)
    assert c.commit_slots()[3] == 2
    assert not c.replica(3).can_propose()
    token = c.read(3)
    c.settle()
    assert c.reads_done[token] == "ready"
    fill(c, 2, full=False)
    c.tick(0.5)
    c.write(3, b"a")
    assert list(c.chosen.values())[-1] == b"a"


def test_a_full_disk_takes_no_write_after_the_beginning_of_a_leadership() -> None:
    c = Cluster()
    c.elect(1)
    fill(c, 2, 3)
    slot, effects = c.replica(1).propose(b"a", c.now)
    c.carry_out(c.nodes[1], effects)
    c.settle()
    assert not any(
        isinstance(write, SaveVote) for node in (2, 3) for _, writes in c.nodes[node].cache for write in writes
    )
    assert c.commit_slots()[1] == slot - 1


def test_a_value_in_flight_when_the_disks_fill_up_is_chosen_under_the_next_leader() -> None:
    """Else its reads would wait until there is room."""
    c = Cluster()
    c.elect(1)
    c.write(1, b"a")
    fill(c, 2, 3)
    _, effects = c.replica(1).propose(b"in flight", c.now)
    c.carry_out(c.nodes[1], effects)
    c.settle()
    fill(c, 1)
    c.carry_out(c.nodes[1], c.replica(1).step_down(c.now))
    c.tick(3.0)
    (leader,) = c.leaders()
    assert b"in flight" in c.chosen.values()
    for _ in range(10):
        c.tick(0.1)
        token = c.read(leader)
        c.settle()
        assert c.reads_done[token] == "ready"
        assert c.leaders() == [leader]
    assert c.replica(leader).starved_by == (1, 2, 3)


def test_a_full_follower_falls_behind_and_catches_up_when_there_is_space() -> None:
    c = Cluster()
    c.elect(1)
    fill(c, 3)
    c.write(1, b"a", b"b", b"c")
    assert c.commit_slots()[3] == 1
    asked = 0
    for _ in range(50):
        c.now += 0.01
        c.run_timers()
        asked += len(c.on_wire(CatchUp, frm=3))
        c.settle()
    assert asked == 0, "what it learned would have to be written"
    fill(c, 3, full=False)
    c.tick(0.5)
    assert len(set(c.commit_slots().values())) == 1


@pytest.mark.parametrize("full", [(2, 3), (1, 2), (1, 2, 3)])
@pytest.mark.parametrize("pause_s", [0.0, 0.15])
def test_reads_continue_when_no_quorum_has_disk_space(full: tuple[int, ...], pause_s: float) -> None:
    """Whoever led instead could have nothing chosen, not even the no-op that reads wait for: so the leader stays.

    No ballot is used up. pause_s: between one disk that fills up and the next one.
    """
    c = Cluster()
    c.elect(1)
    c.write(1, b"a")
    promised = c.replica(1).promised
    for node in full:
        fill(c, node)
        c.tick(pause_s)
    for _ in range(10):
        c.tick(0.1)
        assert c.leaders() == [1]
        tokens = [c.read(1), c.read(2)]
        c.settle()
        assert [c.reads_done.get(token) for token in tokens] == ["ready", "ready"]
    assert not c.replica(1).can_propose()
    assert c.replica(1).starved_by == full
    assert c.replica(1).promised == promised
    fill(c, *full, full=False)
    c.tick(1.0)
    c.write(c.leaders()[0], b"b")


def test_a_disk_that_is_full_beside_a_dead_node_leaves_no_quorum() -> None:
    c = Cluster()
    c.elect(1)
    c.crash(2)
    c.tick(0.5)
    assert c.replica(1).can_propose()
    fill(c, 1)
    c.tick(1.0)
    assert c.leaders() == [1]
    assert c.replica(1).starved_by == (1,)
    c.start(2)
    c.tick(1.0)
    assert c.leaders() in ([2], [3]), "two of three have space, and none of them is the former leader"


@pytest.mark.parametrize("link", [(1, 3), (3, 1)])
def test_a_leader_with_a_full_disk_makes_way_for_a_quorum_that_it_cannot_hear(link) -> None:
    c = Cluster()
    c.elect(1)
    c.cut_one_way(*link)
    c.tick(2.0)
    fill(c, 1)
    c.tick_until("another leads", leader_in=[2, 3], within_s=2.0)
    c.write(c.leaders()[0], b"a")


def test_a_leader_stays_if_a_follower_reaches_a_quorum_only_with_full_disks() -> None:
    """Each election would use up some of the reserve that reads depend on."""
    c = Cluster(5)
    c.elect(1)
    ballot = c.replica(1).ballot
    c.crash(5)
    c.tick(1.0)
    fill(c, 1, 4)
    c.tick(10.0)
    assert (c.leaders(), c.replica(1).ballot, c.replica(1).starved_by) == ([1], ballot, (1, 4))


@pytest.mark.parametrize("space", [1, 2, 3])
def test_when_all_disks_were_full_writes_go_on_once_a_quorum_has_space(space: int) -> None:
    c = Cluster()
    c.elect(1)
    c.write(1, b"a")
    fill(c, 1, 2, 3)
    c.tick(2.0)
    fill(c, *range(1, space + 1), full=False)
    c.tick(2.0)
    assert len(c.leaders()) == 1
    slot = max(c.chosen)
    if space > 1:
        c.write(c.leaders()[0], b"b")
        assert c.chosen[slot + 1] == b"b"
    else:
        assert c.replica(1).starved_by == (2, 3), "the vote of one is no quorum"


def test_a_full_follower_asks_for_no_value_that_it_could_not_keep() -> None:
    """P9, P46: else a large one would travel to it again with every repetition, for as long as the disk is full."""
    c = Cluster()
    c.elect(1)
    fill(c, 3)
    c.crash(2)
    slot = c.propose(1, b"x" * NAMED_BYTES_MIN)
    c.settle()
    named = 0
    for _ in range(100):
        c.now += 0.01
        c.run_timers()
        named += len(c.on_wire(AcceptAgain))
        while c.wire:
            c.hand(c.wire.pop(0))
            assert not c.on_wire(Lacks, Accept)
    assert named > 1
    fill(c, 3, full=False)
    c.tick(0.5)
    assert slot in c.chosen


def behind_and_first_to_campaign(trip_s):
    """Node 3 is behind because its disk is full. It loses the leader first, and already asks when node 2 loses it."""
    c = SlowCluster()
    c.fill_disk(3)
    c.write(1, b"a", b"b")
    c.slow_down(trip_s)
    c.cut(1, 3)
    c.tick(3)
    c.cut(1, 2)
    while c.replica(3).role is not Role.CANDIDATE:
        c.now += TICK_S
        c.run_timers()
        c.wire = [packet for packet in c.wire if packet.frm == 3 or not isinstance(packet.message, PreVote)]
        c.settle()
    return c


@pytest.mark.parametrize("trip_s", [0.3, 0.5])
def test_a_candidate_that_is_behind_and_has_no_room_to_learn_lets_the_others_campaign(trip_s):
    """They wait for five round trips after each of its campaigns, so it could always come first."""
    c = behind_and_first_to_campaign(trip_s)
    c.tick(15)
    token = c.read(2)
    c.tick(2 * trip_s)
    assert (c.leaders(), c.reads_done[token]) == ([2], "ready")


def test_a_candidate_goes_on_if_its_full_disk_is_reported_again():
    c = Cluster()
    fill(c, 1, 2, 3)
    c.campaign(2)
    fill(c, 2)
    c.settle()
    assert c.leaders() == [2]


@pytest.mark.parametrize("is_full", [True, False])
def test_a_candidate_that_has_given_up_for_another_reason_does_not_stand_back(is_full):
    """The one with a full disk gets no promises. The one with room is behind, and gets no values."""
    c = Cluster()
    c.elect(1)
    c.isolate(3)
    c.write(1, b"a")
    c.crash(1)
    c.heal()
    c.replica(2)._election.may_start_pre_vote = lambda now: False
    fill(c, 3, full=is_full)
    ballots = set()
    for _ in range(round(3 / TICK_S)):
        c.now += TICK_S
        c.run_timers()
        while c.wire:
            packet = c.wire.pop(0)
            if isinstance(packet.message, Prepare):
                ballots.add(packet.message.ballot)
            if not isinstance(packet.message, Prepare if is_full else CatchUp):
                c.hand(packet)
    assert len(ballots) > 1
