"""Linearizable reads: held until confirmed, shared within a turn, failed when nobody can confirm them (P23)."""

from __future__ import annotations

from collections.abc import Callable
from unittest.mock import Mock

import pytest

from paxoskv.net import protocol
from paxoskv.node.keys.read_barriers import ReadGate, RevisionWaits
from paxoskv.node.request_types import Waiter
from paxoskv.paxos.lease import NO_LEASES, LeaseTerms
from paxoskv.paxos.messages import Accepted, Heartbeat, ReadIndex
from tests.node.lab import Answers, Lab

pytestmark = pytest.mark.core


class ReadGateHarness:
    """The read gate of node 1 of a lab. Every read is answered with the applied slot of its moment.

    served: how many answers were computed. on_serve: what happens in the middle of that.
    """

    def __init__(self, nodes: int, leader: int | None = 1, lease: LeaseTerms = NO_LEASES) -> None:
        self.lab = Lab(nodes, lease=lease)
        self.served = 0
        self.on_serve: Callable[[], None] | None = None
        self.gate = ReadGate(self.lab.engine, self.lab)
        self.lab.seat.listeners.append(self.gate)
        self.answers = Answers()
        if leader is not None:
            self.lab.elect(leader)
        self.lab.seat.take()

    def read(self, *numbers: int) -> None:
        """Ask for reads in this turn."""
        for number in numbers:
            self.gate.submit(self._serve, self.answers.waiter(number))

    def read_leased(self, *numbers: int) -> None:
        """Ask for reads under a lease in this turn."""
        for number in numbers:
            self.gate.submit_leased(self._serve, self.answers.waiter(number))

    def _serve(self, waiter: Waiter) -> None:
        self.served += 1
        if self.on_serve is not None:
            self.on_serve()
        waiter.sink.answer(waiter.number, protocol.OK, self.lab.engine.machine.applied_slot)

    def sent(self, kind: type) -> int:
        """Return how many messages of a kind were sent since the last call."""
        return sum(event[0] == "send" and isinstance(event[2], kind) for event in self.lab.seat.take())


def test_a_leader_answers_when_a_quorum_has_confirmed_it() -> None:
    harness = ReadGateHarness(3)
    harness.read(1)
    harness.lab.end_turn()
    assert harness.answers.got == {}
    harness.lab.settle()
    assert harness.answers.statuses == {1: protocol.OK}


@pytest.mark.parametrize("waits_for", ["the leader", "room"])
def test_nothing_that_has_waited_is_served_from_a_state_that_turned_out_wrong(waits_for: str) -> None:
    """P49. Denials, refused logins and probes wait here too."""
    harness = ReadGateHarness(3, leader=2)
    harness.answers.is_writable = waits_for != "room"
    harness.read(1)
    harness.lab.end_turn()
    if waits_for == "room":
        harness.lab.settle()
        assert harness.answers.held
    harness.lab.engine.distrust("the state differs")
    harness.lab.settle()
    harness.answers.make_room()
    assert (harness.served, harness.answers.got[1][:2]) == (0, (protocol.UNAVAILABLE, "the state differs"))


def test_a_wait_for_a_revision_fails_if_the_state_turned_out_wrong() -> None:
    engine, answers = Mock(distrusted=None), Answers()
    engine.machine.revision = 0
    waits = RevisionWaits(engine, lambda: 0)
    waits.submit(1, lambda _: pytest.fail("it was served"), answers.waiter(1))
    engine.machine.revision, engine.distrusted = 1, "the state differs"
    waits.on_applied()
    assert answers.statuses == {1: protocol.UNAVAILABLE}


def test_all_reads_of_a_turn_share_one_round() -> None:
    harness = ReadGateHarness(3)
    harness.read(*range(1, 1001))
    harness.lab.end_turn()
    assert harness.sent(Heartbeat) == 1, "one of the two others is enough"
    harness.lab.settle()
    assert len(harness.answers.got) == 1000


def test_reads_that_come_during_a_round_share_the_next_one() -> None:
    """The round under way began before they came, so it proves nothing for them."""
    harness = ReadGateHarness(3)
    harness.read(1)
    harness.lab.end_turn()
    for number in (2, 3, 4):
        harness.read(number)
        harness.lab.end_turn()
    assert harness.sent(Heartbeat) == 1
    harness.lab.settle()
    assert harness.sent(Heartbeat) == 1
    assert len(harness.answers.got) == 4


def test_a_follower_asks_the_leader_once_for_a_turn_and_answers_itself() -> None:
    harness = ReadGateHarness(3, leader=2)
    harness.read(1, 2, 3)
    harness.lab.end_turn()
    assert harness.sent(ReadIndex) == 1
    harness.lab.settle()
    assert harness.answers.statuses == dict.fromkeys((1, 2, 3), protocol.OK)


def test_a_follower_waits_until_it_has_applied_what_the_leader_knew() -> None:
    harness = ReadGateHarness(3, leader=2)
    harness.lab.cut.add(1)
    for _ in range(3):
        harness.lab.seats[2].engine.propose(b"")
        harness.lab.settle()
    known = harness.lab.seats[2].engine.machine.applied_slot
    harness.lab.cut.clear()
    harness.read(1)
    harness.lab.settle()
    if not harness.answers.got:  # it still asks for the slots it missed
        harness.lab.now_s += 0.3
        harness.lab.seats[2].engine.on_timer()
        harness.lab.settle()
    assert harness.answers.got == {1: (protocol.OK, known)}


