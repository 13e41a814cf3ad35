"""A saved plan names constants by their module, and still opens after they have moved."""

from __future__ import annotations

from pathlib import Path

import pytest

from paxoskv.verification.simulator import Plan
from paxoskv.verification.simulator.plans.knobs import KNOBS, current_name, turned
from paxoskv.verification.simulator.plans.plan_files import read_plan
from paxoskv.verification.simulator.world import World


@pytest.mark.parametrize("knob", KNOBS)
def test_every_knob_exists(knob: str) -> None:
    """A constant that was renamed would make a run fail; here it is named."""
    with turned({knob: KNOBS[knob][0]}, {}, World(seed=1)):
        pass


def test_a_plan_saved_by_the_last_release_opens_with_all_its_knobs() -> None:
    text = (Path(__file__).parents[2] / "released/0.2.0/plan.json").read_text(encoding="utf-8")
    assert len(read_plan(text).knobs) == len(Plan.from_json(text).knobs) > 30


@pytest.mark.parametrize("saved", ["paxoskv.scheduler.CHECKPOINT_SLICE_S", "paxoskv.node.checkpointer.BUSY_S_MIN"])
def test_a_saved_knob_is_found_in_the_module_that_has_it_today(saved: str) -> None:
    assert current_name(saved, ()) == "paxoskv.internal.time_budget.CHECKPOINT_SLICE_S"
    assert current_name(saved, ()) in KNOBS


def test_a_released_plan_with_large_values_is_read():
    saved = {"paxoskv.node.proposals.LARGE_BYTES": 1, "paxoskv.node.proposals.LARGE_BATCH_BYTES": 2}
    plan = read_plan(Plan(seed=1, nodes=3, safety_s=1.0, knobs=saved).to_json())
    assert plan.knobs == {
        "paxoskv.node.keys.proposals.LARGE_BYTES": 1,
        "paxoskv.node.keys.proposal_queues.LARGE_BATCH_BYTES": 2,
    }


def test_a_plan_of_0_8_opens_after_its_modules_were_renamed() -> None:
    saved = {"paxoskv.kv.kept_replies.SHARED_BYTES_MIN": 2, "paxoskv.node.state.sender.SERVED_S": 1}
    plan = read_plan(Plan(seed=1, nodes=3, safety_s=1.0, knobs=saved).to_json())
    assert plan.knobs == {
        "paxoskv.kv.state.reply_cache.SHARED_BYTES_MIN": 2,
        "paxoskv.node.state.checkpoint_sender.SERVED_S": 1,
    }


def test_a_plan_of_0_7_opens_with_a_knob_that_is_no_longer_drawn() -> None:
    saved = Plan(seed=1, nodes=3, safety_s=1.0, knobs={"paxoskv.node.members.resizing.GONE_S": 2.0})
    assert read_plan(saved.to_json()).knobs == {"paxoskv.node.members.auto_resize_rules.GONE_S": 2.0}
