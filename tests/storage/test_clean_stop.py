"""A log that an earlier copy of the directory has left is never laid over the database of a stopped node (P69)."""

import os
import shutil
import subprocess
import time
from itertools import pairwise
from random import Random

import pytest

from paxoskv.paxos.effects import SavePromise
from paxoskv.storage import startup_checks
from paxoskv.storage.clean_stop import SAVE_STOP, STOPS_MAX, CleanStop, Origin, read_stop
from paxoskv.storage.errors import DirectoryUnusable, JournalCorrupt
from paxoskv.storage.journal import Journal
from paxoskv.storage.records import NOTES
from paxoskv.storage.sqlite_wal_check import Cycle
from paxoskv.storage.startup_checks import JOURNAL_NAME, MARK_NAME, PAGE_BYTES, WAL_NAME, find_leftovers
from paxoskv.storage.witness import WITNESS_NAME
from paxoskv.verification.verifier.exhaustive.power_failure import read_files, torn, write_files
from tests.storage.journals import (
    B2,
    B3,
    FULL,
    Disk,
    opened,
    opened_by_0_8,
    salvaged,
    slots_in,
    sqlite_error,
    vote,
    written,
)

SLOTS = set(range(1, 9))


@pytest.fixture
def source(tmp_path):
    return tmp_path / "source"


@pytest.fixture
def target(tmp_path):
    return tmp_path / "target"


def copy(source, target):
    shutil.copytree(source, target, dirs_exist_ok=True)


def cp(source, target):
    subprocess.run(["cp", "-a", f"{source}/.", target], check=True)


async def first_pass(source, target, copier=copy, value_bytes=500, opener=opened):
    """Write SLOTS and stop. The directory is copied halfway, when its log holds only votes."""
    async with opener(source) as journal:
        for slot in sorted(SLOTS):
            await journal.write([vote(slot, bytes(value_bytes))])
            if slot == 2:
                await journal.checkpoint()
            if slot == 4:
                copier(source, target)


async def assert_whole(directory, slots=SLOTS):
    assert salvaged(directory) == (slots, "")
    assert await slots_in(directory) == slots


async def assert_refused_unchanged(directory, slots=SLOTS):
    before = read_files(directory)
    with pytest.raises(JournalCorrupt, match=r"mix of two copies.*into an empty directory"):
        await slots_in(directory)
    assert read_files(directory) == before
    found, warning = salvaged(directory)
    assert found == slots
    assert "another copy" in warning


@pytest.mark.parametrize("value_bytes", [1, 900, 3 * PAGE_BYTES])
@pytest.mark.parametrize("copier", [copy, cp])
async def test_a_move_in_two_passes_keeps_every_vote(source, target, copier, value_bytes, caplog):
    await first_pass(source, target, copier, value_bytes)
    copier(source, target)
    await assert_whole(target)
    assert "removed a stale file" in caplog.text


@pytest.mark.parametrize("name", [MARK_NAME, pytest.param(WAL_NAME, marks=pytest.mark.linux)])
@pytest.mark.parametrize("spoil", [os.unlink, lambda path: os.truncate(path, 0)], ids=["missing", "empty"])
async def test_either_file_is_enough_to_prove_that_both_are_stale(source, target, name, spoil):
    await first_pass(source, target)
    copy(source, target)
    spoil(target / name)
    await assert_whole(target)


def rsync(source, target):
    subprocess.run(["rsync", "-a", "--delete", f"{source}/", target], check=True)


@pytest.mark.skipif(shutil.which("rsync") is None, reason="rsync is not installed")
async def test_plain_rsync_copies_a_journal_that_has_changed_within_the_second_of_its_first_pass(source, target):
    await first_pass(source, target, rsync, value_bytes=1)
    stopped_s = source.stat().st_mtime  # when SQLite removed its log
    os.utime(target / JOURNAL_NAME, (stopped_s, stopped_s))  # as if the first pass had been that quick
    assert (target / JOURNAL_NAME).stat().st_size == (source / JOURNAL_NAME).stat().st_size
    rsync(source, target)
    await assert_whole(target)


