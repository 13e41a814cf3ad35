"""Use every recipe for a long time, while leaders are killed: python -m scripts.endurance --help

`workloads` and `bad_work` use the recipes, each through a `worker` in a `process`. They report `events`, which a `run`
collects for the `judge`. `long_run` conducts the former. `troubled_run` conducts the latter, causes `mishaps` in their
work, and starts the `observers`. The run in `fleet` follows the manual's procedures.
"""

from __future__ import annotations

import os
import random
import signal
import sys
from pathlib import Path

import click

from paxoskv.kv.limits import KvLimits
from scripts.cluster import cluster
from scripts.endurance.bad_work import BAD_WORK
from scripts.endurance.fleet.deployment import deployment
from scripts.endurance.fleet.procedures import PROCEDURES
from scripts.endurance.fleet.run import FleetRun
from scripts.endurance.long_run import LongRun
from scripts.endurance.run import Run
from scripts.endurance.troubled_run import TroubledRun
from scripts.endurance.workloads import QUICK, WORKLOADS

FLEET = "fleet"


@click.command(context_settings={"show_default": True})
@click.option(
    "--only",
    type=click.Choice([*QUICK, *BAD_WORK, FLEET, *PROCEDURES]),
    multiple=True,
    help=f"Repeatable. Run only these workloads or procedures. `{FLEET}` means all procedures. The first cluster always"
    " gets the scheduler too.",
)
@click.option("--units", type=click.IntRange(1), default=10_000, help="Of each recipe, except the scheduler.")
@click.option("--rounds", type=click.IntRange(1), default=20, help="The leader is killed in every second round.")
@click.option("--clients", type=click.IntRange(2, 1000), default=50, help="The size of the fleet.")
@click.option(
    "--session-s",
    type=click.IntRange(1, 86_400),
    default=KvLimits().session_idle_ms // 1000,
    help="How long the nodes keep an idle session. The run takes at least as long.",
)
@click.option("--seed", type=int, default=lambda: random.randrange(10**9), help="Chooses the moments of the troubles.")
@click.option(
    "--dir",
    "parent",
    type=click.Path(file_okay=False, exists=True, writable=True, path_type=Path),
    default=Path("."),
    help="Where the cluster keeps its data.",
)
def main(only: tuple[str, ...], units: int, rounds: int, clients: int, session_s: int, seed: int, parent: Path) -> None:
    """Let worker processes use every recipe on a new cluster, while another program writes and leaders are killed.

    Further clients use the recipes once at the start, and again after their sessions have ended.

    A second cluster then gets the "troubled" workloads, with observers: workers raise, hang and are killed, their role
    is taken away, and the whole cluster is down for longer than the TTLs. --units and --rounds do not change that part.

    On a third cluster, an operator follows the manual's procedures beside a fleet of clients. That part fails
    on any lost lock, overlapping term or missed event.

    The run fails on any exception while the cluster is healthy, on an undocumented one at any time, on a stall, and on
    work that is lost or doubled.
    """
    click.echo(f"seed {seed}", err=True)
    os.environ["PAXOSKV_SESSION_IDLE_S"] = str(session_s)
    faults = []
    if quick := [name for name in QUICK if name in (only or QUICK)]:
        names = [name for name in WORKLOADS if name in quick or name not in QUICK]
        with cluster(parent) as nodes:
            faults += _conduct(LongRun(nodes, names, seed, session_s=session_s, units=units, rounds=rounds))
    if troubled := [name for name in BAD_WORK if name in (only or BAD_WORK)]:
        with cluster(parent) as nodes:
            faults += _conduct(TroubledRun(nodes, troubled, seed))
    if procedures := [name for name in PROCEDURES if not only or FLEET in only or name in only]:
        with deployment(parent) as site:
            faults += _conduct(FleetRun(site, procedures, clients))
    if faults:
        raise click.ClickException(f"the run with seed {seed} has failed; see the lines that begin with FAULT")
    click.echo("Every recipe has kept its promise.")


def _conduct(run: Run) -> list[str]:
    """Do a run, print its results, and return its faults."""
    faults = run.faults()
    for line in (*run.table(), run.summary()):
        click.echo(line)
    for fault in faults:
        click.echo(f"FAULT {fault}")
    return faults


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))  # so that the cluster is removed
    main()
