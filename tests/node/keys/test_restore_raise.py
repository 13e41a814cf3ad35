"""A restored cluster takes no write and confirms no read before a leader has raised its revision (P87)."""

from itertools import count
from types import SimpleNamespace

import pytest

from paxoskv.kv import commands
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.operations import RESTORE_RAISE
from paxoskv.kv.state.pending_raise import PendingRaise
from paxoskv.kv.state_machine import Machine
from paxoskv.kv.validation import admit, admit_puts
from paxoskv.net import protocol
from paxoskv.node.client_services import Service
from paxoskv.node.keys import restore_raise
from paxoskv.node.keys.restore_raise import clock_problem
from paxoskv.node.replication.engine import NOT_RAISED
from paxoskv.paxos.lease import NO_LEASES, LeaseTerms
from tests.kv.driver import Driver
from tests.node.lab import OPEN, TICK_S, Answers, Lab, configured

pytestmark = pytest.mark.core

BACKUP_US = 1_800_000_000_000_000
LATER_US = BACKUP_US + 60_000_000
REFUSED = (protocol.UNAVAILABLE, NOT_RAISED)
TTL_MS = 3000


def just_restored(limits: KvLimits) -> Machine:
    """Return a state with a session and a lease. The log of a lab begins at slot 0, so the state does too."""
    driver = Driver(limits)
    driver.grant(TTL_MS)
    machine = driver.machine
    machine.applied_slot = machine.batch_slot = 0
    machine.pending_raise, machine.features = PendingRaise(BACKUP_US), frozenset({RESTORE_RAISE})
    return machine


