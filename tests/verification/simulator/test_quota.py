"""A run with a small quota fills the store, and its check sees a leader that refuses too much or too little (P60)."""

from __future__ import annotations

import pytest

from paxoskv.kv.quota_usage import Usage
from paxoskv.verification.simulator import Plan, run_plan
from paxoskv.verification.simulator.plans.knobs import TICK
from paxoskv.verification.simulator.plans.quota import with_quota

HABITS = {"workers": 3, "think_s": 0.02, "reads": 0.1, "locks": 0.2}
PLAN = with_quota(Plan(seed=1, nodes=3, safety_s=2.5, programs=1, knobs={TICK: 0.04}, habits=HABITS), 8_000)


def test_the_store_fills_and_has_room_again():
    result = run_plan(PLAN)
    assert result.passed, result.violation
    assert {
        "store is full",
        "store has room again",
        "lock has waiters",
        "lock released",
        "holder told",
    } <= result.marks.keys()


@pytest.mark.parametrize(("room_bytes", "complaint"), [(3_000, "has had room"), (10_000, "the store was full")])
def test_a_leader_with_a_wrong_bound_is_seen(monkeypatch, room_bytes, complaint):
    monkeypatch.setattr(Usage, "room_bytes", property(lambda usage: room_bytes - usage.data_bytes))
    assert complaint in run_plan(PLAN).violation
