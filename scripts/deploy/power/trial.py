"""Cuts the power of three emulated machines. scripts/deploy/README.md describes the method.

`life` records a `timeline` on the `machines`. `recovery` finds the files that each cut in it would leave, `replay`
starts nodes from them, and `verdicts` counts the results. `live` cuts the power of running machines, and boots them.
"""

from __future__ import annotations

import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random

import click

from paxoskv import PaxoskvError
from scripts.deploy import machine
from scripts.deploy.files import BUILD
from scripts.deploy.namespaces import check_apart, run_apart
from scripts.deploy.power import life, live, machines, recovery, replay, timeline, verdicts
from scripts.etcd.tools import program

DIRECTORY = BUILD / "power"
CUTS_PER_STEP = 30
TIMEOUT_S = 3 * 3600


def run() -> None:
    """Run `_trial` in namespaces of its own. Raises: ClickException."""
    machine.check_ready(machine.LEAN)
    program("ip", "iproute2")
    run_apart(__name__, DIRECTORY, TIMEOUT_S)


def _trial() -> None:
    DIRECTORY.mkdir()
    with tempfile.TemporaryDirectory(dir=DIRECTORY) as images, ThreadPoolExecutor(1) as beside:
        root = Path(images, "root")
        machine.fill(root, machine.LEAN)
        machine.install(root / machine.TRIAL)
        machine.before_boot(root / machine.TRIAL, ". ./lean.sh")
        live.install(root / machine.TRIAL)
        click.echo(f"booting three machines, whose consoles are in {DIRECTORY}")
        with machines.booted(root, DIRECTORY) as three:
            recording = life.record(three)
            cuts = timeline.choose_cuts(recording.events, CUTS_PER_STEP, Random())
            remains = recovery.recover(three, recording.events, cuts)
            replays = beside.submit(replay.judge, recording, list(zip(cuts, remains, strict=True)), DIRECTORY)
            live.cut_twice(three, root / machine.TRIAL)
    results = replays.result()
    click.echo(verdicts.summary(results))
    if reason := verdicts.objection(results):
        raise click.ClickException(reason)
    click.echo("only the control has lost writes, so the trial has passed")


if __name__ == "__main__":
    check_apart("power")
    try:
        _trial()
    except (click.ClickException, PaxoskvError) as error:
        sys.exit(f"FAILED: {error}")
