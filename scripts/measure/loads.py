"""The tables in which paxoskv and a rival are loaded in turns."""

from __future__ import annotations

import shutil
import sys
from collections.abc import Sequence
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import click

from scripts.etcd.tools import output
from scripts.measure.results import OURS, Table, Turns
from scripts.measure.rigs import Rig, Work, bare_rig, etcd_rig, paxoskv_rig

SECONDS = 3.0
WARM_UP_S = 0.5
NO_LIMIT = 10**9


class Comparison(NamedTuple):
    """rival: "bare" or "etcd". uses_etcd_api: one Go program loads all nodes of both sides."""

    summary: str
    rival: str
    uses_etcd_api: bool
    rounds: int
    rows: str


COMPARISONS = {
    "bare": Comparison(
        "Compare paxoskv's client and nodes with a bare pipeline on the same libraries.",
        rival="bare",
        uses_etcd_api=False,
        rounds=9,
        rows="put:1 put:8:4000 put:64 put:64:10000",
    ),
    "etcd": Comparison(
        "Load all nodes of paxoskv and of etcd with one Go program, through etcd's API.",
        rival="etcd",
        uses_etcd_api=True,
        rounds=4,
        rows="put:1 put:4:4000 txn:4:2000 get:1 put:64 get:64",
    ),
    "compare": Comparison(
        "Load the leaders of paxoskv and of etcd, each with its own client.",
        rival="etcd",
        uses_etcd_api=False,
        rounds=4,
        rows="put:1 put:64 put:1000 put:64:tls put:64:10000 put:8:100000 put:8:1000000"
        " get:1 get:64 get:64:tls get:8:1000000:tls txn:64 lease:64 range:8 watch:8",
    ),
}


@dataclass(frozen=True, slots=True)
class Options:
    """How to measure. Empty rows and no rounds mean those of the page."""

    parent: Path
    etcd: str
    rows: Sequence[Work] = ()
    rounds: int | None = None
    seconds: float = SECONDS
    beside: str | None = None
    """The interpreter of another build of paxoskv."""
    has_rival: bool = True
    counts_instructions: bool = False


def measure(comparison: Comparison, options: Options) -> Table:
    """Measure each row on new clusters. Raises: ClickException."""
    rows = options.rows or [Work.parse(text) for text in comparison.rows.split()]
    labels = {OURS: OURS}
    if options.has_rival and not options.counts_instructions:
        labels[comparison.rival] = etcd_label(options.etcd) if comparison.rival == "etcd" else "bare"
    if "bare" in labels and any(work.op != "put" or work.is_secured for work in rows):
        raise click.UsageError("The bare pipeline only puts, without TLS. Choose such rows, or add --no-rival.")
    if options.beside:
        labels["beside"] = "other build"
    table = Table(labels, counts_instructions=options.counts_instructions)
    for work in rows:
        click.echo(f"measuring {work.title()}", err=True)
        with ExitStack() as stack:
            rigs = {side: stack.enter_context(_rig(side, work, comparison, options)) for side in labels}
            table.rows[str(work)] = _take_turns(rigs, work, options.rounds or comparison.rounds, options)
    return table


def etcd_label(binary: str) -> str:
    """Return the name and version of an etcd. Raises: ClickException."""
    if shutil.which(binary) is None:
        raise click.ClickException(f"there is no program {binary}. Install etcd, or name it with --etcd")
    name, found, version = output(binary, "--version").partition("\n")[0].partition(" Version: ")
    if not found:
        raise click.ClickException(f"{binary} is not etcd: it does not report etcd's version")
    return f"{name} {version}"


def _rig(side: str, work: Work, comparison: Comparison, options: Options) -> AbstractContextManager[Rig]:
    if side == "bare":
        return bare_rig(options.parent, work)
    if side == "etcd":
        return etcd_rig(options.parent, work, options.etcd, spreads=comparison.uses_etcd_api)
    python = options.beside if side == "beside" and options.beside else sys.executable
    return paxoskv_rig(options.parent, work, python, comparison.uses_etcd_api, options.counts_instructions)


def _take_turns(rigs: dict[str, Rig], work: Work, rounds: int, options: Options) -> Turns:
    if options.counts_instructions:  # the clocks are slowed down, so a turn is a number of calls
        seconds, calls = float(NO_LIMIT), max(200, 40 * work.clients)
        warm_up_s, rounds = seconds, options.rounds or 1
    else:
        seconds, calls = options.seconds, NO_LIMIT
        warm_up_s = min(seconds, WARM_UP_S)
    for rig in rigs.values():
        rig.warm_up(warm_up_s, calls)
    turns: Turns = {side: [] for side in rigs}
    order = list(rigs)
    for _ in range(rounds):
        for side in order:
            turns[side].append(rigs[side].turn(seconds, calls))
        order.reverse()  # a machine that is slowing down favors whoever goes first
    return turns
