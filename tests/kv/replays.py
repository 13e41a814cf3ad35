"""Applies a log to a new machine."""

from __future__ import annotations

from paxoskv.kv.history.recent_changes import RevisionEvents
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.replies import Reply
from paxoskv.kv.state_machine import Machine
from tests.kv.logs import LIMITS


def replay(log: list[bytes], limits: KvLimits = LIMITS) -> tuple[Machine, list[list[Reply]]]:
    """Return a new machine that applied the log, and its replies."""
    machine = Machine(limits)
    return machine, [machine.apply(slot, value) for slot, value in enumerate(log, 1)]


def history(machine: Machine) -> list[RevisionEvents]:
    """Return all that a watch could be told."""
    return list(machine.events(machine.compacted_revision + 1, machine.revision))
