"""A killed node starts without its write-ahead log only if the marker proves that nothing is lost (P66)."""

import errno
import fcntl
import os
import shutil
import sqlite3
import sys
from contextlib import closing

import pytest

from paxoskv.storage import startup_checks
from paxoskv.storage.errors import JournalCorrupt, JournalFailed
from paxoskv.storage.journal import Journal
from paxoskv.storage.salvage import SalvagedJournal
from paxoskv.storage.sqlite_wal_check import FRAME_HEADER_BYTES, HEADER_BYTES
from paxoskv.storage.startup_checks import JOURNAL_NAME, MARK_NAME, PAGE_BYTES, WAL_NAME, mark_open
from paxoskv.storage.witness import WITNESS_NAME
from tests.storage.journals import CLUSTER, NODE, opened, opened_by_0_8, salvaged, slots_in, vote, written

pytestmark = pytest.mark.core

FRAME_BYTES = FRAME_HEADER_BYTES + PAGE_BYTES
SLOTS = set(range(1, 13))
RESTART = "PRAGMA wal_checkpoint(TRUNCATE); "
NO_COPY = r"may be lost.*an SQLite tool.*replace this node.*stop all nodes"
COPY = r"still in journal.open.*copy \S+/journal.open to \S+/journal.db-wal"

needs_link = pytest.mark.skipif(sys.platform == "darwin", reason="on macOS the marker is empty")


def as_killed(live, directory):
    """Copy the directory of an open journal, with its hard link."""
    shutil.copytree(live, directory)
    if (live / WAL_NAME).exists() and (live / MARK_NAME).samefile(live / WAL_NAME):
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
        connection.executescript(f"PRAGMA synchronous = OFF; {sql}")


def look_and_die(directory, sql):
    """Leave the files as a shell does that is killed, or is still open: its log stays."""
    with closing(sqlite3.connect(directory / JOURNAL_NAME)) as connection:
        connection.executescript(f"PRAGMA synchronous = OFF; {sql}")
        left = as_killed(directory, directory.with_name("left"))
    shutil.rmtree(directory)
    left.rename(directory)


def flip(path, at):
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, at)[0] ^ 1]), at)


def damage(directory):
    """Flip a bit so late in the log that the pages of a VACUUM overwrite every commit behind it."""
    flip(directory / WAL_NAME, (directory / WAL_NAME).read_bytes().index(b"%0999d" % 11))


def empty(directory):
    os.truncate(directory / WAL_NAME, 0)


def remove(directory):
    (directory / WAL_NAME).unlink()


async def assert_refused(directory, match=NO_COPY):
    """A start refuses the directory every time, and `recover` warns of it."""
    for _ in range(2):
        with pytest.raises(JournalCorrupt, match=match):
            await (await Journal.open(directory, CLUSTER, NODE)).close()  # an open one would keep pytest from ending
    assert salvaged(directory)[1].startswith(WAL_NAME)


@pytest.mark.parametrize("sql", ["SELECT count(*) FROM votes", "PRAGMA integrity_check", "PRAGMA wal_checkpoint"])
@needs_link
async def test_a_journal_that_a_tool_has_read_opens_with_every_vote(killed, sql):
    look(killed, sql)
    assert not (killed / WAL_NAME).exists()
    with SalvagedJournal(killed, CLUSTER) as remains:
        assert remains.lacks_latest == ""
    assert await slots_in(killed) == SLOTS


@pytest.mark.parametrize("modes", [("ro",), ("rw", "ro"), ("ro", "rw")])
@needs_link
async def test_a_read_only_tool_does_no_harm_before_or_after_another(killed, modes):
    """After a merge, it leaves an empty log behind."""
    for mode in modes:
        look(killed, mode=mode)
    assert await slots_in(killed) == SLOTS


@pytest.mark.parametrize("is_read_first", [False, True])
@needs_link
async def test_a_copy_without_the_link_opens_too(killed, tmp_path, is_read_first):
    if is_read_first:
        look(killed)
    copy = shutil.copytree(killed, tmp_path / "copy")
    look(copy)
    assert await slots_in(copy) == SLOTS


@needs_link
async def test_the_marker_of_a_copy_does_not_outlive_the_next_start(killed, tmp_path):
    """It would vouch for a later log."""
    copy = shutil.copytree(killed, tmp_path / "copy")
    async with opened(copy):
        assert (copy / MARK_NAME).samefile(copy / WAL_NAME)


async def test_a_removed_log_is_missed(killed):
    remove(killed)
    await assert_refused(killed, "missing or cut short")


@pytest.mark.parametrize("tool", [None, look], ids=["untouched", "queried"])
@needs_link
async def test_the_error_names_the_copy_that_replaces_a_removed_log_and_recover_reads_it(killed, tool):
    remove(killed)
    if tool:
        tool(killed)
    await assert_refused(killed, COPY)
    assert salvaged(killed)[0] == SLOTS
    shutil.copy(killed / MARK_NAME, killed / WAL_NAME)
    assert await slots_in(killed) == SLOTS