class Restored:
    """Three restored nodes, of which the first leads. time_us: what their wall clocks show."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, time_us: int, lease: LeaseTerms = NO_LEASES) -> None:
        self.time_us = time_us
        monkeypatch.setattr(restore_raise, "time", SimpleNamespace(time_ns=lambda: self.time_us * 1000))
        self.lab = lab = Lab(3, machine=just_restored, lease=lease)
        self.services = {}
        for node, seat in lab.seats.items():
            self.services[node] = Service(configured(), seat.engine, seat.mesh, lab.scheduler, SimpleNamespace())
            seat.listeners.append(self.services[node])
        self._answers, self._numbers = Answers(), count(1)
        lab.elect(1)

    def tick(self, times: int = 1) -> None:
        for _ in range(times):
            self.lab.now_s += TICK_S
            for node in self.services.keys() - self.lab.cut:
                self.lab.seats[node].engine.on_timer()
                self.services[node].on_timer()
            self.lab.settle()

    def write(self, command: bytes, node: int = 1) -> tuple | None:
        """Return the answer to a write, or None if it has none yet."""
        number = next(self._numbers)
        self.services[node].router.route(admit(command, KvLimits()), self._answers.waiter(number))
        return self._answer(number)

    def put_together(self) -> tuple | None:
        """Like `write`, by the fast path for plain puts."""
        number = next(self._numbers)
        encoded, puts = admit_puts([commands.put(1, 9, 1, b"k", b"v")], KvLimits())
        self.services[1].proposals.submit_puts(encoded, puts, [self._answers.waiter(number)])
        return self._answer(number)

    def read(self, node: int, mode: int = protocol.LINEARIZABLE) -> tuple | None:
        """Return the answer to a read of the revision."""
        number, machine = next(self._numbers), self.lab.seats[node].engine.machine

        def serve(waiter) -> None:
            waiter.sink.answer(waiter.number, protocol.OK, machine.revision)

        self.services[node].reads.read(mode, 0, serve, self._answers.waiter(number))
        return self._answer(number)

    def _answer(self, number: int) -> tuple | None:
        self.lab.settle()
        self.lab.let_pass(TICK_S)  # A batch may wait a moment for more writes.
        self.lab.settle()
        return self._answers.got.get(number)

    def revisions(self) -> list[int]:
        return [seat.engine.machine.revision for seat in self.lab.seats.values()]

    def depose_first(self) -> None:
        """Let node 1 fall silent, until another node leads. Return before that node has had a tick."""
        self.lab.cut = {1}
        while not any(self.lab.seats[node].engine.leads for node in (2, 3)):
            self.lab.now_s += TICK_S
            for node in (2, 3):
                self.lab.seats[node].engine.on_timer()
            self.lab.settle()

    @property
    def successor(self) -> int:
        return 2 if self.lab.seats[2].engine.leads else 3


def test_the_leader_raises_the_revision_by_itself_and_only_once(monkeypatch) -> None:
    cluster = Restored(monkeypatch, LATER_US)
    cluster.tick(20)
    assert cluster.revisions() == [LATER_US] * 3
    slot = cluster.lab.engine.machine.applied_slot
    cluster.tick(20)
    assert cluster.lab.engine.machine.applied_slot == slot
    assert cluster.write(OPEN)[2][3] == LATER_US + 1
    assert [cluster.read(node) for node in (1, 2)] == [(protocol.OK, LATER_US)] * 2


def test_a_backup_that_exceeds_the_quota_is_raised_too(monkeypatch) -> None:
    """Otherwise nobody could delete keys to make room."""
    cluster = Restored(monkeypatch, LATER_US)
    cluster.lab.engine.machine.set_quota_bytes = 1
    assert cluster.lab.engine.machine.usage().is_full
    cluster.tick()
    assert cluster.lab.engine.machine.revision == LATER_US


def test_no_write_passes_before_the_raise(monkeypatch) -> None:
    cluster = Restored(monkeypatch, LATER_US)
    writes = OPEN, commands.put(1, 9, 1, b"k", b"v"), commands.grant(1, 9, 1, 9000), commands.keep_alive([1])
    assert {cluster.write(command)[:2] for command in writes} == {REFUSED}
    assert cluster.put_together()[:2] == REFUSED
    assert cluster.revisions() == [0] * 3


def test_no_write_is_proposed_behind_a_raise_that_is_not_chosen_yet(monkeypatch) -> None:
    """The next leader could keep the write, and fill the slot of the raise with a no-op."""
    cluster = Restored(monkeypatch, LATER_US)
    cluster.lab.cut = {2, 3}
    cluster.tick()
    assert cluster.lab.engine.replica.next_slot == cluster.lab.engine.machine.applied_slot + 2
    assert cluster.write(OPEN)[:2] == REFUSED


def test_only_stale_reads_are_served_before_the_raise(monkeypatch) -> None:
    cluster = Restored(monkeypatch, BACKUP_US, LeaseTerms(0.2, 0.01))
    cluster.tick(20)
    assert cluster.lab.engine.has_lease()
    for node in (1, 2):
        assert {cluster.read(node, mode)[:2] for mode in (protocol.LINEARIZABLE, protocol.LEASE_READ)} == {REFUSED}
        assert cluster.read(node, protocol.STALE) == (protocol.OK, 0)


@pytest.mark.parametrize("hearers", [(), (2,), (2, 3)], ids=["nobody", "one follower", "both followers"])
def test_the_next_leader_takes_over_if_the_first_one_crashes_with_its_raise_open(monkeypatch, hearers) -> None:
    cluster = Restored(monkeypatch, LATER_US)
    lab = cluster.lab
    cluster.services[1].on_timer()
    lab.end_turn()
    lab.cut = {2, 3} - set(hearers)
    lab.deliver()
    cluster.depose_first()
    cluster.time_us += 1000
    if not hearers:
        assert cluster.write(OPEN, cluster.successor)[:2] == REFUSED
    cluster.tick(20)
    raised_us = LATER_US if hearers else LATER_US + 1000
    assert cluster.write(OPEN, cluster.successor)[2][3] == raised_us + 1
    lab.cut = set()
    cluster.tick(20)
    assert cluster.revisions()[1:] == [raised_us] * 2


def test_a_leader_whose_raise_was_lost_proposes_it_again(monkeypatch) -> None:
    cluster = Restored(monkeypatch, LATER_US)
    cluster.lab.cut = {2, 3}
    cluster.tick()
    cluster.time_us = BACKUP_US
    cluster.depose_first()
    cluster.lab.cut = set()
    cluster.tick(20)
    assert (cluster.lab.engine.leads, cluster.revisions()) == (False, [0] * 3)
    cluster.lab.seats[cluster.successor].engine.step_down()
    cluster.lab.elect(1)
    cluster.time_us = LATER_US + 1000
    cluster.tick(20)
    assert cluster.revisions() == [LATER_US + 1000] * 3


def test_a_clock_that_is_not_past_the_backup_stops_writes_until_it_is_corrected(monkeypatch) -> None:
    cluster = Restored(monkeypatch, BACKUP_US - 3600 * 10**6)
    problem, *of_followers = (clock_problem(seat.engine) for seat in cluster.lab.seats.values())
    assert "3,600 s behind the backup" in problem
    assert f"--revision above {BACKUP_US}" in problem
    assert of_followers == [None, None]
    cluster.time_us = BACKUP_US
    cluster.tick(20)
    assert cluster.write(OPEN)[:2] == REFUSED
    cluster.time_us = BACKUP_US + 1
    assert clock_problem(cluster.lab.engine) is None
    cluster.tick()
    assert cluster.write(OPEN)[2][3] == BACKUP_US + 2


def test_a_lease_keeps_its_time_while_nobody_can_renew_it(monkeypatch) -> None:
    cluster = Restored(monkeypatch, BACKUP_US)
    cluster.tick(round(2 * TTL_MS / 1000 / TICK_S))
    cluster.time_us = LATER_US
    cluster.tick()
    assert cluster.write(commands.keep_alive([1]))[2][3] == (TTL_MS,)
