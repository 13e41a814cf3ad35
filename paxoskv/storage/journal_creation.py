"""Creates journals: a node's first one, atomically (P7), and a copy after a disk failure (P6)."""

from __future__ import annotations

import errno
import os
import re
import sqlite3
import uuid
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

from paxoskv.paxos.ballot import NO_BALLOT
from paxoskv.storage.checkpoint_framing import Head
from paxoskv.storage.data_directory import FILE_MODE, create_marker, replace_file, sync, usable
from paxoskv.storage.errors import DiskFull
from paxoskv.storage.identity import FORMAT_TRIMMED, Identity, decode_identity, encode_identity
from paxoskv.storage.records import (
    PEER_COLUMNS,
    READ_META,
    SAVE_META,
    TABLES,
    VOTE_COLUMNS,
    CompactionRecord,
    PromiseRecord,
    RowChecksums,
    decode_compaction,
    encode_compaction,
    encode_promise,
    insert_rows,
)
from paxoskv.storage.salvage import NoEnd, rows_after
from paxoskv.storage.sqlite_connection import corrupt, existing_uri, translated, translated_os
from paxoskv.storage.startup_checks import JOURNAL_NAME, PAGE_BYTES

NEW_NAME = "journal.new"
RESERVED_NAME = "incarnation"
"""Holds the incarnation for the next journal, while a node asks to join. It is gone before that node talks to peers."""

FAILED_NAME = "journal.failed"
DRAFT_NAME = "journal.rebuild"
REBUILT_NAME = "journal.rebuilt"

HOLLOW_BYTES_MIN = 256 << 20


NOTHING = Head(0, NO_BALLOT)
"""The head for a journal that continues no checkpoint and begins with the first slot."""


def create_journal(directory: Path, identity: Identity, continues: Head = NOTHING) -> None:
    """Create the journal of `identity` in `directory`. It gets its final name only when it is durable.

    continues: the head of the checkpoint that the node needs in order to start.
    Leftovers of an earlier attempt are removed. They never had the final name, so no node has used them.
    Raises: DirectoryUnusable, DiskFull, JournalFailed.
    """
    unborn = directory / NEW_NAME
    with usable(directory):
        for leftover in directory.glob(f"{NEW_NAME}*"):
            leftover.unlink()
        os.close(os.open(unborn, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, FILE_MODE))
        with translated(unborn):
            _fill(unborn, identity, continues)
        sync(unborn)
        unborn.rename(directory / JOURNAL_NAME)
        sync(directory)


def next_incarnation(directory: Path) -> str:
    """Return the incarnation that is reserved for the next journal, or else a new one. Raises: DirectoryUnusable."""
    with usable(directory), suppress(FileNotFoundError), (directory / RESERVED_NAME).open("rb") as file:
        if re.fullmatch(b"[0-9a-f]{32}", reserved := file.read(33)):
            return reserved.decode()
    return uuid.uuid4().hex  # a damaged reservation only costs a node number


def reserve_incarnation(directory: Path, incarnation: str) -> None:
    """Save the incarnation for the next journal. Raises: DirectoryUnusable, DiskFull."""
    replace_file(directory / RESERVED_NAME, incarnation.encode())


def end_reservation(directory: Path) -> None:
    """Make sure that no later journal gets the reserved incarnation (P3). Raises: DirectoryUnusable."""
    with usable(directory), suppress(FileNotFoundError):
        (directory / RESERVED_NAME).unlink()
        sync(directory)


def create_tables(connection: sqlite3.Connection, identity: Identity, continues: Head = NOTHING) -> None:
    """Create the tables of a journal and its first rows, in one transaction. Raises: sqlite3.Error."""
    seal = RowChecksums(identity.cluster)
    if continues.slot:
        identity = replace(identity, format=FORMAT_TRIMMED)
    rows = {
        "identity": encode_identity(identity),
        "promise": encode_promise(seal, PromiseRecord(continues.promised, seq=1)),
        "compaction": encode_compaction(seal, CompactionRecord(continues.slot, seq=1)),
    }
    connection.execute("BEGIN IMMEDIATE")
    for table in TABLES:
        connection.execute(table)
    connection.executemany(SAVE_META, [(name, *row) for name, row in rows.items()])
    connection.execute("COMMIT")


def _fill(path: Path, identity: Identity, continues: Head) -> None:
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.execute(f"PRAGMA page_size = {PAGE_BYTES}")
        connection.execute("PRAGMA synchronous = FULL")
        mode = connection.execute("PRAGMA journal_mode = WAL").fetchone()[0]
        if mode != "wal":
            raise OSError(
                errno.ENOTSUP, f"SQLite cannot use a write-ahead log here (journal_mode is {mode})", str(path)
            )
        create_tables(connection, identity, continues)


# Rebuilding a journal whose disk has failed (P6), or whose file is mostly empty.
#
# After a failed write or flush, the page cache may hold data that never reached the disk, and SQLite may show a commit
# that it reported as failed. So the process leaves a marker and exits. The next start copies everything readable into a
# new file, whose blocks have just accepted the data and a flush, or it refuses to start.
#
#     directory/journal.failed     the last process ended because the disk failed
#     directory/journal.rebuild    an unfinished copy, never used
#     directory/journal.rebuilt    a complete, flushed copy, which takes precedence over the other files


