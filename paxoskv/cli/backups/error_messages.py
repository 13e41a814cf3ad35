"""Turns the errors of reading a backup or a data directory into messages and exit codes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from paxoskv.backup.restore import NotEmpty
from paxoskv.backup.schema import BackupDamaged, NotABackup
from paxoskv.cli.common.failures import CORRUPT, Failure, UsageFailure
from paxoskv.cli.migration.import_formats import name_of
from paxoskv.node.runtime.exits import as_failure
from paxoskv.storage.errors import StorageError


@contextmanager
def explained(path: Path) -> Iterator[None]:
    """Translate errors of a backup file, or of a directory restored from it. Raises: Failure."""
    try:
        yield
    except BackupDamaged as error:
        raise Failure(CORRUPT, "corrupt", str(error)) from None
    except NotABackup as error:
        raise UsageFailure(f"{error}{_what_else(path)}") from None
    except NotEmpty as error:
        raise UsageFailure(str(error)) from None
    except StorageError as error:
        raise Failure(as_failure(error).code, "storage", str(error)) from None
    except OSError as error:
        raise UsageFailure(f"{error.filename or path}: {error.strerror or error}") from None


def _what_else(path: Path) -> str:
    """Return a hint about a file that is not a backup."""
    beginning = b""
    with suppress(OSError), path.open("rb") as file:
        beginning = file.read(64)
    if name := name_of(beginning, "restore"):
        return f". This is {name}"
    return ". If it is an export, `paxoskv import` reads it" if beginning.lstrip()[:1] in (b"{", b"[") else ""
