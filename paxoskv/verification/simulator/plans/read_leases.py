"""Runs with leader leases: clocks drift up to the configured bound, and a check verifies the leases (P24)."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from random import Random

from paxoskv.paxos.replica import Replica
from paxoskv.verification.simulator.machines.cluster import Cluster
from paxoskv.verification.simulator.plans.plan import Plan
from paxoskv.verification.simulator.tracing.rare_events import Marks
from paxoskv.verification.simulator.world import World

BEYOND_BOUNDS = ("clock rate", "clock stops", "clock jumps", "zombie clock", "duel")
"""Clock faults that exceed any bound on drift. A run with leases has none of them."""

SHARE = 0.25
"""The share of the eligible runs that have leases."""


def perhaps_with_leases(plan: Plan, wanted: Sequence[str]) -> Plan:
    """Return the plan, with leases for a share of the seeds, unless that would exclude a fault in `wanted`."""
    rng = Random(f"{plan.seed}/leases")
    if rng.random() >= SHARE or any(kind in BEYOND_BOUNDS for kind in wanted):
        return plan
    return with_leases(plan, rng)


def with_leases(plan: Plan, rng: Random) -> Plan:
    """Return the plan with leases, clients that read under them, and no clock beyond its bound."""
    terms = {
        "lease_reads": True,
        "lease_s": plan.settings["election_timeout_s"] * rng.choice((0.5, 0.8, 1.0, 1.0)),
        "clock_drift_max": rng.choice((0.01, 0.1, 0.3)),
    }
    return replace(
        plan,
        settings={**plan.settings, **terms},
        habits={**plan.habits, "lease": rng.choice((0.3, 0.8, 1.0))},
        events=tuple(event for event in plan.events if event.kind not in BEYOND_BOUNDS),
    )


class LeaderLeaseCheck:
    """Checks that a leader with a lease knows all chosen slots, and that no other node leads under a higher ballot.

    This detects more than a check of reads would. A node that still leads former members is harmless, because it
    chooses nothing new (P17).
    cluster: set before the first step.
    """

    cluster: Cluster

    def __init__(self, world: World, marks: Marks) -> None:
        self._world = world
        self._marks = marks
        self._known_slot = 0

    def let_drift(self, rng: Random) -> None:
        """Make every clock exact, or as fast or slow as the bound allows."""
        for node in self.cluster.nodes.values():
            drift_max = node.config.lease.drift_max
            node.clock_rate = 1 + rng.choice((-drift_max, 0.0, drift_max))

    def on_step(self, replica: Replica) -> None:
        """A core has made a step."""
        if not replica.grants_leases or (replica._leader is None and replica.log.commit_slot <= self._known_slot):
            return
        self._known_slot = max(self._known_slot, replica.log.commit_slot)
        for node in self.cluster.nodes.values():
            other = node.replica
            if other is None or other._leader is None or not self._has_lease(other):
                continue
            if other.log.commit_slot < self._known_slot:
                lacking = f"slot {self._known_slot} is known to be chosen, but not to node {other.node}"
                self._world.fail("P24", f"{lacking}, which leads and has a lease")
            if replica._leader is not None and replica.ballot > other.ballot:
                self._look_at_rival(replica, other)

    def _look_at_rival(self, replica: Replica, other: Replica) -> None:
        """A node leads under a higher ballot than another one that has a lease."""
        if replica.first_slot < other.first_slot:
            self._marks.hit("leader of former members beside a lease")
        else:
            self._world.fail("P24", f"node {replica.node} leads, and node {other.node} still has a lease")

    def on_lease_asked(self, replica: Replica, holds: bool) -> None:
        """A node has asked itself whether it may answer a read under a lease."""
        if replica._leader is not None:
            self._marks.hit("read under a lease" if holds else "leader without a lease has to ask")

    def _has_lease(self, replica: Replica) -> bool:
        process = self.cluster.nodes[replica.node].process
        return process is not None and Replica.has_lease(replica, process.clock.read())