@pytest.mark.parametrize("is_full", [False, True], ids=["room", "full disk"])
@pytest.mark.parametrize("ahead_s", [-3600, 0, 3600])
async def test_a_stop_gives_the_journal_a_time_that_no_earlier_copy_has(source, monkeypatch, ahead_s, is_full):
    await written(source)
    path, earlier_s = source / JOURNAL_NAME, int(time.time()) + ahead_s
    os.utime(path, (earlier_s, earlier_s))
    async with opened(source) as journal:
        await journal.write([vote(1)])
        if is_full:
            Disk(monkeypatch).errors.append(sqlite_error(*FULL))
        before_s = time.time()
    stopped_s = path.stat().st_mtime
    assert int(max(before_s, earlier_s)) + 1 <= stopped_s <= max(time.time(), earlier_s) + 1
    await journal.close()
    assert path.stat().st_mtime == (source / WITNESS_NAME).stat().st_mtime == stopped_s


async def test_a_stop_succeeds_if_the_time_cannot_be_set(source, monkeypatch, caplog):
    def refuse(*_, **__):
        raise PermissionError("Operation not permitted")

    monkeypatch.setattr(os, "utime", refuse)
    await written(source, vote(1))
    monkeypatch.undo()
    assert "use rsync --checksum" in caplog.text
    assert read_stop(source / JOURNAL_NAME).is_closed
    await assert_whole(source, {1})


async def test_a_start_that_dies_between_the_two_removals_can_be_repeated(source, target, monkeypatch):
    def die(directory):
        raise OSError("the power has failed")

    await first_pass(source, target)
    copy(source, target)
    os.truncate(target / MARK_NAME, 0)
    monkeypatch.setattr(startup_checks, "sync", die)
    with pytest.raises(DirectoryUnusable):
        await slots_in(target)
    monkeypatch.undo()
    await assert_whole(target)


async def test_a_left_over_log_with_a_damaged_header_is_refused(source, target):
    await first_pass(source, target)
    (source / MARK_NAME).touch()
    (source / WAL_NAME).write_bytes(bytes(2 * PAGE_BYTES))
    await assert_refused_unchanged(source)


@pytest.mark.parametrize(("restarts", "check"), [(STOPS_MAX - 1, assert_whole), (STOPS_MAX, assert_refused_unchanged)])
async def test_restarts_between_the_passes_lose_nothing(source, target, restarts, check):
    await first_pass(source, target)
    for _ in range(restarts):
        await written(source)
    copy(source, target)
    await check(target)


@pytest.mark.parametrize("openers", [(opened_by_0_8, opened), (opened, opened_by_0_8)], ids=["upgrade", "rollback"])
async def test_a_change_of_version_between_the_passes_is_refused(source, target, openers):
    await first_pass(source, target, opener=openers[0])
    async with openers[1](source) as journal:
        await journal.write([vote(9)])
    copy(source, target)
    await assert_refused_unchanged(target, {*SLOTS, 9})


async def test_a_newer_log_beside_an_older_database_is_not_removed(source, target):
    await written(source, vote(1))
    older = (source / JOURNAL_NAME).read_bytes()
    await first_pass(source, target)
    (target / JOURNAL_NAME).write_bytes(older)
    await assert_refused_unchanged(target, {1})


async def test_the_log_of_a_killed_node_counts_when_it_is_copied_over_a_stopped_one(source, target):
    await written(source, vote(1))
    copy(source, target)
    await first_pass(source, target, opener=opened_by_0_8)
    await assert_whole(target, {1, 2, 3, 4})


async def test_no_crash_in_a_start_a_checkpoint_or_a_stop_looks_like_a_mix(source, target, monkeypatch):
    """Each statement's log is paired with the database before it, after it, and with torn ones in between."""
    await written(source, vote(1))
    states, random = [], Random(1)
    Disk(monkeypatch).before = lambda sql: states.append(read_files(source))
    async with opened(source) as journal:
        close = journal._connection.close
        monkeypatch.setattr(journal._connection, "close", lambda: states.append(read_files(source)) or close())
        await journal.write([vote(2, bytes(2 * PAGE_BYTES))])
    states.append(read_files(source))
    for files, later in pairwise(states):
        old, new = files[JOURNAL_NAME], later[JOURNAL_NAME]
        for database in {old, new, *(torn(old, new, random) for _ in range(30))}:
            write_files(target, {**files, JOURNAL_NAME: database})
            assert find_leftovers(target) == {}


