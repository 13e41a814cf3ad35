"""The parts of the trial `power` that need no machine: the disk, the choice of cuts, and the verdicts."""

from __future__ import annotations

import socket
import sqlite3
import subprocess
import sys
from collections import Counter
from contextlib import closing
from random import Random
from types import SimpleNamespace

import pytest

from paxoskv.storage.data_directory import mark_unfinished
from paxoskv.storage.errors import StorageError
from paxoskv.storage.sqlite_wal_check import check_wal
from paxoskv.storage.startup_checks import PAGE_BYTES, check_files
from scripts.deploy.files import ROOT
from scripts.deploy.guest import agent
from scripts.deploy.power.disk import BLOCK_BYTES, SECTOR_BYTES, Disk, Loss, loss_under
from scripts.deploy.power.drive import FLUSH, GREETING, READ, REPLY, REQUEST, WRITE, Drive
from scripts.deploy.power.timeline import (
    Acknowledged,
    Completed,
    Cut,
    Flush,
    Step,
    Write,
    choose_cuts,
    disks_after,
    promises,
)
from scripts.deploy.power.trial import CUTS_PER_STEP
from scripts.deploy.power.verdicts import Remedy, Verdict, objection, remedy, summary
from scripts.deploy.power.workload import count_lost, value_of

A, B, C, BLANK = (letter * SECTOR_BYTES for letter in (b"a", b"b", b"c", b"\0"))


def outcomes(disk: Disk, loss: Loss, size: int) -> set[bytes]:
    """Return what many cuts leave at the beginning of a disk."""
    dice = Random(1)
    return {disk.after_cut(disk.survivors(loss, dice)).read(0, size) for _ in range(200)}


@pytest.mark.parametrize("loss", Loss)
def test_no_cut_takes_what_was_flushed(loss):
    disk = Disk()
    disk.write(0, A + A)
    disk.write(SECTOR_BYTES, B)
    disk.flush()
    assert outcomes(disk, loss, 3 * SECTOR_BYTES) == {A + B + BLANK}
    assert disk.unflushed_bytes == 0


@pytest.mark.parametrize(
    ("loss", "expected"),
    [(Loss.ALL, {A + A}), (Loss.BLOCKS, {A + A, B + B}), (Loss.SECTORS, {A + A, A + B, B + A, B + B})],
)
def test_a_cut_drops_or_tears_what_was_not_flushed(loss, expected):
    disk = Disk({0: A, SECTOR_BYTES: A})
    disk.write(0, B + B)
    assert outcomes(disk, loss, 2 * SECTOR_BYTES) == expected
    assert (disk.read(0, 2 * SECTOR_BYTES), disk.unflushed_bytes) == (B + B, 2 * SECTOR_BYTES)


def test_blocks_are_counted_from_the_beginning_of_the_disk_and_not_of_the_write():
    disk = Disk()
    disk.write(BLOCK_BYTES - SECTOR_BYTES, A + B)
    assert len(outcomes(disk, Loss.BLOCKS, 2 * BLOCK_BYTES)) == 4


def test_only_btrfs_is_spared_torn_blocks():
    assert [loss_under("btrfs", loss) for loss in Loss] == [Loss.ALL, Loss.BLOCKS, Loss.BLOCKS]
    assert all(loss_under(name, loss) is loss for name in ("ext4", "xfs") for loss in Loss)


def test_a_sector_that_was_written_twice_may_keep_any_version():
    disk = Disk({0: A})
    disk.write(0, B)
    disk.write(0, C)
    assert outcomes(disk, Loss.SECTORS, SECTOR_BYTES) == {A, B, C}


def test_the_recovery_from_one_cut_does_not_change_the_disk_of_the_next():
    disk = Disk({0: A})
    recovered = disk.after_cut({})
    recovered.write(0, B)
    recovered.flush()
    assert disk.read(0, SECTOR_BYTES) == A


@pytest.mark.parametrize(("offset", "data"), [(1, A), (0, b"a")], ids=["offset", "size"])
def test_a_part_of_a_sector_is_refused(offset, data):
    with pytest.raises(ValueError, match="not whole sectors"):
        Disk().write(offset, data)


@pytest.mark.parametrize("has_power", [True, False])
def test_a_drive_that_loses_power_at_a_flush_neither_performs_nor_answers_it(has_power):
    drive, seen = Drive(Disk()), []
    drive.before_write = lambda *write: seen.append(write)
    drive.before_flush = lambda: setattr(drive, "has_power", has_power)
    ours, theirs = socket.socketpair()
    with ours, ours.makefile("rb") as replies:
        ours.sendall(REQUEST.pack(WRITE, 7, 0, len(A)) + A + REQUEST.pack(READ, 8, 0, len(A)))
        ours.sendall(REQUEST.pack(FLUSH, 9, 0, 0))
        ours.shutdown(socket.SHUT_WR)
        drive.serve(theirs)
        written, read, flushed = (REPLY.pack(0x67446698, number) for number in (7, 8, 9))
        assert replies.read() == GREETING + written + read + A + (flushed if has_power else b"")
    assert seen == [(0, A)]
    assert outcomes(drive.disk, Loss.ALL, SECTOR_BYTES) == {A if has_power else BLANK}


def test_each_step_is_cut_after_its_promises_and_before_its_flushes():
    body = [Write(1, 0, A), Flush(1), Completed("done"), Flush(2), Acknowledged(b"a", 1), Acknowledged(b"b", 2)]
    events = [event for step in Step for event in (step, *body, None, Flush(3))]
    cuts = choose_cuts(events, CUTS_PER_STEP, Random(1))
    assert [cut.moment for cut in cuts] == sorted(cut.moment for cut in cuts)
    assert Counter(cut.step for cut in cuts) == {**dict.fromkeys(Step, CUTS_PER_STEP), Step.CONTROL: 2}
    for step in Step:
        own = {(cut.moment - events.index(step) - 1, cut.loss) for cut in cuts if cut.step is step}
        if step is Step.CONTROL:
            assert own == {(5, Loss.ALL), (6, Loss.ALL)}
        else:
            assert own == {(6, Loss.ALL), *((before, loss) for before in (1, 3) for loss in Loss)}


