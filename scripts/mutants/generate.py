"""Let mutmut generate mutants and run the tests that reach each: python -m scripts.mutants.generate --help

mutmut takes its files and tests only from pyproject.toml, so it runs in a copy of the checkout.

The command prints the share of mutants that survive, including those that no test reaches. A busy machine can make
a test time out, so a mutant that only causes a timeout is tested again, alone and with a longer limit. `make mutants`
does the same.
"""

from __future__ import annotations

import json
import re
import shutil
import signal
import subprocess
import sys
import tokenize
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import chdir, suppress
from importlib import import_module
from importlib.util import find_spec
from io import StringIO
from pathlib import Path

import click

from scripts.etcd.tools import output
from scripts.mutants.workplace import Workplace

ROOT = Path(__file__).parents[2]
COPY = ROOT / "build/mutmut"
HUNK = re.compile(r"^@@ \S+ \+(?P<first>\d+)(?:,(?P<count>\d+))? @@", re.MULTILINE)
NOTICED = {"killed", "timeout"}
UNNOTICED = {"survived", "no tests"}
FIRST_LIMIT, SECOND_LIMIT = 3.0, 9.0
"""How many times as long as usual the tests of a mutant may take."""


def changed_lines(diff: str) -> set[int]:
    """Return the new lines of a diff without context. A deletion counts as a change of the line before it."""
    return {
        int(hunk["first"]) + offset for hunk in HUNK.finditer(diff) for offset in range(int(hunk["count"] or 1) or 1)
    }


def spare_other_lines(source: str, lines: set[int]) -> str:
    """Return the source with a comment that keeps mutmut away from every line but these."""
    rows = source.split("\n")
    for token in tokenize.generate_tokens(StringIO(source).readline):
        if token.type in {tokenize.NEWLINE, tokenize.NL} and token.start[0] not in lines:
            rows[token.start[0] - 1] += "  # pragma: no mutate"
    return "\n".join(rows)


def _copy_checkout(files: Sequence[str], since: str | None) -> None:
    shutil.rmtree(COPY, ignore_errors=True)
    Workplace(ROOT, COPY)
    if since is not None:
        for file in files:
            lines = changed_lines(output("git", "-C", ROOT, "diff", "--unified=0", since, "--", file))
            source = (ROOT / file).read_text(encoding="utf-8")
            (COPY / file).write_text(spare_other_lines(source, lines), encoding="utf-8")


def _configure(files: Sequence[str], tests: Sequence[str], limit: float) -> None:
    settings = {
        "source_paths": ["paxoskv"],
        "only_mutate": files,
        "also_copy": ["scripts"],
        "pytest_add_cli_args_test_selection": ["-m", "not cluster and not real_time", *tests],
        # mutmut has just run the tests to see what they call, and has stopped if one failed.
        "pytest_add_cli_args_clean_run": ["--collect-only"],
        # The first kind changes the wording of messages, and the type checker finds most of the others.
        "disable_mutation_types": ["string", "argument"],
        "timeout_multiplier": limit,
        "use_git_change_detection": False,
        # Each mutant starts from a process in which no test has left a thread or a loop.
        "process_isolation": "forkserver",
    }
    project = (COPY / "pyproject.toml").read_text(encoding="utf-8").partition("\n[tool.mutmut]")[0]
    lines = "".join(f"{name} = {json.dumps(value)}\n" for name, value in settings.items())
    (COPY / "pyproject.toml").write_text(f"{project}\n[tool.mutmut]\n{lines}", encoding="utf-8")


def _run(jobs: int, seconds: float | None, names: Sequence[str] = ()) -> dict[str, str]:
    """Run the named mutants, or all, and return the status of each. Raises: ClickException."""
    mutmut = sys.executable, "-m", "mutmut"
    with subprocess.Popen([*mutmut, "run", f"--max-children={jobs}", *names], stdout=sys.stderr) as process:
        with suppress(subprocess.TimeoutExpired):
            process.wait(seconds)
        process.send_signal(signal.SIGINT)
    if process.returncode:
        raise click.ClickException(f"mutmut ended with {process.returncode}; the reason is above")
    return dict(re.findall(r"^\s*(\S+): (.+)$", output(*mutmut, "results", "--all=true"), re.MULTILINE))


def judge(files: Sequence[str], tests: Sequence[str], jobs: int, seconds: float | None) -> dict[str, str]:
    """Return the status of each mutant. One that times out runs again, because the machine may have been busy."""
    _configure(files, tests, FIRST_LIMIT)
    statuses = _run(jobs, seconds)
    if slow := [name for name, status in statuses.items() if status == "timeout"]:
        click.echo(f"{len(slow)} timed out. Each runs again, alone and with a longer limit.")
        _configure(files, tests, SECOND_LIMIT)
        again = _run(1, seconds, slow)
        statuses |= {name: again[name] for name in slow}
    return statuses


def summary(statuses: Mapping[str, str]) -> str:
    """Return the counts, and the share of survivors. A mutant that no test reaches has survived too."""
    counts = Counter(statuses.values())
    text = ", ".join(f"{count} {status}" for status, count in counts.most_common())
    survivors, judged = (sum(counts[status] for status in kinds) for kinds in (UNNOTICED, UNNOTICED | NOTICED))
    return f"{text}\n{survivors} of {judged} judged mutants survive: {survivors / judged:.1%}" if judged else text


@click.command()
@click.argument("paths", nargs=-1, required=True)
@click.option("--tests", multiple=True, required=True, metavar="PATH", help="Tests that should notice; repeatable.")
@click.option("--since", metavar="COMMIT", help="Only the lines that have changed since this commit.")
@click.option("--seconds", type=click.FloatRange(1), help="The limit of each round. Quick mutants come first.")
@click.option("--jobs", type=click.IntRange(1, 64), default=2, show_default=True, help="Mutants judged at a time.")
def main(paths: tuple[str, ...], tests: tuple[str, ...], since: str | None, seconds: float | None, jobs: int) -> None:
    """Mutate the files and folders PATHS, and print the survivors. Exit with 1 unless the tests notice every mutant."""
    if find_spec("mutmut") is None:
        raise click.ClickException("mutmut is not installed: .venv/bin/pip install -e '.[mutants]'")
    listing = ["ls-files"] if since is None else ["diff", "--name-only", "--diff-filter=d", since]
    files = [file for file in output("git", "-C", ROOT, *listing, "--", *paths).splitlines() if file.endswith(".py")]
    if not files:
        raise click.UsageError(f"git knows no {'changed ' if since else ''}Python file in {', '.join(paths)}")
    _copy_checkout(files, since)
    with chdir(COPY):
        statuses = judge(files, tests, jobs, seconds)
        diff_of = import_module("mutmut.mutation.diff_apply").get_diff_for_mutant
        for name in (name for name, status in statuses.items() if status == "survived"):
            click.echo("\n".join([name, *re.findall(r"^[-+] .*$", diff_of(name), re.MULTILINE)]))
    for function in sorted({name.partition("__mutmut_")[0] for name in statuses if statuses[name] == "no tests"}):
        click.echo(f"{function}: none of these tests calls it")
    click.echo(summary(statuses))
    sys.exit(not NOTICED.issuperset(statuses.values()))


if __name__ == "__main__":
    main()
