"""Checks that run before SQLite opens the files, because opening a damaged journal can destroy the evidence."""

from __future__ import annotations

import errno
import os
import sqlite3
import struct
import sys
from functools import partial
from pathlib import Path
from typing import BinaryIO, NamedTuple

from paxoskv.storage.directory import check_finished, check_quarantine, create_marker, drop_cache, flush, sync, usable
from paxoskv.storage.errors import JournalCorrupt, JournalFailed, NotBootstrapped, SQLiteTooOld
from paxoskv.storage.sectors import can_read, is_readable, read_or_zeros, replace_unreadable

HEADER_BYTES = 32
FRAME_HEADER_BYTES = 24

_MAGICS = {0x377F0682: "<", 0x377F0683: ">"}
"""Magic number -> byte order in which the checksums read their words."""
_MASK = 0xFFFFFFFF
_CYCLE = slice(12, 16)  # of a log's header: how often the log was reused from its beginning

Sums = tuple[int, int]

JOURNAL_NAME = "journal.db"
WAL_NAME = "journal.db-wal"
MARK_NAME = "journal.open"

PAGE_BYTES = 4096
"""Measured best for rows of 300 bytes to 8 KiB: a commit writes whole pages."""

SQLITE_VERSION_MIN = (3, 31, 0)
"""The first version that can be set to distrust a damaged schema (P7)."""

_MAGIC = b"SQLite format 3\0"
_WAL_VERSIONS = b"\2\2"
_WAL_BYTES_MIN = HEADER_BYTES + FRAME_HEADER_BYTES + PAGE_BYTES


def check_sqlite() -> None:
    """Raises: SQLiteTooOld."""
    if sqlite3.sqlite_version_info < SQLITE_VERSION_MIN:
        needed = ".".join(map(str, SQLITE_VERSION_MIN))
        raise SQLiteTooOld(
            f"paxoskv needs SQLite {needed} or later, and this Python ({sys.executable}) comes with "
            f"{sqlite3.sqlite_version}: install paxoskv with another Python"
        )


def has_journal(directory: Path) -> bool:
    """Whether the directory has a journal. A directory that has lost its journal must not get another (P3).

    Raises: JournalCorrupt, if only the log or the marker is left; DirectoryUnfinished; DirectoryUnusable.
    """
    check_finished(directory)
    with usable(directory):
        if (directory / JOURNAL_NAME).exists():
            return True
        traces = [name for name in (WAL_NAME, MARK_NAME) if (directory / name).exists()]
    if traces:
        raise JournalCorrupt(
            f"{directory / JOURNAL_NAME} is missing, but {traces[0]} shows that this node has run: its promises "
            "are lost. Put the file back, or replace this node by a new one"
        )
    return False


def check_files(directory: Path) -> bool:
    """Refuse a directory whose files are missing or visibly damaged. Flush the files and drop their cached pages.

    Returns whether the whole journal is readable. Unreadable parts of the write-ahead log count as damaged (P5).

    Data that a killed process left in the page cache is durable only after a flush (P64). After a failed flush, the
    cache may hold data that never reached the disk (P6). The `journal.open` marker is removed only if the checks pass,
    so that a refusal is permanent. It has to be removed then, because SQLite may checkpoint and remove the log even if
    opening fails later.
    Raises: NotBootstrapped, JournalCorrupt, JournalFailed, DirectoryUnfinished, DirectoryUnusable.
    """
    journal, wal = directory / JOURNAL_NAME, directory / WAL_NAME
    if not has_journal(directory):
        raise NotBootstrapped(
            f"there is no journal in {directory}. If this node is new, start it once with --bootstrap, or restore it"
            " from the same backup as the other founding members. If it has run before, check that its disk is"
            " mounted. If the journal is gone, its promises are lost and it must be replaced by a new node, which"
            " --rejoin does"
        )
    with usable(directory):
        check_quarantine(directory)
        is_whole = _flush_and_reread(journal)
        if wal.exists() and not _flush_and_reread(wal):
            # SQLite would fail on an unreadable sector anywhere in the file.
            replace_unreadable(wal, partial(_check_end, wal))
        _check_header(journal)
        if has_lost_log(directory):
            raise JournalCorrupt(
                f"{wal} is missing or cut short although the journal was not closed, so the latest votes may be lost."
                f" A likely cause is an SQLite tool that has opened {JOURNAL_NAME}. If the file was only moved, put it"
                " back. Otherwise replace this node by a new one, which needs a running majority. Only if a majority"
                " of the nodes has this error, stop all nodes and use `paxoskv recover`"
            )
        check_wal(wal, PAGE_BYTES)
        unmark_open(directory)
    return is_whole


