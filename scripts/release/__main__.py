"""Run every check that a release needs: python -m scripts.release --help"""

from __future__ import annotations

import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from threading import Thread

import click
from msgspec.structs import replace

from scripts.deploy import stamps
from scripts.etcd.tools import output
from scripts.release import attempts, inputs
from scripts.release.attempts import Attempt
from scripts.upgrade import PREVIOUS_RELEASE

ROOT = Path(__file__).parents[2]
LOGS = ROOT / "build/release"
RECORD_NAME = "attempts.jsonl"
VERSION_FILE = "paxoskv/version.py"

# The commands find the seed of their attempt in the shell variable SEED.
PYTEST = "-m pytest -n 4 --dist worksteal -o faulthandler_timeout=600 --durations=20 --hypothesis-seed=$SEED"
AS_USER = "PAXOSKV_LONG_TESTS=1 PAXOSKV_REQUIRE_BROWSER=1 .ci/without-root --or-fail"
AS_ROOT = "{ test $(id -u) = 0 || ! echo 'This step needs root.'; } && PAXOSKV_LONG_TESTS=1"
VERIFY = "paxoskv verify --seed $SEED"
SLOW_SYNCS = f"{VERIFY} --seconds 30 --faults slow-fsync-kill"
HUNG_DISKS = f"{VERIFY} --seconds 60 --faults hung-disks"
PROGRESS = "nice -n 19 python -m tests.paxos.progress"
MEMORY = f"{VERIFY} --seconds 10 --faults memory"
CROWD = "tests/cluster/test_crowd.py"
"""Its TLS handshakes need all cores. Beside other long tests, a slow machine cannot finish them in time."""

SIMULATED = {
    "deploys": "nice -n 19 python -m scripts.deploy.seeds 100 --first-seed $SEED",
    "slowness": "nice -n 19 paxoskv simulate --seeds 60 --faults slowness --first-seed $SEED",
    "overload": "nice -n 19 paxoskv simulate --seeds 20 --faults overload --first-seed $SEED",
    "progress": f"{PROGRESS} 3 && {PROGRESS} 5 --sample 2000 --seed $SEED",
    "seeds": "nice -n 19 paxoskv simulate --seeds 1000 --first-seed $SEED",
}
"""These run on virtual time, so they can use the processor time that the waiting steps leave. They begin first, because
they are the most likely to need a fix."""
WAITING = {
    "lint": "make lint docs",
    "upgrade": "python -m scripts.upgrade --tls --round-trip-ms 150",
    "slow-syncs": f"{SLOW_SYNCS} --nodes 3 && {SLOW_SYNCS} --nodes 5",
    "hung-disks": f"{HUNG_DISKS} --nodes 3 && {HUNG_DISKS} --nodes 5",
    "verify": f"{VERIFY} --seconds 30 --nodes 5 && {VERIFY} --seconds 60 --recipes",
    "hosts": f"{AS_USER} python {PYTEST} tests/hosts",
    "hosts-newest": f".ci/set-up-newest -e '.[dev]' && {AS_USER} .venv/newest/bin/python {PYTEST} tests/hosts",
    "etcd": "make etcd SUITES=--no-skip",
    "redis-py": "python -m scripts.redis_py",
}
"""These leave processors idle. They run one at a time, because they have real deadlines and some use fixed ports."""
BUSY = {
    "crowd": f"{AS_USER} python {PYTEST} {CROWD}",
    "long": f"{AS_USER} python {PYTEST} --ignore=tests/hosts --ignore={CROWD} -m 'long and not root'",
    "tests": f"{AS_USER} .ci/other-sqlite --or-fail python {PYTEST} --ignore=tests/hosts -m 'not long and not root'",
    "root": f"{AS_ROOT} python {PYTEST} -m root",
    "memory": f"{MEMORY} && {MEMORY} --tls",
    "endurance": "python -m scripts.endurance --seed $SEED",
    "growth": "python -m scripts.measure growth --recipe Lock --recipe Queue.claim --workers 5 --units 2000",
    "previous": "python -m scripts.release.previous",
    "mutants": "make mutants",
    "fuzz": "python -m scripts.fuzz --jobs 2 --inputs 300000 --seed $SEED",
}
"""Each of these has the machine to itself."""
STEPS = SIMULATED | WAITING | BUSY
TRIALS = "test-deploy"
"""The name under which the trials of the files in deploy/ are recorded."""


