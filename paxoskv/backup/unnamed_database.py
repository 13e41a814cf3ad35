"""An SQLite database in a temporary file that the system deletes when the process ends, even by SIGKILL."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from errno import EIO, ENOMEM
from pathlib import Path
from tempfile import TemporaryFile, gettempdir, mkstemp
from typing import BinaryIO, Literal, NamedTuple

from paxoskv.backup.schema import uri_of
from paxoskv.internal.systems import IS_WINDOWS
from paxoskv.internal.temp_directory import PREFIX, advising_tmpdir


class UnnamedDatabase(NamedTuple):
    """An open database. path: stands for it in messages. stream: its bytes. connection: the only way to its rows."""

    path: Path
    stream: BinaryIO
    connection: sqlite3.Connection

    def end_writing(self) -> None:
        """Make `stream` hold all that `connection` has committed, and later queries read it again. Raises: OSError."""
        self.connection.execute("PRAGMA shrink_memory")
        if IS_WINDOWS:
            try:
                self.stream.write(self.connection.serialize())
            except (MemoryError, sqlite3.OperationalError) as error:
                problem = "on Windows, a backup for a pipe must fit into memory, and into 2 GiB. Give a file name"
                raise OSError(ENOMEM, problem, "standard output") from error


@contextmanager
def unnamed_database(mode: Literal["ro", "rw"]) -> Iterator[UnnamedDatabase]:
    """Yield an empty database. Fill it through its stream if `mode` is "ro", and otherwise through its connection.

    Raises: OSError, which says what to do.
    """
    with ExitStack() as held:
        with advising_tmpdir():
            database = _deleted_on_close(mode, held) if IS_WINDOWS else _unlinked(mode, held)
        yield database


def _unlinked(mode: str, held: ExitStack) -> UnnamedDatabase:
    """SQLite opens a file only by its name. So the file has one until SQLite has opened it, while it is still empty."""
    fd, name = mkstemp(prefix=PREFIX)
    try:
        stream = held.enter_context(open(fd, "r+b"))  # noqa: SIM115 - `held` closes it
        connection = sqlite3.connect(f"{uri_of(Path(name))}?mode={mode}&nolock=1", isolation_level=None, uri=True)
    except sqlite3.Error as error:
        raise OSError(EIO, f"SQLite cannot open {name} ({error})") from error
    finally:
        os.unlink(name)
    return UnnamedDatabase(Path(name), stream, held.enter_context(closing(connection)))


def _deleted_on_close(mode: str, held: ExitStack) -> UnnamedDatabase:
    """Windows cannot unlink a file that SQLite has opened, and SQLite cannot open one that is marked for deletion.

    So SQLite gets a temporary file of its own, and `end_writing` copies that. Windows deletes both when they close.
    """
    assert mode == "rw", "the commands that read a backup do not run on Windows"
    stream = held.enter_context(TemporaryFile(prefix=PREFIX))  # noqa: SIM115 - `held` closes it
    connection = held.enter_context(closing(sqlite3.connect("", isolation_level=None)))
    return UnnamedDatabase(Path(gettempdir(), f"{PREFIX}backup"), stream, connection)
