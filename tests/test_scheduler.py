"""The time budget of the event loop: long work takes turns, and leaves time for heartbeats and writes (P42)."""

import pytest

from paxoskv.scheduler import REST_S_MAX, SLICE_S, TURN_S
from tests.node.lab import Lab


class Work:
    """Steps that spend from a budget of a lab. done: how many have run."""

    def __init__(self, lab, budget, step_s):
        self.lab, self.budget, self.step_s, self.done = lab, budget, step_s, 0

    def defer(self, steps=1):
        for _ in range(steps):
            self.budget.defer(self._step)

    def _step(self):
        self.done += 1
        self.lab.now_s += self.step_s
        self.budget.spend(self.step_s)


@pytest.fixture
def lab():
    return Lab()


def test_a_turn_ends_with_the_step_that_uses_up_the_share(lab):
    scans = Work(lab, lab.scheduler.scans, 0.4 * SLICE_S)
    scans.defer(7)
    for done in (0, 3, 6, 7):
        assert scans.done == done
        lab.end_turn()


def test_what_a_step_defers_waits_for_the_next_turn(lab):
    scans = Work(lab, lab.scheduler.scans, 0)
    lab.scheduler.scans.defer(scans.defer)
    lab.end_turn()
    assert scans.done == 0
    lab.end_turn()
    assert scans.done == 1


def test_a_share_waits_while_other_work_has_used_up_the_turn(lab):
    watches, scans = Work(lab, lab.scheduler.watches, TURN_S), Work(lab, lab.scheduler.scans, SLICE_S)
    watches.defer()
    scans.defer()
    lab.end_turn()
    assert (watches.done, scans.done, lab.scheduler.has_time) == (1, 0, False)
    lab.end_turn()
    assert scans.done == 1


def test_a_share_is_not_starved_by_work_that_uses_up_every_turn(lab):
    requests, scans = Work(lab, lab.scheduler, TURN_S), Work(lab, lab.scheduler.scans, SLICE_S)
    requests.defer()
    scans.defer()
    for _ in range(3):
        requests.defer()
        lab.end_turn()
    assert scans.done == 1


@pytest.mark.parametrize(("step_s", "rest_s"), [(0.010, 0.010), (3600, REST_S_MAX)], ids=["busy", "suspended"])
def test_watches_rest_as_long_as_they_took_up_to_a_limit(lab, step_s, rest_s):
    watches = Work(lab, lab.scheduler.watches, step_s)
    watches.defer()
    lab.end_turn()
    watches.defer()
    lab.settle()
    lab.let_pass(0.9 * rest_s)
    assert watches.done == 1
    lab.let_pass(0.2 * rest_s)
    assert watches.done == 2
