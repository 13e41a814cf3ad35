"""Clients that do not behave like our own: late copies, and the same write at several nodes."""

from __future__ import annotations

from random import Random

from paxoskv.verification.simulator.fault_context import FaultTargets
from paxoskv.verification.simulator.faults.catalogue import fault


@fault("rude client", "S28", "a client sends duplicates of a write to several nodes, some of them late")
def rude_client(scene: FaultTargets, rng: Random) -> None:
    """Every copy gets the same answer, or none (P25)."""
    scene.rude(rng)
