"""The simulator sees a lease or a key that expires late or never, also beside long slots (I13)."""

from __future__ import annotations

import math
from dataclasses import replace

from paxoskv.kv.state.leases import Leases
from paxoskv.kv.state.machine_state import MachineState
from paxoskv.node.replication import log_time
from paxoskv.verification.simulator import Plan, draw, run_plan
from paxoskv.verification.simulator.checks import overdue_expiry
from paxoskv.verification.simulator.plans.knobs import TICK
from paxoskv.verification.simulator.plans.plan import FaultEvent
from paxoskv.verification.simulator.plans.slow_commands import LONG_SLOTS
from paxoskv.verification.simulator.workloads import client
from paxoskv.verification.simulator.workloads.calls.leases import grant

QUIET = Plan(
    seed=5,
    nodes=3,
    safety_s=2.0,
    knobs={TICK: 0.04},
    habits={"workers": 1, "think_s": 0.1, "reads": 0.01},
    programs=1,
)
"""One client writes now and then, and nothing fails."""

SLOW = replace(QUIET, safety_s=10.0, events=(FaultEvent(2.0, LONG_SLOTS, 16),))
"""Each write takes 0.3 s for eight seconds."""


def test_an_idle_leader_ends_a_key_on_time():
    result = run_plan(QUIET)
    assert result.passed, result.violation
    assert result.marks["key expired by itself"]


def test_a_leader_that_sleeps_past_the_deadline_of_a_key_is_seen(monkeypatch):
    monkeypatch.setattr(MachineState, "next_expiry_ms", property(lambda self: self._sessions.next_expiry_ms))
    violation = run_plan(QUIET).violation
    assert violation.startswith("I13: key b'")
    assert "idle leader" in violation


def test_a_leader_that_sleeps_past_the_deadline_of_a_lease_is_seen(monkeypatch):
    monkeypatch.setattr(Leases, "next_expiry_ms", None)
    monkeypatch.setattr(client, "draw", lambda *_: grant)
    violation = run_plan(QUIET).violation
    assert violation.startswith("I13: lease ")
    assert "idle leader" in violation


def test_a_key_that_never_expires_is_seen_at_the_end(monkeypatch):
    monkeypatch.setattr(log_time.LogClock, "elapsed_ms", lambda self: 0)
    monkeypatch.setattr(overdue_expiry, "IDLE_TICKS_MAX", math.inf)
    violation = run_plan(QUIET).violation
    assert violation.startswith("I13")
    assert "key b'" in violation.partition("have not expired")[2]


def test_long_slots_delay_an_expiry_within_the_bound():
    result = run_plan(SLOW)
    assert result.passed, result.violation
    assert result.marks["long slot of a leader"] > 15


def test_long_slots_that_keep_a_lease_alive_are_seen(monkeypatch):
    monkeypatch.setattr(log_time, "ALLOWANCE_S", math.inf)
    assert run_plan(SLOW).rule == "I13"


def test_a_share_of_the_seeds_has_long_slots():
    plans = [draw(seed) for seed in range(1, 201)]
    assert 10 < sum(any(event.kind == LONG_SLOTS for event in plan.events) for plan in plans) < 40
