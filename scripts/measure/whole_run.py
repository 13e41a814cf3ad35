"""The run that measures the figures of docs/speed.md. It keeps each finished step, so that it can be resumed."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

import click
import msgspec

from scripts.measure import bad_links, busy, distance, loads, locks, overload, page, queues, recovery, size, width
from scripts.measure.results import OWN_FACTS, Results, Table
from scripts.measure.rigs import Work, go_program

UNFINISHED = Path("build/measure.json")


class Step(NamedTuple):
    """A part of the run that begins and ends with no server running."""

    table: str
    row: str | None
    """None if the step measures the whole table."""
    measure: Callable[[], Table]

    def is_in(self, results: Results) -> bool:
        """Return whether these results have the step."""
        return self.table in results.tables and (self.row is None or self.row in results.tables[self.table].rows)


def steps(options: loads.Options, keys: int) -> Iterator[Step]:
    """Yield the steps in the order of the page. keys: those of the large state."""
    parent, etcd, rounds = options.parent, options.etcd, options.rounds
    for name in page.COMPARED:
        comparison = loads.COMPARISONS[name]
        for work in map(Work.parse, comparison.rows.split()):
            yield Step(name, str(work), partial(loads.measure, comparison, replace(options, rows=[work])))
    yield Step("locks", None, partial(locks.measure, parent, rounds or locks.ROUNDS, options.seconds, etcd))
    yield Step("queue", None, partial(queues.measure, parent, rounds or queues.ROUNDS, options.beside))
    yield Step("width", None, partial(width.measure, parent, rounds or width.ROUNDS, width.KEYS, etcd, options.beside))
    yield Step("overload", None, partial(overload.measure, parent, rounds or overload.ROUNDS, etcd))
    yield Step("recovery", None, partial(recovery.measure, parent, rounds or recovery.ROUNDS))
    yield Step("size", None, partial(size.measure, parent, keys, rounds or size.ROUNDS, etcd))
    yield Step("distance", None, partial(distance.measure, parent, rounds or distance.ROUNDS, etcd))
    yield Step("bad-links", None, partial(bad_links.measure, parent, rounds or bad_links.ROUNDS, etcd, options.beside))


def measure(options: loads.Options, keys: int, resumes: bool, names: Collection[str]) -> Results:
    """Measure the tables with these names, and return them with the stored figures of the other tables.

    resumes: take only the steps that the last run has left. Raises: ClickException.
    """
    _require_programs(options.etcd, names)
    unfinished, results = page.ROOT / UNFINISHED, Results(page.machine(options.seconds))
    if resumes:
        earlier = page.read(unfinished)
        if changed := [name for name, fact in results.machine.items() if earlier.machine.get(name) != fact]:
            raise click.ClickException(f"the run in {unfinished} had another {changed[0]}. Leave out --resume")
        results = earlier
    kept = _stored_tables(set(page.HEADINGS) - set(names), results.machine)
    busy.require_idle()
    began_s = time.monotonic()
    for step in steps(options, keys):
        if step.table not in names or step.is_in(results):
            continue
        try:
            with busy.undisturbed():
                table = step.measure()
        except BaseException:
            if results.tables:
                click.echo(f"The finished steps are in {unfinished}. Add --resume to take the others.", err=True)
            raise
        results.tables.setdefault(step.table, table).rows.update(table.rows)
        page.store(results, unfinished)
        click.echo(f"{page.markdown(table)}{time.monotonic() - began_s:.0f} s so far\n")
    tables = kept | {name: results.tables[name] for name in names}
    return Results(results.machine, {name: tables[name] for name in page.HEADINGS if name in tables})


def _stored_tables(names: Collection[str], machine: dict[str, str]) -> dict[str, Table]:
    """Return stored tables, each with its commit. Raises: ClickException, if the page would describe them wrongly."""
    if not names:
        return {}
    stored = page.read(page.ROOT / page.RESULTS)
    for name, fact in machine.items():
        if name not in OWN_FACTS and stored.machine.get(name) != fact:
            raise click.ClickException(f"the other tables were measured with another {name}. Leave out --only")
    return {
        name: msgspec.structs.replace(table, **{fact: stored.fact(name, fact) for fact in OWN_FACTS})
        for name, table in stored.tables.items()
        if name in names
    }


def _require_programs(etcd: str, names: Collection[str]) -> None:
    """Fail now if a late step would lack a program. Raises: ClickException."""
    if set(names) - {"queue", "recovery"}:  # These two tables have no figures of etcd.
        loads.etcd_label(etcd)
    if "locks" in names:
        locks.require_programs(locks.RIVALS)
    if "queue" in names:
        queues.require_programs()
    if any(name in names for name in ("size", "compare", "width")):  # They use etcdctl.
        size.require_programs()
    if "distance" in names:
        distance.require_programs()
    if "bad-links" in names:
        bad_links.require_hosts()
    if any(name in names for name in page.LOADS):
        go_program()
