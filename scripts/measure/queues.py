"""A queue on three nodes, with both clients, beside PgQueuer on PostgreSQL with two standbys."""

import sys
from collections.abc import Callable, Sequence
from functools import partial
from importlib import metadata
from importlib.util import find_spec
from pathlib import Path
from typing import NamedTuple

import click

from scripts.etcd.tools import Missing
from scripts.measure import postgres_cluster
from scripts.measure.queue_load import PGQUEUER, PLACES
from scripts.measure.queue_rig import BULK, WORKERS, QueueRig, paxoskv_queue, pgqueuer_queue
from scripts.measure.results import OURS, Figures, Table, shortened

ROUNDS = 3
THREADS = 16
FEW_WORKERS = 5
PACKAGES = ("pgqueuer", "asyncpg")


class Sizes(NamedTuple):
    """drain_s: a drain ends then, if its backlog lasts. singles: the items that are put for idle workers."""

    backlog: int = 20_000
    drain_s: float = 1.5
    put_s: float = 1.0
    burst: int = 5000
    singles: int = 100
    many_workers: int = 50


FULL = Sizes()
TRIAL = Sizes(backlog=400, drain_s=0.5, put_s=0.05, burst=100, singles=3, many_workers=6)


class Scene(NamedTuple):
    """Measures one or more rows. like: the row whose figure stands in for PgQueuer, which then skips the scene."""

    rows: Sequence[str]
    measure: Callable[[QueueRig], Sequence[float]]
    like: str | None = None
    has_rival: bool = True


def require_programs() -> None:
    """Raises: Missing, without PgQueuer or PostgreSQL."""
    if lacking := [package for package in PACKAGES if find_spec(package) is None]:
        raise Missing(f"the rival is not installed: pip install {' '.join(lacking)}")
    postgres_cluster.programs()


def measure(
    parent: Path,
    rounds: int,
    beside: str | None,
    has_rival: bool = True,
    sizes: Sizes = FULL,
    texts: Sequence[str] = (),
) -> Table:
    """Return the figures of all sides. Every turn has new servers. Raises: ClickException.

    beside: the Python of another build. texts: measure only the rows that contain one of them.
    """
    every = scenes(sizes)
    chosen = [one for one in every if not texts or any(text in row for text in texts for row in one.rows)]
    if not chosen:
        rows = "\n".join(row for scene in every for row in scene.rows)
        raise click.ClickException(f"no row contains {' or '.join(map(repr, texts))}. The rows are:\n{rows}")
    table = Table({OURS: OURS}, title="items per second")
    if has_rival:
        require_programs()
        table.labels[PGQUEUER] = f"PgQueuer {metadata.version('pgqueuer')} on PostgreSQL {postgres_cluster.version()}"
    if beside:
        table.labels["beside"] = "the other build"
    for number in range(rounds):
        for side, label in table.labels.items():
            click.echo(f"round {number + 1} of {rounds}: {label}", err=True)
            if side == PGQUEUER:
                with pgqueuer_queue(parent) as rig:
                    add(table, side, rivals_turn(rig, chosen, every))
            else:
                with paxoskv_queue(parent, beside if beside and side != OURS else sys.executable) as rig:
                    add(table, side, _turn(rig, chosen))
    return table


def add(table: Table, side: str, figures: Figures) -> None:
    """Add the figures of a turn, which are named by their rows."""
    for row, value in shortened(figures).items():
        table.rows.setdefault(row, {}).setdefault(side, []).append({"value": value})


def scenes(sizes: Sizes) -> list[Scene]:
    """Return the scenes in the order of the table."""

    def drain(workers: int, places: int, rig: QueueRig, is_blocking: bool = False) -> float:
        with rig.queues() as queues:
            rig.fill(queues, sizes.backlog)
            return rig.drain(queues, sizes.backlog, sizes.drain_s, workers, places, is_blocking)

    def latency(rig: QueueRig, is_blocking: bool = False) -> float:
        with rig.queues() as queues:
            return rig.latency_ms(queues, sizes.singles, is_blocking)

    def puts(per_call: int, rig: QueueRig, is_blocking: bool = False) -> float:
        return rig.put_rate(per_call, sizes.put_s, is_blocking)

    def burst(workers: int) -> Scene:
        return _scene(f"{sizes.burst:,} due at once, {workers} workers", lambda rig: rig.burst(sizes.burst, workers))

    def cost(workers: int) -> Scene:
        def count(rig: QueueRig) -> list[float]:
            counts = rig.cost(sizes.singles, workers)
            return [counts["requests"], counts["bytes"] / 1000]

        rows = [f"one item, {workers} idle workers, {unit}" for unit in ("requests", "kB")]
        return Scene(rows, count, has_rival=False)

    return [
        _scene("drain, 1 worker", partial(drain, 1, PLACES)),
        _scene(f"drain, {WORKERS} workers", partial(drain, WORKERS, PLACES)),
        _scene(f"drain, {WORKERS} blocking workers", partial(drain, WORKERS, THREADS, is_blocking=True)),
        *_with_both_clients("drain, one item at a time", partial(drain, 1, 1)),
        burst(WORKERS),
        burst(sizes.many_workers),
        *_with_both_clients("put, one at a time", partial(puts, 1)),
        *_with_both_clients(f"put, {BULK:,} in a call", partial(puts, BULK)),
        *_with_both_clients("from a put to its start", latency, unit=", ms"),
        cost(FEW_WORKERS),
        cost(sizes.many_workers),
    ]


def rivals_turn(rig: QueueRig, chosen: Sequence[Scene], every: Sequence[Scene]) -> Figures:
    """Return PgQueuer's figures for the chosen scenes."""
    sources = {scene.rows[0]: scene.like or scene.rows[0] for scene in chosen if scene.has_rival}
    figures = _turn(rig, [scene for scene in every if scene.rows[0] in sources.values()])
    return {row: figures[source] for row, source in sources.items()}


def _turn(rig: QueueRig, chosen: Sequence[Scene]) -> Figures:
    return {row: figure for scene in chosen for row, figure in zip(scene.rows, scene.measure(rig), strict=True)}


def _scene(row: str, figure: Callable[[QueueRig], float], like: str | None = None) -> Scene:
    return Scene([row], lambda rig: [figure(rig)], like)


def _with_both_clients(name: str, figure: Callable[..., float], unit: str = "") -> list[Scene]:
    """Our blocking client must compete with PgQueuer's asyncio client, which pays for no threads."""
    blocking = _scene(f"{name}, blocking{unit}", partial(figure, is_blocking=True), like=name + unit)
    return [_scene(name + unit, figure), blocking]
