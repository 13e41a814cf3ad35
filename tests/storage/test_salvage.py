"""Salvaging a damaged journal: every intact row is read, regardless of its neighbours (P5)."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from paxoskv.storage import bad_sectors, startup_checks
from paxoskv.storage.bad_sectors import READ_BYTES, SECTOR_BYTES, copy_readable
from paxoskv.storage.errors import JournalCorrupt, JournalFailed
from paxoskv.storage.salvage import SalvagedJournal
from paxoskv.storage.sqlite_connection import Connection
from paxoskv.storage.startup_checks import JOURNAL_NAME, PAGE_BYTES, WAL_NAME
from tests.storage.journals import CLUSTER, opened, vote, written

pytestmark = [pytest.mark.core, pytest.mark.usefixtures("both_formats")]


def test_a_copy_has_zeros_for_what_the_disk_cannot_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    content, bad = os.urandom(2 * READ_BYTES + 5000), (READ_BYTES + 2 * SECTOR_BYTES, 2 * READ_BYTES + SECTOR_BYTES)
    (tmp_path / "old").write_bytes(content)
    read = os.pread

    def pread(fd: int, size: int, at: int) -> bytes:
        if any(at <= one < at + size for one in bad):
            raise OSError(errno.EIO, "Input/output error")
        return read(fd, size, at)

    monkeypatch.setattr(bad_sectors.os, "pread", pread)
    assert copy_readable(tmp_path / "old", tmp_path / "new") == SECTOR_BYTES + 5000 - SECTOR_BYTES
    expected = bytearray(content)
    expected[bad[0] : bad[0] + SECTOR_BYTES] = bytes(SECTOR_BYTES)
    expected[bad[1] :] = bytes(5000 - SECTOR_BYTES)
    assert (tmp_path / "new").read_bytes() == expected


async def with_a_lost_page(directory: Path, slot: int, commit_slot: int | None = None) -> None:
    """Make a journal of 100 votes, and lose the page with the one in `slot`."""
    async with opened(directory) as journal:
        await journal.write([vote(one, b"%0300d" % one, commit_slot=commit_slot) for one in range(1, 101)])
    with (directory / JOURNAL_NAME).open("r+b") as file:
        page = file.read().index(b"%0300d" % slot) // PAGE_BYTES
        file.seek(page * PAGE_BYTES)
        file.write(bytes(PAGE_BYTES))


async def test_a_bad_sector_costs_a_node_the_votes_on_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """They are damaged, not absent, and peers restore them. The rest is copied into a new file."""
    await with_a_lost_page(tmp_path, 50)
    with pytest.raises(JournalCorrupt, match="SQLite finds"):
        await written(tmp_path)
    monkeypatch.setattr(startup_checks, "is_readable", lambda fd: False)
    async with opened(tmp_path) as journal:
        found = journal.recovered
        assert 50 in found.faulty
        assert found.faulty == tuple(range(found.faulty[0], found.faulty[-1] + 1))
        assert (found.commit_slot, found.known_slot, len(found.faulty) < 20) == (found.faulty[0] - 1, 99, True)
        assert list(found.open_votes) == [100]
    monkeypatch.undo()
    async with opened(tmp_path) as journal:
        assert journal.recovered == found


async def test_open_votes_on_a_bad_sector_are_not_taken_for_none(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P5: it is unknown whether these slots were chosen, and this node may have voted for the chosen value."""
    await with_a_lost_page(tmp_path, 50, commit_slot=0)
    monkeypatch.setattr(startup_checks, "is_readable", lambda fd: False)
    async with opened(tmp_path) as journal:
        found = journal.recovered
        assert 50 in found.faulty
        assert {*found.faulty, *found.open_votes} == set(range(1, 101))


async def test_a_node_that_may_have_lost_its_latest_votes_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P3: the slots in which the node had voted could not be determined."""
    await with_a_lost_page(tmp_path, 100)
    monkeypatch.setattr(startup_checks, "is_readable", lambda fd: False)
    with pytest.raises(JournalCorrupt, match="the latest votes cannot be read"):
        await written(tmp_path)


async def test_a_sector_that_goes_bad_in_use_ends_the_node_until_its_next_start(tmp_path: Path) -> None:
    """P6: the next start examines the files. It would not happen if this were reported as permanent damage."""
    await with_a_lost_page(tmp_path, 50)
    marks: list[int] = []

    async def on_failed() -> None:
        marks.append(1)

    for listener, error in ((None, JournalCorrupt), (on_failed, JournalFailed)):
        connection = await Connection.open(tmp_path / JOURNAL_NAME)
        connection.on_failed = listener
        try:
            with pytest.raises(error):
                await connection.query("SELECT sum(length(value)) FROM votes")
        finally:
            await connection.close()
    assert marks == [1]


async def test_a_lost_page_costs_the_rows_on_it_alone(tmp_path: Path) -> None:
    """One in the middle of the table: its slots cannot be read, and those before and after it can."""
    await with_a_lost_page(tmp_path, 50)
    with SalvagedJournal(tmp_path, CLUSTER) as journal:
        found = dict(journal.votes(0))
    lost = [slot for slot, record in found.items() if record is None]
    assert list(found) == list(range(1, 101))
    assert 50 in lost
    assert lost == list(range(lost[0], lost[-1] + 1))
    assert len(lost) < 20


async def test_commits_after_a_damaged_wal_frame_are_salvaged(tmp_path: Path) -> None:
    """SQLite would drop every commit from there on."""
    directory, copy = tmp_path / "node", tmp_path / "copy"
    copy.mkdir()
    async with opened(directory) as journal:
        for slot in range(1, 31):
            await journal.write([vote(slot, b"%0999d" % slot)])
        for name in (JOURNAL_NAME, WAL_NAME):
            copy_readable(directory / name, copy / name)
    log = bytearray((copy / WAL_NAME).read_bytes())
    log[log.index(b"%0999d" % 5) + 500] ^= 1
    (copy / WAL_NAME).write_bytes(log)
    with SalvagedJournal(copy, CLUSTER) as remains:
        found = dict(remains.votes(0))
        assert remains.lacks_latest == "journal.db-wal is damaged"
    assert len([record for record in found.values() if record is not None]) >= 29


async def test_a_missing_log_of_an_open_journal_is_reported(tmp_path):
    await written(tmp_path, vote(1))
    startup_checks.mark_open(tmp_path)
    with SalvagedJournal(tmp_path, CLUSTER) as remains:
        assert remains.lacks_latest == "journal.db-wal is missing"
