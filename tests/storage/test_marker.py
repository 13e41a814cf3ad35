"""A killed node starts without its write-ahead log only if the marker proves that nothing is lost (P66)."""

import errno
import os
import shutil
import sqlite3
from contextlib import closing

import pytest

from paxoskv.storage import precheck
from paxoskv.storage.errors import JournalCorrupt, JournalFailed
from paxoskv.storage.journal import Journal
from paxoskv.storage.precheck import FRAME_HEADER_BYTES, HEADER_BYTES, JOURNAL_NAME, MARK_NAME, PAGE_BYTES, WAL_NAME
from paxoskv.storage.salvage import SalvagedJournal
from tests.storage.journals import CLUSTER, NODE, opened, slots_in, vote, written

FRAME_BYTES = FRAME_HEADER_BYTES + PAGE_BYTES
SLOTS = set(range(1, 13))


def as_killed(live, directory):
    """Copy the directory of an open journal, with its hard link."""
    shutil.copytree(live, directory)
    if (live / MARK_NAME).samefile(live / WAL_NAME):
        (directory / MARK_NAME).unlink()
        os.link(directory / WAL_NAME, directory / MARK_NAME)
    return directory


@pytest.fixture
async def killed(tmp_path):
    """A directory whose votes are only in the log, in a transaction each."""
    async with opened(tmp_path / "live") as journal:
        for slot in sorted(SLOTS):
            await journal.write([vote(slot, b"%0999d" % slot)])
        return as_killed(tmp_path / "live", tmp_path / "killed")


def look(directory, sql="SELECT count(*) FROM votes", mode="rw"):
    """Do what an SQLite shell does. Unless it is read-only, it merges and removes the log when it ends."""
    with closing(sqlite3.connect(f"{(directory / JOURNAL_NAME).as_uri()}?mode={mode}", uri=True)) as connection:
        connection.execute(sql).fetchall()


def flip(path, at):
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, at)[0] ^ 1]), at)


async def assert_refused(directory):
    """A start refuses the directory every time, and `recover` warns of it."""
    for _ in range(2):
        with pytest.raises(JournalCorrupt, match=r"may be lost.*an SQLite tool.*replace this node.*stop all nodes"):
            await Journal.open(directory, CLUSTER, NODE)
    with SalvagedJournal(directory, CLUSTER) as remains:
        assert remains.lacks_latest.startswith(WAL_NAME)


@pytest.mark.parametrize("sql", ["SELECT count(*) FROM votes", "PRAGMA integrity_check", "PRAGMA wal_checkpoint"])
async def test_a_journal_that_a_tool_has_read_opens_with_every_vote(killed, sql):
    look(killed, sql)
    assert not (killed / WAL_NAME).exists()
    with SalvagedJournal(killed, CLUSTER) as remains:
        assert remains.lacks_latest == ""
    assert await slots_in(killed) == SLOTS


@pytest.mark.parametrize("modes", [("ro",), ("rw", "ro"), ("ro", "rw")])
async def test_a_read_only_tool_does_no_harm_before_or_after_another(killed, modes):
    """After a merge, it leaves an empty log behind."""
    for mode in modes:
        look(killed, mode=mode)
    assert await slots_in(killed) == SLOTS


@pytest.mark.parametrize("is_read_first", [False, True])
async def test_a_copy_without_the_link_opens_too(killed, tmp_path, is_read_first):
    if is_read_first:
        look(killed)
    copy = shutil.copytree(killed, tmp_path / "copy")
    look(copy)
    assert await slots_in(copy) == SLOTS


async def test_the_marker_of_a_copy_does_not_outlive_the_next_start(killed, tmp_path):
    """It would vouch for a later log."""
    copy = shutil.copytree(killed, tmp_path / "copy")
    async with opened(copy):
        assert (copy / MARK_NAME).samefile(copy / WAL_NAME)


async def test_a_removed_log_is_missed(killed):
    (killed / WAL_NAME).unlink()
    await assert_refused(killed)


async def test_a_copy_of_the_marker_replaces_a_removed_log_after_the_refusal(killed):
    (killed / WAL_NAME).unlink()
    await assert_refused(killed)
    shutil.copy(killed / MARK_NAME, killed / WAL_NAME)
    assert await slots_in(killed) == SLOTS


async def test_a_removed_log_is_missed_if_only_its_last_commit_is_not_merged(killed):
    whole = (killed / MARK_NAME).read_bytes()
    os.truncate(killed / WAL_NAME, len(whole) - FRAME_BYTES)
    look(killed)
    (killed / MARK_NAME).write_bytes(whole)
    await assert_refused(killed)


