"""Runs every plan that once failed: each was shrunk by `paxoskv simulate --seed N --save FILE`, and passes since."""

from __future__ import annotations

from pathlib import Path

import pytest

from paxoskv.proof.simulator import CATALOGUE, Plan, run_plan
from paxoskv.proof.simulator.knobs import KNOBS, current_name, turned
from paxoskv.proof.simulator.saved import read_plan
from paxoskv.proof.simulator.world import World

PLANS = sorted((Path(__file__).parent / "regressions").glob("*.json"))


@pytest.mark.parametrize("path", PLANS, ids=lambda path: path.stem)
def test_saved_regression_plans_pass(path: Path) -> None:
    result = run_plan(read_plan(path.read_text(encoding="utf-8")))
    assert result.passed, result.violation


def test_there_are_plans_and_they_name_known_faults() -> None:
    assert PLANS
    for path in PLANS:
        assert {event.kind for event in Plan.from_json(path.read_text(encoding="utf-8")).events} <= CATALOGUE.keys()


@pytest.mark.parametrize("knob", KNOBS)
def test_every_knob_exists(knob: str) -> None:
    """A constant that was renamed would make a run fail; here it is named."""
    with turned({knob: KNOBS[knob][0]}, {}, World(seed=1)):
        pass


def test_a_plan_saved_by_the_last_release_opens_with_all_its_knobs() -> None:
    text = (Path(__file__).parents[2] / "released/d556886b/plan.json").read_text(encoding="utf-8")
    assert len(read_plan(text).knobs) == len(Plan.from_json(text).knobs) > 30


@pytest.mark.parametrize("saved", ["paxoskv.scheduler.CHECKPOINT_SLICE_S", "paxoskv.node.checkpointer.BUSY_S_MIN"])
def test_a_saved_knob_is_found_in_the_module_that_has_it_today(saved: str) -> None:
    assert current_name(saved, ()) == "paxoskv.internal.scheduler.CHECKPOINT_SLICE_S"
    assert current_name(saved, ()) in KNOBS
