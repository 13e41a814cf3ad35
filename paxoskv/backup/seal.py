"""The last line of a backup: a checksum of all bytes before it. SQLite ignores it.

head -c -89 FILE | sha256sum      prints the checksum that is stored in the last 89 bytes of FILE
"""

from __future__ import annotations

import os
import re
import struct
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path

from paxoskv.backup.schema import APPLICATION_ID, FORMAT, NEWER_FORMAT

_LINE = re.compile(rb"paxoskv backup (\d) sha256 ([0-9a-f]{64})\n")
SEAL_BYTES = 89
_READ_BYTES = 1 << 20

_SQLITE = b"SQLite format 3\0"
_VERSIONS = struct.Struct(">16s 44x i 4x i")
"""The start of an SQLite file: the magic string, `PRAGMA user_version` and `PRAGMA application_id`."""


class NotABackup(Exception):
    """A file is not a backup, or is from a later version. The message says what to do."""


class BackupDamaged(Exception):
    """A backup is damaged. The message says what to do."""


def seal(path: Path, check_abort: Callable[[], None]) -> None:
    """Append the checksum line to a finished file. Raises: OSError.

    check_abort: called periodically, and may raise to abort.
    """
    checksum = _checksum(path, path.stat().st_size, check_abort)
    with path.open("ab") as file:
        file.write(b"paxoskv backup %d sha256 %s\n" % (FORMAT, checksum))
        file.flush()
        os.fsync(file.fileno())


def check_seal(path: Path, check_abort: Callable[[], None]) -> None:
    """Verify the checksum of a file. check_abort: as in `seal`.

    Raises: NotABackup, BackupDamaged, OSError.
    """
    size = path.stat().st_size
    with path.open("rb") as file:
        first = file.read(_VERSIONS.size)
        file.seek(max(0, size - SEAL_BYTES))
        line = _LINE.fullmatch(file.read())
    magic, version, application = _VERSIONS.unpack(first.ljust(_VERSIONS.size, b"\0"))
    is_ours = (magic, application) == (_SQLITE, APPLICATION_ID)
    if is_ours and version > NEWER_FORMAT:
        raise NotABackup(
            f"{path} has format {version}, this version reads {NEWER_FORMAT}: use the version that wrote it"
        )
    if line is None and not is_ours:
        raise NotABackup(f"{path} is not a paxoskv backup: use a file written by `paxoskv backup`")
    if line is None:
        raise damaged(path, "it was truncated or modified")
    if int(line[1]) != FORMAT or _checksum(path, size - SEAL_BYTES, check_abort) != line[2]:
        raise damaged(path, "its checksum does not match its contents")


def damaged(path: Path, what: str) -> BackupDamaged:
    """Return the error that says `what` about the file."""
    return BackupDamaged(f"{path} is damaged: {what}. Use another backup")


def _checksum(path: Path, size: int, check_abort: Callable[[], None]) -> bytes:
    """Return the checksum of the first `size` bytes, in hex."""
    checksum = sha256()
    with path.open("rb") as file:
        while size > 0 and (data := file.read(min(size, _READ_BYTES))):
            check_abort()
            checksum.update(data)
            size -= len(data)
    return checksum.hexdigest().encode()