def mark_open(directory: Path) -> None:
    """Record durably that the write-ahead log must exist from now on. Raises: OSError.

    The marker is a hard link to the log, so that its contents outlive an SQLite tool that merges and removes the log
    (P66). A link under any other name would be unsafe: earlier versions would keep it, and it would vouch for their
    later logs. On a file system without hard links, the marker is empty.
    """
    try:
        os.link(directory / WAL_NAME, directory / MARK_NAME)
    except OSError as error:
        if error.errno == errno.EIO:  # file systems report the lack of links with many different codes
            raise
        create_marker(directory / MARK_NAME)
    else:
        sync(directory)


def unmark_open(directory: Path) -> None:
    """Record durably that the log may be removed, as SQLite does in a clean shutdown. Raises: OSError."""
    mark = directory / MARK_NAME
    if mark.exists():
        mark.unlink()
        sync(directory)


def has_lost_log(directory: Path) -> bool:
    """Whether the log of an unclosed journal is gone, and the database may lack its commits (P66). Raises: OSError."""
    mark, wal = directory / MARK_NAME, directory / WAL_NAME
    if not mark.exists() or (wal.exists() and wal.stat().st_size >= _WAL_BYTES_MIN):
        return False
    return not _is_merged(mark, directory / JOURNAL_NAME)


def _is_merged(log: Path, journal: Path) -> bool:
    """Whether a log is intact, holds a commit, and the database has the last committed version of each of its pages.

    Only contents count, because the files of a copied directory are not linked. A log in its first cycle proves
    nothing: a tool has begun it, perhaps over a log that was truncated with its votes. Raises: OSError.
    """
    with log.open("rb") as file, journal.open("rb") as database:
        if not is_readable(file.fileno()) or not any(file.read(HEADER_BYTES)[_CYCLE]):
            return False
        try:
            pages = _committed_pages(log)
        except JournalCorrupt:
            return False
        return bool(pages) and all(
            read_or_zeros(database.fileno(), PAGE_BYTES, (number - 1) * PAGE_BYTES) == content
            for number, content in pages.items()
        )


def _flush_and_reread(path: Path) -> bool:
    """Flush a file and read it sequentially, which is ten times faster than SQLite's reads on a cold cache.

    Returns whether the disk can read all of it. Raises: JournalFailed, if it cannot be flushed (P6).
    """
    fd = os.open(path, os.O_RDWR | os.O_CLOEXEC)
    try:
        flush(fd)
        drop_cache(fd)
        return is_readable(fd)
    except OSError as error:
        raise JournalFailed(f"{path} cannot be flushed and read: {error}. Check the disk") from error
    finally:
        os.close(fd)


def _check_header(journal: Path) -> None:
    """Check the first bytes, which never change. If they are wrong, SQLite might ignore or remove the log."""
    fd = os.open(journal, os.O_RDONLY | os.O_CLOEXEC)
    try:
        header = read_or_zeros(fd, PAGE_BYTES, 0)
    finally:
        os.close(fd)
    page_bytes = int.from_bytes(header[16:18], "big")
    if header[:16] != _MAGIC or page_bytes != PAGE_BYTES or header[18:20] != _WAL_VERSIONS:
        raise JournalCorrupt(
            f"{journal} is not a paxoskv journal: empty, cut short or overwritten. Put the file back, or replace this"
            " node by a new one"
        )


# Finding commits that SQLite would drop silently.
#
# SQLite ends its write-ahead log at the first frame that fails its checksum. That is correct for a write torn by a
# crash, but after a flipped bit in the middle it silently loses every later commit (P5). The two cases can be
# distinguished: with synchronous=FULL, a transaction is written only after the previous one is on disk. So a frame
# whose checksum continues the end of a transaction proves that this transaction was durable.
#
# The format is SQLite's own (https://www.sqlite.org/fileformat2.html, section 4). Damage to the very last transaction
# looks like a torn write here. Peers detect it by the sequence number (P4).


class _Frame(NamedTuple):
    """One version of a page.

    page: its number, from 1. pages_after: the size of the database in the last frame of a transaction, otherwise 0.
    salts: identify the log cycle that wrote it. summed: what the checksum covers. It ends with the page's contents.
    """

    page: int
    pages_after: int
    salts: bytes
    sums: Sums
    summed: bytes