@pytest.mark.parametrize(
    ("cycle", "meta_page", "origin"),
    [
        (Cycle(7, 3), None, Origin.STALE),
        (Cycle(7, 3), b"\0\0\0\7\0\0\0\3", Origin.OWN),
        (Cycle(7, 4), None, Origin.OWN),
        (Cycle(8, 0), None, Origin.OWN),
        (Cycle(8, 0), b"an earlier record", Origin.FOREIGN),
        (Cycle(8, 1), b"\0\0\0\7\0\0\0\3", Origin.FOREIGN),
    ],
)
def test_only_its_stop_and_the_next_start_continue_a_closed_database(cycle, meta_page, origin):
    assert CleanStop(b"\0\0\0\7\0\0\0\3", is_closed=True).origin(cycle, lambda: meta_page) is origin


async def test_the_record_shares_one_page_with_the_promise_beside_the_largest_notes(source):
    """SQLite keeps up to 1,002 bytes of a row in its page."""
    for _ in range(STOPS_MAX):
        await written(source)
    async with opened(source) as journal:
        for name in NOTES:
            await journal.save_note(name, bytes(989 - len(name)))
    page = (source / JOURNAL_NAME).read_bytes()[PAGE_BYTES : 2 * PAGE_BYTES]
    assert read_stop(source / JOURNAL_NAME).payload in page
    assert b"promise" in page


async def test_a_stop_keeps_the_promise_and_the_sequence_number(source):
    async with opened(source) as before:
        await before.write([SavePromise(B2)])
    async with opened(source) as journal:
        assert (journal.recovered.promised, journal.seq) == (B2, before.seq)


async def test_a_stop_does_not_undo_a_promise_that_overtakes_it(source, monkeypatch):
    async with opened(source) as journal:
        Disk(monkeypatch).before = lambda sql: journal.write([SavePromise(B3)]) if sql == SAVE_STOP else None
    monkeypatch.undo()
    assert read_stop(source / JOURNAL_NAME).is_closed
    async with opened(source) as journal:
        assert journal.recovered.promised == B3


async def test_a_stop_is_recorded_after_a_flipped_bit_has_turned_the_rows_into_text(source):
    async with opened(source) as journal:
        await journal._connection.query("UPDATE meta SET payload = CAST(payload AS TEXT)")
    assert read_stop(source / JOURNAL_NAME).is_closed


@pytest.mark.parametrize("tidy", [Journal.shrink, lambda journal: journal.trim(8)], ids=["shrink", "trim"])
async def test_a_kill_after_a_start_on_a_full_disk_does_not_look_like_a_mix(source, target, monkeypatch, tidy):
    await written(source, *map(vote, range(1, 10)))
    monkeypatch.setattr("paxoskv.storage.journal.WAL_BYTES_MAX", 0)
    Disk(monkeypatch).errors.append(sqlite_error(*FULL))
    async with opened(source) as journal:
        await tidy(journal)
        await journal.save_note(NOTES[0], b"note")
        copy(source, target)
    assert await slots_in(target) == {*SLOTS, 9}


@pytest.mark.linux
async def test_a_stale_marker_that_no_record_explains_is_refused_with_the_advice_to_copy_again(source, target):
    await first_pass(source, target, value_bytes=1, opener=opened_by_0_8)
    copy(source, target)
    (target / WAL_NAME).unlink()
    with pytest.raises(JournalCorrupt, match=r"copy the original again, into an empty directory\. Otherwise"):
        await slots_in(target)


async def test_a_full_disk_does_not_fail_a_stop(source, monkeypatch, caplog):
    async with opened(source) as journal:
        await journal.write([vote(1)])
        Disk(monkeypatch).errors.append(sqlite_error(*FULL))
    assert "could not record the stop" in caplog.text
    await assert_whole(source, {1})


def test_a_database_that_cannot_be_opened_is_not_taken_for_one_without_a_record(tmp_path):
    with pytest.raises(OSError, match="unable to open"):
        read_stop(tmp_path / JOURNAL_NAME)


async def test_damage_never_changes_the_record(source):
    await written(source, vote(1))
    path, random = source / JOURNAL_NAME, Random(1)
    intact, stop = path.read_bytes(), read_stop(path)
    for at in (at for at in range(2 * PAGE_BYTES) if intact[at]):
        path.write_bytes(intact[:at] + random.randbytes(1) + intact[at + 1 :])
        assert read_stop(path) in (None, stop, CleanStop(stop.payload, is_closed=False))