@pytest.mark.parametrize("value_bytes", [1, 3 * PAGE_BYTES], ids=["without the first page", "with the first page"])
@needs_link
async def test_no_copy_is_advised_once_a_vacuum_has_moved_the_rows(tmp_path, value_bytes):
    await written(tmp_path / "live", vote(1))
    async with opened(tmp_path / "live") as journal:
        await journal.write([vote(2, bytes(value_bytes))])
        killed = as_killed(tmp_path / "live", tmp_path / "killed")
    remove(killed)
    await assert_refused(killed, COPY)
    look(killed, "VACUUM")
    await assert_refused(killed)
    assert salvaged(killed)[0] == {1}


@pytest.mark.parametrize("is_stopped", [False, True], ids=["killed", "stopped"])
@needs_link
async def test_the_marker_of_an_older_copy_replaces_no_later_votes(tmp_path, is_stopped):
    """Copying `journal.db*` over an older copy of the directory leaves that copy's marker."""
    async with opened_by_0_8(tmp_path / "live") as journal:
        await journal.write([vote(1)])
        stale = (tmp_path / "live" / MARK_NAME).read_bytes()
        await journal.checkpoint()
        await journal.write([vote(2, bytes(2 * PAGE_BYTES))])
        killed = shutil.copytree(tmp_path / "live", tmp_path / "killed")
    mixed = tmp_path / "live" if is_stopped else killed
    (mixed / MARK_NAME).write_bytes(stale)
    await assert_refused(mixed)
    assert salvaged(mixed)[0] == {1, 2}


@pytest.mark.parametrize(
    ("spoil", "sql"), [(empty, "VACUUM"), (empty, "REINDEX"), (damage, "VACUUM"), (empty, RESTART + "VACUUM")]
)
async def test_the_commits_of_a_tool_prove_nothing_and_their_copy_starts_no_node(killed, spoil, sql):
    """The tool comes before the first start, so it writes through the link."""
    spoil(killed)
    look(killed, sql)
    await assert_refused(killed)
    shutil.copy(killed / MARK_NAME, killed / WAL_NAME)
    await assert_refused(killed)


@needs_link
async def test_a_log_that_a_tool_has_begun_and_left_behind_is_refused(killed):
    empty(killed)
    look_and_die(killed, "VACUUM")
    await assert_refused(killed)


REPAIRS = ["VACUUM", "ANALYZE", RESTART + "VACUUM", RESTART + "REINDEX"]


@pytest.mark.parametrize("spoil", [damage, empty, pytest.param(remove, marks=pytest.mark.long)])
@pytest.mark.parametrize("tool", [look, look_and_die])
async def test_a_refusal_outlasts_a_tool_and_ends_when_the_files_are_back(killed, tmp_path, spoil, tool):
    right = {name: (killed / name).read_bytes() for name in (JOURNAL_NAME, WAL_NAME)}
    spoil(killed)
    held = (killed / MARK_NAME).read_bytes()
    await assert_refused(killed, WAL_NAME)
    assert (killed / MARK_NAME).read_bytes().startswith(held), "a refusal takes nothing out of the marker"
    for number, sql in enumerate(REPAIRS):
        repaired = as_killed(killed, tmp_path / f"repaired{number}")
        tool(repaired, sql)
        await assert_refused(repaired, WAL_NAME)
    for name, content in right.items():
        (repaired / name).write_bytes(content)
    assert await slots_in(repaired) == SLOTS


async def test_a_refusal_outlasts_a_tool_if_the_node_was_killed_before_it_had_a_marker(killed):
    (killed / MARK_NAME).unlink()
    damage(killed)
    await assert_refused(killed, "is damaged")
    look(killed, "VACUUM")
    await assert_refused(killed)


@pytest.mark.parametrize("spoil", [damage, remove])
@needs_link
async def test_an_older_copy_of_the_log_does_not_end_a_refusal(killed, spoil):
    older = (killed / WAL_NAME).read_bytes()[: HEADER_BYTES + 4 * FRAME_BYTES]
    spoil(killed)
    await assert_refused(killed, WAL_NAME)
    (killed / WAL_NAME).write_bytes(older)
    await assert_refused(killed, "has changed since the node last ran.*" + (COPY if spoil is remove else NO_COPY))


async def test_the_right_log_does_not_end_a_refusal_after_a_vacuum_of_the_database(killed):
    right = (killed / WAL_NAME).read_bytes()
    damage(killed)
    await assert_refused(killed, "is damaged")
    look(killed, "VACUUM")
    (killed / WAL_NAME).write_bytes(right)
    await assert_refused(killed)


async def test_a_moved_log_of_version_0_6_can_be_put_back(tmp_path, monkeypatch):
    """It is in its first cycle, and its marker is empty."""
    await written(tmp_path / "live", vote(1))
    monkeypatch.setattr(Journal, "begin", Journal.prove)
    async with opened(tmp_path / "live") as journal:
        await journal.write([vote(2)])
        killed = shutil.copytree(tmp_path / "live", tmp_path / "killed")
    monkeypatch.undo()
    (killed / MARK_NAME).touch()
    (killed / WAL_NAME).rename(tmp_path / "moved")
    await assert_refused(killed)
    (tmp_path / "moved").rename(killed / WAL_NAME)
    assert await slots_in(killed) == {1, 2}


