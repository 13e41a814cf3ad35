"""Embedded replicas are deployed again and again in the simulator, with their readiness as the only gate (P61)."""

from __future__ import annotations

import faulthandler

import pytest

from paxoskv.node.members.cluster_resizer import Resizer
from paxoskv.verification.simulator import run_plan
from paxoskv.verification.simulator.workloads import rolling_deploys
from scripts.deploy.seeds import draw_deploys


@pytest.mark.parametrize("replacements", [6, pytest.param(300, marks=pytest.mark.long)])
def test_a_cluster_follows_its_lists_through_many_replacements(replacements: int) -> None:
    faulthandler.cancel_dump_traceback_later()  # the long run takes minutes on a loaded machine
    result = run_plan(draw_deploys(1, replacements))
    assert result.violation == ""
    assert result.marks["node gone for good"] >= replacements - 2
    assert result.operations > replacements


@pytest.mark.long
@pytest.mark.parametrize("seed", [111, 116, 802765176])
def test_a_move_survives_two_faults(seed: int) -> None:
    assert run_plan(draw_deploys(seed, 12)).violation == ""


def test_a_replica_that_is_ready_too_early_is_seen(monkeypatch) -> None:
    monkeypatch.setattr(rolling_deploys, "PATIENCE_S", 10.0)
    monkeypatch.setattr(Resizer, "why_not_ready", lambda self: None)
    monkeypatch.setattr(rolling_deploys.Orchestrator, "_stop", lambda self, machine: machine.kill())
    assert run_plan(draw_deploys(1, 12)).rule == "P61"
