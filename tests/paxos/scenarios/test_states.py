"""Journals that begin late: who was away for longer goes on from the whole state of a peer (P15, P16)."""

from __future__ import annotations

from random import Random

import pytest

from paxoskv.paxos import log
from paxoskv.paxos.ballot import NO_BALLOT, Ballot
from paxoskv.paxos.log import Log
from paxoskv.paxos.messages import Accept, Learn, Prepare, Promise, Rejected
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.replica import Replica, Role, Settings
from paxoskv.paxos.timing import Timing
from tests.paxos.world import Cluster

pytestmark = pytest.mark.core


@pytest.fixture
def c(monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """Node 3 missed slots 2 to 7; the others have trimmed those up to 5, and no memory of them either."""
    monkeypatch.setattr(log, "TAIL_SLOTS", 2)
    c = Cluster()
    c.elect(1)
    c.isolate(3)
    c.write(1, *(b"v%d" % number for number in range(6)))
    for node in (1, 2):
        c.compact(node, 5)
    c.heal()
    return c


def test_a_follower_behind_the_trimmed_log_catches_up_by_state_transfer(c: Cluster) -> None:
    c.tick(0.5)
    assert c.commit_slots() == {1: 7, 2: 7, 3: 1}
    assert c.take_over(3, 1) == 7
    c.write(1, b"later")
    assert c.commit_slots() == {1: 8, 2: 8, 3: 8}
    assert c.behind == {}


def test_a_node_that_gets_no_state_from_the_leader_asks_the_other_members_in_turn(c: Cluster) -> None:
    """P49: in a tie between two states, the leader may have no checkpoint from before the difference."""
    asked = []
    for _ in range(40):
        c.tick(0.05)
        if c.behind:
            asked.append(c.behind.pop(3))
    assert asked[:5] == [1, 2, 1, 2, 1]


def test_slots_that_only_the_leader_has_trimmed_are_learned_from_another_member(c: Cluster) -> None:
    c.write(1, b"x", b"y", b"z")
    c.compact(1, 7)
    c.behind[3] = 2
    c.take_over(3, 2, slot=5)
    c.tick(2)
    assert c.commit_slots() == {1: 10, 2: 10, 3: 10}


def test_a_state_is_followed_by_the_votes_that_were_waiting_for_it(c: Cluster) -> None:
    """P14: the leader has confirmed them already."""
    c.write(1, b"x", b"y")
    assert c.commit_slots()[3] == 1
    assert [(slot, vote.value) for slot, vote in c.replica(3).log.open_votes(1)] == [(8, b"x"), (9, b"y")]
    c.take_over(3, 1, slot=7)
    assert c.commit_slots()[3] == 9


@pytest.mark.parametrize("durable", range(4))
def test_a_crash_after_a_state_was_taken_over_leaves_no_vote_that_passes_for_chosen(durable: int) -> None:
    """P14: node 3 proposed something in slot 2 that nobody heard of. The oracle looks at what its restart finds."""
    c = Cluster()
    c.elect(3)
    c.isolate(3)
    c.propose(3, b"heard by nobody")
    c.wire.clear()
    c.elect(1)
    c.write(1, *(b"v%d" % number for number in range(4)))
    for node in (1, 2):
        c.compact(node, 5)
    c.heal()
    c.hold_disk(3)
    c.behind[3] = 1
    c.take_over(3, 1)
    c.write(1, b"later", b"last")
    c.sync(3, durable)
    c.restart(3)
    c.tick(0.5)
    assert len(set(c.commit_slots().values())) == 1


def test_a_node_that_installs_a_state_promises_the_ballot_of_that_state(c: Cluster) -> None:
    """P1a: a deposed leader would get a vote in a slot of which this node knows nothing but the outcome."""
    c.tick(0.5)
    late = c.propose(1, b"late")
    c.drop(Accept, to=2)
    accepts = c.take(Accept, to=3)
    c.isolate(3)
    c.elect(2)
    c.write(2, b"new")
    ballot = c.replica(2).promised
    for node in (1, 2):
        c.compact(node, late)
    c.behind[3] = 2
    assert c.replica(3).promised < ballot
    c.take_over(3, 2)
    assert c.replica(3).promised == ballot
    c.restart(3)
    c.heal()
    c.put(accepts)
    c.deliver(Accept, to=3)
    assert c.on_wire(Rejected, frm=3)


def test_a_candidate_far_behind_takes_over_a_state_and_leads(c: Cluster) -> None:
    c.campaign(3)
    c.deliver(Prepare)
    c.deliver(Promise)
    c.settle()
    assert c.replica(3).role is Role.CANDIDATE
    [peer] = c.behind.values()
    assert c.take_over(3, peer) == 7
    assert c.leaders() == [3]
    c.settle()
    assert c.commit_slots()[3] > 7


def test_a_leader_needs_nobody_elses_state(c: Cluster) -> None:
    out = c.replica(1).on_message(2, Learn(99, 50, ()), c.now)
    assert out.behind is None
    with pytest.raises(AssertionError, match="behind at slot 50"):
        c.replica(1).on_state(50, Ballot(9, 2), c.now)


def test_an_empty_learn_message_triggers_a_state_transfer_only_beyond_the_own_log(c: Cluster) -> None:
    """P31: a late one, of before this node has caught up."""
    replica = c.replica(2)
    for compacted, behind in ((7, None), (8, 1)):
        assert replica.on_message(1, Learn(99, compacted, ()), c.now).behind == behind


def test_a_node_campaigns_above_the_ballot_of_an_installed_state() -> None:
    """P65: also where nobody has told it of that ballot otherwise."""
    replica = Replica(Settings(1, Quorums.of([1]), Timing()), Log(), NO_BALLOT, Random(1), 0.0)
    replica.on_state(50, Ballot(9, 2), 0.0)
    now = 0.0
    while replica.role is Role.FOLLOWER:
        now += 0.01
        replica.on_timer(now)
    assert replica.promised == Ballot(10, 1)
