"""A journal that has lost a synced commit is refused, and one that has lost nothing is not (P86)."""

import errno
import os
import shutil
import sqlite3
import subprocess
import threading
from contextlib import closing

import pytest
from hypothesis import given, strategies as st

from paxoskv.paxos.effects import SaveCompaction, SavePromise
from paxoskv.storage.errors import CommitsLost, DirectoryUnusable, DiskFull, JournalFailed
from paxoskv.storage.journal_creation import FAILED_NAME
from paxoskv.storage.startup_checks import JOURNAL_NAME, MARK_NAME, WAL_NAME
from paxoskv.storage.witness import WITNESS_NAME, LastCommit, decode_witness, encode_witness, read_witness
from paxoskv.verification.verifier.exhaustive.power_failure import read_files, write_files
from tests.storage.journals import B2, FULL, Disk, opened, slots_in, sqlite_error, tamper, vote, written

pytestmark = pytest.mark.core

needs_rsync = pytest.mark.skipif(shutil.which("rsync") is None, reason="rsync is not installed")


@pytest.fixture
def source(tmp_path):
    return tmp_path / "source"


@pytest.fixture
def target(tmp_path):
    return tmp_path / "target"


def damage_last_commit(files):
    """Flip a bit at the end of the log. The marker is a link to the log, so it shares the damage."""
    log = files[WAL_NAME][:-1] + bytes([files[WAL_NAME][-1] ^ 1])
    return {**files, WAL_NAME: log, MARK_NAME: files[MARK_NAME] and log}


def query_with_a_tool(directory):
    """Do what an SQLite shell does, which merges and removes the log when it ends."""
    with closing(sqlite3.connect(directory / JOURNAL_NAME)) as tool:
        tool.execute("SELECT count(*) FROM votes").fetchall()


def fail_with(monkeypatch, call, code):
    """Let a function of `os` fail for the witness."""
    original = getattr(os, call)

    def fail(file, *arguments, **options):
        if call == "pwrite" or os.path.basename(file) == WITNESS_NAME:  # Nothing else in a journal calls pwrite.
            raise OSError(code, os.strerror(code))
        return original(file, *arguments, **options)

    monkeypatch.setattr(os, call, fail)


def rsync(source, target):
    subprocess.run(["rsync", "-a", f"{source}/", target], check=True)


@pytest.mark.parametrize("last", [vote(2), SavePromise(B2)], ids=["vote", "promise"])
async def test_a_damaged_last_commit_is_refused_every_time_and_its_log_is_kept(source, target, last):
    async with opened(source) as journal:
        await journal.write([vote(1)])
        await journal.write([last])
        intact = read_files(source)
    damaged = damage_last_commit(intact)
    write_files(target, damaged)
    for _ in range(2):
        with pytest.raises(CommitsLost, match=r"lost its last commit \(it ends at number 3, but journal.seq has 4\)"):
            await slots_in(target)
        assert read_files(target) == {name: content for name, content in damaged.items() if name != MARK_NAME}
    (target / WAL_NAME).write_bytes(intact[WAL_NAME])
    async with opened(target) as repaired:
        assert repaired.seq == journal.seq


async def test_an_old_database_beside_a_newer_witness_is_refused(source):
    await written(source, vote(1))
    old = (source / JOURNAL_NAME).read_bytes()
    await written(source, vote(2), vote(3))
    (source / JOURNAL_NAME).write_bytes(old)
    with pytest.raises(CommitsLost, match=r"lost its last 2 commits.*into an empty directory.*`paxoskv recover`"):
        await slots_in(source)


@pytest.mark.linux
@pytest.mark.parametrize("cause", ["a tool has merged the old log", "the stop was not recorded"])
async def test_a_copy_over_a_copy_that_loses_a_vote_is_refused(source, target, monkeypatch, cause):
    async with opened(source) as journal:
        await journal.write([vote(1)])
        shutil.copytree(source, target)
        await journal.write([vote(2)])
        if cause == "the stop was not recorded":
            Disk(monkeypatch).errors.append(sqlite_error(*FULL))
    shutil.copytree(source, target, dirs_exist_ok=True)
    if cause == "a tool has merged the old log":
        query_with_a_tool(target)
    with pytest.raises(CommitsLost, match="lost its last commit"):
        await slots_in(target)


async def test_an_open_vote_that_is_gone_before_a_later_commit_is_refused(source):
    """An old log can replace one page of votes, and spare the page with the last commit."""
    await written(source, vote(1), vote(2, commit_slot=1))
    await written(source, vote(3, commit_slot=1))
    tamper(source, "DELETE FROM votes WHERE slot = 2")
    with pytest.raises(CommitsLost, match="lost its vote in slot 2"):
        await slots_in(source)


async def test_slots_that_were_skipped_trimmed_or_damaged_are_no_loss(source):
    await written(source, vote(1), vote(3, commit_slot=1))
    assert await slots_in(source) == {1, 3}
    await written(source, SaveCompaction(5), vote(6), vote(7, commit_slot=5), vote(9, commit_slot=5))
    assert read_witness(source).gapless_slot == 7
    tamper(source, "UPDATE votes SET value = x'00' WHERE slot >= 7")
    async with opened(source) as journal:
        assert journal.recovered.faulty == (7, 9)


async def test_it_is_written_on_the_thread_of_sqlite_after_the_commit_and_before_the_answer(source, monkeypatch):
    seen, pwrite = [], os.pwrite

    def watch(fd, record, offset):
        is_in_log = b"the new vote" in (source / WAL_NAME).read_bytes()
        seen.append((threading.get_ident(), is_in_log))
        return pwrite(fd, record, offset)

    async with opened(source) as journal:
        await journal.write([vote(1)])
        await journal._connection._connection.create_function("thread", 0, lambda: str(threading.get_ident()))
        [(thread,)] = await journal._connection.query("SELECT thread()")
        monkeypatch.setattr(os, "pwrite", watch)
        await journal.write([vote(2, b"the new vote")])
        assert seen == [(int(thread), True)]
        assert read_witness(source) == LastCommit(journal.identity.incarnation, journal.seq, 2)


