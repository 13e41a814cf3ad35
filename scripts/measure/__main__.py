"""Measure the figures of docs/speed.md on this machine: python -m scripts.measure --help"""

from __future__ import annotations

import json
import signal
import sys
from functools import partial
from pathlib import Path
from typing import Any

import click

from scripts.measure import loads, locks, page, recovery, size
from scripts.measure.meters import require_proc
from scripts.measure.results import Results, Table
from scripts.measure.rigs import OPERATIONS, Work

UNFINISHED = Path("build/measure.json")

dir_option = click.option(
    "--dir",
    "parent",
    type=click.Path(file_okay=False, exists=True, writable=True, resolve_path=True, path_type=Path),
    default=Path("."),
    help="Where the clusters keep their data. Default: here.",
)
etcd_option = click.option(
    "--etcd", envvar="REFERENCE_ETCD", default="etcd", metavar="PROGRAM", help="Default: $REFERENCE_ETCD, or etcd."
)
rounds_option = click.option("--rounds", type=click.IntRange(1, 100), help="Default: as many as for the page.")
seconds_option = click.option(
    "--seconds", type=click.FloatRange(0.05, 600), default=loads.SECONDS, show_default=True, help="Of each turn."
)
output_option = click.option("-o", "--output", type=click.Choice(["text", "json"]), default="text")


@click.group()
def main() -> None:
    """Measure paxoskv with throwaway clusters. `page` runs the other commands, except `locks` and `size`."""
    require_proc()


def _comparison_command(name: str, comparison: loads.Comparison) -> None:
    @main.command(name, help=comparison.summary)
    @click.option(
        "--row",
        "rows",
        type=Work.parse,
        multiple=True,
        metavar="OP:CLIENTS[:BYTES]",
        help=f"Repeatable. OP: {', '.join(OPERATIONS)}. Default: {comparison.rows}.",
    )
    @click.option(
        "--beside",
        type=click.Path(exists=True, dir_okay=False, executable=True),
        metavar="PYTHON",
        help="The interpreter of another build of paxoskv, which takes turns too.",
    )
    @click.option("--rival/--no-rival", "has_rival", default=True, help=f"Whether {comparison.rival} takes turns.")
    @click.option(
        "--instructions",
        "counts_instructions",
        is_flag=True,
        help="Count instructions with callgrind, in one round and without the rival.",
    )
    @rounds_option
    @seconds_option
    @etcd_option
    @dir_option
    @output_option
    def command(output: str, **options: Any) -> None:
        _show(loads.measure(comparison, loads.Options(**options)), output)


for _name, _comparison in loads.COMPARISONS.items():
    _comparison_command(_name, _comparison)


@main.command("recovery")
@rounds_option
@dir_option
@output_option
def recovery_command(rounds: int | None, parent: Path, output: str) -> None:
    """Measure a failover, and the start of an embedded node."""
    _show(recovery.measure(parent, rounds or recovery.ROUNDS), output)


@main.command("locks")
@click.option("--rival", "rivals", type=click.Choice(locks.RIVALS), multiple=True, default=locks.RIVALS)
@click.option("--write", is_flag=True, help="Put the table into docs/speed.md.")
@rounds_option
@seconds_option
@etcd_option
@dir_option
@output_option
def locks_command(write: bool, rounds: int | None, output: str, **options: Any) -> None:
    """Measure locks from Python, beside etcd, ZooKeeper and Redis. --rival chooses some of them."""
    table = locks.measure(rounds=rounds or locks.ROUNDS, **options)
    _show(table, output)
    if write:
        results = page.read(page.ROOT / page.RESULTS)
        results.tables["locks"] = table
        _publish(results)


@main.command("size")
@click.option("--keys", type=click.IntRange(1, 1_000_000), multiple=True, default=size.KEYS, help="Repeatable.")
@click.option("--write", is_flag=True, help="Put the table into docs/speed.md.")
@click.option("--rival/--no-rival", "has_rival", default=True, help="Whether etcd takes turns.")
@rounds_option
@etcd_option
@dir_option
@output_option
def size_command(
    keys: tuple[int, ...], write: bool, has_rival: bool, rounds: int | None, etcd: str, parent: Path, output: str
) -> None:
    """Measure clusters that hold many values of 5 kB."""
    table = size.measure(parent, keys, rounds or size.ROUNDS, etcd if has_rival else None)
    _show(table, output)
    if write:
        results = page.read(page.ROOT / page.RESULTS)
        results.tables["size"] = table
        _publish(results)


@main.command("page")
@click.option("--stored", is_flag=True, help=f"Measure nothing. Write the page from {page.RESULTS}.")
@rounds_option
@seconds_option
@etcd_option
@dir_option
def page_command(stored: bool, rounds: int | None, seconds: float, etcd: str, parent: Path) -> None:
    """Measure for ten minutes, and rewrite the tables and the chart of docs/speed.md, and the README's claim.

    An interrupted run changes none of them, and leaves its rows in build/measure.json.
    """
    results = page.read(page.ROOT / page.RESULTS)
    if not stored:
        loads.etcd_label(etcd)  # fails now, and not after the first table
        fresh = Results(page.machine(seconds))

        def keep(name: str, table: Table) -> None:
            fresh.tables[name] = table
            page.store(fresh, page.ROOT / UNFINISHED)

        for name, comparison in loads.COMPARISONS.items():
            options = loads.Options(parent, etcd, rounds=rounds, seconds=seconds)
            _show(loads.measure(comparison, options, on_row=partial(keep, name)), "text")
        keep("recovery", recovery.measure(parent, rounds or recovery.ROUNDS))
        _show(fresh.tables["recovery"], "text")
        results = Results(fresh.machine, results.tables | fresh.tables)
    _publish(results)


def _show(table: Table, output: str) -> None:
    click.echo(json.dumps(table.document()) if output == "json" else page.markdown(table))


def _publish(results: Results) -> None:
    page.store(results, page.ROOT / page.RESULTS)
    for path, text in page.files(results, page.ROOT).items():
        path.write_text(text, encoding="utf-8")
        click.echo(f"wrote {path}", err=True)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))  # so that the clusters are removed
    main()
