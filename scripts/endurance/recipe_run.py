"""What the runs of recipes share: they give the workers their rounds, and kill leaders."""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Collection, Iterator

import click
import msgspec

from scripts.cluster import NODES, Cluster, wait_for
from scripts.endurance.events import Raised
from scripts.endurance.judge import Outage
from scripts.endurance.run import Run
from scripts.endurance.worker import WORKERS


class RecipeRun(Run):
    """One run on a new cluster. names: its workloads."""

    def __init__(self, nodes: Cluster, names: Collection[str], seed: int) -> None:
        super().__init__()
        self._nodes, self._names, self._chance = nodes, list(names), random.Random(seed)
        self._environment: dict[str, str] | None = None

    def table(self) -> Iterator[str]:
        yield f"{'workload':<30}{'units':>8}{'exceptions':>12}{'longest pause':>15}"
        for name, ledger in self.ledgers.items():
            yield f"{name:<30}{ledger.units:>8,}{len(ledger.of(Raised)):>12,}{ledger.pause_s:>13.1f} s"

    def _start_workers(self) -> None:
        """Start a process for each place that has none."""
        self._ready.clear()
        places = [place for place in range(WORKERS) if place not in self._processes]
        for place in places:
            arguments = [self._nodes.endpoints, str(place), str(self._chance.getrandbits(32)), *self._names]
            self._start(place, "scripts.endurance.process", arguments, self._environment)

        def are_ready() -> bool:
            self._require_processes()
            return len(self._ready) == len(places)

        wait_for("the start of the workers", are_ready)

    def _round(self, names: Collection[str], each: int) -> None:
        """Let each worker of some workloads do `each` units. 0 ends the workloads."""
        self._order(names, each)
        self._await_rest(names)

    def _order(self, names: Collection[str], each: int) -> None:
        for name in names:
            self.ledgers[name].expect(WORKERS, time.monotonic())
        self._require_processes()
        for process in self._processes.values():
            click.echo(msgspec.json.encode(dict.fromkeys(names, each)), process.stdin)

    def _await_rest(self, names: Collection[str]) -> None:
        self._wait(lambda: not any(self.ledgers[name].busy for name in names))

    def _end(self, names: Collection[str]) -> None:
        self._round(names, 0)
        self._dismiss()
        self._leader()  # No node may have died since the last kill.

    def _wait(self, is_over: Callable[[], bool]) -> None:
        while not is_over():
            time.sleep(0.02)
            self._collect()
            self._require_processes()
            if any(ledger.has_stalled(time.monotonic()) for ledger in self.ledgers.values()):
                raise click.ClickException("a workload has stalled; the stacks of all workers are above")

    def _kill_leader(self, expected: tuple[str, ...] = ()) -> None:
        leader, began_s = self._leader(), time.monotonic()
        try:
            self._nodes.stop(leader)
            self._leader([node for node in NODES if node != leader])
            self._nodes.start(leader)
            self._leader()
        finally:
            self.outages.append(Outage(began_s, time.monotonic(), expected))

    def _leader(self, among: Collection[int] = NODES) -> int:
        """Wait until these nodes agree that one of them leads, and return it."""

        def agreed() -> int | None:
            leader, *others = {(self._nodes.node_status(node) or {}).get("leader") for node in among}
            return leader if leader in among and not others else None

        return wait_for(f"a leader of the nodes {list(among)}", agreed)
