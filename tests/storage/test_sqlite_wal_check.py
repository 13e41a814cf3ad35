"""In a log that SQLite has reused, a provably torn write is dropped, and no flipped bit passes for one (P5)."""

import errno
import os
import sqlite3
from contextlib import closing
from functools import lru_cache
from itertools import product
from random import Random
from typing import NamedTuple

import pytest

from paxoskv.storage import sqlite_wal_check
from paxoskv.storage.errors import JournalCorrupt
from paxoskv.storage.sqlite_wal_check import FRAME_HEADER_BYTES, HEADER_BYTES, check_wal, read_log
from paxoskv.storage.startup_checks import JOURNAL_NAME, PAGE_BYTES, WAL_NAME, check_files

FRAME_BYTES = FRAME_HEADER_BYTES + PAGE_BYTES
AFTER_MARK, AFTER_SALTS = 41, 62
"""The first frames in whose header a sector of 512 bytes ends at these places."""
SPLITS = [(512, AFTER_MARK), (512, AFTER_SALTS), (4096, 169), (4096, 510)]
TABLES = 4


class Write(NamedTuple):
    """A log before and after its last commit."""

    before: bytes
    after: bytes

    def without(self, sector_bytes, *offsets):
        """Return the log after a power cut in which the sectors at these offsets were not written."""
        log = bytearray(self.after)
        for at in offsets:
            begin = at - at % sector_bytes
            log[begin : begin + sector_bytes] = self.before[begin : begin + sector_bytes]
        return log


def start_of(frame):
    return HEADER_BYTES + frame * FRAME_BYTES


def reused(directory, commits, pages=300):
    """Let SQLite write commits with these numbers of frames, over a cycle in which every frame ended a commit.

    pages: the size of the database, which is the value of every mark.
    """
    rng = Random(1)
    with closing(sqlite3.connect(directory / JOURNAL_NAME, isolation_level=None)) as database:

        def commit(frames):
            database.execute("BEGIN")
            for table in range(frames):
                database.execute(f"UPDATE t{table} SET value = ?", [rng.randbytes(4000)])
            database.execute("COMMIT")

        database.executescript(f"PRAGMA page_size = {PAGE_BYTES}; PRAGMA auto_vacuum = NONE; PRAGMA synchronous = OFF")
        database.execute("BEGIN")
        for table in range(TABLES + 1):
            database.execute(f"CREATE TABLE t{table} AS SELECT zeroblob(4000) AS value")
        while database.execute("PRAGMA page_count").fetchone()[0] < pages:
            database.execute(f"INSERT INTO t{TABLES} VALUES (zeroblob(4000))")
        database.execute("COMMIT")
        database.executescript("PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = WAL")
        for _ in range(sum(commits) + 2):
            commit(1)
        database.execute("PRAGMA wal_checkpoint").fetchall()
        for frames in commits[:-1]:
            commit(frames)
        before = (directory / WAL_NAME).read_bytes()
        commit(commits[-1])
        found = read_log(directory / WAL_NAME, PAGE_BYTES).commits
        assert [(len(one.pages), one.pages_after) for one in found] == [(frames, pages) for frames in commits]
        return Write(before, (directory / WAL_NAME).read_bytes())


def flipped(log, at, bit):
    return log[:at] + bytes([log[at] ^ 1 << bit]) + log[at + 1 :]


@pytest.fixture
def accepted(tmp_path, monkeypatch):
    """A function that returns how many commits a log keeps, or None if it is refused. Both readers must agree."""
    monkeypatch.setattr(sqlite_wal_check, "_add", lru_cache(1024)(sqlite_wal_check._add))  # Most frames never change.
    (path := tmp_path / "log").touch()

    def count(content):
        with path.open("r+b") as file:
            file.write(content)
        log = read_log(path, PAGE_BYTES)
        if log.is_damaged:
            with pytest.raises(JournalCorrupt, match="a durable commit"):
                check_wal(path, PAGE_BYTES)
            return None
        check_wal(path, PAGE_BYTES)
        return len(log.commits)

    return count


