"""The reserve for a full disk: promises are still recorded, and free space is detected when it returns (P9, R11)."""

from __future__ import annotations

import errno
import os
import zlib
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from paxoskv.paxos.ballot import Ballot
from paxoskv.paxos.effects import SavePromise
from paxoskv.storage import writer as writer_module
from paxoskv.storage.errors import DiskFull, JournalCorrupt, JournalFailed, StorageError
from paxoskv.storage.file_safeguards import BALLAST_NAME, Ballast, guard
from paxoskv.storage.journal import Journal
from paxoskv.storage.startup_checks import JOURNAL_NAME
from tests.disks import empty, fill, mounted
from tests.storage.journals import (
    B1,
    CLUSTER,
    FULL,
    NODE,
    Disk,
    Reports,
    opened,
    sqlite_error,
    vote,
    writing,
)
from tests.support import eventually

pytestmark = pytest.mark.core

DISK_BYTES = 4 << 20
BALLAST_BYTES = 1 << 20


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    with mounted(tmp_path / "disk", DISK_BYTES):
        yield tmp_path / "disk"


@pytest.fixture
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    """Try again soon."""
    monkeypatch.setattr(writer_module, "RETRY_S", 0.001)
    monkeypatch.setattr(writer_module, "REFILL_S", 0.001)


async def test_a_reserve_takes_its_space_once_and_gives_it_up(tmp_path: Path) -> None:
    ballast = Ballast(tmp_path, BALLAST_BYTES)
    missing = [ballast.is_missing]
    await ballast.acquire()
    missing.append(ballast.is_missing)
    assert missing == [True, False]
    file = tmp_path / BALLAST_NAME
    assert file.stat().st_blocks * 512 >= BALLAST_BYTES
    assert file.stat().st_mode & 0o777 == 0o600
    born = file.stat().st_mtime_ns
    again = Ballast(tmp_path, BALLAST_BYTES)
    await again.acquire()
    assert file.stat().st_mtime_ns == born, "it was there already"
    assert await again.release()
    assert not await again.release()
    assert not file.exists()


async def test_a_reserve_of_size_zero_creates_no_file(tmp_path: Path) -> None:
    ballast = Ballast(tmp_path, 0)
    await ballast.acquire()
    assert not ballast.is_missing
    assert not await ballast.release()
    assert os.listdir(tmp_path) == []


async def test_a_reserve_that_is_too_small_is_made_anew(tmp_path: Path) -> None:
    """Cut short, or only a hole."""
    with (tmp_path / BALLAST_NAME).open("wb") as stream:
        stream.truncate(BALLAST_BYTES)
    await Ballast(tmp_path, BALLAST_BYTES).acquire()
    assert (tmp_path / BALLAST_NAME).stat().st_blocks * 512 >= BALLAST_BYTES


@pytest.mark.parametrize("refusal", [None, errno.EOPNOTSUPP])
async def test_a_file_system_that_reserves_nothing_is_written_to(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, refusal: int | None
) -> None:
    """ZFS only notes the size, or refuses; and what can be compressed would take no room either."""

    def promise(fd: int, offset: int, size_bytes: int) -> None:
        if refusal is not None:
            raise OSError(refusal, os.strerror(refusal))
        os.truncate(fd, size_bytes)

    monkeypatch.setattr(os, "posix_fallocate", promise, raising=False)
    await Ballast(tmp_path, BALLAST_BYTES).acquire()
    file = tmp_path / BALLAST_NAME
    assert (file.stat().st_size, file.stat().st_blocks * 512) >= (BALLAST_BYTES, BALLAST_BYTES)
    assert len(zlib.compress(file.read_bytes())) >= BALLAST_BYTES


async def test_a_reserve_that_does_not_fit_leaves_nothing_behind(small_disk: Path) -> None:
    ballast = Ballast(small_disk, 2 * DISK_BYTES)
    with pytest.raises(DiskFull, match=r"journal\.ballast cannot grow: disk full, free space in"):
        await ballast.acquire()
    assert ballast.is_missing
    assert os.listdir(small_disk) == []


@pytest.mark.usefixtures("quick")
async def test_promises_are_recorded_on_a_full_disk(small_disk: Path) -> None:
    """Queued votes are written too. The reserve is reacquired as soon as there is space."""
    async with writing(small_disk, BALLAST_BYTES) as (writer, reports):
        fill(small_disk)
        for ticket in range(1, 9):
            writer.submit(ticket, [vote(ticket, bytes(50_000))])
        await eventually(lambda: reports.tickets[-1:] == [8])
        assert "disk full, free space in" in str(writer.stalled)
        assert "disk full, free space in" in str(reports.full[0])
        assert not (small_disk / BALLAST_NAME).exists()
        for round_ in range(2, 40):
            writer.submit(7 + round_, [SavePromise(Ballot(round_, 2))])
            await eventually(partial(is_written, reports, 7 + round_))
        assert writer.stalled
        assert None not in reports.full
        empty(small_disk)
        await eventually(lambda: writer.stalled is None)
        assert reports.full[-1] is None
        assert (small_disk / BALLAST_NAME).exists()
    assert reports.failures == []
    async with opened(small_disk) as journal:
        assert journal.recovered.promised == Ballot(39, 2)
        assert journal.recovered.highest_slot == 8


