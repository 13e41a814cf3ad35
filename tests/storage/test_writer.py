"""The one task that writes: what it reports is durable, and nothing follows a failure (P64, P6, P8, P9, P33)."""

from __future__ import annotations

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from paxoskv.storage import writer as writer_module
from paxoskv.storage.errors import DiskFull, JournalCorrupt, JournalFailed
from paxoskv.storage.records import PeerRecord
from paxoskv.storage.writer import IdleTimer
from tests.storage.journals import FULL, IO_ERROR, Disk, Reports, opened, slots_in, sqlite_error, vote, writing
from tests.support import eventually

pytestmark = pytest.mark.core

LULL_S = 0.02


class Gate:
    """Holds statements that write while it is shut."""

    def __init__(self, disk: Disk) -> None:
        self.opened = asyncio.Event()
        self.reached = asyncio.Event()
        disk.before = self._pass

    async def _pass(self, sql: str) -> None:
        if sql.startswith("INSERT") and not self.opened.is_set():
            self.reached.set()
            await self.opened.wait()


async def test_a_ticket_comes_back_when_its_records_are_durable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P64: messages that wait for a ticket depend on its records, so it is not reported before the disk answers."""
    async with writing(tmp_path) as (writer, reports):
        gate = Gate(Disk(monkeypatch))
        writer.submit(1, [vote(1)])
        await gate.reached.wait()
        assert reports.tickets == []
        assert writer.backlog_records == 1
        gate.opened.set()
        await eventually(lambda: reports.tickets)
        assert reports.tickets == [1]
        assert (writer.backlog_records, writer.backlog_bytes) == (0, 0)
    assert await slots_in(tmp_path) == {1}


async def test_writes_that_arrive_during_a_commit_share_the_next_transaction(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Group commit: one report for all of them, under the last ticket."""
    async with writing(tmp_path) as (writer, reports):
        writer.submit(1, [vote(1)])
        await eventually(lambda: reports.tickets == [1])
        disk = Disk(monkeypatch)
        gate = Gate(disk)
        writer.submit(2, [vote(2)])
        await gate.reached.wait()
        for ticket in (3, 4, 5):
            writer.submit(ticket, [vote(ticket)])
        gate.opened.set()
        await eventually(lambda: reports.tickets[-1:] == [5])
        assert reports.tickets == [1, 2, 5]
        assert len(disk.inserts) == 2
    assert await slots_in(tmp_path) == {1, 2, 3, 4, 5}


async def test_submitted_writes_are_committed_before_closing(tmp_path: Path) -> None:
    """P37."""
    async with writing(tmp_path) as (writer, reports):
        for ticket in range(1, 9):
            writer.submit(ticket, [vote(ticket)])
    assert reports.tickets[-1] == 8
    assert await slots_in(tmp_path) == set(range(1, 9))


async def test_nothing_is_taken_after_the_end(tmp_path: Path) -> None:
    async with writing(tmp_path) as (writer, reports):
        await writer.close()
        writer.submit(1, [vote(1)])
        assert writer.backlog_records == 0
    assert reports.tickets == []


async def test_a_full_disk_is_waited_out_and_never_reported_as_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P9: the records are tried again, and their ticket comes back once, when there is room."""
    monkeypatch.setattr(writer_module, "RETRY_S", 0.001)
    async with writing(tmp_path) as (writer, reports):
        disk = Disk(monkeypatch)
        disk.errors = [sqlite_error(*FULL) for _ in range(20_000)]
        writer.submit(1, [vote(1)])
        await eventually(lambda: len(disk.inserts) > 3)
        assert reports.tickets == []
        assert "disk full" in str(writer.stalled)
        disk.errors.clear()
        await eventually(lambda: reports.tickets)
        assert reports.tickets == [1]
        assert not writer.stalled
    assert reports.failures == []
    assert await slots_in(tmp_path) == {1}


async def test_votes_that_are_held_back_for_a_checkpoint_wait_longer_than_the_disk_is_full(tmp_path, monkeypatch):
    """P9: there are two independent reasons to refuse votes, and votes resume only when both are gone."""
    monkeypatch.setattr(writer_module, "RETRY_S", 0.001)
    monkeypatch.setattr(writer_module, "REFILL_S", 0.001)
    async with writing(tmp_path) as (writer, reports):
        disk = Disk(monkeypatch)
        disk.errors = [sqlite_error(*FULL) for _ in range(20_000)]
        writer.submit(1, [vote(1)])
        await eventually(lambda: writer.stalled)
        writer.hold_back("little room")
        assert "little room" not in reports.full, "the node knows that its disk is full"
        disk.errors.clear()
        await eventually(lambda: not writer.stalled)
        assert reports.full[-1] == "little room"
        writer.hold_back(None)
        assert reports.full[-1] is None


async def test_a_full_disk_does_not_hold_up_the_end_and_is_not_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P9, P37."""
    monkeypatch.setattr(writer_module, "RETRY_S", 0.001)
    async with writing(tmp_path) as (writer, reports):
        disk = Disk(monkeypatch)
        disk.errors = [sqlite_error(*FULL) for _ in range(20_000)]
        writer.submit(1, [vote(1)])
        await eventually(lambda: writer.stalled)
    assert reports.tickets == []


