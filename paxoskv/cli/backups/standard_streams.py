"""Backups on standard input and output. The copy that SQLite needs of them never outlives the command."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from paxoskv.backup.destinations import Destination, NamedFile, UnnamedFile
from paxoskv.backup.unnamed_database import UnnamedDatabase, unnamed_database
from paxoskv.cli.common.atomic_files import STANDARD_STREAM, check_output, private_output
from paxoskv.cli.common.failures import USAGE, Failure
from paxoskv.cli.common.options import standard_input


@contextmanager
def destination_of(path: Path, overwrite: bool, as_json: bool) -> Iterator[Destination]:
    """Yield the place for the backup `path`. For -, it is copied to standard output at the end. Raises: Failure."""
    check_output(path, as_json)
    if path != STANDARD_STREAM:
        yield NamedFile(path, overwrite)
        return
    with closing(UnnamedFile()) as file:
        yield file
        with private_output() as output:
            file.copy_to(output)


@contextmanager
def copy_of_input() -> Iterator[UnnamedDatabase]:
    """Yield a copy of all that standard input holds. Raises: Failure, OSError."""
    with unnamed_database("ro") as copy:
        try:
            # After a failed write, closing `copy.stream` would fail again, and hide this error.
            with open(copy.stream.fileno(), "wb", closefd=False) as file:
                shutil.copyfileobj(standard_input().buffer, file)
        except OSError as error:
            problem = f"standard input cannot be copied into {copy.path.parent}: {error.strerror or error}"
            raise Failure(USAGE, "unwritable", f"{problem}. Set TMPDIR to another directory") from None
        copy.pass_to_connection()
        yield copy