@pytest.mark.usefixtures("quick")
async def test_a_start_on_a_full_disk_uses_the_reserve_and_says_so(small_disk: Path) -> None:
    async with writing(small_disk, BALLAST_BYTES):
        pass
    fill(small_disk)
    async with writing(small_disk, BALLAST_BYTES) as (writer, reports):
        await eventually(lambda: writer.stalled)
        writer.submit(1, [SavePromise(B1)])
        await eventually(lambda: reports.tickets == [1])
        assert (small_disk / "journal.open").exists(), "from the first write on, the log is missed if it is gone"
        empty(small_disk)
        await eventually(lambda: reports.full[-1:] == [None])
    async with opened(small_disk) as journal:
        assert journal.recovered.promised == B1


@pytest.mark.parametrize("ballast_bytes", [BALLAST_BYTES, 0])
@pytest.mark.root
async def test_a_disk_that_refuses_new_files_counts_as_full(tmp_path: Path, ballast_bytes: int) -> None:
    """A full XFS does that. SQLite then cannot create its log, and reports it as it reports wrong permissions."""
    disk = tmp_path / "disk"
    with mounted(disk, DISK_BYTES, files_max=16):
        async with opened(disk, ballast_bytes) as journal:
            await journal.write([vote(1)])
        for number in range(os.statvfs(disk).f_ffree):
            (disk / f"hog{number}").touch()
        if ballast_bytes:
            async with opened(disk, ballast_bytes) as journal:
                assert journal.recovered.highest_slot == 1
                assert not (disk / BALLAST_NAME).exists()
        else:
            with pytest.raises(DiskFull, match="disk full, free space in"):
                await Journal.open(disk, CLUSTER, NODE)


async def test_nothing_is_written_before_the_journal_is_marked_as_in_use(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P5: without the mark, a write-ahead log that is lost later, with votes in it, would not be missed."""
    async with opened(tmp_path):
        pass
    with monkeypatch.context() as patch:
        patch.setattr(Journal, "prove", lambda self: _full())
        journal = await Journal.open(tmp_path, CLUSTER, NODE)
    assert not (tmp_path / "journal.open").exists()
    await journal.write([vote(1)])
    assert (tmp_path / "journal.open").exists()
    await journal.close()


@pytest.mark.usefixtures("quick")
async def test_without_a_reserve_the_first_successful_write_clears_disk_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with writing(tmp_path) as (writer, reports):
        disk = Disk(monkeypatch)
        disk.errors = [sqlite_error(*FULL) for _ in range(3)]
        writer.submit(1, [vote(1)])
        await eventually(lambda: reports.tickets == [1])
        assert len(reports.full) == 4
        assert reports.full[-1] is None


@pytest.mark.usefixtures("quick")
async def test_space_is_noticed_although_nothing_is_written(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A node that refuses votes has nothing to write, so the writer has to poll."""
    async with writing(tmp_path, BALLAST_BYTES) as (writer, reports):
        disk = Disk(monkeypatch)
        allocate = Ballast._allocate
        monkeypatch.setattr(Ballast, "_allocate", lambda self: _full())
        disk.errors = [sqlite_error(*FULL)]
        writer.submit(1, [vote(1)])
        await eventually(lambda: reports.tickets == [1])
        assert writer.stalled
        monkeypatch.setattr(Ballast, "_allocate", allocate)
        await eventually(lambda: writer.stalled is None)


def is_written(reports: Reports, ticket: int) -> bool:
    """Whether everything up to `ticket` was reported as durable."""
    return reports.tickets[-1:] == [ticket]


def _full() -> None:
    raise DiskFull("journal.ballast cannot grow: disk full")


# Files that are removed or replaced under a running node (P3)


def remove(directory: Path) -> None:
    (directory / JOURNAL_NAME).unlink()


def exchange_directory_for_a_file(directory: Path) -> None:
    directory.rename(directory.with_name("elsewhere"))
    directory.touch()


def make_unreachable(directory: Path) -> None:
    remove(directory)
    (directory / JOURNAL_NAME).symlink_to(directory / JOURNAL_NAME)


@pytest.mark.parametrize(
    ("change", "error", "message"),
    [
        (remove, JournalCorrupt, "was removed while the node was running"),
        (exchange_directory_for_a_file, JournalCorrupt, "was removed while the node was running"),
        (make_unreachable, JournalFailed, "Check the disk"),
    ],
)
async def test_a_journal_file_that_changes_underneath_raises_a_storage_error(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    change: Callable[[Path], None],
    error: type[StorageError],
    message: str,
) -> None:
    directory = tmp_path / "node"
    directory.mkdir()
    (directory / JOURNAL_NAME).touch()

    async def between_two_looks(_: float) -> None:
        change(directory)

    monkeypatch.setattr("paxoskv.storage.file_safeguards.asyncio.sleep", between_two_looks)
    with pytest.raises(error, match=message):
        await guard(directory)


async def test_a_journal_has_its_reserve_on_a_system_without_fallocate_and_fadvise(tmp_path, monkeypatch):
    for name in ("posix_fallocate", "posix_fadvise"):
        monkeypatch.delattr(os, name, raising=False)
    async with opened(tmp_path, BALLAST_BYTES) as journal:
        await journal.ballast.acquire()
        assert (tmp_path / BALLAST_NAME).stat().st_blocks * 512 >= BALLAST_BYTES
