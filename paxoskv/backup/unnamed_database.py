"""An SQLite database in a temporary file that the system deletes when the process ends, even by SIGKILL."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from errno import EIO, ENOMEM
from pathlib import Path
from tempfile import TemporaryFile, gettempdir, mkstemp
from typing import BinaryIO, Literal, NamedTuple, cast

from paxoskv.backup.schema import uri_of
from paxoskv.internal.systems import IS_WINDOWS
from paxoskv.internal.temp_directory import PREFIX, advising_tmpdir


class UnnamedDatabase(NamedTuple):
    """An open database. path: stands for it in messages. stream: its bytes. connection: the only way to its rows.

    is_one_file: whether `connection` has opened the file of `stream`. Otherwise the bytes pass through memory.
    """

    path: Path
    stream: BinaryIO
    connection: sqlite3.Connection
    is_one_file: bool

    def pass_to_stream(self) -> None:
        """Make `stream` hold all that `connection` has committed, and later queries read it again. Raises: OSError."""
        self.connection.execute("PRAGMA shrink_memory")
        if not self.is_one_file:
            with _fitting_into_memory("standard output"):
                self.stream.write(self.connection.serialize())

    def pass_to_connection(self) -> None:
        """Make `connection` read all that was written to the file of `stream`. Raises: OSError."""
        if not self.is_one_file:
            self.stream.seek(0)
            with _fitting_into_memory("standard input"):
                if data := self.stream.read():  # SQLite would report an empty one as a lack of memory.
                    self.connection.deserialize(data)


@contextmanager
def unnamed_database(mode: Literal["ro", "rw"]) -> Iterator[UnnamedDatabase]:
    """Yield an empty database. Fill it through its stream if `mode` is "ro", and otherwise through its connection.

    Raises: OSError, which says what to do.
    """
    with ExitStack() as held:
        with advising_tmpdir():
            database = _unlinked(mode, held) if _may_unlink() else _in_two_files(held)
        yield database


def _may_unlink() -> bool:
    """Whether a database stays usable if its file is unlinked while SQLite has it open.

    Windows cannot unlink such a file, and SQLite cannot open one that is marked for deletion. Apple's own build of
    SQLite, which marks the end of its source id, watches the file and fails every later query.
    """
    with closing(sqlite3.connect(":memory:")) as connection:
        (source_id,) = connection.execute("SELECT sqlite_source_id()").fetchone()
    return not (IS_WINDOWS or source_id.endswith("apl"))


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
    return UnnamedDatabase(Path(name), stream, held.enter_context(closing(connection)), is_one_file=True)


def _in_two_files(held: ExitStack) -> UnnamedDatabase:
    """SQLite gets a temporary file of its own. The system deletes both files when they close."""
    stream = cast("BinaryIO", held.enter_context(TemporaryFile(prefix=PREFIX)))  # noqa: SIM115 - `held` closes it
    connection = held.enter_context(closing(sqlite3.connect("", isolation_level=None)))
    return UnnamedDatabase(Path(gettempdir(), f"{PREFIX}backup"), stream, connection, is_one_file=False)


@contextmanager
def _fitting_into_memory(name: str) -> Iterator[None]:
    try:
        yield
    except (MemoryError, OverflowError, sqlite3.OperationalError) as error:
        problem = "on this system, a backup in a pipe must fit into memory, and into 2 GiB. Give a file name"
        raise OSError(ENOMEM, problem, name) from error
