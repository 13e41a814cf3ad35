"""Items that are due at chosen times: a queue on three nodes beside arq on one Redis that syncs every write."""

from __future__ import annotations

import statistics
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack
from importlib.util import find_spec
from pathlib import Path
from queue import Empty, SimpleQueue

import click

from scripts.cluster import cluster
from scripts.etcd.tools import Missing, program
from scripts.measure.locks import start_redis
from scripts.measure.meters import processor_s, resident_mb
from scripts.measure.results import OURS, Figures, Table, shortened
from scripts.measure.rigs import HERE, _process, _read_line

ROUNDS = 3
WAITING = 100_000
BURST = 5000
WORKERS = 3
STEADY_PER_S = 50
STEADY_S = IDLE_S = 10
_DAY_S = 86_400
_PATIENCE_S = 60


def require_programs() -> None:
    """Raises: Missing, without arq or Redis."""
    if find_spec("arq") is None:
        raise Missing("the rival is not installed: pip install arq")
    program("redis-server", "redis-server")


def measure(parent: Path, rounds: int, waiting: int, burst: int, has_rival: bool) -> Table:
    """Return the figures of both. They run at once, and take turns. waiting: how many items are due tomorrow."""
    if has_rival:
        require_programs()
    labels = {OURS: OURS, "arq": "arq on one Redis"} if has_rival else {OURS: OURS}
    table = Table(labels, title=f"{waiting:,} items wait")
    with ExitStack() as stack:
        sides = {side: _Side(stack, side, parent, waiting) for side in labels}
        for number in range(rounds):
            for side, running in sides.items():
                click.echo(f"round {number + 1} of {rounds}: {side}", err=True)
                for row, value in running.turn(number, burst).items():
                    table.rows.setdefault(row, {}).setdefault(side, []).append({"value": value})
    return table


class _Side:
    """A store with its waiting items, its producer and its workers."""

    def __init__(self, stack: ExitStack, side: str, parent: Path, waiting: int) -> None:
        if side == OURS:
            endpoints = stack.enter_context(cluster(parent)).endpoints
        else:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix=".redis-", dir=parent)))
            endpoints = start_redis(stack, directory, "--appendonly", "yes", "--appendfsync", "always", "--save", "")
        command = sys.executable, str(HERE / "queue_load.py"), side, endpoints
        self._producer = stack.enter_context(_process(*command, "put"))
        click.echo(f"{side}: putting {waiting:,} items", err=True)
        self._puts_per_s = self._put("waiting", waiting, time.time() + _DAY_S, 0.01)
        self._runs: SimpleQueue[str] = SimpleQueue()
        self._workers = [stack.enter_context(_process(*command, "work")) for _ in range(WORKERS)]
        for worker in self._workers:
            threading.Thread(target=self._collect, args=[worker], daemon=True).start()
        self._run("warm", 100, 0.05)

    def turn(self, number: int, burst: int) -> Figures:
        used_s = sum(processor_s(worker.pid) for worker in self._workers)
        time.sleep(IDLE_S)
        idle_share = (sum(processor_s(worker.pid) for worker in self._workers) - used_s) / WORKERS / IDLE_S
        steady = self._run(f"steady{number}", STEADY_PER_S * STEADY_S, 1 / STEADY_PER_S)
        at_once = self._run(f"burst{number}", burst, 0.0)
        figures = {
            "starts per second in a burst": burst / max(at_once),
            f"median lateness at {STEADY_PER_S} a second, s": statistics.median(steady),
            "puts per second": self._puts_per_s,
            "an idle worker's processor time, ms per s": 1000 * idle_share,
            "a worker's memory, MB": max(resident_mb(worker.pid) for worker in self._workers),
        }
        return shortened(figures)

    def _run(self, name: str, count: int, step_s: float) -> list[float]:
        """Put items, and return how late each has begun. Raises: ClickException."""
        first_s = time.time() + 2 + 2 * count / self._puts_per_s
        self._puts_per_s = self._put(name, count, first_s, step_s)
        if time.time() > first_s:
            raise click.ClickException("the first item was due before the last was put: is the machine busy?")
        late_s: dict[str, float] = {}
        while len(late_s) < count:
            try:
                key, due_s, began_s = self._runs.get(timeout=_PATIENCE_S).split()
            except Empty:
                raise click.ClickException(f"only {len(late_s)} of {count} items have begun") from None
            if key.startswith(f"{name}-"):
                late_s.setdefault(key, float(began_s) - float(due_s))
        return list(late_s.values())

    def _put(self, name: str, count: int, first_s: float, step_s: float) -> float:
        print(name, count, first_s, step_s, file=self._producer.stdin, flush=True)
        return float(_read_line(self._producer))

    def _collect(self, worker: subprocess.Popen[str]) -> None:
        assert worker.stdout is not None, "the process was started with pipes"
        for line in worker.stdout:
            self._runs.put(line)
