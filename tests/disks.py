"""Small file systems that a test can fill."""

import errno
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from io import FileIO
from pathlib import Path

import pytest


@contextmanager
def mounted(path: Path, size_bytes: int, files_max: int = 0) -> Iterator[None]:
    """Mount a file system at a directory, which may be new. Skips the test where that is not permitted."""
    assert os.geteuid() == 0, "mark this test with `pytest.mark.root`, so that it is run with root's rights"
    path.mkdir(parents=True, exist_ok=True)
    command = ["mount", "-t", "tmpfs", "-o", f"size={size_bytes},nr_inodes={files_max}", "tmpfs", str(path)]
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    except FileNotFoundError:
        pytest.skip("there is no mount command, so no disk that could be full")
    if done.returncode != 0:
        pytest.skip(f"this machine does not let root mount a small disk: {done.stderr.strip()}")
    try:
        yield
    finally:
        subprocess.run(["umount", str(path)], check=True)


def fill(directory: Path) -> None:
    """Leave no free byte."""
    with (directory / "hog").open("wb", buffering=0) as stream:
        for size in (1 << 16, 1 << 12, 1):
            while _took(stream, size):
                continue


def _took(stream: FileIO, size_bytes: int) -> bool:
    """Whether there was room for at least a part of so many bytes."""
    try:
        stream.write(b"x" * size_bytes)
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
        return False
    return True


def empty(directory: Path) -> None:
    """Undo `fill`."""
    (directory / "hog").unlink()
