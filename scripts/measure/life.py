"""Continuous overwrites and a kill -9 every minute, to check that disk and memory use stay flat.

The last node is never killed, so that a leak in a process has the whole run to show.
"""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import cycle
from typing import Any

import click

from paxoskv.node.state.checkpointer import GROWTH_BYTES_MIN
from scripts.measure.clusters import Cluster
from scripts.measure.restarts import Nodes

KEYS = 10_000
VALUE_BYTES = 256
WRITTEN_BYTES_MIN = 6 * GROWTH_BYTES_MIN
"""With less, a third of a run may not contain two checkpoints, and a flat line proves nothing."""
SAMPLE_S = 2.0
AWAY_S = 3.0
"""How long a killed node stays down."""
GROWTH_MAX = 1.1
SLACK_MB = 8.0
"""The peak of the last third may exceed that of the second by this factor plus this many MB."""


@dataclass(frozen=True, slots=True)
class Sample:
    """One sample. disk_mb, memory_mb: of each node; None if it is down. puts_per_s: since the previous sample."""

    at_s: float
    disk_mb: tuple[float, ...]
    memory_mb: tuple[float | None, ...]
    puts_per_s: float


@dataclass(frozen=True, slots=True)
class Restart:
    """A node was killed at `at_s`, and its new process needed `serving_s` until it served."""

    at_s: float
    node: int
    serving_s: float


@dataclass(slots=True)
class Life:
    """The results of a run. load: the document of `paxoskv bench`, empty until the run ends."""

    minutes: float
    clients: int
    samples: list[Sample] = field(default_factory=list)
    restarts: list[Restart] = field(default_factory=list)
    load: dict[str, Any] = field(default_factory=dict)

    def rows(self) -> dict[str, list[list[tuple[float, float]]]]:
        """Return quantity -> a series of (seconds, MB) for each node."""
        nodes = range(len(self.samples[0].disk_mb)) if self.samples else ()
        return {
            "disk": [[(one.at_s, one.disk_mb[node]) for one in self.samples] for node in nodes],
            "memory": [
                [(one.at_s, mb) for one in self.samples if (mb := one.memory_mb[node]) is not None] for node in nodes
            ],
        }

    def document(self) -> dict[str, Any]:
        """Return the figures. flat: None if too little was written to tell."""
        rows = self.rows()
        is_enough = self.load.get("ops", 0) * VALUE_BYTES >= WRITTEN_BYTES_MIN
        return {
            "minutes": self.minutes,
            "clients": self.clients,
            "flat": all(is_flat(course) for courses in rows.values() for course in courses) if is_enough else None,
            "disk_mb_max": [round(max(mb for _, mb in course), 1) for course in rows["disk"]],
            "memory_mb_max": [round(max(mb for _, mb in course), 1) for course in rows["memory"]],
            "kills": len(self.restarts),
            "slowest_restart_s": round(max((one.serving_s for one in self.restarts), default=0.0), 3),
            **{name: self.load.get(name) for name in ("ops", "ops_per_s", "errors", "max_ms")},
        }


def is_flat(course: Sequence[tuple[float, float]]) -> bool:
    """Whether the peak of the last third of a series is about that of the second third.

    Disk and memory use go up and down with every checkpoint, so peaks are compared. The first third is the warm-up.
    """
    if len(course) < 3:
        return False
    begin, end = course[0][0], course[-1][0]
    third = (end - begin) / 3
    second = max((mb for at_s, mb in course if begin + third <= at_s < end - third), default=0.0)
    last = max(mb for at_s, mb in course if at_s >= end - third)
    return last <= second * GROWTH_MAX + SLACK_MB


def live(made: Cluster, minutes: float, clients: int, kill_every_s: float, on_look: Callable[[Life], None]) -> Life:
    """Load a cluster for `minutes`, and kill a node periodically. on_look: called after every restart.

    Raises: ClickException, if the load ends before its time or a node does not come back.
    """
    nodes, life, seconds = Nodes(made), Life(minutes, clients), minutes * 60
    command = [sys.executable, "-m", "paxoskv", *made.bench_arguments("put", clients, seconds), "--warmup", "0"]
    command += ["--keys", str(KEYS), "--value-size", str(VALUE_BYTES), "-o", "json"]
    victims = cycle(nodes.numbers[:-1] or nodes.numbers)
    began_s = time.monotonic()
    watch = _Watch(nodes, life, began_s)
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as load:
        try:
            next_kill_s = kill_every_s
            while (now_s := time.monotonic() - began_s) < seconds:
                if load.poll() is not None:
                    raise click.ClickException(f"the load ended after {now_s:.0f} s with exit code {load.returncode}")
                watch.look()
                if now_s >= next_kill_s and now_s + AWAY_S + SAMPLE_S < seconds:
                    next_kill_s += kill_every_s
                    _replace_process(nodes, next(victims), watch)
                    on_look(life)
                time.sleep(SAMPLE_S)
            assert load.stdout is not None, "the load was started with a pipe"
            life.load = json.loads(load.stdout.read())
        finally:
            load.kill()
    on_look(life)
    return life


class _Watch:
    """Takes the samples."""

    def __init__(self, nodes: Nodes, life: Life, began_s: float) -> None:
        self._nodes = nodes
        self.life = life
        self._began_s = began_s
        self._last = (began_s, nodes.revision())

    def now(self) -> float:
        """Return the seconds since the beginning."""
        return time.monotonic() - self._began_s

    def look(self) -> None:
        """Take one sample."""
        before_s, before = self._last
        now_s, revision = self._last = time.monotonic(), max(before, self._nodes.revision())
        numbers = self._nodes.numbers
        self.life.samples.append(
            Sample(
                round(now_s - self._began_s, 2),
                tuple(self._nodes.disk_mb(node) for node in numbers),
                tuple(self._nodes.memory_mb(node) for node in numbers),
                (revision - before) / max(now_s - before_s, 0.001),
            )
        )


def _replace_process(nodes: Nodes, node: int, watch: _Watch) -> None:
    """Kill a node, and start it again a little later."""
    at_s = watch.now()
    nodes.kill(node)
    time.sleep(AWAY_S / 2)
    watch.look()
    time.sleep(AWAY_S / 2)
    restart = Restart(at_s, node, nodes.start(node))
    watch.life.restarts.append(restart)
    click.echo(f"{at_s / 60:.1f} min: node {node} killed, served {restart.serving_s:.2f} s after its start", err=True)
