"""A copy of a state machine whose snapshot was changed on the way."""

from __future__ import annotations

from paxoskv.kv.limits import KvLimits
from paxoskv.kv.state_machine import Machine


def reloaded(machine: Machine, without: str = "", **changed: object) -> Machine:
    """Return a new machine with the state of another one, whose head was changed."""
    snapshot = machine.snapshot()
    snapshot._head |= changed
    snapshot._head.pop(without, None)
    new = Machine(KvLimits())
    loading = new.loading()
    for piece in snapshot:
        loading.take(piece)
    new.loaded(loading)
    return new