def git(*arguments: str) -> str:
    """Return the output of a git command."""
    return output("git", "-C", ROOT, *arguments).strip()


def runs_of(step: str) -> list[Attempt]:
    """Return the attempts at a step of this release."""
    return attempts.read(LOGS / RECORD_NAME, PREVIOUS_RELEASE, step)


def changes_since(passed: Attempt) -> list[str]:
    """Return the files that a step reads, and that have changed since its pass was made or accepted."""
    commit = passed.accepted_at or passed.commit
    names = git("diff", "--name-only", "--no-renames", commit, "--").splitlines()
    if VERSION_FILE in names and not git("diff", "-I^__version__ = ", commit, "--", VERSION_FILE):
        names[names.index(VERSION_FILE)] = inputs.VERSION_NUMBER
    return [name for name in names if inputs.is_read(name, passed.step)]


def run_step(step: str, command: str, commit: str) -> None:
    """Run a command with its output in a new log, and record the attempt. A seed is kept until it has passed."""
    runs = runs_of(step)
    seed = attempts.seed_to_repeat(runs) or random.randrange(10**7, 10**9)
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
    # After Ctrl-C, the shell waits for the command and then dies of SIGINT. No exit code can be mistaken for that.
    line = f"trap 'trap - INT; kill -INT $$' INT; SEED={seed}; {command}"
    began_s = time.monotonic()
    with (LOGS / f"{step}-{len(runs) + 1}-{seed}.log").open("a") as log:
        click.echo(f"{step}: SEED={seed}; {command} > {log.name}")
        began = time.strftime("%Y-%m-%d %H:%M")
        attempt = Attempt(step, commit, seed, "started", Path(log.name).name, PREVIOUS_RELEASE, began)
        attempts.append(LOGS / RECORD_NAME, attempt)
        code = subprocess.call(
            line, shell=True, cwd=ROOT, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
        )
    if code != -signal.SIGINT:
        seconds = round(time.monotonic() - began_s)
        attempts.append(LOGS / RECORD_NAME, replace(attempt, result="failed" if code else "passed", seconds=seconds))
        click.echo(f"{step}: {'FAILED' if code else 'passed'} after {seconds} s")


def run_steps(steps: Sequence[str], commit: str) -> None:
    """Run the simulated steps beside the waiting ones, and then the others."""
    # All simulations begin at once, so that none begins after Ctrl-C has ended the others.
    simulations = [Thread(target=run_step, args=(step, STEPS[step], commit)) for step in SIMULATED if step in steps]
    for simulation in simulations:
        simulation.start()
    for step in steps:
        if step in WAITING:
            run_step(step, STEPS[step], commit)
    for simulation in simulations:
        simulation.join()
    for step in steps:
        if step not in SIMULATED | WAITING:
            run_step(step, STEPS[step], commit)


def explain(step: str, cause: str) -> None:
    """Record the cause of a step's oldest unexplained failure."""
    failures = attempts.unexplained(runs_of(step))
    if not failures:
        raise click.UsageError(f"{step} has no unexplained failure")
    if not cause.strip():
        raise click.UsageError("the cause is empty; say why the step failed")
    attempts.append(LOGS / RECORD_NAME, replace(failures[0], cause=cause))
    click.echo(f"The cause of {failures[0].log} is recorded.")


def accept(steps: Sequence[str], commit: str) -> None:
    """Record that the last pass of each step counts for `commit` too."""
    if not steps:
        raise click.UsageError("--accept needs the names of steps")
    if unpassed := [step for step in steps if not attempts.has_passed(runs_of(step))]:
        raise click.UsageError(f"only a pass can be accepted, and these steps have none: {', '.join(unpassed)}")
    for step in open_steps(steps):
        passed = runs_of(step)[-1]
        click.echo(f"{step} is accepted although these have changed: {', '.join(changes_since(passed))}")
        attempts.append(LOGS / RECORD_NAME, replace(passed, accepted_at=commit))


