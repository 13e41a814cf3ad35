"""Members that change while everything runs (P17): whose votes and promises count for which slot."""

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


def test_a_swap_takes_effect_by_itself_and_the_leader_goes_on() -> None:
    """An idle log too: no-ops carry it to the slot from which the new members decide."""
    c = Cluster(4, members=(1, 2, 3))
    c.elect(1)
    c.write(1, b"before", change((1, 2, 4), listeners=(3,)))
    assert c.leaders() == [1]
    c.isolate(2)
    c.tick(0.1)
    c.write(1, b"after")
    assert b"after" in c.chosen.values(), "node 4 votes"
    assert len({slot for node, slot in c.commit_slots().items() if node != 2}) == 1, "node 3 still listens"
    c.heal()
    c.isolate(4)
    c.isolate(2)
    c.propose(1, b"never")
    c.tick(0.1)
    assert b"never" not in c.chosen.values(), "node 3 does not"


def test_all_members_are_replaced_at_once() -> None:
    """Old and new quorums have nobody in common."""
    c = Cluster(6, members=(1, 2, 3), alpha=ALPHA)
    c.elect(1)
    c.write(1, b"before", change((4, 5, 6), listeners=(1, 2, 3)))
    c.tick_until("a new member", leader_in=[4, 5, 6])
    for former in (1, 2, 3):
        c.crash(former)
    c.write(c.leaders()[0], b"after")
    assert b"after" in c.chosen.values()
    c.crash(c.leaders()[0])
    c.tick_until("another one", leader_in=[4, 5, 6])


def test_larger_quorums_need_new_promises_although_nobody_is_new() -> None:
    """Three of five choose until the change, and three elect; then two do, and four have to promise."""
    c = Cluster(5, alpha=ALPHA)
    c.elect(1)
    c.crash(5)
    c.crash(4)
    c.write(1, b"x", change(range(1, 6), phase2=2))
    assert c.replica(1).is_renewing
    c.restart(4)
    c.tick_until("a leader", leader_in=[1, 2, 3, 4])


def test_the_leader_goes_on_under_its_ballot_while_members_change() -> None:
    """It has the promises of the next ones before the last slot of the present ones is chosen: nobody waits."""
    c = Cluster(5, members=(1, 2, 3), alpha=64)
    c.elect(1)
    ballot = c.replica(1).ballot
    c.propose(1, change((1, 4, 5), listeners=(2, 3)))
    for _ in range(200):
        c.tick(0.01)
        assert c.leaders() == [1]
    assert c.replica(1).members == (1, 4, 5)
    assert c.replica(1).ballot == ballot
    slot = c.propose(1, b"x")
    c.settle()
    assert c.chosen[slot] == b"x"


def run_ahead(c: Cluster) -> int:
    """Node 1 leads 1 to 3 and then 1, 2 and 4 to 6, who choose x without 2. Return its slot.

    Then node 1 dies: 2 and 3 have voted for the change, and nobody has told them that it is chosen.
    """
    c.elect(1)
    c.propose(1, change((1, 2, 4, 5, 6), listeners=(3,)))
    while c.leaders():
        packet = c.wire.pop(0)
        if packet.to in (2, 3) and isinstance(packet.message, Accept):
            packet = Packet(1, packet.to, replace(packet.message, commit_slot=0))
        c.hand(packet)
    c.wire = [packet for packet in c.wire if packet.to not in (2, 3)]
    c.cut(1, 2)
    c.cut(1, 3)
    c.settle()
    slot = c.propose(1, b"x")
    c.settle()
    c.crash(1)
    c.heal()
    assert c.chosen[slot] == b"x"
    assert c.commit_slots()[2] < slot - ALPHA
    return slot


def test_a_successor_that_does_not_know_of_the_change_yet_finds_what_the_new_members_chose() -> None:
    """Elected by 2 and 3, node 2 may finish the slots of the former members, and needs new promises for the rest."""
    c = Cluster(6, members=(1, 2, 3), alpha=ALPHA)
    slot = run_ahead(c)
    c.elect(2)
    assert c.commit_slots()[2] > slot
    assert c.chosen[slot] == b"x"


def test_promises_that_were_asked_for_early_tell_what_the_new_members_chose() -> None:
    """Node 2 has them before the last slot of the former members is chosen, and goes on under the same ballot."""
    c = Cluster(6, members=(1, 2, 3), alpha=ALPHA)
    slot = run_ahead(c)
    c.keep_links((2, 3))
    c.campaign(2)
    c.deliver(Prepare, to=3)
    c.deliver(Promise, to=2)
    ballot = c.replica(2).ballot
    c.heal()
    change_, *others = c.take(Accept, to=3)
    c.hand(change_)
    c.deliver(Accepted, to=2)
    c.deliver(Prepare)
    c.deliver(Promise)
    assert c.replica(2).members == (1, 2, 3)
    c.put(others)
    c.settle()
    assert c.leaders() == [2]
    assert c.replica(2).ballot == ballot
    assert c.replica(2).members == (1, 2, 4, 5, 6)
    assert c.commit_slots()[2] > slot
    assert c.chosen[slot] == b"x"


