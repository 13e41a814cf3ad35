"""Run every check that a release needs: python -m scripts.release --help"""

from __future__ import annotations

import os
import random
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from threading import Thread

import click

from scripts.etcd.tools import output

ROOT = Path(__file__).parents[2]
LOGS = ROOT / "build/release"
PYTEST = "PAXOSKV_LONG_TESTS=1 python -m pytest -n 4 --dist worksteal -o faulthandler_timeout=600 --durations=20"
FIRST_SEED = random.randrange(10**7, 10**9)
SLOW_SYNCS = "paxoskv verify --seconds 30 --faults slow-fsync-kill"

SIMULATED = {
    "deploys": "nice -n 19 python -m scripts.deploy.seeds 100",
    "slowness": f"nice -n 19 paxoskv simulate --seeds 60 --faults slowness --first-seed {FIRST_SEED}",
    "seeds": f"nice -n 19 paxoskv simulate --seeds 1000 --first-seed {FIRST_SEED}",
}
"""These run on virtual time, so they can use the processor time that the waiting steps leave. They begin first, because
they are the most likely to need a fix, which makes all steps run again."""
WAITING = {
    "lint": "make lint docs",
    "upgrade": "python -m scripts.upgrade --round-trip-ms 150",
    "slow-syncs": f"{SLOW_SYNCS} --nodes 3 && {SLOW_SYNCS} --nodes 5",
    "verify": "paxoskv verify --seconds 30 --nodes 5 && paxoskv verify --seconds 60 --recipes",
    "hosts": f"{PYTEST} tests/hosts",
    "etcd": "make etcd SUITES=--no-skip",
}
"""These leave processors idle. They run one at a time, because they have real deadlines and some use fixed ports."""
BUSY = {
    "long": f"{PYTEST} --ignore=tests/hosts -m long",
    "tests": f"{PYTEST} --ignore=tests/hosts -m 'not long'",
    "previous": "python -m scripts.release.previous",
    "mutants": "make mutants",
    "fuzz": "make fuzz FUZZ_INPUTS=300000",
}
"""Each of these has the machine to itself."""
STEPS = SIMULATED | WAITING | BUSY


def run_step(name: str, product: str) -> None:
    """Run a step. If it passes, note `product`, which is the hash that git has for the package."""
    log, stamp = LOGS / f"{name}.log", LOGS / f"{name}.passed"
    stamp.unlink(missing_ok=True)
    click.echo(f"{name}: {STEPS[name]} > {log}")
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
    began_s = time.monotonic()
    with log.open("w") as file:
        code = subprocess.call(
            STEPS[name], shell=True, cwd=ROOT, env=environment, stdin=subprocess.DEVNULL, stdout=file, stderr=file
        )
    click.echo(f"{name}: {'FAILED' if code else 'passed'} after {time.monotonic() - began_s:.0f} s")
    if code == 0:
        stamp.write_text(product)


def run_steps(names: Sequence[str], product: str) -> None:
    """Run the simulated steps beside the waiting ones, and then the others."""
    # All simulations begin at once, so that none begins after Ctrl-C has ended the others.
    simulations = [Thread(target=run_step, args=(name, product)) for name in names if name in SIMULATED]
    for simulation in simulations:
        simulation.start()
    for name in names:
        if name in WAITING:
            run_step(name, product)
    for simulation in simulations:
        simulation.join()
    for name in names:
        if name not in SIMULATED | WAITING:
            run_step(name, product)


def open_steps(product: str) -> list[str]:
    """Return the steps that have not passed with this package."""
    passed = {stamp.stem for stamp in LOGS.glob("*.passed") if stamp.read_text() == product}
    return [name for name in STEPS if name not in passed]


@click.command()
@click.argument("steps", nargs=-1, type=click.Choice(list(STEPS)))
def main(steps: tuple[str, ...]) -> None:
    """Run the named steps, or all that have not passed with the committed package. Logs go into build/release.

    The exit code is 0 only when every step has passed. A change in paxoskv/ makes all of them run again.
    """
    if output("git", "-C", ROOT, "status", "--porcelain", "paxoskv"):
        raise click.ClickException("paxoskv/ differs from the last commit; commit the changes first")
    product = output("git", "-C", ROOT, "rev-parse", "HEAD:paxoskv").strip()
    LOGS.mkdir(parents=True, exist_ok=True)
    run_steps(steps or open_steps(product), product)
    if left := open_steps(product):
        raise click.ClickException(f"not passed yet: {', '.join(left)}")
    click.echo(f"All steps have passed with the package {product[:8]}.")


if __name__ == "__main__":
    main()
