"""Unreadable sectors. They count as damaged data, which peers may be able to restore (P5).

A failed write or flush is different: its outcome is unknown, so the process exits (P6).
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from pathlib import Path

from paxoskv.storage.data_directory import FILE_MODE, sync

UNREADABLE = frozenset({errno.EIO, errno.EBADMSG, getattr(errno, "EUCLEAN", errno.EIO)})
"""The errors of a read that hits a bad sector or fails the file system's own checksum."""

READ_BYTES = 1 << 20
SECTOR_BYTES = 4096


def read_or_zeros(fd: int, size: int, at: int) -> bytes:
    """Read part of a file, or return zeros if it is unreadable. Raises: any other OSError."""
    try:
        return os.pread(fd, size, at)
    except OSError as error:
        if error.errno not in UNREADABLE:
            raise
        return bytes(max(0, min(size, os.fstat(fd).st_size - at)))


def is_readable(fd: int) -> bool:
    """Read a file to its end, and return whether all of it is readable. Raises: any other OSError."""
    at = 0
    try:
        while data := os.pread(fd, READ_BYTES, at):
            at += len(data)
    except OSError as error:
        if error.errno not in UNREADABLE:
            raise
        return False
    return True


def can_read(path: Path, size: int, at: int) -> bool:
    """Whether all sectors that hold this part of a file are readable. Raises: any other OSError."""
    begin, end = at - at % SECTOR_BYTES, at + size + -(at + size) % SECTOR_BYTES
    with path.open("rb") as file:
        try:
            os.pread(file.fileno(), end - begin, begin)
        except OSError as error:
            if error.errno not in UNREADABLE:
                raise
            return False
    return True


def copy_readable(source: Path, target: Path) -> int:
    """Copy a file with zeros for its unreadable bytes, and return their number. Raises: any other OSError."""
    lost = at = 0
    step = READ_BYTES
    with source.open("rb") as old, target.open("wb") as new:
        size = os.fstat(old.fileno()).st_size
        while at < size:
            try:
                data = os.pread(old.fileno(), step, at)
            except OSError as error:
                if error.errno not in UNREADABLE:
                    raise
                if step > SECTOR_BYTES:
                    step = SECTOR_BYTES
                    continue
                data = bytes(min(step, size - at))
                lost += len(data)
            if not data:
                break
            new.write(data)
            at += len(data)
            if not at % READ_BYTES:
                step = READ_BYTES
    return lost


def replace_unreadable(path: Path, check: Callable[[Path], None]) -> None:
    """Durably replace a file by a copy that has zeros for its unreadable bytes.

    check: examines the copy first, and raises to keep the original. Raises: OSError; whatever `check` raises.
    """
    draft = path.with_name(f"{path.name}.new")
    copy_readable(path, draft)
    check(draft)
    draft.chmod(FILE_MODE)
    sync(draft)
    draft.rename(path)
    sync(path.parent)
