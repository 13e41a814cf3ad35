"""Run every check that a release needs: python -m scripts.release --help"""

from __future__ import annotations

import hashlib
import os
import random
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from threading import Thread

import click

from scripts.deploy import stamps
from scripts.etcd.tools import output
from scripts.upgrade import PREVIOUS_RELEASE

ROOT = Path(__file__).parents[2]
LOGS = ROOT / "build/release"
PYTEST = "-m pytest -n 4 --dist worksteal -o faulthandler_timeout=600 --durations=20"
AS_USER = "PAXOSKV_LONG_TESTS=1 .ci/without-root --or-fail"
AS_ROOT = "{ test $(id -u) = 0 || ! echo 'This step needs root.'; } && PAXOSKV_LONG_TESTS=1"
FIRST_SEED = random.randrange(10**7, 10**9)
SLOW_SYNCS = "paxoskv verify --seconds 30 --faults slow-fsync-kill"
HUNG_DISKS = "paxoskv verify --seconds 60 --faults hung-disks"
PROGRESS = "nice -n 19 python -m tests.paxos.progress"
MEMORY = "paxoskv verify --seconds 10 --faults memory"
CROWD = "tests/cluster/test_crowd.py"
"""Its TLS handshakes need all cores. Beside other long tests, a slow machine cannot finish them in time."""

SIMULATED = {
    "deploys": "nice -n 19 python -m scripts.deploy.seeds 100",
    "slowness": f"nice -n 19 paxoskv simulate --seeds 60 --faults slowness --first-seed {FIRST_SEED}",
    "progress": f"{PROGRESS} 3 && {PROGRESS} 5 --sample 2000",
    "seeds": f"nice -n 19 paxoskv simulate --seeds 1000 --first-seed {FIRST_SEED}",
}
"""These run on virtual time, so they can use the processor time that the waiting steps leave. They begin first, because
they are the most likely to need a fix, which makes other steps run again."""
WAITING = {
    "lint": "make lint docs",
    "upgrade": "python -m scripts.upgrade --tls --round-trip-ms 150",
    "slow-syncs": f"{SLOW_SYNCS} --nodes 3 && {SLOW_SYNCS} --nodes 5",
    "hung-disks": f"{HUNG_DISKS} --nodes 3 && {HUNG_DISKS} --nodes 5",
    "verify": "paxoskv verify --seconds 30 --nodes 5 && paxoskv verify --seconds 60 --recipes",
    "hosts": f"{AS_USER} python {PYTEST} tests/hosts",
    "hosts-newest": f".ci/set-up-newest -e '.[dev]' && {AS_USER} .venv/newest/bin/python {PYTEST} tests/hosts",
    "etcd": "make etcd SUITES=--no-skip",
}
"""These leave processors idle. They run one at a time, because they have real deadlines and some use fixed ports."""
BUSY = {
    "crowd": f"{AS_USER} python {PYTEST} {CROWD}",
    "long": f"{AS_USER} python {PYTEST} --ignore=tests/hosts --ignore={CROWD} -m 'long and not root'",
    "tests": f"{AS_USER} .ci/other-sqlite --or-fail python {PYTEST} --ignore=tests/hosts -m 'not long and not root'",
    "root": f"{AS_ROOT} python {PYTEST} -m root",
    "memory": f"{MEMORY} && {MEMORY} --tls",
    "previous": "python -m scripts.release.previous",
    "mutants": "make mutants",
    "fuzz": "make fuzz FUZZ_INPUTS=300000",
}
"""Each of these has the machine to itself."""
STEPS = SIMULATED | WAITING | BUSY
WITHOUT_SIMULATOR = {"upgrade", "slow-syncs", "hung-disks", "verify", "hosts", "hosts-newest", "etcd", "memory"}
"""These never import the simulator, so their stamps outlast a change of it. The tests of `previous` run `simulate`."""
SIMULATOR = "paxoskv/verification/simulator/"


