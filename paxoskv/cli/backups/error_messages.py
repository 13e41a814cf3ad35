"""Turns the errors of reading a backup or a data directory into messages and exit codes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import BinaryIO

from paxoskv.backup.reader import Backup, Connect, connect_to, read_backup
from paxoskv.backup.restore import NotEmpty
from paxoskv.backup.schema import BackupDamaged, NotABackup
from paxoskv.cli.backups.standard_streams import copy_of_input
from paxoskv.cli.common.atomic_files import STANDARD_STREAM
from paxoskv.cli.common.failures import CORRUPT, Failure, UsageFailure
from paxoskv.cli.migration.import_formats import name_of
from paxoskv.internal.advice import advice
from paxoskv.node.runtime.exits import as_failure
from paxoskv.storage.errors import StorageError


@contextmanager
def explained(path: Path) -> Iterator[None]:
    """Translate errors of a backup file, or of a directory restored from it. Raises: Failure."""
    try:
        yield
    except BackupDamaged as error:
        raise Failure(CORRUPT, "corrupt", str(error)) from None
    except NotEmpty as error:
        raise UsageFailure(str(error)) from None
    except StorageError as error:
        raise Failure(as_failure(error).code, "storage", str(error)) from None
    except OSError as error:
        raise UsageFailure(f"{error.filename or path}: {error.strerror or error}") from None


@contextmanager
def opened(path: Path, command: str) -> Iterator[Backup]:
    """Yield the backup in a file, or for - on standard input. Errors are `explained`. Raises: Failure.

    command: the paxoskv command that was given `path`.
    """
    with explained(path), ExitStack() as held:
        name, file, connect = _open(path, held)
        try:
            backup = read_backup(name, file, connect)
        except NotABackup as error:
            raise UsageFailure(advice("{}{}", str(error), _what_else(file, command))) from None
        yield backup


def _open(path: Path, held: ExitStack) -> tuple[Path, BinaryIO, Connect]:
    """Return the arguments of `read_backup`. Raises: Failure, OSError."""
    if path == STANDARD_STREAM:
        copy = held.enter_context(copy_of_input())
        return Path("standard input"), copy.stream, lambda: nullcontext(copy.connection)
    if path.is_fifo():
        raise UsageFailure(f"{path} is a pipe. Send the backup to standard input, and give - as its name")
    return path, held.enter_context(path.open("rb")), partial(connect_to, path)


def _what_else(file: BinaryIO, command: str) -> str:
    """Return a hint about a file that is not a backup. Raises: OSError."""
    file.seek(0)
    beginning = file.read(64)
    if not beginning:
        return ". It is empty: check that the commands that wrote it succeeded"
    if name := name_of(beginning, command):
        return advice(". This is {}", name)
    return ". If it is an export, `paxoskv import` reads it" if beginning.lstrip()[:1] in (b"{", b"[") else ""
