"""Fuzz targets, and the outcomes of their inputs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field

from scripts.fuzz.noise import Noise

TAKEN = "taken"
"""The input was accepted, with any result."""
REFUSED = "refused"
"""A documented error, or the connection was closed."""
STOPPED = "stopped"
"""A failed invariant stopped the node on purpose. Only an authenticated peer that forges valid messages can cause this
(H15)."""


class Finding(Exception):
    """The input caused behaviour that no input may cause."""


@dataclass(slots=True)
class Tally:
    """The outcomes of a run. inputs: their number. outcomes: counts by TAKEN, REFUSED and STOPPED."""

    inputs: int = 0
    outcomes: Counter[str] = field(default_factory=Counter)

    def count(self, outcome: str) -> None:
        """Count one input."""
        self.inputs += 1
        self.outcomes[outcome] += 1

    def add(self, other: Tally) -> None:
        """Add the counts of another run."""
        self.inputs += other.inputs
        self.outcomes.update(other.outcomes)


Batch = Callable[[Noise, int, Tally], Coroutine[None, None, None] | None]
"""Feeds a number of mutated inputs and counts their outcomes. Raises: Finding, or any error that escaped."""


@dataclass(frozen=True, slots=True)
class Target:
    """One port or decoder. inputs: per batch. Each batch has its own seed, so it can be repeated alone.

    weight: how many of a run's inputs each of its own counts as, because it takes so much longer.
    """

    name: str
    inputs: int
    run: Batch
    weight: int = 1


def decoder(make: Callable[[Noise], object], take: Callable[..., object], *refusals: type[Exception]) -> Batch:
    """Return a batch that passes the results of `make` to `take`, which may raise only `refusals`."""

    def run(noise: Noise, inputs: int, tally: Tally) -> None:
        for _ in range(inputs):
            made = make(noise)
            try:
                take(made)
            except refusals:
                tally.count(REFUSED)
            except Exception as error:
                raise Finding(f"{type(error).__name__}: {error}, out of {shown(made)}") from error
            else:
                tally.count(TAKEN)

    return run


def demand(condition: bool, what: str, made: object) -> None:
    """Raises: Finding unless `condition` holds."""
    if not condition:
        raise Finding(f"{what}, out of {shown(made)}")


def shown(made: object) -> str:
    """Format an input for a finding. Only both ends of a long one are shown."""
    text = repr(made)
    return text if len(text) <= 2000 else f"{text[:1000]} ... {text[-900:]}"