def run(name: str, command: str) -> bool:
    """Run a command with its output in a log, and return whether it has passed."""
    log = LOGS / f"{name}.log"
    click.echo(f"{name}: {command} > {log}")
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
    began_s = time.monotonic()
    with log.open("w") as file:
        code = subprocess.call(
            command, shell=True, cwd=ROOT, env=environment, stdin=subprocess.DEVNULL, stdout=file, stderr=file
        )
    click.echo(f"{name}: {'FAILED' if code else 'passed'} after {time.monotonic() - began_s:.0f} s")
    return code == 0


def read_package() -> list[str]:
    """Return the line of `git ls-tree` for each file of the package. Raises: ClickException unless it is committed."""
    if output("git", "-C", ROOT, "status", "--porcelain", "paxoskv"):
        raise click.ClickException("paxoskv/ differs from the last commit; commit the changes first")
    return output("git", "-C", ROOT, "ls-tree", "-r", "HEAD", "paxoskv").splitlines()


def digest(name: str, package: Sequence[str]) -> str:
    """Return the hash of the files that a step uses."""
    used = (line for line in package if name not in WITHOUT_SIMULATOR or f"\t{SIMULATOR}" not in line)
    return hashlib.sha256("\n".join(used).encode()).hexdigest()


def run_step(name: str, package: Sequence[str]) -> None:
    """Run a step, and leave a stamp if it passes."""
    stamp = LOGS / f"{name}.passed"
    stamp.unlink(missing_ok=True)
    if run(name, STEPS[name]):
        stamp.write_text(digest(name, package))


def run_steps(names: Sequence[str], package: Sequence[str]) -> None:
    """Run the simulated steps beside the waiting ones, and then the others."""
    # All simulations begin at once, so that none begins after Ctrl-C has ended the others.
    simulations = [Thread(target=run_step, args=(name, package)) for name in names if name in SIMULATED]
    for simulation in simulations:
        simulation.start()
    for name in names:
        if name in WAITING:
            run_step(name, package)
    for simulation in simulations:
        simulation.join()
    for name in names:
        if name not in SIMULATED | WAITING:
            run_step(name, package)


def open_steps(package: Sequence[str]) -> list[str]:
    """Return the steps that have not passed with this package."""
    passed = {stamp.stem: stamp.read_text() for stamp in LOGS.glob("*.passed")}
    return [name for name in STEPS if passed.get(name) != digest(name, package)]


@click.command()
@click.argument("steps", nargs=-1, type=click.Choice(list(STEPS)))
@click.option("--only", is_flag=True, help="Let the exit code depend on the named steps alone.")
def main(steps: tuple[str, ...], only: bool) -> None:
    """Run the named steps, or all that have not passed with the committed package. Logs go into build/release.

    Without names, it also runs the trials of the files in deploy/ that have changed since the last release.

    The exit code is 0 only when every step and trial has passed. A change in paxoskv/ makes the steps run again; after
    a change of the simulator alone, only those that use it.
    """
    if only and not steps:
        raise click.UsageError("--only needs the names of steps")
    package = read_package()
    trials = stamps.open_trials(PREVIOUS_RELEASE)  # without the history, this fails before any step has run
    LOGS.mkdir(parents=True, exist_ok=True)
    run_steps(steps or open_steps(package), package)
    if trials and not steps:
        run("test-deploy", f"python -m scripts.deploy {' '.join(stamps.with_preparations(trials))}")
    # The package is read again, because it may have changed while the steps ran.
    left = open_steps(read_package()) + [f"the trial {trial}" for trial in stamps.open_trials(PREVIOUS_RELEASE)]
    if left := [name for name in left if name in steps or not only]:
        raise click.ClickException(f"not passed yet: {', '.join(left)}")
    click.echo("The named steps have passed." if only else "All steps have passed.")


if __name__ == "__main__":
    main()
