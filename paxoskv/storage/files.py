"""What a running node does with its files beside SQLite: keeps space free, sees that they stay, rereads the disk."""

from __future__ import annotations

import asyncio
import errno
import logging
import os
from pathlib import Path

from paxoskv.storage.connection import translated_os
from paxoskv.storage.directory import FILE_MODE, sync
from paxoskv.storage.errors import JournalCorrupt
from paxoskv.storage.precheck import JOURNAL_NAME, WAL_NAME

BALLAST_NAME = "journal.ballast"
_BLOCK_BYTES = 512
"""Unit of `st_blocks`."""
_PIECE_BYTES = 1 << 20

log = logging.getLogger(__name__)

LOOK_S = 1.0

_Place = tuple[int, int]
"""Device and inode."""


class Ballast:
    """A file of `size_bytes` that holds nothing; 0: none is wanted.

    is_held: the space is ours. If not, the disk is full, or was when it was last looked at.
    """

    def __init__(self, directory: Path, size_bytes: int) -> None:
        self._path = directory / BALLAST_NAME
        self._size_bytes = size_bytes
        self.is_held = False

    @property
    def is_missing(self) -> bool:
        """Whether it is wanted and not held."""
        return self._size_bytes > 0 and not self.is_held

    async def acquire(self) -> None:
        """Take the space, unless it is held. Raises: DiskFull; JournalFailed."""
        if self.is_missing:
            await asyncio.to_thread(self._allocate)
            self.is_held = True

    async def release(self) -> bool:
        """Give the space to those who need it now; return whether there was any. Raises: JournalFailed."""
        if not self.is_held:
            return False
        self.is_held = False
        await asyncio.to_thread(self._remove)
        log.warning("releasing the reserved disk space for promises", extra={"bytes": self._size_bytes})
        return True

    def _allocate(self) -> None:
        """The file appears under its name only when all of it is there."""
        with translated_os(self._path):
            if self._path.exists() and _allocated_bytes(self._path) >= self._size_bytes:
                return
            draft = self._path.with_name(f"{BALLAST_NAME}.new")
            try:
                _fill(draft, self._size_bytes)
                draft.rename(self._path)
            finally:
                draft.unlink(missing_ok=True)
            sync(self._path.parent)

    def _remove(self) -> None:
        with translated_os(self._path):
            self._path.unlink(missing_ok=True)
            sync(self._path.parent)


def _allocated_bytes(path: Path) -> int:
    return path.stat().st_blocks * _BLOCK_BYTES


def _fill(path: Path, size_bytes: int) -> None:
    """Take the space at once where the file system lets us, else by writing what cannot be compressed: ZFS, macOS."""
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, FILE_MODE)
    with open(fd, "wb", buffering=0) as file:
        if hasattr(os, "posix_fallocate"):
            try:
                os.posix_fallocate(fd, 0, size_bytes)
            except OSError as error:
                if error.errno not in (errno.EOPNOTSUPP, errno.EINVAL):
                    raise
        if _allocated_bytes(path) < size_bytes:
            written = 0
            while written < size_bytes:
                written += file.write(os.urandom(min(size_bytes - written, _PIECE_BYTES)))
        os.fsync(fd)


# Whether the files that a node writes are still those in its directory.
#
# A file that was removed can be written for as long as it is open: every vote would seem durable and be gone with the
# process. A node that notices must stop, as if its disk had failed (P3).


async def guard(directory: Path) -> None:
    """Look at the files of an open journal from time to time, until cancelled.

    Raises: JournalCorrupt, if one is not there any more; JournalFailed, if the disk does not say.
    """
    paths = (directory / JOURNAL_NAME, directory / WAL_NAME)
    seen = await asyncio.to_thread(_places, paths)
    while True:
        await asyncio.sleep(LOOK_S)
        before_all, seen = seen, await asyncio.to_thread(_places, paths)
        for path, before, now in zip(paths, before_all, seen, strict=True):
            if before not in (None, now):
                raise JournalCorrupt(
                    f"{path} was {'removed' if now is None else 'exchanged'} while the node was running: its promises"
                    " since then are lost. Replace this node by a new one"
                )


def _places(paths: tuple[Path, ...]) -> list[_Place | None]:
    return [_place(path) for path in paths]


def _place(path: Path) -> _Place | None:
    with translated_os(path):
        try:
            found = path.stat()
        except (FileNotFoundError, NotADirectoryError):
            return None
    return found.st_dev, found.st_ino


# Forgetting what the kernel remembers of a file


class PageCache:
    """Lets the kernel forget its copy of the file at `path`, which SQLite opens after this object and closes before it.

    The descriptor is kept as long as SQLite has the file open: closing any descriptor of a file drops all the POSIX
    locks that the process holds on it, SQLite's included.
    """

    def __init__(self, path: Path) -> None:
        self._fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        self._is_open = True

    def drop(self) -> None:
        """Forget what is clean; the next read comes from the disk. A hint only. Raises: OSError."""
        if hasattr(os, "posix_fadvise"):  # absent on macOS
            os.posix_fadvise(self._fd, 0, 0, os.POSIX_FADV_DONTNEED)

    def close(self) -> None:
        """Close the descriptor, after SQLite has closed the file; a second call does nothing."""
        if self._is_open:
            self._is_open = False
            os.close(self._fd)
