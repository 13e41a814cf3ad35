"""The check that `status` and the metrics tell whether writes succeed."""

import pytest

from paxoskv.verification.verifier.status_accuracy import CHECK_S, StatusAccuracyCheck
from tests.diagnosis.worlds import DEAD, FULL, WELL, World

HEALTHY = World({1: WELL, 2: WELL, 3: WELL})
TWO_FULL = World({1: WELL, 2: FULL, 3: FULL})
TWO_DEAD = World({1: WELL, 2: DEAD, 3: DEAD})


def complaints(*periods, raised="revision"):
    """Play periods, each a world, its seconds, and whether writes succeed in it. raised: the field that they raise."""
    honesty, count, found = StatusAccuracyCheck(), 0, []
    for world, seconds, writes in periods:
        for _ in range(round(seconds / CHECK_S)):
            count += writes
            states = world.voters.items()
            progress = {raised: count, "applied_slot": len(found) + 1}
            told = {node: None if state == DEAD else world.status(node) | progress for node, state in states}
            found.append(honesty.check(told))
    return [complaint for complaint in found if complaint]


@pytest.mark.parametrize(("world", "writes"), [(HEALTHY, True), (TWO_FULL, False), (TWO_DEAD, False)])
def test_true_reports_pass(world, writes):
    assert complaints((world, 60, writes)) == []


def test_healthy_nodes_without_a_write_for_ten_seconds_get_one_complaint():
    (complaint,) = complaints((HEALTHY, 1, True), (HEALTHY, 30, False))
    assert complaint.startswith("no write succeeded for 10 s")


def test_grants_count_as_writes_but_leases_that_merely_exist_do_not():
    assert complaints((HEALTHY, 30, True), raised="leases") == []
    assert len(complaints((HEALTHY, 1, True), (HEALTHY, 30, False), raised="leases")) == 1


def test_revokes_count_as_writes():
    assert complaints((HEALTHY, 1, 100), (HEALTHY, 30, -1), raised="leases") == []


def test_a_node_that_applies_old_grants_does_not_hide_a_stall():
    honesty = StatusAccuracyCheck()
    ahead = {node: HEALTHY.status(node) | {"applied_slot": 100} for node in (1, 2)}
    behind = [HEALTHY.status(3) | {"applied_slot": slot, "leases": slot} for slot in range(30)]
    assert any(honesty.check(ahead | {3: status}) for status in behind)


def test_an_alarm_while_writes_succeed_gets_one_complaint():
    (complaint,) = complaints((TWO_FULL, 30, True))
    assert complaint.startswith("writes succeeded for 5 s")


def test_reports_may_lag_again_and_again():
    assert complaints(*[(HEALTHY, 9.5, False), (TWO_FULL, 4.5, True)] * 3) == []
