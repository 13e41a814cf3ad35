"""The README's program works as the README says, also in two copies."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from paxoskv import testing
from tests.manual import blocks

pytestmark = pytest.mark.cluster


@contextmanager
def running(program: str, endpoints: str) -> Iterator[subprocess.Popen[str]]:
    """Run a copy of a program. Its warnings are among its output, so they fail the test."""
    environment = {**os.environ, "PAXOSKV_ENDPOINTS": endpoints}
    command = [sys.executable, "-c", program]
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as one:
        try:
            yield one
        finally:
            one.kill()


def stop(copy: subprocess.Popen[str]) -> list[str]:
    """Stop a copy as a deploy does, and return the rest of its output."""
    copy.terminate()
    rest = copy.stdout.readlines()
    assert copy.wait() == 0, rest
    return rest


def test_the_program_prints_what_is_shown_and_a_second_copy_takes_over() -> None:
    (example,) = (block for block in blocks("README.md") if block.language == "python")
    shown = example.output.removesuffix("...\n").splitlines(keepends=True)
    with testing.node() as node, running(example.text, node.endpoints) as first:
        printed = [first.stdout.readline() for _ in shown]
        assert printed == shown
        with running(example.text, node.endpoints) as second:
            printed += stop(first)
            printed += [second.stdout.readline(), *stop(second)]
    numbered = sorted(line.partition(" for ")[0] for line in printed)
    assert numbered == sorted(f"report {number}" for number in range(1, len(printed) + 1))
