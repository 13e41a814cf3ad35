"""Runs many seeds, in several processes, and adds up their results."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from typing import NamedTuple

from paxoskv.verification.simulator.run import Result, run_seed
from paxoskv.verification.workers import in_workers

_WORKER = "paxoskv.verification.simulator.seed_worker"


@dataclass(slots=True)
class Totals:
    """The sum of many results. failed: seed -> what went wrong."""

    passed: int = 0
    failed: dict[int, str] = field(default_factory=dict)
    messages: int = 0
    operations: int = 0
    simulated_s: float = 0.0
    faults: Counter[str] = field(default_factory=Counter)
    marks: Counter[str] = field(default_factory=Counter)

    def add(self, result: Result) -> None:
        """Count one more run."""
        if result.passed:
            self.passed += 1
        else:
            self.failed[result.seed] = result.violation
        self.messages += result.messages
        self.operations += result.operations
        self.simulated_s += result.simulated_s
        self.faults += result.faults
        self.marks += result.marks


class Task(NamedTuple):
    """The arguments of one run."""

    seed: int
    nodes: int | None
    kinds: Sequence[str]

    def run(self) -> Result:
        """Run the seed in this process."""
        return run_seed(*self)

    def __str__(self) -> str:
        return f"seed {self.seed}"


def run_seeds(
    seeds: Iterable[int],
    nodes: int | None,
    kinds: Sequence[str],
    jobs: int,
    on_result: Callable[[Result], None] = lambda result: None,
) -> Totals:
    """Run every seed and return the sum. `on_result` gets each result, in any order. Raises: WorkerDied."""
    totals = Totals()
    tasks = (Task(seed, nodes, kinds) for seed in seeds)
    running = (task.run() for task in tasks) if jobs == 1 else in_workers(_WORKER, tasks, Result, jobs)
    with closing(running) as results:
        for result in results:
            totals.add(result)
            on_result(result)
    return totals