async def test_a_full_disk_hides_no_refusal_and_costs_nothing_of_the_marker(killed, monkeypatch, caplog):
    def sync(path):
        raise OSError(errno.ENOSPC, "No space left on device")

    damage(killed)
    before = {path.name: path.read_bytes() for path in killed.iterdir()}
    monkeypatch.setattr("paxoskv.storage.data_directory.sync", sync)
    await assert_refused(killed, "is damaged")
    assert "could not record the refusal" in caplog.text
    assert {path.name: path.read_bytes() for path in killed.iterdir()} == before


@needs_link
async def test_a_removed_log_is_missed_if_only_its_last_commit_is_not_merged(killed):
    whole = (killed / MARK_NAME).read_bytes()
    os.truncate(killed / WAL_NAME, len(whole) - FRAME_BYTES)
    look(killed)
    (killed / MARK_NAME).write_bytes(whole)
    await assert_refused(killed, COPY)


@needs_link
async def test_a_removed_log_whose_commits_were_all_merged_is_not_missed(tmp_path):
    async with opened(tmp_path / "live") as journal:
        await journal.write([vote(1)])
        await journal.checkpoint()
        killed = as_killed(tmp_path / "live", tmp_path / "killed")
    (killed / WAL_NAME).unlink()
    assert await slots_in(killed) == {1}


async def test_a_tool_that_drops_commits_behind_a_damaged_frame_is_found_out(killed):
    damage(killed)
    look(killed)
    await assert_refused(killed)


@needs_link
async def test_a_transaction_that_the_kill_has_cut_off_does_not_count(tmp_path):
    async with opened(tmp_path / "live") as journal:
        await journal.write([vote(1)])
        witness = (tmp_path / "live" / WITNESS_NAME).read_bytes()
        await journal.write([vote(2, bytes(5 * PAGE_BYTES))])
        killed = as_killed(tmp_path / "live", tmp_path / "killed")
    os.truncate(killed / WAL_NAME, (killed / WAL_NAME).stat().st_size - 100)
    (killed / WITNESS_NAME).write_bytes(witness)  # It is written only after a whole commit.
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
    size = (killed / MARK_NAME).stat().st_size
    monkeypatch.setattr(startup_checks, "is_readable", lambda fd: os.fstat(fd).st_size != size)
    await assert_refused(killed)


async def test_a_node_that_is_killed_during_its_own_vacuum_starts(tmp_path):
    async with opened(tmp_path / "live") as journal:
        await journal.write([vote(1, bytes(20 * PAGE_BYTES))])
        await journal.write([vote(1)])
        await journal._connection.query("VACUUM")
        early = as_killed(tmp_path / "live", tmp_path / "early")
        await journal.checkpoint()
        late = as_killed(tmp_path / "live", tmp_path / "late")
    for directory in (early, late):
        without_link = shutil.copytree(directory, directory.with_suffix(".copy"))
        assert await slots_in(directory) == await slots_in(without_link) == {1}


@needs_link
async def test_the_marker_follows_the_log_when_the_journal_shrinks(tmp_path):
    async with opened(tmp_path / "live") as journal:
        await journal.write([vote(1)])
        await journal.shrink()
        await journal.write([vote(2)])
        killed = as_killed(tmp_path / "live", tmp_path / "killed")
    look(killed)
    assert await slots_in(killed) == {1, 2}


@pytest.mark.linux
def test_the_directory_is_synced_once_it_has_the_marker(tmp_path, monkeypatch):
    """Otherwise a power failure could remove it, and a node would start although its log is lost."""
    durable_names = set()

    def fsync(fd):
        if os.path.samestat(os.fstat(fd), tmp_path.stat()):
            durable_names.update(os.listdir(tmp_path))

    (tmp_path / WAL_NAME).write_bytes(b"a log")
    monkeypatch.setattr(os, "fsync", fsync)
    mark_open(tmp_path)
    assert MARK_NAME in durable_names


def refuse_links(monkeypatch, code):
    def link(source, target):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(os, "link", link)


@pytest.mark.parametrize("code", [errno.EPERM, errno.EOPNOTSUPP])
async def test_without_hard_links_the_marker_is_empty(tmp_path, monkeypatch, code):
    refuse_links(monkeypatch, code)
    async with opened(tmp_path):
        assert (tmp_path / MARK_NAME).read_bytes() == b""


async def test_on_macos_the_log_gets_no_second_link(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", getattr(fcntl, "F_FULLFSYNC", fcntl.F_GETFD), raising=False)
    async with opened(tmp_path):
        assert (tmp_path / MARK_NAME).read_bytes() == b""
        assert (tmp_path / WAL_NAME).stat().st_nlink == 1


@needs_link
async def test_a_disk_that_fails_at_the_link_stops_the_start(tmp_path, monkeypatch):
    refuse_links(monkeypatch, errno.EIO)
    with pytest.raises(JournalFailed, match="Input/output error"):
        await Journal.create(tmp_path, CLUSTER, NODE)


@needs_link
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