async def test_a_write_lost_to_a_full_disk_at_close_is_not_covered_by_a_later_ticket(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P64: a ticket covers all earlier ones. The second unit would fit, because the reserve was released."""
    async with writing(tmp_path) as (writer, reports):
        disk = Disk(monkeypatch)
        gate = Gate(disk)
        writer.submit(1, [vote(1)])
        await gate.reached.wait()
        writer.submit(2, [vote(2)])
        closing = asyncio.create_task(writer.close())
        disk.errors = [sqlite_error(*FULL)]
        await asyncio.sleep(0)
        gate.opened.set()
        await closing
    assert reports.tickets == []


async def test_a_slow_disk_gets_the_time_to_close_although_no_write_has_measured_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    loop, syncs = asyncio.get_running_loop(), []
    monkeypatch.setattr(loop, "time", lambda: 2.0 * len(syncs))
    async with opened(tmp_path) as journal:
        monkeypatch.setattr("paxoskv.storage.startup_checks.sync", syncs.append)
        Disk(monkeypatch).before = syncs.append
        await Reports().writer(journal).close()
    assert loop.time() > writer_module.CLOSE_TIMEOUT_S


async def test_a_failed_disk_keeps_its_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """P6: SQLite would move it into the database as it closes: copies of what may never have been written."""
    log = tmp_path / "journal.db-wal"
    async with writing(tmp_path) as (writer, reports):
        writer.submit(1, [vote(1)])
        await eventually(lambda: reports.tickets == [1])
        Disk(monkeypatch).errors = [sqlite_error(*IO_ERROR)]
        writer.submit(2, [vote(2)])
        await eventually(lambda: reports.failures)
        before = log.read_bytes(), (tmp_path / "journal.db").read_bytes()
    assert (log.read_bytes(), (tmp_path / "journal.db").read_bytes()) == before


async def test_after_an_io_error_nothing_is_written_or_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P6: SQLite would continue, and a commit reported as failed may appear later. So the first error is final."""
    async with writing(tmp_path) as (writer, reports):
        disk = Disk(monkeypatch)
        disk.errors = [sqlite_error(*IO_ERROR)]
        writer.submit(1, [vote(1)])
        await eventually(lambda: reports.failures)
        inserts = len(disk.inserts)
        writer.submit(2, [vote(2)])
        await writer.close()
        assert len(disk.inserts) == inserts, "something was written after the failure"
    assert reports.tickets == []
    [failure] = reports.failures
    assert isinstance(failure, JournalFailed)
    assert "SQLITE_IOERR" in str(failure)


async def test_a_failed_journal_refuses_every_later_statement(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """P6: for every caller, even though the disk works again."""
    async with opened(tmp_path) as journal:
        disk = Disk(monkeypatch)
        disk.errors = [sqlite_error(*IO_ERROR)]
        with pytest.raises(JournalFailed):
            await journal.write([vote(1)])
        asked = len(disk.statements)
        for again in (journal.write([vote(2)]), journal.checkpoint(), journal.save_peers({2: PeerRecord("life", 1)})):
            with pytest.raises(JournalFailed):
                await again
        assert len(disk.statements) == asked
    assert await slots_in(tmp_path) == set()


async def test_a_long_log_is_moved_when_nobody_writes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """P8: not inside a commit, where it would hold up votes."""
    monkeypatch.setattr(writer_module, "SLOW_S", 1_000)
    monkeypatch.setattr(writer_module, "IDLE_CHECKPOINT_BYTES", 1)
    monkeypatch.setattr(writer_module, "IDLE_S", 0.001)
    async with writing(tmp_path) as (writer, reports):
        writer.submit(1, [vote(1)])
        await eventually(lambda: reports.tickets and writer._journal.unsettled_bytes == 0)


@pytest.mark.parametrize(("is_slow", "is_moved"), [(False, True), (True, False)])
async def test_a_slow_disk_lets_the_log_grow_by_a_share_of_its_own(tmp_path, monkeypatch, is_slow, is_moved):
    monkeypatch.setattr(writer_module, "SLOW_S", -1 if is_slow else 1_000)
    monkeypatch.setattr(writer_module, "IDLE_CHECKPOINT_BYTES", 1 << 40)
    async with writing(tmp_path) as (writer, reports):
        writer._journal.unsettled_bytes = writer_module.WAL_BYTES_MAX
        for ticket in (1, 2):
            writer.submit(ticket, [vote(ticket)])
            await eventually(lambda ticket=ticket: ticket in reports.tickets)
        assert (writer._journal.unsettled_bytes < writer_module.WAL_BYTES_MAX) == is_moved


async def test_tickets_ascend(tmp_path: Path) -> None:
    async with opened(tmp_path) as journal:
        writer = Reports().writer(journal)
        writer.submit(2, [vote(1)])
        with pytest.raises(AssertionError, match="ticket 2 after 2"):
            writer.submit(2, [vote(2)])
        await writer.close()


# IdleTimer fires when it is idle, and not while it is busy


async def test_the_idle_timer_fires_once_per_idle_period() -> None:
    told: list[bool] = []
    lull = IdleTimer(LULL_S, lambda: told.append(True))
    lull.expect()
    lull.expect()
    await eventually(lambda: told)
    await asyncio.sleep(2 * LULL_S)  # a timer that is still set would fire before this one
    assert len(told) == 1
    lull.expect()
    await eventually(lambda: len(told) == 2)


async def test_activity_postpones_the_idle_timer() -> None:
    """A check that finds activity schedules another one. This test looks between the first and the second."""
    told: list[bool] = []
    lull = IdleTimer(LULL_S, lambda: told.append(True))
    lull.expect()
    lull.note()
    seen: asyncio.Future[int] = asyncio.get_running_loop().create_future()
    asyncio.get_running_loop().call_later(LULL_S, lambda: seen.set_result(len(told)))
    assert await seen == 0
    await eventually(lambda: told)


async def test_a_cancelled_idle_timer_never_fires() -> None:
    told: list[bool] = []
    lull = IdleTimer(LULL_S, lambda: told.append(True))
    lull.expect()
    lull.cancel()
    await asyncio.sleep(2 * LULL_S)  # a timer that is still set would fire before this one
    assert not told


async def test_queued_writes_beyond_the_size_of_a_statement_get_the_next_transaction(tmp_path, monkeypatch):
    monkeypatch.setattr(writer_module, "STATEMENT_ROWS_MAX", 2)
    async with writing(tmp_path) as (writer, reports):
        for ticket in range(1, 6):
            writer.submit(ticket, [vote(ticket)])
    assert reports.tickets == [2, 4, 5]
    assert await slots_in(tmp_path) == {1, 2, 3, 4, 5}


async def test_any_storage_error_of_a_running_writer_is_a_failure_of_the_disk(tmp_path, monkeypatch):
    async with writing(tmp_path) as (writer, reports):
        monkeypatch.setattr(writer._journal, "write", AsyncMock(side_effect=JournalCorrupt("the cause")))
        writer.submit(1, [vote(1)])
        await eventually(lambda: reports.failures)
    (failure,) = reports.failures
    assert (type(failure), str(failure.__cause__), reports.tickets) == (JournalFailed, "the cause", [])


async def test_a_moved_log_ends_the_stall_of_a_full_disk(tmp_path):
    async with opened(tmp_path) as journal:
        reports = Reports()
        writer = reports.writer(journal)
        writer._stall(DiskFull("full"))
        await writer._checkpoint()
    assert reports.full == ["full", None]


async def test_a_missing_reserve_is_taken_without_a_report_of_a_full_disk(tmp_path):
    async with opened(tmp_path, 1 << 16) as journal:
        await journal.ballast.release()
        reports = Reports()
        await reports.writer(journal)._refill()
        assert (journal.ballast.is_missing, reports.full) == (False, [])
