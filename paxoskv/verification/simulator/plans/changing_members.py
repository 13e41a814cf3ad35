"""Runs in which the members change repeatedly (P17)."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from random import Random

from paxoskv.verification.simulator.plans.plan import FaultEvent, Plan
from paxoskv.verification.simulator.plans.read_leases import with_leases

MEMBERS = "change of members"
"""The name of the fault that changes the voters."""

RIVALS = "leader of former members"
"""The name of the fault that produces two leaders."""

RUINOUS = frozenset({"S12", "S13", "S14", "S15", "S27", "S34"})
"""Faults that destroy all or part of a disk, or make a state wrong.

Only a minority of the members may have them. If any nodes can become the members, the current minority may later be all
of them, so such runs have none of these faults.
"""

SHARE = 0.3
"""The share of the runs in which members change."""

PER_S = (0.5, 2.0, 8.0)

REPLACEMENT = "replacement"
"""The name of the fault that replaces a node. A minority stays one under it, so such runs may also lose disks."""

REJOIN = "rejoin"
"""The name of the fault that takes a disk away from a node with `rejoin`. Such runs lose no other disks."""

REJOINS_SHARE = 0.12
"""The share of the runs without other changes in which nodes rejoin."""

MADE = (MEMBERS, RIVALS, REPLACEMENT, REJOIN)
"""These faults are drawn here, because each needs a special plan."""

FEW_KINDS = 4
"""If `rejoin` is one of at most this many requested kinds, every run has it."""

RIVAL_NODES = 5
"""Two of these nodes are not members, and one of the two becomes a member."""

REPLACEMENTS_SHARE = 0.4
"""The share of the runs with changes in which members are replaced one after the other."""

RIVALS_SHARE = 0.5
"""The share of the remaining runs in which former members elect their own leader."""


def perhaps_with_members(plan: Plan, kinds: Sequence[str], ruinous: Sequence[str]) -> Plan:
    """Return the plan, with changes of members for a share of the seeds, or for all if nothing else was requested.

    ruinous: the faults that such a run must not have.
    """
    rng = Random(f"{plan.seed}/members")
    made = [kind for kind in MADE if kind in kinds and kind != REJOIN]
    if not made or (rng.random() >= SHARE and len(made) < len(kinds)):
        is_only_change = not made and len(kinds) <= FEW_KINDS
        has_rejoins = REJOIN in kinds and (is_only_change or rng.random() < REJOINS_SHARE)
        return _with_rejoins(plan, ruinous, rng) if has_rejoins else plan
    if REPLACEMENT in made and (len(made) == 1 or rng.random() < REPLACEMENTS_SHARE):
        alpha = rng.choice((2, 4, 16, 64))
        return _with(replace(plan, forced={}), REPLACEMENT, rng.choice((0.5, 2.0)), alpha, rng)
    plan = replace(plan, events=tuple(event for event in plan.events if event.kind not in ruinous))
    if RIVALS in made and (MEMBERS not in made or rng.random() < RIVALS_SHARE):
        return with_rivals(plan, rng)
    alpha = rng.choice((1, 2, 4, 16, 64))
    return _with(plan, MEMBERS, rng.choice(PER_S), alpha, rng)


def _with_rejoins(plan: Plan, ruinous: Sequence[str], rng: Random) -> Plan:
    """Return the plan with disks that are lost, and with newcomers that repeat their requests soon."""
    knobs = {**plan.knobs, "paxoskv.node.process.joining.RETRY_S": rng.choice((0.05, 0.2))}
    events = tuple(event for event in plan.events if event.kind not in ruinous)
    plan = replace(plan, forced={}, knobs=knobs, events=events)
    return _with(plan, REJOIN, rng.choice((1.0, 3.0)), rng.choice((2, 4, 16, 64)), rng)


def _with(plan: Plan, kind: str, per_s: float, alpha: int, rng: Random) -> Plan:
    """Return the plan with faults of one kind added at random times."""
    at_s, events = 0.0, []
    while (at_s := at_s + rng.expovariate(per_s)) < plan.safety_s:
        events.append(FaultEvent(round(at_s, 6), kind, rng.getrandbits(32)))
    knobs = {**plan.knobs, "paxoskv.kv.members.ALPHA": alpha}
    return replace(plan, knobs=knobs, events=tuple(sorted([*plan.events, *events])))


def with_rivals(plan: Plan, rng: Random) -> Plan:
    """Return the plan with leaders of different members, mostly with leases that last only a few heartbeats."""
    plan = replace(plan, nodes=RIVAL_NODES)
    if rng.random() < 0.8:
        timeout_s = plan.settings["election_timeout_s"]
        plan = with_leases(plan, rng)
        times = {"heartbeat_s": timeout_s / 4, "lease_s": timeout_s * rng.choice((0.5, 0.8))}
        plan = replace(plan, settings={**plan.settings, **times, "clock_drift_max": rng.choice((0.01, 0.1))})
    if rng.random() < 0.5:
        plan = replace(plan, events=())
    return _with(plan, RIVALS, 1.5, rng.choice((1, 2, 4)), rng)
