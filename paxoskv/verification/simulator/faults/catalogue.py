"""The list of fault kinds, one declaration each."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from random import Random

from paxoskv.verification.simulator.fault_context import FaultTargets

Inject = Callable[[FaultTargets, Random], None]


@dataclass(frozen=True, slots=True)
class Fault:
    """A kind of fault.

    ids: its own code, and those of the rules in docs/rules.md that it tests.
    per_minute: how often it happens, on average, in a run that has it at its usual rate.
    inject: injects it once, with its own random generator. The fault ends by itself or with the fault phase.
    """

    name: str
    ids: str
    text: str
    per_minute: float
    inject: Inject


CATALOGUE: dict[str, Fault] = {}


def fault(name: str, ids: str, text: str, per_minute: float = 20.0) -> Callable[[Inject], Inject]:
    """Declare the decorated function as a fault kind."""

    def declare(inject: Inject) -> Inject:
        assert name not in CATALOGUE, f"two faults are called {name}"
        CATALOGUE[name] = Fault(name, ids, text, per_minute, inject)
        return inject

    return declare
