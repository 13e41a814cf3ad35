"""Measure the figures of docs/speed.md on this machine: python -m scripts.measure --help"""

from __future__ import annotations

import compileall
import json
import signal
import sys
from pathlib import Path
from typing import Any

import click
import msgspec

import paxoskv
from scripts.measure import (
    backups,
    bad_links,
    distance,
    growth,
    large_queues,
    loads,
    locks,
    overload,
    page,
    queues,
    recovery,
    size,
    task_cost,
    whole_run,
    width,
)
from scripts.measure.growth_units import RECIPES
from scripts.measure.meters import require_proc
from scripts.measure.results import Table
from scripts.measure.rigs import OPERATIONS, Work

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
beside_option = click.option(
    "--beside",
    type=click.Path(exists=True, dir_okay=False, executable=True),
    metavar="PYTHON",
    help="The interpreter of another build of paxoskv, which takes turns too.",
)
rounds_option = click.option("--rounds", type=click.IntRange(1, 100), help="Default: as many as for the page.")
seconds_option = click.option(
    "--seconds", type=click.FloatRange(0.05, 600), default=loads.SECONDS, show_default=True, help="Of each turn."
)
keys_option = click.option(
    "--keys", type=click.IntRange(1, 1_000_000), default=size.KEYS, show_default=True, help="Of the large state."
)
trial_option = click.option("--trial", "is_trial", is_flag=True, help="Use tiny sizes, whose figures mean nothing.")
output_option = click.option(
    "-o",
    "--output",
    type=click.Choice(["text", "json"]),
    default="text",
    help="json adds latencies, the leader's and the client's processor time, and every round.",
)


@click.group()
def main() -> None:
    """Measure with throwaway clusters. `page` runs all others but `backup`, `bare`, `growth` and `large-queues`."""
    require_proc()
    # pip compiles what it installs. In a checkout with PYTHONDONTWRITEBYTECODE, each node would compile at every start.
    if not compileall.compile_dir(Path(paxoskv.__file__).parent, quiet=2):
        click.echo("warning: paxoskv's bytecode cannot be written, so each start of a node takes longer", err=True)


def _comparison_command(name: str, comparison: loads.Comparison) -> None:
    @main.command(name, help=comparison.summary)
    @click.option(
        "--row",
        "rows",
        type=Work.parse,
        multiple=True,
        metavar="OP:CLIENTS[:BYTES][:tls]",
        help=f"Repeatable. OP: {', '.join(OPERATIONS)}. tls adds TLS and users. Default: {comparison.rows}.",
    )
    @beside_option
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
@rounds_option
@seconds_option
@etcd_option
@dir_option
@output_option
def locks_command(rounds: int | None, output: str, **options: Any) -> None:
    """Measure locks from Python, beside etcd, ZooKeeper, NATS and Redis. --rival chooses some of them."""
    _show(locks.measure(rounds=rounds or locks.ROUNDS, **options), output)


@main.command("size")
@keys_option
@click.option("--rival/--no-rival", "has_rival", default=True, help="Whether etcd takes turns.")
@rounds_option
@etcd_option
@dir_option
@output_option
def size_command(keys: int, has_rival: bool, rounds: int | None, etcd: str, parent: Path, output: str) -> None:
    """Measure clusters that hold many values of 5 kB. The rounds repeat the restart and the joining."""
    _show(size.measure(parent, keys, rounds or size.ROUNDS, etcd if has_rival else None), output)


@main.command("distance")
@click.option("--scene", "scenes", type=click.Choice(distance.SCENES), multiple=True, default=distance.SCENES)
@click.option("--rival/--no-rival", "has_rival", default=True, help="Whether etcd takes turns.")
@rounds_option
@etcd_option
@dir_option
@output_option
def distance_command(has_rival: bool, rounds: int | None, etcd: str, output: str, **options: Any) -> None:
    """Measure long links, slow syncs and a silent leader, in a few minutes. --scene chooses some of them."""
    _show(distance.measure(rounds=rounds or distance.ROUNDS, etcd=etcd if has_rival else None, **options), output)