def _check_end(wal: Path, copy: Path) -> None:
    """Refuse a log whose valid frames end at an unreadable sector: no later commit would reveal the loss.

    copy: a copy of the log with zeros for unreadable sectors. Raises: JournalCorrupt; OSError.
    """
    try:
        end = check_wal(copy, PAGE_BYTES)
    except JournalCorrupt as error:
        raise JournalCorrupt(str(error).replace(str(copy), str(wal))) from error
    if not can_read(wal, FRAME_HEADER_BYTES + PAGE_BYTES, end):
        raise JournalCorrupt(f"{wal}: the disk cannot read what may be its last commit. {_REMEDY}")


def check_wal(path: Path, page_bytes: int) -> int:
    """Refuse a log in which a durable transaction is damaged. Changes nothing, and accepts a missing log.

    Returns the offset at which the frames that SQLite accepts end. Raises: JournalCorrupt; OSError.
    """
    if not path.exists():
        return 0
    with path.open("rb") as file:
        header = file.read(HEADER_BYTES)
        if len(header) < HEADER_BYTES:
            return 0  # no frame was ever written
        order, sums = _check_wal_header(header, path)
        return _check_frames(file, path, page_bytes, header[16:24], order, sums)


def _committed_pages(log: Path) -> dict[int, bytes]:
    """Return what merging a log writes into the database, by page number. Raises: JournalCorrupt; OSError."""
    end = check_wal(log, PAGE_BYTES)
    committed: dict[int, bytes] = {}
    pending: dict[int, bytes] = {}
    last_page = 0
    with log.open("rb") as file:
        file.seek(HEADER_BYTES)
        while file.tell() < end and (frame := _read_frame(file, PAGE_BYTES)):
            pending[frame.page] = frame.summed[-PAGE_BYTES:]
            if frame.pages_after:
                committed |= pending
                pending, last_page = {}, frame.pages_after
    return {number: content for number, content in committed.items() if number <= last_page}  # VACUUM drops the others


def _check_wal_header(header: bytes, path: Path) -> tuple[str, Sums]:
    """Return the byte order of the checksums, and the one that the first frame continues."""
    order = _MAGICS.get(int.from_bytes(header[:4], "big"))
    stored: Sums = struct.unpack(">II", header[24:])
    if order is None or _add(order, (0, 0), header[:24]) != stored:
        raise JournalCorrupt(f"{path}: its header is damaged, and every commit in it unreadable. {_REMEDY}")
    return order, stored


def _check_frames(file: BinaryIO, path: Path, page_bytes: int, salts: bytes, order: str, sums: Sums) -> int:
    """Check all frames. Frames from earlier cycles of the log have other salts and are ignored.

    Returns the offset of the first frame that does not continue the previous one.
    """
    broken, after_end, number, end = False, False, 0, HEADER_BYTES
    while frame := _read_frame(file, page_bytes):
        number += 1
        follows = frame.salts == salts and _add(order, sums, frame.summed) == frame.sums
        if broken and after_end and follows:
            raise JournalCorrupt(
                f"{path}: a durable commit before frame {number} is damaged, and SQLite would drop it and every "
                f"later one. {_REMEDY}"
            )
        broken = broken or not follows
        end += 0 if broken else FRAME_HEADER_BYTES + page_bytes
        after_end, sums = frame.pages_after != 0, frame.sums
    return end


def _read_frame(file: BinaryIO, page_bytes: int) -> _Frame | None:
    data = file.read(FRAME_HEADER_BYTES + page_bytes)
    if len(data) < FRAME_HEADER_BYTES + page_bytes:
        return None
    page, pages_after, salts, sum1, sum2 = struct.unpack_from(">II8sII", data)
    return _Frame(page, pages_after, salts, (sum1, sum2), data[:8] + data[FRAME_HEADER_BYTES:])


def _add(order: str, sums: Sums, data: bytes) -> Sums:
    """Continue a checksum over `data`, whose length is a multiple of 8."""
    words = struct.unpack(f"{order}{len(data) // 4}I", data)
    sum1, sum2 = sums
    for first, second in zip(words[::2], words[1::2], strict=True):
        sum1 = (sum1 + first + sum2) & _MASK
        sum2 = (sum2 + second + sum1) & _MASK
    return sum1, sum2


_REMEDY = "Votes of this node are lost: it must not vote again under this identity. Replace it by a new node"
