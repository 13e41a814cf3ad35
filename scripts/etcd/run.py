"""What a suite is given, what it returns, and how that is compared with the expected failures."""

from __future__ import annotations

import os
import subprocess
import tomllib
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import Literal, TextIO

from scripts.etcd.servers import Servers, servers
from scripts.etcd.tools import HERE

Outcome = Literal["passed", "failed", "skipped"]
Outcomes = dict[str, Outcome]
EXPECTED = HERE / "expected_failures.toml"


@dataclass(frozen=True, slots=True)
class Run:
    """One run of one suite."""

    server: str
    base_port: int | None
    only: str
    """A part of the names of the tests to run."""
    directory: Path
    """Temporary."""
    log: TextIO

    def servers(self) -> AbstractContextManager[Servers]:
        """Run a new cluster."""
        return servers(self.server, self.directory, self.base_port)

    def execute(self, *command: str | Path, within_s: float, **variables: str) -> tuple[bool, str]:
        """Run a command with more environment variables, and log it. Return whether it succeeded, and its output."""
        # The user's own settings for etcdctl could lead a test to a real cluster.
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("ETCD")}
        try:
            done = subprocess.run(
                command,
                cwd=self.directory,
                env=inherited | {"TMPDIR": str(self.directory), "no_proxy": "127.0.0.1,localhost"} | variables,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                timeout=within_s,
                check=False,
            )
            succeeded, printed = done.returncode == 0, done.stdout
        except subprocess.TimeoutExpired as late:
            succeeded, printed = False, (late.stdout or b"") + b"\nkilled after %g s" % within_s
        text = printed.decode(errors="replace")
        print("$", *command, f"\n{text}", file=self.log, flush=True)
        return succeeded, text


def expected_failures(suite: str) -> set[str]:
    """Return the tests of a suite that fail on paxoskv by design."""
    return {test for group in tomllib.loads(EXPECTED.read_text())["failure"] for test in group.get(suite, ())}


def surprises(outcomes: Outcomes, expected: set[str]) -> list[str]:
    """Return a line for each test that failed and is not listed, or is listed and did not fail."""
    if set(outcomes.values()) <= {"skipped"}:
        return ["no test ran"]
    failed = {test for test, outcome in outcomes.items() if outcome == "failed"}
    return [f"{test}: failed" for test in sorted(failed - expected)] + [
        f"{test}: {outcomes.get(test, 'not found')}, but is listed in {EXPECTED.name}"
        for test in sorted(expected - failed)
    ]