@pytest.mark.parametrize("place", range(TABLES))
@pytest.mark.parametrize(("sector_bytes", "split"), SPLITS)
def test_the_last_commit_can_lose_any_sector(tmp_path, accepted, sector_bytes, split, place):
    first = split - place
    write = reused(tmp_path, [1] * first + [TABLES])
    for at in range(start_of(first) // sector_bytes * sector_bytes, start_of(first + TABLES), sector_bytes):
        torn = write.without(sector_bytes, at)
        assert accepted(torn) == first + (torn == write.after), at


@pytest.mark.parametrize(("split", "kept"), [(AFTER_MARK, None), (AFTER_SALTS, AFTER_SALTS)])
def test_only_old_salts_prove_a_tear_if_the_page_is_torn_too(tmp_path, accepted, split, kept):
    write = reused(tmp_path, [1] * split + [2])
    assert accepted(write.without(512, start_of(split), start_of(split) + 2000)) == kept


@pytest.mark.parametrize(("sector_bytes", "split"), SPLITS)
def test_an_old_sector_in_a_commit_that_another_follows_is_refused(tmp_path, accepted, sector_bytes, split):
    write = reused(tmp_path, [1] * split + [2, 1])
    at, old = start_of(split), start_of(split + 3)
    size = -at % sector_bytes
    assert accepted(write.after[:at] + write.after[old : old + size] + write.after[at + size :]) is None


@pytest.mark.parametrize("pages", [128, 300])
@pytest.mark.parametrize("split", [AFTER_MARK, AFTER_SALTS])
def test_a_flipped_bit_in_the_second_last_commit_is_refused(tmp_path, accepted, split, pages):
    """With 128 pages, the top bit of most words cancels the mark in the checksum."""
    log, last = reused(tmp_path, [1] * (split - 1) + [2, 1], pages).after, start_of(split)
    # Only the last frame's mark shows that another commit follows this one, so the log cannot reveal its loss.
    headers = [*range(last - FRAME_BYTES, last - PAGE_BYTES), *range(last, last + FRAME_HEADER_BYTES)]
    page = range(last + FRAME_HEADER_BYTES, last + FRAME_BYTES)
    for at, bit in product([*headers, *page[:12], *page[-12:], *Random(2).sample(page, 12)], range(8)):
        damaged = flipped(log, at, bit)
        if any(damaged[last + 4 : last + 8]):
            assert accepted(damaged) is None, (at - last, bit)


@pytest.mark.parametrize("last_frames", [1, 3])
def test_a_commit_with_a_damaged_checksum_is_known_by_the_true_one(tmp_path, accepted, last_frames):
    """P66 looks for the last durable commit in another log, by its checksum."""
    log, wal = reused(tmp_path, [1, 1, last_frames]).after, tmp_path / WAL_NAME
    wal.write_bytes(log)
    sums = read_log(wal, PAGE_BYTES).commits[1].sums
    wal.write_bytes(damaged := flipped(log, start_of(1) + 16, 0))
    assert (accepted(damaged), read_log(wal, PAGE_BYTES).last_durable) == (None, sums)


@pytest.mark.parametrize("split", [AFTER_MARK, AFTER_SALTS])
def test_a_mark_that_a_flipped_bit_has_made_is_refused(tmp_path, accepted, split):
    log = reused(tmp_path, [1] * split + [2]).after
    for at, bit in product(range(4, 8), range(8)):
        assert accepted(flipped(log, start_of(split) + at, bit)) is None


def test_garbage_in_the_sector_of_a_mark_does_not_pass_for_old_salts(tmp_path, accepted):
    log, end = reused(tmp_path, [1] * (AFTER_SALTS + 2)).after, start_of(AFTER_SALTS) + 16
    assert accepted(log[: end - 16] + Random(3).randbytes(16) + log[end:]) is None


def test_a_log_with_an_unreadable_sector_proves_no_tear(tmp_path, monkeypatch):
    write, wal = reused(tmp_path, [1] * AFTER_MARK + [TABLES]), tmp_path / WAL_NAME
    wal.write_bytes(write.without(512, start_of(AFTER_MARK)))
    assert check_files(tmp_path)
    bad, read = start_of(AFTER_MARK + TABLES), os.pread

    def pread(fd, size, at):
        if os.path.samestat(os.fstat(fd), wal.stat()) and at <= bad < at + size:
            raise OSError(errno.EIO, "Input/output error")
        return read(fd, size, at)

    monkeypatch.setattr(os, "pread", pread)
    with pytest.raises(JournalCorrupt, match="a durable commit"):
        check_files(tmp_path)