def test_an_answer_that_still_arrives_in_parts_does_not_end_the_leadership(monkeypatch: pytest.MonkeyPatch) -> None:
    """P12. Node 4 has answered node 1 at length when that is elected by the former members; the rest comes later.

    By then node 1 needs promises of the new members, and takes what comes for the answer to that question.
    """
    monkeypatch.setattr(acceptor, "PART_VOTES_MAX", 1)
    c = Cluster(4, members=(1, 2, 3), alpha=16)
    c.elect(3)
    for value in (change((1, 4), listeners=(2,)), b"a", b"b"):
        c.propose(3, value)
    c.deliver(Accept)
    c.crash(3)
    c.wire.clear()
    c.campaign(1)
    c.deliver(Prepare)
    first, *others = c.take(Promise, frm=4, to=1)
    c.hand(first)
    c.deliver(Promise, frm=2)
    ballot = c.replica(1).ballot
    c.deliver(Accept, to=2)
    c.deliver(Accepted, frm=2, to=1)
    for part in others:
        c.hand(part)
    while c.replica(1).members != (1, 4):
        c.tick(TICK_S)
        assert c.leaders() == [1]
    assert c.replica(1).ballot == ballot


def test_a_repeated_prepare_finds_the_values_that_the_new_members_chose() -> None:
    """P2c. What node 2 asked the new members early is lost; it asks again once they decide, for all of their slots."""
    c = Cluster(6, members=(1, 2, 3), alpha=ALPHA)
    slot = run_ahead(c)
    c.keep_links((2, 3))
    c.campaign(2)
    c.deliver(Prepare, to=3)
    c.deliver(Promise, to=2)
    c.heal()
    while c.replica(2).members == (1, 2, 3):
        c.hand(c.wire.pop(0))
    asked = c.take(Prepare, frm=2)
    early, again = asked[: len(asked) // 2], asked[len(asked) // 2 :]
    assert {packet.to for packet in early} == {packet.to for packet in again}
    c.put(again)
    c.deliver(Prepare)
    c.deliver(Promise)
    c.tick(0.1)
    assert c.leaders() == [2]
    assert c.commit_slots()[2] > slot
    assert c.chosen[slot] == b"x"


def test_the_next_members_are_asked_once_for_their_promises() -> None:
    """Their answers may be large, and one that is on its way would count no more."""
    c = Cluster(4, members=(1, 2, 3), alpha=64)
    c.elect(1)
    c.propose(1, change((1, 2, 4)))
    c.settle()
    for _ in range(5):
        c.now += TICK_S
        c.run_timers()
        assert c.on_wire(Prepare) == []
        c.settle()
    assert c.replica(1).members == (1, 2, 3)


def test_promises_for_the_next_members_end_with_the_leadership_that_asked_for_them() -> None:
    """P11. Node 1 loses the lead while a change is under way, and leads again, under a ballot that nobody promised."""
    c = Cluster(4, members=(1, 2, 3), alpha=128)
    c.elect(1)
    c.propose(1, change((1, 2, 4), listeners=(3,)))
    c.settle()
    ballot = c.replica(1).ballot
    c.elect(2)
    assert c.replica(2).members == (1, 2, 3)
    c.elect(1)
    c.tick(1.0)
    assert c.leaders() == [1]
    assert c.replica(1).members == (1, 2, 4)
    assert c.replica(1).ballot > ballot


def test_a_leader_that_was_removed_asks_for_nothing_and_says_so_at_once() -> None:
    """It has no vote among the new members: whoever waits for it had better ask them."""
    c = Cluster(4, members=(1, 2, 3), alpha=ALPHA)
    c.elect(1)
    c.propose(1, change((2, 3, 4), listeners=(1,)))
    token = c.read(1)
    while c.replica(1).members == (1, 2, 3):
        packet = c.wire.pop(0)
        if not isinstance(packet.message, HeartbeatAck):  # the former members would confirm the read
            c.hand(packet)
    assert c.replica(1).role is Role.FOLLOWER
    assert not c.replica(1).is_renewing
    assert c.reads_done[token] == "failed"
    assert c.on_wire(Prepare, frm=1) == []


def test_a_candidate_that_learns_of_the_change_is_not_elected_by_former_members() -> None:
    """Nodes 2 and 3 promise node 2 its ballot. Then it learns so much that the next slot has other members, and a y."""
    c = Cluster(6, members=(1, 2, 3), alpha=ALPHA)
    run_ahead(c)
    c.isolate(2)
    c.tick_until("a new member", leader_in=[4, 5, 6])
    c.tick(0.1)
    c.isolate(3)
    c.write(c.leaders()[0], b"y")
    c.keep_links((2, 3), (4, 5), (5, 6), (4, 6))
    c.campaign(2)
    assert c.commit_slots()[2] < c.commit_slots()[3]
    c.deliver(Prepare, to=3)
    c.deliver(Promise, to=2)
    c.deliver(CatchUp, to=3)
    c.deliver(Learn, to=2)
    assert c.commit_slots()[2] == c.commit_slots()[3]
    assert c.replica(2).role is Role.FOLLOWER, "it need not depose whom the new members have elected"
    c.heal()
    c.tick_until("a leader", leader_in=[2, 4, 5, 6])


def test_a_leader_does_not_propose_in_a_slot_whose_members_are_unknown() -> None:
    """At most alpha slots are ahead of what is applied, however wide the window is."""
    c = Cluster(3, alpha=ALPHA)
    c.elect(1)
    slots = [c.propose(1, b"x") for _ in range(ALPHA)]
    assert not c.replica(1).can_propose()
    c.settle()
    assert c.commit_slots()[1] == slots[-1]
    assert c.replica(1).can_propose()


def test_a_leader_does_not_propose_to_the_old_members_in_a_slot_of_the_new_ones() -> None:
    c = Cluster(4, members=(1, 2, 3), alpha=ALPHA)
    c.elect(1)
    slot = c.propose(1, change((1, 2, 4)))
    for packet in c.take(Accept, to=2):
        c.hand(packet)
    c.deliver(Accepted, to=1)
    assert c.commit_slots()[1] == slot
    assert c.replica(1).next_slot == slot + ALPHA, "after the no-ops, which are in flight"
    assert not c.replica(1).can_propose()


def renewing(c: Cluster) -> int:
    """Node 1 has led 1 to 3, and asks 1, 2 and 4 for their promises. Return a read that it has to confirm."""
    c.elect(1)
    c.propose(1, change((1, 2, 4)))
    token = c.read(1)
    while c.leaders():
        packet = c.wire.pop(0)
        if not isinstance(packet.message, HeartbeatAck):  # the former members would confirm it
            c.hand(packet)
    assert c.replica(1).is_renewing
    return token


def settle_unconfirmed(c: Cluster) -> None:
    """Deliver everything but what would confirm reads among the former members."""
    while c.wire:
        packet = c.wire.pop(0)
        if not isinstance(packet.message, HeartbeatAck):
            c.hand(packet)


def test_reads_wait_while_new_members_promise_the_ballot_of_the_leader() -> None:
    """They are confirmed under the new one (P23)."""
    c = Cluster(4, members=(1, 2, 3), alpha=ALPHA)
    tokens = [renewing(c), c.read(1)]
    assert not c.reads_done
    c.settle()
    assert c.leaders() == [1]
    assert not c.replica(1).is_renewing
    assert [c.reads_done[token] for token in tokens] == ["ready"] * 2


def test_a_follower_need_not_ask_again_because_members_have_changed() -> None:
    """Its leader goes on under the same ballot, so it would not notice that its question was forgotten."""
    c = Cluster(4, members=(1, 2, 3), alpha=64)
    c.elect(1)
    c.propose(1, change((1, 2, 4)))
    c.settle()
    token = c.read(2)
    while c.replica(1).members == (1, 2, 3):
        c.now += TICK_S
        c.run_timers()
        settle_unconfirmed(c)
    assert token not in c.reads_done
    c.tick(0.1)
    assert c.reads_done[token] == "ready"


def test_a_follower_read_succeeds_while_new_members_promise_the_ballot_of_the_leader() -> None:
    """It follows the same leader all the time, so nothing would tell it to ask again."""
    c = Cluster(4, members=(1, 2, 3), alpha=ALPHA)
    renewing(c)
    token = c.read(2)
    c.deliver(ReadIndex, to=1)
    c.settle()
    c.tick(0.1)
    assert c.reads_done[token] == "ready"


def test_a_read_waits_for_nobody_where_its_leader_is_the_last_member() -> None:
    c = Cluster(3, alpha=ALPHA)
    c.elect(1)
    c.propose(1, change((1,), listeners=(2, 3)))
    token = c.read(1)
    settle_unconfirmed(c)
    assert c.replica(1).members == (1,)
    assert c.reads_done[token] == "ready"


def test_reads_fail_where_the_new_members_promise_nothing() -> None:
    c = Cluster(4, members=(1, 2, 3), alpha=ALPHA)
    tokens = [renewing(c), c.read(1)]
    c.isolate(1)
    c.tick(2 * TIMEOUT_S)
    assert not c.replica(1).is_renewing
    assert [c.reads_done[token] for token in tokens] == ["failed"] * 2


def test_writes_go_on_while_no_ops_carry_the_log_to_the_new_members() -> None:
    c = Cluster(4, members=(1, 2, 3), alpha=64)
    c.elect(1)
    c.propose(1, change((1, 2, 4)))
    c.settle()
    slot = c.propose(1, b"between")
    assert c.replica(1).next_slot > slot + 1, "no-ops accompany a write, because a busy log is never idle"
    c.settle()
    assert c.chosen[slot] == b"between"
    assert c.replica(1).members == (1, 2, 3)
    c.tick(0.3)
    assert c.replica(1).members == (1, 2, 4)


def test_the_timer_adds_no_more_no_ops_while_a_slot_is_open() -> None:
    """P26: a batch that carries time waits for all earlier slots, so a steady stream of no-ops would hold it up."""
    c = Cluster(4, members=(1, 2, 3), window=32)
    c.elect(1)
    c.propose(1, change((1, 2, 4)))
    c.settle()
    c.run_timers()
    c.drop(Accept)
    c.run_timers()
    assert c.on_wire(Accept) == []


def test_no_ops_leave_half_of_the_window_to_writes() -> None:
    """Where a round trip takes long, they would fill it, again and again."""
    c = Cluster(4, members=(1, 2, 3), window=4)
    c.elect(1)
    slot = c.propose(1, change((1, 2, 4)))
    c.settle()
    assert c.replica(1).next_slot <= slot + 1 + 4, "a few a tick, however many are chosen in it"
    for _ in range(5):
        c.now += TICK_S
        c.run_timers()
    assert c.replica(1).can_propose()


def test_votes_of_listeners_choose_nothing() -> None:
    c = Cluster(5, members=(1, 2, 3))
    c.elect(1)
    slot = c.propose(1, b"x")
    c.deliver(Accept)
    c.deliver(Accepted, frm=4)
    c.deliver(Accepted, frm=5)
    assert c.commit_slots()[1] < slot
    c.deliver(Accepted, frm=3)
    assert c.commit_slots()[1] == slot


def test_listeners_confirm_no_read_and_keep_no_leader() -> None:
    """P23: others may have elected a successor meanwhile."""
    c = Cluster(5, members=(1, 2, 3))
    c.elect(1)
    c.crash(2)
    c.crash(3)
    token = c.read(1)
    c.settle()
    assert token not in c.reads_done
    c.tick(2 * TIMEOUT_S)
    assert c.reads_done[token] == "failed"
    assert c.leaders() == []


def test_listeners_grant_no_lease() -> None:
    """P24."""
    c = Cluster(5, members=(1, 2, 3), lease=LeaseTerms(0.2, 0.0))
    c.elect(1)
    assert c.has_lease(1)
    c.cut(1, 2)
    c.cut(1, 3)
    c.tick(0.25)
    assert not c.has_lease(1)


def test_promises_of_listeners_elect_nobody() -> None:
    c = Cluster(5, members=(1, 2, 3))
    c.campaign(1)
    c.deliver(Prepare)
    for listener in (4, 5):
        c.deliver(Promise, frm=listener)
    assert c.replica(1).role is Role.CANDIDATE
    c.deliver(Promise, frm=2)
    assert c.replica(1).role is Role.LEADER


def test_a_listener_never_stands() -> None:
    c = Cluster(4, members=(1, 2, 3))
    c.elect(1)
    for member in (1, 2):
        c.crash(member)
    elections = c.oracle.ballots_used
    c.tick(4 * TIMEOUT_S)
    assert c.oracle.ballots_used == elections


def test_a_member_that_never_heard_of_its_removal_disturbs_nobody_for_long() -> None:
    """It still believes in the former members; who knows better teaches it."""
    c = Cluster(5, members=(1, 2, 3), alpha=ALPHA)
    c.elect(1)
    c.isolate(3)
    c.write(1, change((1, 4, 5), listeners=(2, 3)))
    c.write(1, b"x")
    c.tick(2 * TIMEOUT_S)
    c.heal()
    c.tick(2 * TIMEOUT_S)
    assert len(set(c.commit_slots().values())) == 1
    assert c.replica(3).role is Role.FOLLOWER
    assert len(c.leaders()) == 1