def test_a_leader_without_its_quorum_answers_no_read() -> None:
    harness = ReadGateHarness(3)
    harness.lab.cut |= {2, 3}
    harness.read(1)
    harness.lab.settle()
    assert harness.answers.got == {}
    harness.lab.now_s += 10
    harness.lab.engine.on_timer()
    assert harness.answers.statuses == {1: protocol.UNAVAILABLE}


def test_without_a_leader_a_read_fails_at_once() -> None:
    harness = ReadGateHarness(3, leader=None)
    harness.read(1)
    harness.lab.end_turn()
    assert harness.answers.statuses == {1: protocol.UNAVAILABLE}


def test_a_read_that_follows_a_write_of_the_same_client_sees_it() -> None:
    harness = ReadGateHarness(1)
    before = harness.lab.engine.machine.applied_slot
    harness.lab.engine.propose(b"")
    harness.lab.settle()
    harness.read(1)
    harness.lab.settle()
    assert harness.answers.got == {1: (protocol.OK, before + 1)}


def test_reads_submitted_while_reads_are_served_are_answered_too() -> None:
    """Serving may bring new reads of the same client at once."""
    harness = ReadGateHarness(1)

    def serve_and_ask(waiter: Waiter) -> None:
        waiter.sink.answer(waiter.number, protocol.OK)
        if waiter.number < 5:
            harness.gate.submit(serve_and_ask, harness.answers.waiter(waiter.number + 1))

    harness.gate.submit(serve_and_ask, harness.answers.waiter(1))
    harness.lab.settle()
    assert set(harness.answers.got) == {1, 2, 3, 4, 5}


def test_a_client_that_does_not_read_its_answers_gets_no_more_of_them_made() -> None:
    """H5: what is confirmed waits for room, without taking any."""
    harness = ReadGateHarness(1)
    harness.answers.is_writable = False
    harness.read(1, 2)
    harness.lab.settle()
    assert harness.answers.got == {}
    for work in harness.answers.held:
        work()
    assert harness.answers.statuses == {1: protocol.OK, 2: protocol.OK}


LEASE = LeaseTerms(0.3, 0.0)


def test_under_a_lease_a_leader_answers_at_once_and_asks_nobody() -> None:
    harness = ReadGateHarness(3, lease=LEASE)
    harness.read_leased(1, 2)
    assert harness.answers.statuses == {1: protocol.OK, 2: protocol.OK}
    harness.lab.settle()
    assert harness.sent(Heartbeat) == 0


def test_a_lease_that_ran_out_is_no_reason_to_fail() -> None:
    """It is confirmed like any other read."""
    harness = ReadGateHarness(3, lease=LEASE)
    harness.lab.now_s += LEASE.length_s
    harness.read_leased(1)
    assert (harness.served, harness.answers.got) == (0, {})
    harness.lab.settle()
    assert harness.answers.statuses == {1: protocol.OK}


def test_an_answer_is_computed_before_the_lease_is_looked_at() -> None:
    """P24: the process stands still in between, somebody else is elected and writes; what was computed is old."""
    harness = ReadGateHarness(3, lease=LEASE)

    def stand_still() -> None:
        harness.lab.now_s += LEASE.length_s

    harness.on_serve = stand_still
    harness.read_leased(1)
    assert harness.answers.got == {}
    harness.lab.cut |= {2, 3}
    harness.lab.settle()
    assert harness.answers.got == {}, "nobody confirms the read"
    harness.lab.now_s += 10
    harness.lab.engine.on_timer()
    assert harness.answers.statuses == {1: protocol.UNAVAILABLE}


def test_under_a_lease_everything_chosen_is_applied_before_a_read() -> None:
    """A follower that was told of it may have shown it to somebody already, however late we apply."""
    harness = ReadGateHarness(3, lease=LEASE)
    engine = harness.lab.engine
    engine.propose(b"")
    harness.lab.deliver()
    for seat in harness.lab.seats.values():
        seat.disk.sync()
    before = engine.machine.applied_slot
    engine._unapplied += engine.replica.on_message(2, Accepted(engine.ballot, before + 1), harness.lab.now_s).chosen
    assert (engine.replica.log.commit_slot, engine.machine.applied_slot) == (before + 1, before)
    harness.read_leased(1)
    assert harness.answers.got == {1: (protocol.OK, before + 1)}


def test_a_follower_has_no_lease_and_asks_the_leader() -> None:
    harness = ReadGateHarness(3, leader=2, lease=LEASE)
    harness.read_leased(1)
    harness.lab.end_turn()
    assert harness.sent(ReadIndex) == 1
    harness.lab.settle()
    assert harness.answers.statuses == {1: protocol.OK}


def test_lease_reads_stop_for_a_client_that_does_not_read() -> None:
    """H5; and when it reads again, the lease is another one or none."""
    harness = ReadGateHarness(3, lease=LEASE)
    harness.answers.is_writable = False
    harness.read_leased(1)
    assert (harness.served, harness.answers.got) == (0, {})
    harness.lab.now_s += LEASE.length_s
    harness.answers.held.pop()()
    assert harness.answers.got == {}
    harness.answers.is_writable = True
    harness.lab.settle()
    assert harness.answers.statuses == {1: protocol.OK}
