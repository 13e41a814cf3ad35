"""Runs with callers that never repeat a request, as etcd's clients: their node applies each write at most once."""

from dataclasses import replace

from paxoskv.verification.simulator import draw, run_plan

FAULTS_S = 4.0


def test_a_write_that_its_node_repeats_is_applied_once():
    """P25. Slow disks keep writes open, so that faults cut off their answers."""
    repeated = 0
    for seed in range(3, 30):
        plan = draw(seed, 3, ("reset", "kill", "isolate"))
        events = tuple(event for event in plan.events if event.at_s < FAULTS_S)
        result = run_plan(replace(plan, sessionless=True, programs=1, sync_s=0.05, safety_s=FAULTS_S, events=events))
        assert result.passed, result.violation
        repeated += result.marks["write repeated by its node"]
        if repeated >= 5:
            return
    raise AssertionError(f"only {repeated} writes were repeated")


def test_the_pages_of_a_list_show_one_revision():
    """P29. They run through the code that serves etcd's API."""
    pages = 0
    for seed in range(30):
        plan = draw(seed, 3, ("kill",))
        events = tuple(event for event in plan.events if event.at_s < FAULTS_S)
        result = run_plan(replace(plan, sessionless=True, programs=1, safety_s=FAULTS_S, events=events))
        assert result.passed, result.violation
        pages += result.marks["later page of a list"]
        if pages >= 5:
            return
    raise AssertionError(f"only {pages} later pages were read")
