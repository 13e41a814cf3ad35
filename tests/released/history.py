"""The code of earlier releases, from git."""

import shutil

import click
import pytest

from scripts.upgrade import COMMITS, checked_out
from tests.support import RUNS_LONG_TESTS

SWITCHED = "switched to XXH64"
"""What a node logs when its directory gets that format."""


def earlier_release(commit, directory):
    """Extract the package of a commit, and return the command that runs it.

    A clone without that commit skips the test, but not in a long run: a release must not pass without its upgrades.
    """
    give_up = pytest.fail if RUNS_LONG_TESTS else pytest.skip
    if shutil.which("git") is None:
        give_up("git is not installed")
    try:
        build = checked_out(commit, directory)
    except click.ClickException as error:
        give_up(f"{error.message}. Get the whole history with `git fetch --unshallow`")
    # Some tests have their data written by a release that took BLAKE2b from PyNaCl. Python's gives the same digests.
    (directory / "nacl").mkdir()
    (directory / "nacl/hashlib.py").write_text("from hashlib import blake2b\n")
    return build


def versions(since: str = "0.1.0-early") -> list[str]:
    """Return the released versions from `since` on."""
    released = list(COMMITS)
    return released[released.index(since) :]
