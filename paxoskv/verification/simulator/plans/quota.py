"""Runs with a quota so small that the store fills, and the check of what a leader refuses and admits (P60)."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from random import Random
from typing import NamedTuple

from paxoskv.kv import commands, operations
from paxoskv.kv.state_machine import Machine
from paxoskv.verification.simulator.plans.changing_members import MEMBERS, RIVALS
from paxoskv.verification.simulator.plans.large_values import BANDWIDTH
from paxoskv.verification.simulator.plans.plan import Plan
from paxoskv.verification.simulator.reference.model import Deed, Model
from paxoskv.verification.simulator.tracing.rare_events import Marks
from paxoskv.verification.simulator.world import World

SHARE = 0.2
"""The share of the eligible runs that have a small quota."""

_QUOTAS_BYTES = (5_000, 8_000)

QUOTA_KNOBS = {
    "paxoskv.node.config.QUOTA_BYTES_MIN": 1,
    "paxoskv.kv.command_schema.QUOTA_BYTES_MIN": 1,
    "paxoskv.kv.state.sessions.SESSION_BYTES": 38,
    "paxoskv.kv.state.sessions.REPLY_BYTES": 16,
}
"""Sessions count a tenth of their real size. Otherwise a full store would have no room for a single one."""

_NEVER_GROW = (commands.DELETE, operations.DELETE_RANGE, commands.REVOKE, commands.COMPACT, commands.SET_LIMIT)


def perhaps_with_quota(plan: Plan) -> Plan:
    """Return the plan, with a small quota for a share of the seeds.

    The model does not know the size of users, one large value would fill the store, and a leader of former members may
    refuse writes by a state of any age. Runs with these have no quota.
    """
    rng = Random(f"{plan.seed}/quota")
    is_eligible = not plan.users and not any(event.kind in (BANDWIDTH, MEMBERS, RIVALS) for event in plan.events)
    return with_quota(plan, rng.choice(_QUOTAS_BYTES)) if is_eligible and rng.random() < SHARE else plan


def with_quota(plan: Plan, quota_bytes: int) -> Plan:
    """Return the plan with this quota on every node, and with programs that fill the store and empty it."""
    return replace(
        plan,
        forced={"quota_bytes": quota_bytes},
        limits={**plan.limits, "quota_bytes": quota_bytes},
        knobs={**plan.knobs, **QUOTA_KNOBS},
        habits={**plan.habits, "fills": 0.2},
    )


class _State(NamedTuple):
    """The store after a slot. slowest_slot: the slot that every running node had applied by then."""

    is_full: bool
    slowest_slot: int


class QuotaCheck:
    """A leader decides by the state that it has applied. That is one of those since the slowest node's.

    slowest_slot: returns the lowest slot that a running node has applied.
    """

    def __init__(self, world: World, model: Model, marks: Marks, slowest_slot: Callable[[], int]) -> None:
        self._world = world
        self._model = model
        self._marks = marks
        self._slowest_slot = slowest_slot
        self._states = [_State(False, 0)]
        self._has_refused = False

    def on_applied(self, slot: int, machine: Machine | None) -> None:
        """A node has applied a slot. machine: its state, or None if a fault has made that wrong."""
        if slot < len(self._states):
            return
        model = self._model
        data_bytes, quota_bytes = model.data_bytes, model.quota_bytes or model.limits.quota_bytes
        self._states.append(_State(data_bytes >= quota_bytes * 7 // 8, self._slowest_slot()))
        usage = None if machine is None else machine.usage()
        if usage is not None and (usage.data_bytes, usage.quota_bytes) != (data_bytes, quota_bytes):
            self._world.fail("P60", f"slot {slot} leaves {usage}, expected {data_bytes} bytes of {quota_bytes}")

    def refused(self, deed: Deed, floor: int) -> None:
        """An operation was refused because the store is full. floor: a slot that was complete when it began."""
        self._has_refused = True
        self._marks.hit("store is full")
        if not deed or deed[0] in _NEVER_GROW:
            self._world.fail("P60", f"a full store has refused {deed or 'a read'}, which adds nothing")
        first = self._states[floor].slowest_slot
        if not any(state.is_full for state in self._states[first:]):
            self._world.fail("P60", f"{deed!r:.200} was refused, but the store has had room since slot {first}")

    def admitted(self, key: bytes, floor: int, slot: int) -> None:
        """A large value was put in a slot. floor: as above."""
        slots = range(self._states[floor].slowest_slot, min(slot, len(self._states)))
        if all(self._states[one].is_full and self._model.record_at(key, one) is None for one in slots):
            self._world.fail("P60", f"slot {slot} adds {key!r}, although the store was full in slots {slots}")
        if self._has_refused:
            self._has_refused = False
            self._marks.hit("store has room again")