async def test_a_removed_log_whose_commits_were_all_merged_is_not_missed(tmp_path):
    async with opened(tmp_path / "live") as journal:
        await journal.write([vote(1)])
        await journal.checkpoint()
        killed = as_killed(tmp_path / "live", tmp_path / "killed")
    (killed / WAL_NAME).unlink()
    assert await slots_in(killed) == {1}


async def test_a_tool_that_drops_commits_behind_a_damaged_frame_is_found_out(killed):
    flip(killed / WAL_NAME, HEADER_BYTES + 5 * FRAME_BYTES + 2000)
    look(killed)
    await assert_refused(killed)


async def test_a_transaction_that_the_kill_has_cut_off_does_not_count(tmp_path):
    async with opened(tmp_path / "live") as journal:
        await journal.write([vote(1)])
        await journal.write([vote(2, bytes(5 * PAGE_BYTES))])
        killed = as_killed(tmp_path / "live", tmp_path / "killed")
    os.truncate(killed / WAL_NAME, (killed / WAL_NAME).stat().st_size - 100)
    look(killed)
    assert await slots_in(killed) == {1}


async def test_a_log_that_a_tool_has_truncated_proves_nothing(killed):
    look(killed, "PRAGMA wal_checkpoint(TRUNCATE)")
    await assert_refused(killed)


@pytest.mark.parametrize("sql", ["VACUUM", "REINDEX", "PRAGMA user_version = 1"])
async def test_a_tool_that_writes_cannot_make_up_for_a_truncated_log(killed, sql):
    """Its own commit reaches the marker, and is merged."""
    os.truncate(killed / WAL_NAME, 0)
    look(killed, sql)
    await assert_refused(killed)


async def test_a_marker_without_a_commit_proves_nothing(killed):
    os.truncate(killed / WAL_NAME, HEADER_BYTES + 100)
    await assert_refused(killed)


async def test_the_empty_marker_of_an_earlier_version_proves_nothing(killed, tmp_path):
    (killed / MARK_NAME).unlink()
    (killed / MARK_NAME).touch()
    assert await slots_in(shutil.copytree(killed, tmp_path / "unread")) == SLOTS
    look(killed)
    await assert_refused(killed)


async def test_a_marker_that_the_disk_cannot_read_proves_nothing(killed, monkeypatch):
    look(killed)
    monkeypatch.setattr(precheck, "is_readable", lambda fd: os.fstat(fd).st_ino != (killed / MARK_NAME).stat().st_ino)
    await assert_refused(killed)


async def test_pages_that_the_database_has_given_back_do_not_count(tmp_path):
    async with opened(tmp_path / "live") as journal:
        await journal.write([vote(1, bytes(20 * PAGE_BYTES))])
        await journal.write([vote(1)])
        await journal._connection.query("VACUUM")
        killed = as_killed(tmp_path / "live", tmp_path / "killed")
    look(killed)
    assert await slots_in(killed) == {1}


async def test_the_marker_follows_the_log_when_the_journal_shrinks(tmp_path):
    async with opened(tmp_path / "live") as journal:
        await journal.write([vote(1)])
        await journal.shrink()
        await journal.write([vote(2)])
        killed = as_killed(tmp_path / "live", tmp_path / "killed")
    look(killed)
    assert await slots_in(killed) == {1, 2}


def refuse_links(monkeypatch, code):
    def link(source, target):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(os, "link", link)


@pytest.mark.parametrize("code", [errno.EPERM, errno.EOPNOTSUPP])
async def test_without_hard_links_the_marker_is_empty(tmp_path, monkeypatch, code):
    refuse_links(monkeypatch, code)
    async with opened(tmp_path):
        assert (tmp_path / MARK_NAME).read_bytes() == b""


async def test_a_disk_that_fails_at_the_link_stops_the_start(tmp_path, monkeypatch):
    refuse_links(monkeypatch, errno.EIO)
    with pytest.raises(JournalFailed, match="Input/output error"):
        await Journal.create(tmp_path, CLUSTER, NODE)


async def test_a_kill_after_idle_restarts_loses_nothing_on_any_build_of_sqlite(tmp_path):
    """Without ENABLE_PREUPDATE_HOOK, SQLite writes no page for a row that stays the same."""
    await written(tmp_path / "live", vote(1))
    numbers = set()
    for restart in range(3):
        async with opened(tmp_path / "live") as journal:
            numbers.add(journal.seq)
            assert (tmp_path / "live" / WAL_NAME).stat().st_size >= HEADER_BYTES + FRAME_BYTES
            killed = as_killed(tmp_path / "live", tmp_path / f"killed{restart}")
        read = as_killed(killed, tmp_path / f"read{restart}")
        look(read)
        assert await slots_in(killed) == await slots_in(read) == {1}
    assert len(numbers) == 1, "P4: a start does not raise the sequence number"
