"""Whether a queue keeps its speed behind many waiting items, among many queues, and behind many failed items."""

import sys
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import click

from scripts.measure import queues
from scripts.measure.meters import resident_mb, settle
from scripts.measure.queue_load import PLACES
from scripts.measure.queue_rig import WORKERS, QueueRig, paxoskv_queue
from scripts.measure.results import OURS, Figures, Table

ROUNDS = 1
PUTS = "puts per second"
DRAIN = f"starts per second of {WORKERS} workers"
LATENCY = "from a put to its start, ms"
MEMORY = "a node's memory, MB"


class Sizes(NamedTuple):
    """usual: the backlog and the times, which are those of the table beside PgQueuer."""

    waiting: int = 1_000_000
    many_queues: int = 1000
    failing: int = 100_000
    usual: queues.Sizes = queues.FULL


FULL = Sizes()
TRIAL = Sizes(waiting=2000, many_queues=10, failing=100, usual=queues.TRIAL)


def measure(parent: Path, rounds: int, beside: str | None, sizes: Sizes) -> Table:
    """Return the figures of each scene, which has a new cluster. beside: the Python of another build."""
    table = Table({OURS: OURS} | ({"beside": "the other build"} if beside else {}))
    scenes: dict[str, Callable[[QueueRig], Figures]] = {
        "one small queue": lambda rig: _spread(rig, 1, sizes.usual),
        f"{sizes.waiting:,} waiting items": lambda rig: _waiting(rig, sizes),
        f"{sizes.many_queues:,} queues": lambda rig: _spread(rig, sizes.many_queues, sizes.usual),
        f"{sizes.failing:,} failing items": lambda rig: _failing(rig, sizes),
    }
    for number in range(rounds):
        for name, scene in scenes.items():
            for side, label in table.labels.items():
                click.echo(f"round {number + 1} of {rounds}: {name}, {label}", err=True)
                with paxoskv_queue(parent, beside if beside and side != OURS else sys.executable) as rig:
                    queues.add(table, side, {f"{name}: {row}": figure for row, figure in scene(rig).items()})
    return table


def _waiting(rig: QueueRig, sizes: Sizes) -> Figures:
    names = rig.new_queues()
    figures = {PUTS: rig.fill(names, sizes.waiting), MEMORY: _memory_mb(rig)}
    return figures | {DRAIN: rig.drain(names, sizes.waiting, sizes.usual.drain_s)}


def _spread(rig: QueueRig, number: int, usual: queues.Sizes) -> Figures:
    """Every worker serves all the queues."""
    return _latency_and_drain(rig, rig.new_queues(number), usual)


def _failing(rig: QueueRig, sizes: Sizes) -> Figures:
    """Every item fails once, and then awaits its retry while new items pass it."""
    names = rig.new_queues()
    rig.fill(names, sizes.failing)
    with rig.workers(names, WORKERS, fails=True) as running:
        running.wait(sizes.failing)
        settle([*running.pids, *rig.servers])  # The last failures are recorded before the workers are killed.
        starts = running.starts()
    failures = {"failures per second": sizes.failing / (starts[-1].at_s - starts[0].at_s), MEMORY: _memory_mb(rig)}
    return failures | _latency_and_drain(rig, names, sizes.usual)


def _latency_and_drain(rig: QueueRig, names: list[str], usual: queues.Sizes) -> Figures:
    figures = {LATENCY: rig.latency_ms(names, usual.singles), PUTS: rig.fill(names, usual.backlog)}
    # With all its places in each of many queues, a worker would start the whole backlog before it removed an item.
    places = max(1, PLACES // len(names))
    return figures | {DRAIN: rig.drain(names, usual.backlog, usual.drain_s, places=places)}


def _memory_mb(rig: QueueRig) -> float:
    return max(map(resident_mb, rig.servers))