def describe_pass(passed: Attempt) -> str:
    """Return a line with the commit and time of a pass, and with the reason if it is out of date."""
    line = f"{passed.step:<13} passed at {passed.commit}, began {passed.began}, took {passed.seconds:>5} s"
    if passed.step != TRIALS and (changed := changes_since(passed)):
        others = f" and {len(changed) - 1} more" if changed[1:] else ""
        return f"{line}; OUT OF DATE because of {changed[0]}{others}"
    return f"{line}; accepted for {passed.accepted_at}" if passed.accepted_at else line


def print_summary(steps: Sequence[str]) -> None:
    """Print all failed and interrupted runs, and then the last pass of each step."""
    for step in steps:
        runs = runs_of(step)
        for failure in (one for one in runs if one.result == "failed"):
            cause = failure.cause or f"NOT EXPLAINED, see {LOGS / failure.log}"
            click.echo(f"{step} failed at {failure.commit} with seed {failure.seed}: {cause}")
        for run in (one for one in runs if one.result == "started"):
            click.echo(f"{step} was interrupted at {run.commit}. Look for a failure or a hang in {LOGS / run.log}")
    for runs in filter(attempts.has_passed, map(runs_of, steps)):
        click.echo(describe_pass(runs[-1]))


def open_steps(steps: Iterable[str]) -> list[str]:
    """Return those of the steps that have not passed, or whose pass is out of date."""
    return [step for step in steps if not attempts.has_passed(runs := runs_of(step)) or changes_since(runs[-1])]


@click.command()
@click.argument("steps", nargs=-1, type=click.Choice(list(STEPS)))
@click.option("--only", is_flag=True, help="Let the exit code depend on the named steps alone.")
@click.option(
    "--accept", "accepts", is_flag=True, help="Let the named steps' passes count although files have changed."
)
@click.option(
    "--explain",
    "explanation",
    type=(str, str),
    metavar="STEP CAUSE",
    help="Record the cause of a step's oldest unexplained failure, and run nothing.",
)
def main(steps: tuple[str, ...], only: bool, accepts: bool, explanation: tuple[str, str] | None) -> None:
    """Run the named steps, or all that lack a current pass. The logs and attempts.jsonl are in build/release.

    Without names, it also runs the trials of the files in deploy/ that have changed since the last release.

    A step keeps its seed until it passes. The exit code is 0 only when every step and trial has passed, and every
    failure is explained. A pass is out of date once a file that the step reads has changed. If the step runs none of
    the changed code, --accept lets its pass count until the next such change, and runs nothing.
    """
    if explanation:
        explain(*explanation)
        return
    if only and not steps:
        raise click.UsageError("--only needs the names of steps")
    if changed := git("status", "--porcelain"):
        raise click.ClickException(f"an attempt is recorded with its commit, so commit these files first:\n{changed}")
    commit = git("rev-parse", "--short=12", "HEAD")
    if accepts:
        accept(steps, commit)
        return
    trials = stamps.open_trials(PREVIOUS_RELEASE)  # without the history, this fails before any step has run
    LOGS.mkdir(parents=True, exist_ok=True)
    run_steps(steps or open_steps(STEPS), commit)
    if trials and not steps:
        run_step(TRIALS, f"python -m scripts.deploy {' '.join(stamps.with_preparations(trials))}", commit)

    judged = steps if only else (*STEPS, TRIALS)
    print_summary(judged)
    open_trials = [f"the trial {trial}" for trial in stamps.open_trials(PREVIOUS_RELEASE)]
    if left := open_steps(steps) if only else open_steps(STEPS) + open_trials:
        raise click.ClickException(f"not passed yet, or out of date: {', '.join(left)}")
    if left := [step for step in judged if attempts.unexplained(runs_of(step))]:
        remedy = "Find each cause, and record it with `python -m scripts.release --explain STEP CAUSE`"
        raise click.ClickException(f"these steps have failures that are not explained: {', '.join(left)}. {remedy}")
    click.echo("The named steps have passed." if only else "All steps have passed.")


if __name__ == "__main__":
    main()
