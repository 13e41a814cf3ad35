"""Runs in which slots take long to apply, as large transactions do (P57, S21)."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from random import Random

from paxoskv.verification.simulator.plans.large_values import BANDWIDTH
from paxoskv.verification.simulator.plans.plan import FaultEvent, Plan

LONG_SLOTS = "long slots"
"""The name of the fault. It is drawn here, because it leaves a run little time for anything else."""

SHARE = 0.12
"""The share of the runs that get the fault."""

FEW_KINDS = 4
"""If it is one of at most this many requested kinds, every run has it."""


def perhaps_with_long_slots(plan: Plan, kinds: Sequence[str]) -> Plan:
    """Return the plan, with long slots for a share of the seeds. A run that has only narrow links stays so."""
    rng = Random(f"{plan.seed}/long slots")
    if LONG_SLOTS not in kinds or (rng.random() >= SHARE and len(kinds) > FEW_KINDS):
        return plan
    if [event.kind for event in plan.events] == [BANDWIDTH]:
        return plan
    times_s = [round(rng.random() * plan.safety_s, 6) for _ in range(rng.randrange(1, 4))]
    events = [FaultEvent(at_s, LONG_SLOTS, rng.getrandbits(32)) for at_s in times_s]
    return replace(plan, events=tuple(sorted([*plan.events, *events])))
