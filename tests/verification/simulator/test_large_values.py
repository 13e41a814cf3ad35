"""Lives with large values on narrow links: they cost nobody the leadership, and a run sees where they would (P46)."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import pytest

from paxoskv.net.peers import flow_control
from paxoskv.verification.simulator import draw, run_seed
from paxoskv.verification.simulator.plans.knobs import TICK, turned
from paxoskv.verification.simulator.plans.large_values import BANDWIDTH, VALUE_BYTES_MAX, with_bulk
from paxoskv.verification.simulator.plans.random_plans import ALL
from paxoskv.verification.simulator.world import World

ALONE = (BANDWIDTH,)


def test_large_values_cost_no_leadership_and_heartbeats_pass_them() -> None:
    results = [run_seed(seed, kinds=ALONE) for seed in (5, 7)]
    assert [result.violation for result in results] == ["", ""]
    assert any(result.marks["heartbeat overtakes a value"] for result in results)
    assert all(result.faults == {BANDWIDTH: 1} for result in results)


def test_promises_and_states_are_cut_at_the_scale_of_the_run() -> None:
    """One piece would otherwise fill a narrow link for a second, and every candidate would give up."""
    with turned(
        {"paxoskv.net.peers.flow_control.PIECE_BYTES": 256, "paxoskv.net.peers.flow_control.WHOLE_BYTES_MAX": 512},
        {},
        World(seed=1),
    ):
        assert len(flow_control.cut(bytes(1024))) == 4


def test_a_run_sees_heartbeats_that_wait_behind_values(monkeypatch: pytest.MonkeyPatch) -> None:
    """As it was: all that there is leaves at once, and fills the link for seconds."""
    monkeypatch.setattr(flow_control.Lane, "has_room", lambda lane, share=1.0: True)
    monkeypatch.setattr(flow_control.Lane, "_pump", _pump_all)
    assert "P46" in (run_seed(seed, kinds=ALONE).rule for seed in range(1, 21))


def _pump_all(lane: flow_control.Lane, write: Callable[[bytes], None]) -> None:
    while lane._waiting:
        write(lane._waiting.popleft())


def test_sizes_are_scaled_with_all_that_counts_bytes() -> None:
    plan = draw(5, kinds=ALONE)
    scale = VALUE_BYTES_MAX // plan.settings["value_bytes_max"]
    assert scale > 1
    assert plan.knobs["paxoskv.net.peers.flow_control.PIECE_BYTES"] == flow_control.PIECE_BYTES // scale


def test_bulk_mode_keeps_the_other_faults_and_the_tick_of_a_mixed_plan() -> None:
    plan = draw(5, kinds=[kind for kind in ALL if kind != BANDWIDTH])
    mixed = with_bulk(plan, Random(1), is_alone=False)
    assert tuple(event for event in mixed.events if event.kind != BANDWIDTH) == plan.events
    assert mixed.knobs[TICK] == plan.knobs[TICK]
