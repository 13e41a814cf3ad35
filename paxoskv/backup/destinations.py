"""Where a backup is written: into a file that gets its name at the end, or into one that never has a name."""

from __future__ import annotations

import os
import shutil
import sqlite3
from abc import ABC, abstractmethod
from contextlib import AbstractContextManager, ExitStack, closing, nullcontext
from errno import EEXIST, EISDIR
from pathlib import Path
from typing import BinaryIO

from paxoskv.backup.reader import connect_to
from paxoskv.backup.schema import uri_of
from paxoskv.backup.unnamed_database import unnamed_database
from paxoskv.internal import draft_names
from paxoskv.internal.file_modes import Content
from paxoskv.internal.file_replacement import replacing

SUFFIX = ".part"


class Destination(ABC):
    """The place of a backup. Each attempt to write it begins a new draft there, and at most one is published.

    After `begin`, these are the draft's. path: its name in messages. stream: its bytes. connection: writes its rows.
    """

    path: Path
    stream: BinaryIO
    connection: sqlite3.Connection

    @abstractmethod
    def begin(self, held: ExitStack) -> None:
        """Create an empty, private draft. Closing `held` deletes it. Raises: OSError, sqlite3.Error."""

    @abstractmethod
    def end_writing(self) -> None:
        """Make `stream` hold all that `connection` has committed. Raises: OSError, sqlite3.Error."""

    @abstractmethod
    def connect(self) -> AbstractContextManager[sqlite3.Connection]:
        """Return a connection that reads the rows back, after `end_writing`. Raises: sqlite3.Error."""

    @abstractmethod
    def publish(self) -> list[str]:
        """Keep the draft as the backup, and return warnings for the user. Raises: OSError."""


class NamedFile(Destination):
    """A backup in `file`, whose draft is `file` plus SUFFIX. overwrite: whether `file` may be replaced.

    `begin` replaces a draft that a killed process has left, and raises FileExistsError if its process lives.
    """

    def __init__(self, file: Path, overwrite: bool) -> None:
        self.path = _draft_of(file)
        self._file = file
        self._overwrite = overwrite

    def begin(self, held: ExitStack) -> None:
        self._check_name()
        self._draft = held.enter_context(replacing(self._file, Content.CONFIDENTIAL, name=self.path))
        self.stream = held.enter_context(self.path.open("r+b"))
        uri = f"{uri_of(self.path)}?mode=rw&nolock=1"
        self.connection = held.enter_context(closing(sqlite3.connect(uri, isolation_level=None, uri=True)))

    def end_writing(self) -> None:
        self.connection.close()

    def connect(self) -> AbstractContextManager[sqlite3.Connection]:
        return connect_to(self.path)

    def publish(self) -> list[str]:
        self.stream.close()  # Windows renames no open file.
        self._check_name()
        return self._draft.publish()

    def _check_name(self) -> None:
        """Raises: OSError if the file must not be written."""
        if self._file.is_dir():
            raise IsADirectoryError(EISDIR, "it is a directory: give a file name", str(self._file))
        if self._file.exists() and not (self._overwrite and self._file.is_file()):
            raise FileExistsError(EEXIST, "the file already exists", str(self._file))


class UnnamedFile(Destination):
    """A backup on its way into a pipe. It lasts until `close`, and never longer than the process."""

    _published: BinaryIO | None = None

    def begin(self, held: ExitStack) -> None:
        self._database = held.enter_context(unnamed_database("rw"))
        self.path, self.stream, self.connection, _ = self._database

    def end_writing(self) -> None:
        self._database.pass_to_stream()

    def connect(self) -> AbstractContextManager[sqlite3.Connection]:
        return nullcontext(self.connection)

    def publish(self) -> list[str]:
        self._published = os.fdopen(os.dup(self.stream.fileno()), "rb")
        return []

    def copy_to(self, output: BinaryIO) -> None:
        """Write the whole backup to `output`. Raises: OSError."""
        assert self._published is not None, "only a verified backup is passed on"
        self._published.seek(0)
        shutil.copyfileobj(self._published, output)

    def close(self) -> None:
        """Free the room that the backup takes."""
        if self._published is not None:
            self._published.close()


def remove_abandoned(file: Path) -> None:
    """Delete what a killed process has left of the backup `file`. Raises: FileExistsError if it lives; OSError."""
    draft_names.remove_if_abandoned(_draft_of(file))


def _draft_of(file: Path) -> Path:
    return file.parent / (file.name + SUFFIX)
