"""The commit delay: a wait for clients that come back, and no wait for those that do not."""

from __future__ import annotations

from itertools import pairwise

import pytest

from paxoskv.node.keys.commit_delay import COMMAND_S, DELAY_S_MAX, SKIPPED_MAX, TIMER_S, CommitDelay
from tests.node.lab import Lab

pytestmark = pytest.mark.core


class DelayHarness:
    """A commit delay on virtual time. timeouts: how many delays have timed out."""

    def __init__(self) -> None:
        self.lab = Lab()
        self.timeouts = 0
        self.delay = CommitDelay(self.lab, self.lab.clock, self._on_late)

    def _on_late(self) -> None:
        self.timeouts += 1

    def run_slot(self, answered: int, queued: int = 0, slot_s: float = 0.001) -> bool:
        """Propose a batch and choose it. Return whether the next one is delayed."""
        self.delay.on_proposed()
        self.lab.let_pass(slot_s)
        self.delay.on_chosen(answered, queued)
        return self.delay.wants_more(queued)


@pytest.mark.parametrize(("clients", "awaited"), [(4, 4), (8, 7), (64, 56)])
def test_a_batch_waits_for_most_of_the_active_clients(clients: int, awaited: int) -> None:
    harness = DelayHarness()
    harness.run_slot(clients // 2, clients // 2)
    assert harness.delay.wants_more(awaited - 1)
    assert not harness.delay.wants_more(awaited)


def test_one_or_two_clients_never_wait() -> None:
    harness = DelayHarness()
    assert not any(harness.run_slot(1, queued) for queued in (0, 1, 1, 0))


@pytest.mark.parametrize(("slot_s", "wait_s"), [(0.002, 0.002 + 3 * COMMAND_S + TIMER_S), (0.5, DELAY_S_MAX)])
def test_a_delay_lasts_about_as_long_as_a_slot_and_times_out_once(slot_s: float, wait_s: float) -> None:
    harness = DelayHarness()
    harness.run_slot(3, slot_s=slot_s)
    harness.lab.let_pass(0.95 * wait_s)
    assert harness.delay.wants_more(1)
    harness.lab.let_pass(0.1 * wait_s)
    assert not harness.delay.wants_more(1)
    harness.lab.let_pass(DELAY_S_MAX)
    assert harness.timeouts == 1


def test_clients_that_come_back_are_always_awaited() -> None:
    harness = DelayHarness()
    assert all(harness.run_slot(4) for _ in range(100))
    assert harness.timeouts == 0


def test_a_stream_of_unrelated_clients_is_hardly_ever_delayed() -> None:
    """Enough of them arrive during every delay, but as many again arrive while the batch is in flight."""
    harness = DelayHarness()
    delayed = [slot for slot in range(1000) if harness.run_slot(8, 8)]
    assert delayed[:6] == [0, 2, 5, 10, 19, 36]
    assert all(later - earlier == SKIPPED_MAX + 1 for earlier, later in pairwise(delayed[7:]))


def test_occasional_writers_hardly_ever_delay_a_busy_one() -> None:
    harness = DelayHarness()
    delays = 0
    for _ in range(100):
        delays += harness.run_slot(2, 1)
        assert not any(harness.run_slot(1) for _ in range(2 * SKIPPED_MAX))
    assert delays < 10


def test_delays_that_pay_make_the_backoff_short_again() -> None:
    harness = DelayHarness()
    for _ in range(200):
        harness.run_slot(8, 8)
    for _ in range(SKIPPED_MAX + 10):
        harness.run_slot(16)
    assert [harness.run_slot(8, 8), harness.run_slot(16), harness.run_slot(16)] == [False, True, True]
