"""Plans that a release has saved name constants that have moved since."""

from paxoskv.proof.simulator.plan import Plan
from paxoskv.proof.simulator.saved import read_plan


def test_a_released_plan_with_large_values_is_read():
    saved = {"paxoskv.node.proposals.LARGE_BYTES": 1, "paxoskv.node.proposals.LARGE_BATCH_BYTES": 2}
    plan = read_plan(Plan(seed=1, nodes=3, safety_s=1.0, knobs=saved).to_json())
    assert plan.knobs == {"paxoskv.node.keys.proposals.LARGE_BYTES": 1, "paxoskv.node.keys.queues.LARGE_BATCH_BYTES": 2}