@main.command("bad-links")
@click.option(
    "--scene", "scenes", type=click.Choice(list(bad_links.SCENES)), multiple=True, default=[*bad_links.SCENES]
)
@click.option("--rival/--no-rival", "has_rival", default=True, help="Whether etcd takes turns.")
@beside_option
@rounds_option
@click.option("--seconds", type=click.FloatRange(0.05, 600), help="Of each turn. Default: as long as for the page.")
@etcd_option
@dir_option
@output_option
def bad_links_command(has_rival: bool, rounds: int | None, etcd: str, output: str, **options: Any) -> None:
    """Measure links that lose packets or are full, with real TCP. It needs root. --scene chooses some of them."""
    _show(bad_links.measure(rounds=rounds or bad_links.ROUNDS, etcd=etcd if has_rival else None, **options), output)


@main.command("overload")
@click.option(
    "--row",
    "rows",
    type=Work.parse,
    multiple=True,
    default=[str(work) for work in overload.ROWS],
    show_default=True,
    metavar="put:CLIENTS[:BYTES]",
    help="Repeatable. A load that keeps the cluster fully busy.",
)
@click.option(
    "--times",
    type=click.IntRange(1, 100),
    multiple=True,
    default=overload.TIMES,
    show_default=True,
    help="Repeatable. Multiplies the clients of each row.",
)
@click.option("--rival/--no-rival", "has_rival", default=True, help="Whether etcd takes turns.")
@rounds_option
@click.option(
    "--seconds", type=click.FloatRange(0.05, 600), default=overload.SECONDS, show_default=True, help="Of each turn."
)
@etcd_option
@dir_option
@output_option
def overload_command(has_rival: bool, rounds: int | None, etcd: str, output: str, **options: Any) -> None:
    """Measure too many writers, whose puts time out after 5 s, beside a lease. A round takes about 4 minutes."""
    _show(overload.measure(rounds=rounds or overload.ROUNDS, etcd=etcd if has_rival else None, **options), output)


@main.command("growth")
@click.option("--recipe", "names", type=click.Choice(list(RECIPES)), multiple=True, help="Repeatable. Default: all.")
@click.option(
    "--workers",
    type=click.IntRange(2, 100),
    multiple=True,
    default=growth.WORKERS,
    show_default=True,
    help="Repeatable. The smallest number of workers ages the store.",
)
@click.option(
    "--units", type=click.IntRange(1), default=growth.Age().units, show_default=True, help="How many units age a store."
)
@click.option(
    "--seconds",
    type=click.IntRange(1),
    default=growth.Age().slow_s,
    show_default=True,
    help="How long a slow recipe ages.",
)
@dir_option
@output_option
def growth_command(
    names: tuple[str, ...], workers: tuple[int, ...], units: int, seconds: int, parent: Path, output: str
) -> None:
    """Measure one unit of work of each recipe, with few and many workers, on a new store and on an aged one.

    The command fails if requests, writes or bytes grow with age by more than half.
    """
    age = growth.Age(units, seconds)
    rows = [row for name in names or RECIPES for row in growth.measure(parent, name, sorted(set(workers)), age)]
    click.echo(msgspec.json.encode({"rows": rows}) if output == "json" else growth.markdown(rows))
    if excesses := list(growth.excesses(rows)):
        raise click.ClickException("\n".join(["these counts have grown with age by more than half:", *excesses]))


@main.command("queue")
@click.option("--row", "texts", multiple=True, metavar="TEXT", help="Repeatable. Only the rows that contain TEXT.")
@click.option("--rival/--no-rival", "has_rival", default=True, help="Whether PgQueuer takes turns.")
@click.option("--tasks", "of_tasks", is_flag=True, help="Instead, compare the cost of a task and of a plain item.")
@beside_option
@trial_option
@rounds_option
@dir_option
@output_option
def queue_command(of_tasks: bool, is_trial: bool, rounds: int | None, output: str, **options: Any) -> None:
    """Measure a queue with both clients, beside PgQueuer on PostgreSQL with two standbys, in about five minutes."""
    sizes = queues.TRIAL if is_trial else queues.FULL
    if not of_tasks:
        _show(queues.measure(rounds=rounds or queues.ROUNDS, sizes=sizes, **options), output)
    elif options["texts"] or options["beside"]:
        raise click.UsageError("--tasks has rows and sides of its own: leave out --row and --beside")
    else:
        _show(task_cost.measure(options["parent"], rounds or task_cost.ROUNDS, sizes.burst), output)


