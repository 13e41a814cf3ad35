"""Nodes that do not share a log, although they are members of one cluster: a directory was exchanged, or lost votes.

Nobody says yes to a value that is not the chosen one as far as it knows, and nobody else is worse off for that (P51).
"""

from __future__ import annotations

import pytest

from paxoskv.paxos.ballot import NO_BALLOT, NOOP, Ballot, Vote
from paxoskv.paxos.messages import Accept, Accepted, CatchUp, Heartbeat, Learn, Prepare, Promise
from paxoskv.paxos.plausibility import Implausible
from paxoskv.paxos.replica import Role
from tests.paxos.journal import FakeJournal
from tests.paxos.world import TIMEOUT_S, Cluster, Packet

pytestmark = pytest.mark.core


def odd_one_out() -> Cluster:
    """Node 3 knows "acknowledged" to be chosen in slot 2; then the other two lose what they had, and lead."""
    c = Cluster()
    c.elect(1)
    c.write(1, b"acknowledged")
    for node in (1, 2):
        c.crash(node)
        c.nodes[node].journal = FakeJournal(promised=c.replica(3).promised)
    c.isolate(3)
    c.oracle.chosen.clear()  # of the two that decide now nobody knows it
    c.oracle.chosen_in.clear()
    c.oracle.prefix_slot = 0
    c.start(1)
    c.start(2)
    c.elect(1)
    return c


def test_a_node_whose_log_differs_from_the_quorum_stops_participating() -> None:
    """H15. It would have agreed to whatever they propose in its old slots, and later have taught them other values."""
    c = odd_one_out()
    c.crash(2)
    c.heal()
    slot = c.propose(1, b"other")
    assert slot == 2
    c.deliver(Accept, to=3)
    assert c.on_wire(Accepted, frm=3) == []
    assert "slot 2" in (c.replica(3).log_conflict or "")
    c.tick(4 * TIMEOUT_S)
    assert c.leaders() == []
    assert c.replica(3).leader is None
    c.now += TIMEOUT_S
    c.run_timers()
    assert c.on_wire(frm=1) != []
    assert c.on_wire(frm=3) == []
    token = c.read(3)
    assert c.reads_done[token] == "failed"
    c.start(2)
    c.tick_until("they go on without it", leader_in=[1, 2])
    c.write(c.leaders()[0], b"more")
    assert b"more" in c.chosen.values()


def test_a_learn_message_from_a_conflicting_log_is_refused() -> None:
    """Its word ends the connection, not the node that hears it."""
    c = Cluster()
    c.elect(1)
    c.write(1, b"a", b"b")
    lesson = Learn(9, 0, ((2, Vote(c.replica(1).ballot, b"a")), (3, Vote(c.replica(1).ballot, b"other"))))
    for node in (1, 2):
        before = c.commit_slots()[node]
        with pytest.raises(Implausible, match="do not share a log"):
            c.hand(Packet(3, node, lesson))
        assert c.commit_slots()[node] == before
    assert c.leaders() == [1]


def test_a_leader_gets_past_slots_that_its_only_follower_knows_to_be_chosen() -> None:
    """Node 1 has them in its journal alone: it reads them back, and says yes as if it remembered them."""
    c = Cluster()
    c.elect(1)
    for value in (b"a", b"b"):
        c.propose(1, value)
    c.deliver(Accept)
    c.deliver(Accepted)
    known = c.propose(1, b"the journal learns what was chosen") - 1
    c.crash(1)
    c.wire.clear()
    c.campaign(2)
    c.deliver(Prepare, to=3)
    c.deliver(Promise, to=2)
    assert c.replica(2).role is Role.LEADER
    c.crash(3)
    c.start(1)
    assert c.commit_slots() == {1: known, 2: 1, 3: 1}
    c.deliver(Accept, to=1)
    c.deliver(Accepted, to=2)
    assert c.commit_slots()[2] == known + 1
    c.tick(TIMEOUT_S)
    assert c.leaders() == [2]
    assert c.commit_slots()[1] == c.commit_slots()[2] > known


def test_a_value_that_is_not_remembered_is_compared_all_the_same() -> None:
    """Node 3 has been restarted, so it knows slot 2 from its journal."""
    c = Cluster()
    c.elect(1)
    c.write(1, b"acknowledged", b"b", b"by this the journal learns what was chosen")
    c.restart(3)
    ballot = Ballot(9, 2)
    c.hand(Packet(2, 3, Accept(ballot, 2, b"other", 1)))
    assert "slot 2" in (c.replica(3).log_conflict or "")
    assert c.on_wire(Accepted, frm=3) == []


def test_a_value_learned_before_a_promise_does_not_count_as_a_vote() -> None:
    """P2c, P51. Node 1 leads under the lowest of three ballots, and proposes what was chosen under the highest one.

    Under the one between, node 4 proposed something else. Were the lessons of nodes 2 and 5 votes, node 1 would take
    its own ballot for that of the choice, and the late proposal of node 4 for the proof that they share no log.
    """
    c = Cluster(5)
    c.elect(4)
    slot = c.propose(4, b"only node 4 has voted for it")
    c.wire.clear()
    c.isolate(4)
    c.campaign(1)
    c.deliver(Prepare, frm=1)
    promises = c.take(Promise, to=1)
    c.wire.clear()
    c.pause(1)
    c.heal()
    c.campaign(4)
    c.deliver(Prepare, frm=4)
    c.deliver(Promise, to=4)
    late = [packet for packet in c.take(Accept, to=1) if packet.message.slot == slot]
    c.wire.clear()
    c.crash(4)
    c.elect(3)
    assert c.chosen[slot] == NOOP
    c.resume(1)
    for node in (2, 5):
        c.now += TIMEOUT_S / 2
        c.hand(Packet(node, 1, Heartbeat(NO_BALLOT, slot, 1, connected=True)))
        c.deliver(CatchUp, frm=1)
    lessons = c.take(Learn, to=1)
    for packet in [*promises, *lessons, *late]:
        c.hand(packet)
    assert c.replica(1).log_conflict is None
    c.tick(4 * TIMEOUT_S)
    assert c.commit_slots()[1] == c.commit_slots()[3] > slot


def test_a_learn_message_from_a_non_voter_does_not_count_as_a_vote() -> None:
    """P17. Node 4 listens; what it tells is in its log, and no member has said so."""
    c = Cluster(4, members=(1, 2, 3))
    c.elect(1)
    slot = c.propose(1, b"x")
    c.hand(Packet(4, 1, Learn(slot, 0, ((slot, Vote(c.replica(1).ballot, b"x")),))))
    assert c.commit_slots()[1] < slot
    c.settle()
    assert c.commit_slots()[1] == slot