def mark_failed(directory: Path) -> None:
    """Leave a marker that the disk has failed, if the disk still accepts one. Raises: OSError."""
    create_marker(directory / FAILED_NAME)


def rebuild_if_needed(journal: Path, is_readable: bool = True) -> bool:
    """Copy the journal into a new file if its disk has failed. Return whether that was the case.

    The disk has failed if the last process left a marker, or if part of the file is unreadable. Votes that may be lost
    in an unreadable part are marked as damaged in the copy (P5).
    A journal that is mostly free space is also copied, silently: SQLite reuses that space but never releases it.
    An interrupted copy is finished or restarted.
    Raises: JournalCorrupt, if essential data is unreadable; DiskFull; JournalFailed, if the disk fails again.
    """
    directory = journal.parent
    with translated_os(journal):
        has_failed = not is_readable or (directory / FAILED_NAME).exists()
        if not (directory / REBUILT_NAME).exists():
            if not has_failed and not _is_mostly_free(journal):
                return False
            try:
                _copy(journal, directory / DRAFT_NAME, is_readable)
            except BaseException as error:
                _remove_draft(directory)  # otherwise a full disk stays full
                if isinstance(error, DiskFull) and not has_failed:
                    return False  # the existing file is good enough
                raise
            (directory / DRAFT_NAME).rename(directory / REBUILT_NAME)
            sync(directory)
        _put_in_place(directory / REBUILT_NAME, journal)
    return has_failed


def _is_mostly_free(journal: Path) -> bool:
    """Whether most of a large file is free (https://www.sqlite.org/fileformat2.html, section 1.3)."""
    with journal.open("rb") as file:
        header = file.read(40)
    pages, free = int.from_bytes(header[28:32], "big"), int.from_bytes(header[36:40], "big")
    return free * PAGE_BYTES > HOLLOW_BYTES_MIN and 2 * free > pages


def _remove_draft(directory: Path) -> None:
    for leftover in directory.glob(f"{DRAFT_NAME}*"):
        leftover.unlink()


def _copy(journal: Path, draft: Path, is_readable: bool) -> None:
    _remove_draft(draft.parent)
    with translated(journal):
        with closing(sqlite3.connect(existing_uri(journal), uri=True, isolation_level=None)) as old:
            old.execute("PRAGMA locking_mode = EXCLUSIVE")
            if is_readable:
                verdict = old.execute("PRAGMA quick_check(1)").fetchone()[0]
                if verdict != "ok":
                    raise corrupt(journal, f"SQLite finds {verdict!r}")
                old.execute("VACUUM INTO ?", (str(draft),))
            else:
                _copy_rows(journal, old, draft)
        with closing(sqlite3.connect(existing_uri(draft), uri=True, isolation_level=None)) as new:
            new.execute("PRAGMA synchronous = FULL")
            new.execute("PRAGMA journal_mode = WAL")
    draft.chmod(FILE_MODE)
    sync(draft)


def _copy_rows(journal: Path, old: sqlite3.Connection, draft: Path) -> None:
    """Copy all readable rows, and write a damaged row for each vote that may be lost (P5).

    Everything except votes must be readable, since no peer can restore it. Raises: JournalCorrupt; sqlite3.Error.
    """
    old.text_factory = bytes
    try:
        facts = old.execute(READ_META).fetchall()
        peers = old.execute(f"SELECT {PEER_COLUMNS} FROM peers").fetchall()
    except sqlite3.DatabaseError as error:
        raise corrupt(journal, "the promise or the peer records cannot be read from the disk") from error
    rows = {name.decode(errors="replace"): row for name, *row in facts}
    cluster = decode_identity(rows.get("identity", (None, None)), str(journal)).cluster
    compaction = decode_compaction(RowChecksums(cluster), rows.get("compaction", (None, None)))
    if compaction is None:
        raise corrupt(journal, "the compaction row fails its checksum")
    os.close(os.open(draft, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, FILE_MODE))
    with closing(sqlite3.connect(draft, isolation_level=None)) as new:
        new.execute(f"PRAGMA page_size = {PAGE_BYTES}")
        new.execute("BEGIN")
        for table in TABLES:
            new.execute(table)
        new.executemany(SAVE_META, [(name, *row) for name, row in rows.items()])
        new.executemany(insert_rows("peers", PEER_COLUMNS, 1), peers)
        insert = insert_rows("votes", VOTE_COLUMNS, 1)
        try:
            for slot, row in rows_after(old, compaction.slot):
                new.execute(insert, row or (slot, slot, 0, 0, 0, 0, 0, b""))
        except NoEnd:
            raise corrupt(journal, "the latest votes cannot be read from the disk") from None
        new.execute("COMMIT")


def _put_in_place(rebuilt: Path, journal: Path) -> None:
    """Replace the journal. The old write-ahead log is removed first, because its pages belong to the old file."""
    for companion in ("-wal", "-shm"):
        journal.with_name(journal.name + companion).unlink(missing_ok=True)
    sync(journal.parent)
    rebuilt.rename(journal)
    sync(journal.parent)
    (journal.parent / FAILED_NAME).unlink(missing_ok=True)
    sync(journal.parent)