@main.command("large-queues")
@beside_option
@trial_option
@click.option("--rounds", type=click.IntRange(1, 100), default=large_queues.ROUNDS, show_default=True)
@dir_option
@output_option
def large_queues_command(is_trial: bool, output: str, **options: Any) -> None:
    """Measure 1,000,000 waiting items, 1,000 queues and 100,000 failing items. A round takes a few minutes."""
    _show(large_queues.measure(sizes=large_queues.TRIAL if is_trial else large_queues.FULL, **options), output)


@main.command("width")
@click.option("--keys", type=click.IntRange(10_000), default=width.KEYS, show_default=True, help="Of 100 bytes each.")
@click.option("--rival/--no-rival", "has_rival", default=True, help="Whether etcd takes turns.")
@beside_option
@rounds_option
@etcd_option
@dir_option
@output_option
def width_command(has_rival: bool, rounds: int | None, etcd: str, output: str, **options: Any) -> None:
    """Measure common commands, calls and views of the web page on a large store. A round takes about two minutes."""
    _show(width.measure(rounds=rounds or width.ROUNDS, etcd=etcd if has_rival else None, **options), output)


@main.command("backup")
@click.option("--link", "links", type=click.Choice(list(backups.LINKS)), multiple=True, default=[*backups.LINKS])
@keys_option
@beside_option
@click.option("--rounds", type=click.IntRange(1, 100), default=backups.ROUNDS, show_default=True)
@click.option(
    "--seconds",
    type=click.FloatRange(0.05, 600),
    default=backups.SECONDS,
    show_default=True,
    help="Of each turn on a narrow link.",
)
@dir_option
@output_option
def backup_command(parent: Path, rounds: int, beside: str | None, output: str, **options: Any) -> None:
    """Measure puts and locks beside a backup and beside a `range`, and then the time of a backup. It needs root.

    --link chooses some of the links. The build of --beside takes turns only for the time of a backup.
    """
    _show(backups.measure_delays(parent, rounds, **options), output)
    _show(backups.measure_duration(parent, rounds, beside), output)


@main.command("page")
@click.option("--stored", is_flag=True, help=f"Measure nothing. Write the page from {page.RESULTS}.")
@click.option("--resume", "resumes", is_flag=True, help="Take only the steps that an interrupted run has left.")
@click.option(
    "--only",
    "names",
    type=click.Choice(list(page.HEADINGS)),
    multiple=True,
    help="Repeatable. Measure only these tables, and keep the others.",
)
@keys_option
@beside_option
@rounds_option
@seconds_option
@etcd_option
@dir_option
def page_command(stored: bool, resumes: bool, names: tuple[str, ...], keys: int, **options: Any) -> None:
    """Measure for about 90 minutes, and write all figures of docs/speed.md, its chart, and the README's claim.

    The run stops if other programs use the machine. An interrupted run changes none of those files, and leaves its
    finished steps in build/measure.json. The figures of --beside are stored, but the page does not show them.
    """
    if not stored:
        results = whole_run.measure(loads.Options(**options), keys, resumes, names or page.HEADINGS)
        page.store(results, page.ROOT / page.RESULTS)
    for path, text in page.files(page.read(page.ROOT / page.RESULTS), page.ROOT).items():
        path.write_text(text, encoding="utf-8")
        click.echo(f"wrote {path}", err=True)


def _show(table: Table, output: str) -> None:
    click.echo(json.dumps(table.document()) if output == "json" else page.markdown(table))


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))  # so that the clusters are removed
    main()