def test_a_step_without_a_flush_is_an_error_instead_of_a_step_without_cuts():
    with pytest.raises(ValueError, match="'bootstrap' has recorded no write or no flush"):
        choose_cuts([Step.BOOTSTRAP, Acknowledged(b"a", 1), None, Flush(1)], 5, Random(1))


def test_a_cut_has_to_keep_exactly_the_promises_before_it():
    events = [Acknowledged(b"a", 1), Completed("one"), Acknowledged(b"b", 2), Completed("two")]
    assert promises(events, Cut(2, Step.WRITES, Loss.ALL)) == ([(b"a", 1)], {"one"})


def test_a_replayed_disk_has_only_what_its_own_machine_had_flushed():
    events = [Write(1, 0, A), Write(2, 0, B), Flush(2), Flush(1), Write(1, 0, C)]
    cuts = [Cut(moment, Step.WRITES, Loss.ALL) for moment in (1, 3, 4, 5)]
    found = [disk and disk.read(0, SECTOR_BYTES) for disk, _ in disks_after(events, cuts, 1, Random(1))]
    assert found == [BLANK, None, A, None]


def test_a_torn_disk_has_no_write_from_after_the_cut():
    events, cuts = [Write(1, 0, A), Write(1, 0, B), Flush(1)], [Cut(1, Step.WRITES, Loss.SECTORS)] * 50
    found = {(disk.read(0, SECTOR_BYTES), is_torn) for disk, is_torn in disks_after(events, cuts, 1, Random(1)) if disk}
    assert found == {(BLANK, False), (A, True)}


def test_copied_files_keep_their_hard_links_and_empty_folders(tmp_path):
    files = frozenset({(("a",), None), (("a/log", "a/mark"), b"x"), (("a/copy",), b"x"), (("b",), None), (("c",), b"")})
    agent.write_files(tmp_path, files)
    assert (tmp_path / "a/log").samefile(tmp_path / "a/mark")
    assert agent.read_files(str(tmp_path)) == files


def test_a_write_is_lost_if_its_key_its_value_or_its_revision_is_gone():
    kept = {"key": b"a", "value": value_of(b"a"), "modified": 5}
    changes = [{}, {"key": b"b"}, {"value": value_of(b"b")}, {"modified": 6}]
    assert [count_lost([Acknowledged(b"a", 5)], [SimpleNamespace(**kept | one)]) for one in changes] == [0, 1, 1, 1]


def remedies(error: pytest.ExceptionInfo, **facts: bool) -> dict[Step, Remedy]:
    return {step: found for step in Step if (found := remedy(str(error.value), step, **facts))}


def test_advice_is_followed_only_if_the_cut_has_interrupted_that_command(tmp_path):
    with pytest.raises(StorageError) as empty:
        check_files(tmp_path)
    mark_unfinished(tmp_path, "paxoskv restore")
    with pytest.raises(StorageError) as unfinished:
        check_files(tmp_path)
    restore = {Step.RESTORE: Remedy.RESTORE}
    assert remedies(empty, is_completed=False, is_torn=True) == {Step.BOOTSTRAP: Remedy.BOOTSTRAP, **restore}
    assert remedies(unfinished, is_completed=False, is_torn=True) == restore
    assert not any(remedies(error, is_completed=True, is_torn=True) for error in (empty, unfinished))


def test_a_node_may_refuse_its_log_only_on_a_torn_disk(tmp_path):
    with closing(sqlite3.connect(tmp_path / "db")) as database:
        database.executescript(f"PRAGMA page_size = {PAGE_BYTES}; PRAGMA journal_mode = WAL")
        database.executescript("CREATE TABLE a (x); CREATE TABLE b (x)")
        log = bytearray((tmp_path / "db-wal").read_bytes())
    log[1000] ^= 1
    (tmp_path / "log").write_bytes(log)
    with pytest.raises(StorageError) as damaged:
        check_wal(tmp_path / "log", PAGE_BYTES)
    assert remedies(damaged, is_completed=True, is_torn=True) == dict.fromkeys(Step, Remedy.LEAVE_DOWN)
    assert remedies(damaged, is_completed=False, is_torn=False) == {}


def test_the_replays_pass_only_if_the_control_alone_loses_writes():
    good, control = Verdict(Step.WRITES, 1, refusals=1), Verdict(Step.CONTROL, 2, lost=1, problem="lost")
    assert objection([good, control]) is None
    assert "1 of the replayed cuts" in objection([good, good._replace(problem="no start"), control])
    assert "without syncs" in objection([good, control._replace(lost=0, problem="no start")])
    assert "without syncs" in objection([good])


def test_the_summary_counts_cuts_that_leave_the_same_files_as_one_distinct_state():
    more = [Verdict(Step.WRITES, 1, refusals=1), Verdict(Step.WRITES, 2, lost=9, problem="lost")]
    rows = [line.split() for line in summary([*(Verdict(step, 1) for step in Step), *more]).splitlines()]
    assert ["writes", "3", "2", "0", "1", "1", "1"] in rows


def test_the_trial_refuses_to_run_in_the_network_of_its_caller():
    done = subprocess.run(
        [sys.executable, "-m", "scripts.deploy.power.trial"], cwd=ROOT, capture_output=True, text=True
    )
    assert (done.returncode, "run `python -m scripts.deploy power` instead" in done.stderr) == (1, True)