async def test_a_commit_that_sqlite_refuses_does_not_reach_the_witness(source):
    async with opened(source) as journal:
        await journal.write([vote(1)])
        await journal._connection.query("PRAGMA max_page_count = 1")  # SQLite then keeps the present size.
        with pytest.raises(DiskFull):
            await journal.write([vote(2, bytes(100_000))])
    assert await slots_in(source) == {1}


async def test_whatever_a_power_cut_leaves_of_it_refuses_nothing_and_a_start_renews_it(source, target):
    async with opened(source) as journal:
        await journal.write([vote(1)])
        old = (source / WITNESS_NAME).read_bytes()
        await journal.write([vote(2)])
        files = read_files(source)
    new = files.pop(WITNESS_NAME)
    torn = {first[:at] + second[at:] for first, second in ((old, new), (new, old)) for at in range(len(new))}
    for left in (None, b"", new[:5], bytes(len(new)), b"\xff" * 5000, *torn):
        write_files(target, files if left is None else {**files, WITNESS_NAME: left})
        assert await slots_in(target) == {1, 2}
        assert (target / WITNESS_NAME).read_bytes() == new


async def test_the_witness_of_an_earlier_journal_in_the_directory_refuses_nothing(source):
    await written(source, vote(1), vote(2))
    (source / JOURNAL_NAME).unlink()
    async with opened(source) as journal:
        assert read_witness(source) == LastCommit(journal.identity.incarnation, journal.seq, 0)


async def test_a_witness_in_an_unreadable_sector_is_replaced(source, monkeypatch):
    await written(source, vote(1))
    pread = os.pread

    with (source / WITNESS_NAME).open("rb") as bad:

        def read(fd, size, offset):
            if os.path.sameopenfile(fd, bad.fileno()):
                raise OSError(errno.EIO, "Input/output error")
            return pread(fd, size, offset)

        monkeypatch.setattr(os, "pread", read)
        assert await slots_in(source) == {1}
        assert read_witness(source).gapless_slot == 1


@pytest.mark.parametrize("call", ["open", "pwrite"])
@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EDQUOT])
async def test_on_a_full_disk_it_lags_until_there_is_room(source, monkeypatch, caplog, call, code):
    with monkeypatch.context() as patch:
        fail_with(patch, call, code)
        await written(source, SavePromise(B2))
        assert [record.message for record in caplog.records] == ["no room to record the number of the last commit"]
        async with opened(source) as journal:
            assert read_witness(source) is None
            patch.undo()
            await journal.write([vote(1, ballot=B2)])
            assert read_witness(source).seq == journal.seq


async def test_an_io_error_in_the_witness_is_a_failure_of_the_disk(source, monkeypatch):
    """P6: the commit is not answered, and nothing more is written."""
    async with opened(source) as journal:
        await journal.write([vote(1)])
        with monkeypatch.context() as patch:
            fail_with(patch, "pwrite", errno.EIO)
            with pytest.raises(JournalFailed, match="Check the disk"):
                await journal.write([vote(2)])
        with pytest.raises(JournalFailed):
            await journal.write([vote(3)])
    assert (source / FAILED_NAME).exists()
    assert await slots_in(source) == {1, 2}


async def test_a_witness_that_cannot_be_opened_is_no_damage(source):
    await written(source, vote(1))
    (source / WITNESS_NAME).unlink()
    (source / WITNESS_NAME).mkdir()  # Unlike wrong permissions, this stops root too.
    with pytest.raises(DirectoryUnusable, match=r"journal\.seq.*Check its owner"):
        await slots_in(source)


@needs_rsync
@pytest.mark.linux
@pytest.mark.parametrize("is_queried", [False, True], ids=["untouched", "queried"])
async def test_rsync_after_the_stop_updates_a_witness_of_the_same_size_and_second(source, target, is_queried):
    """The first pass finds a witness that is ahead of the log, since the node goes on between the two files."""
    async with opened(source) as journal:
        await journal.write([vote(1)])
        rsync(source, target)
        await journal.write([vote(2)])
        shutil.copy(source / WITNESS_NAME, target)
        await journal.write([vote(3)])
        written_s = (source / WITNESS_NAME).stat().st_mtime
    os.utime(target / WITNESS_NAME, (written_s, written_s))  # as if the first pass had been that quick
    rsync(source, target)
    assert read_witness(target) == read_witness(source)
    if is_queried:
        query_with_a_tool(target)
        with pytest.raises(CommitsLost, match="lost its last 2 commits"):
            await slots_in(target)
    else:
        assert await slots_in(target) == {1, 2, 3}


_NUMBERS = st.integers(0, 2**63 - 1)


@given(st.builds(LastCommit, st.uuids().map(lambda one: one.hex), _NUMBERS, _NUMBERS), st.data())
def test_a_record_reads_back_unless_it_is_changed_or_cut(commit, data):
    record = bytearray(encode_witness(commit))
    assert decode_witness(bytes(record)) == commit
    at = data.draw(st.integers(0, len(record) - 1))
    assert decode_witness(bytes(record[:at])) is None
    record[at] ^= data.draw(st.integers(1, 255))
    assert decode_witness(bytes(record)) is None


@given(st.binary(max_size=100))
def test_noise_is_no_record(noise):
    assert decode_witness(noise) is None
