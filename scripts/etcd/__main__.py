"""Run programs and test suites that were written for etcd against paxoskv: python -m scripts.etcd --help"""

from __future__ import annotations

import tempfile
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import click

from scripts.etcd import e2e, patroni, programs, python_suites, weeks
from scripts.etcd.differential import suite as differential
from scripts.etcd.kubernetes import steps as kubernetes
from scripts.etcd.run import Outcomes, Run, expected_failures, surprises
from scripts.etcd.servers import KINDS
from scripts.etcd.tools import BUILD, Missing

SUITES: dict[str, Callable[[Run], Outcomes]] = {
    "etcdctl": programs.etcdctl,
    "concurrency": programs.concurrency,
    "node": programs.node,
    "etcd3gw": python_suites.etcd3gw,
    "tooz": python_suites.tooz,
    "aetcd": python_suites.aetcd,
    "python-etcd3": python_suites.python_etcd3,
    "e2e": e2e.suite,
    "differential": differential.suite,
    "patroni": patroni.suite,
    "weeks": weeks.suite,
    "kubernetes": kubernetes.suite,
}


def run_suite(name: str, server: str, base_port: int | None, only: str, may_skip: bool) -> bool:
    """Run a suite and print its result. Return whether it was as expected."""
    log_path = BUILD / f"{name}.log"
    try:
        with tempfile.TemporaryDirectory(prefix="paxoskv-etcd-") as directory, log_path.open("w") as log:
            outcomes = SUITES[name](Run(server, base_port, only, Path(directory), log))
    except Missing as missing:
        click.echo(f"{name}: SKIPPED: {missing.message}")
        return may_skip
    except click.ClickException as error:
        click.echo(f"{name}: FAILED: {error.message}\n  see {log_path}")
        return False
    expected = {test for test in expected_failures(name) if only in test} if server == "paxoskv" else set()
    counts = Counter(outcomes.values())
    listed = sum(outcomes.get(test) == "failed" for test in expected)
    failed = f"{counts['failed']} failed" + (f" ({listed} as expected)" if counts["failed"] else "")
    click.echo(f"{name}: {counts['passed']} passed, {failed}, {counts['skipped']} skipped")
    if lines := surprises(outcomes, expected):
        click.echo("\n".join(f"  {line}" for line in (*lines, f"see {log_path}")))
    return not lines


@click.command()
@click.argument("suites", nargs=-1, type=click.Choice(list(SUITES)))
@click.option("--only", default="", metavar="TEXT", help="Run the tests named *TEXT* in the suites that allow it.")
@click.option("--server", type=click.Choice(KINDS), default="paxoskv", help="etcd shows what fails on etcd itself.")
@click.option("--base-port", type=click.IntRange(1024, 65_000), help="Default: a free one. e2e always uses 20000.")
@click.option("--no-skip", is_flag=True, help="Fail if this machine lacks a program that a suite needs.")
def main(suites: tuple[str, ...], only: str, server: str, base_port: int | None, no_skip: bool) -> None:
    """Run the named suites, or all, each against a new cluster. Downloads and logs go into build/etcd.

    The exit code is 1 unless exactly the tests in scripts/etcd/expected_failures.toml fail.
    """
    BUILD.mkdir(parents=True, exist_ok=True)
    failed = [name for name in suites or SUITES if not run_suite(name, server, base_port, only, may_skip=not no_skip)]
    if failed:
        raise click.ClickException(f"unexpected results in {', '.join(failed)}")


if __name__ == "__main__":
    main()
