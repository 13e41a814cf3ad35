"""The reader of the write-ahead log, compared with SQLite's own (P66)."""

from __future__ import annotations

import sqlite3
import tempfile
from contextlib import closing
from pathlib import Path
from random import Random

from paxoskv.storage.errors import JournalCorrupt
from paxoskv.storage.sqlite_wal_check import check_wal, read_log
from paxoskv.storage.startup_checks import JOURNAL_NAME, MARK_NAME, PAGE_BYTES, WAL_NAME, can_replace_log, has_lost_log
from scripts.fuzz.noise import Noise
from scripts.fuzz.target import REFUSED, TAKEN, Tally, demand


def merged_logs(noise: Noise, inputs: int, tally: Tally) -> None:
    """Damage the marker or the database of a killed node that has lost its log.

    If the node would start, SQLite must find nothing in the marker that the database lacks.
    """
    rng = noise.rng
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        log, versions = _history(directory, rng)
        for number in range(inputs):
            version = rng.choice((versions[-1], rng.choice(versions)))
            marker = noise.spoil(log) if rng.random() < 0.7 else log
            database = _with_flip(version, rng) if rng.random() < 0.2 else version
            (directory / MARK_NAME).write_bytes(marker)
            (directory / JOURNAL_NAME).write_bytes(database)
            demand(_is_read_alike(directory / MARK_NAME), "the two readers of a log disagree about damage", number)
            if has_lost_log(directory):
                demand((marker, database) != (log, versions[-1]), "a log that was merged counts as lost", number)
                tally.count(REFUSED)
            else:
                demand(_merged(directory) == database, "the database lacks a commit of the marker", number)
                tally.count(TAKEN)


def copied_logs(noise: Noise, inputs: int, tally: Tally) -> None:
    """Damage the log or the separate marker of a killed node, as in a directory that was copied without its link.

    If the marker is intact, the node must start with all of its commits or not at all.
    """
    rng = noise.rng
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        mark, wal = directory / MARK_NAME, directory / WAL_NAME
        log, versions = _history(directory, rng)
        (directory / JOURNAL_NAME).write_bytes(versions[-1])
        mark.write_bytes(log)
        commits = read_log(mark, PAGE_BYTES).commits
        for number in range(inputs):
            marker, present = (noise.spoil(log) if rng.random() < 0.5 else log for _ in range(2))
            mark.write_bytes(marker)
            wal.write_bytes(present)
            is_lost, found = has_lost_log(directory), read_log(wal, PAGE_BYTES)
            if is_lost or found.is_damaged:
                demand((marker, present) != (log, log), "an intact copy is refused", number)
                if can_replace_log(directory):
                    offered = read_log(mark, PAGE_BYTES).commits
                    demand(len(offered) >= len(found.commits), "the advised copy would drop a commit", number)
                tally.count(REFUSED)
            else:
                if marker == log and found.commits:  # otherwise the database has been compared with the marker
                    demand(found.commits == commits, "the log lacks a commit of the marker", number)
                tally.count(TAKEN)


def _is_read_alike(log: Path) -> bool:
    """Whether `read_log` finds damage exactly if `check_wal` does."""
    is_damaged = read_log(log, PAGE_BYTES).is_damaged
    try:
        check_wal(log, PAGE_BYTES)
    except JournalCorrupt:
        return is_damaged
    return not is_damaged


def _history(directory: Path, rng: Random) -> tuple[bytes, list[bytes]]:
    """Make random commits. Return the log, which may begin again between them, and the database after each one."""
    versions = []
    with closing(_connect(directory)) as connection:
        connection.execute(f"PRAGMA page_size = {PAGE_BYTES}")
        connection.execute("PRAGMA journal_mode = WAL")
        for table in ("meta", "peers", "votes"):
            connection.execute(f"CREATE TABLE {table}(slot INTEGER PRIMARY KEY, value BLOB)")
        connection.execute("PRAGMA wal_checkpoint").fetchall()  # a node marks its log only in a later cycle
        for _ in range(rng.randrange(1, 12)):
            checkpoint = "PRAGMA wal_checkpoint"  # a node follows its VACUUM with one
            connection.executescript(rng.choice((checkpoint, f"VACUUM; {checkpoint}", *["SELECT 1"] * 6)))
            value = rng.randbytes(rng.choice((10, 1000, 2 * PAGE_BYTES)))
            connection.execute("INSERT OR REPLACE INTO votes VALUES (?, ?)", (rng.randrange(4), value))
            versions.append(connection.serialize())
        return (directory / WAL_NAME).read_bytes(), versions


def _with_flip(database: bytes, rng: Random) -> bytes:
    """Flip a bit behind the first page, which SQLite needs in order to open the file."""
    at = rng.randrange(PAGE_BYTES, len(database))
    return database[:at] + bytes([database[at] ^ 1]) + database[at + 1 :]


def _merged(directory: Path) -> bytes:
    """Let SQLite merge the marker as its log, and return the database."""
    (directory / MARK_NAME).rename(directory / WAL_NAME)
    with closing(_connect(directory)) as connection:
        connection.execute("PRAGMA wal_checkpoint").fetchall()
    (directory / WAL_NAME).unlink(missing_ok=True)
    return (directory / JOURNAL_NAME).read_bytes()


def _connect(directory: Path) -> sqlite3.Connection:
    connection = sqlite3.connect(directory / JOURNAL_NAME, isolation_level=None)
    connection.execute("PRAGMA locking_mode = EXCLUSIVE")
    connection.execute("PRAGMA synchronous = OFF")
    return connection
