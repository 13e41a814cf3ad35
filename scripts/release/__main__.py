"""Run every check that a release needs: python -m scripts.release --help"""

from __future__ import annotations

import os
import random
import re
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
from scripts.release import attempts, inputs, table
from scripts.release.attempts import Attempt
from scripts.release.steps import SEED, STEPS, command_of, full_run_of, step_of
from scripts.upgrade import PREVIOUS_RELEASE

ROOT = Path(__file__).parents[2]
LOGS = ROOT / "build/release"
RECORD_NAME = "attempts.jsonl"
VERSION_FILE = "paxoskv/version.py"
TRIALS = "test-deploy"
"""The name under which the trials of the files in deploy/ are recorded."""
SKIPPED = re.compile(rb"^(?:== NOT RUN|(?:=+ )?\d+ skipped|0 of 0 mutants).*", re.MULTILINE)
"""The lines with which a script of .ci, pytest and the mutants say that they ran nothing, although they exit with 0."""


def git(*arguments: str) -> str:
    """Return the output of a git command."""
    return output("git", "-C", ROOT, *arguments).strip()


def runs_of(step: str) -> list[Attempt]:
    """Return the attempts at a step of this release."""
    return attempts.read(LOGS / RECORD_NAME, PREVIOUS_RELEASE, step)


def changes_since(passed: Attempt) -> list[str]:
    """Return what has changed of a step's command and of the files that it reads, since its pass or acceptance."""
    commit = passed.accepted_at or passed.commit
    names = git("diff", "--name-only", "--no-renames", commit, "--").splitlines()
    if VERSION_FILE in names and not git("diff", "-I^__version__ = ", commit, "--", VERSION_FILE):
        names[names.index(VERSION_FILE)] = inputs.VERSION_NUMBER
    changed = [name for name in names if inputs.is_read(name, step_of(passed.step))]
    return changed if passed.command == command_of(passed.step) else ["its command", *changed]


def run_step(step: str, command: str, commit: str) -> None:
    """Run a command with its output in a new log, and record the attempt. Only a full run draws a seed."""
    runs = runs_of(step)
    seed = SEED if step == step_of(step) else attempts.seed_to_repeat(runs) or random.randrange(10**7, 10**9)
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
    # After Ctrl-C, the shell waits for the command and then dies of SIGINT. No exit code can be mistaken for that.
    line = f"trap 'trap - INT; kill -INT $$' INT; SEED={seed}; {command}"
    began_s = time.monotonic()
    with (LOGS / f"{step}-{len(runs) + 1}-{seed}.log").open("a") as log:
        click.echo(f"{step}: SEED={seed}; {command} > {log.name}")
        began = time.strftime("%Y-%m-%d %H:%M")
        attempt = Attempt(step, commit, seed, "started", Path(log.name).name, PREVIOUS_RELEASE, began, command=command)
        attempts.append(LOGS / RECORD_NAME, attempt)
        code = subprocess.call(
            line, shell=True, cwd=ROOT, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
        )
    if code != -signal.SIGINT:
        seconds = round(time.monotonic() - began_s)
        if skipped := SKIPPED.search(Path(log.name).read_bytes()):
            click.echo(f"{step}: a skipped step fails: {skipped[0].decode(errors='replace')}")
        has_failed = bool(code or skipped)
        ended = replace(attempt, result="failed" if has_failed else "passed", seconds=seconds)
        attempts.append(LOGS / RECORD_NAME, ended)
        click.echo(f"{step}: {'FAILED' if has_failed else 'passed'} after {seconds} s")


def run_steps(steps: Sequence[str], commit: str) -> None:
    """Run the simulated steps beside the waiting ones, and then the others."""

    def of_kind(kind: str) -> list[tuple[str, str, str]]:
        return [(step, command_of(step), commit) for step in steps if STEPS[step_of(step)].kind == kind]

    # All simulations begin at once, so that none begins after Ctrl-C has ended the others.
    simulations = [Thread(target=run_step, args=arguments) for arguments in of_kind("simulated")]
    for simulation in simulations:
        simulation.start()
    for arguments in of_kind("waiting"):
        run_step(*arguments)
    for simulation in simulations:
        simulation.join()
    for arguments in of_kind("busy"):
        run_step(*arguments)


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
        attempts.append(LOGS / RECORD_NAME, replace(passed, accepted_at=commit, command=command_of(step)))


def describe_pass(passed: Attempt) -> str:
    """Return a line with the commit and time of a pass, and with the reason if it is out of date."""
    line = f"{passed.step:<17} passed at {passed.commit}, began {passed.began}, took {passed.seconds:>5} s"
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


def print_table() -> None:
    """Print the results for Verification: every step, and each full run that has passed for this release."""
    names = [name for step in STEPS for name in (step, full_run_of(step))]
    click.echo("\nFor the results in docs/proof.md:\n")
    for line in table.lines([runs[-1] for runs in map(runs_of, names) if attempts.has_passed(runs)]):
        click.echo(line)
    click.echo()


def judge(steps: Sequence[str], open_trials: Sequence[str] = ()) -> None:
    """Print the summary. Raises: ClickException unless all steps and trials have passed, and failures are explained."""
    print_summary(steps)
    left = open_steps(step for step in steps if step != TRIALS) + [f"the trial {trial}" for trial in open_trials]
    if left:
        raise click.ClickException(f"not passed yet, or out of date: {', '.join(left)}")
    if left := [step for step in steps if attempts.unexplained(runs_of(step))]:
        remedy = "Find each cause, and record it with `python -m scripts.release --explain STEP CAUSE`"
        raise click.ClickException(f"these steps have failures that are not explained: {', '.join(left)}. {remedy}")


@click.command()
@click.argument("steps", nargs=-1, type=click.Choice(list(STEPS)))
@click.option("--only", is_flag=True, help="Let the exit code depend on the named steps alone.")
@click.option("--full", is_flag=True, help="Run the named steps, or all sampled ones, at full size with fresh seeds.")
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
def main(steps: tuple[str, ...], only: bool, full: bool, accepts: bool, explanation: tuple[str, str] | None) -> None:
    """Run the named steps, or all that lack a current pass. The logs and attempts.jsonl are in build/release.

    Without names, it also runs the trials of `make test-deploy` whose files have changed since the last release.

    The steps run samples of the long checks, with a fixed seed. The exit code is 0 only when every step and trial has
    passed, and every failure is explained. A pass is out of date once the step's command, or a file that it reads, has
    changed. If the step runs none of the changed code, --accept lets its pass count until the next such change, and
    runs nothing.

    A run with --full is recorded as STEP-full, and keeps its seed until it passes. The exit code then depends on those
    runs alone, and they do not count for the release.
    """
    if explanation:
        explain(*explanation)
        return
    if only and not steps:
        raise click.UsageError("--only needs the names of steps")
    if full:
        steps = tuple(map(full_run_of, steps or (name for name, step in STEPS.items() if step.sample)))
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

    if only or full:
        judge(steps)
        click.echo("The named steps have passed.")
    else:
        judge([*STEPS, TRIALS], stamps.open_trials(PREVIOUS_RELEASE))
        print_table()
        click.echo("All steps have passed.")


if __name__ == "__main__":
    main()
