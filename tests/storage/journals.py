"""Helpers for the storage tests that create, change and read back journals."""

from __future__ import annotations

import asyncio
import shutil
import sqlite3
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Any

import aiosqlite
import pytest

from paxoskv.paxos.ballot import Ballot, Slot, Vote
from paxoskv.paxos.effects import SavePromise, SaveVote, Write
from paxoskv.storage.errors import StorageError
from paxoskv.storage.journal import Journal
from paxoskv.storage.salvage import SalvagedJournal
from paxoskv.storage.writer import JournalWriter

CLUSTER = "5eed"
NODE = 1
B1, B2, B3 = Ballot(1, 1), Ballot(2, 2), Ballot(3, 3)
FULL = (sqlite3.SQLITE_FULL, "SQLITE_FULL")
IO_ERROR = (sqlite3.SQLITE_IOERR, "SQLITE_IOERR")


def vote(slot: Slot, value: bytes = b"value", ballot: Ballot = B1, commit_slot: Slot | None = None) -> SaveVote:
    """A vote; without `commit_slot`, the slots before it are chosen."""
    return SaveVote(slot, Vote(ballot, value), slot - 1 if commit_slot is None else commit_slot)


@asynccontextmanager
async def opened(directory: Path, ballast_bytes: int = 0) -> AsyncIterator[Journal]:
    """The journal in `directory`, made if it is not there; closed at the end."""
    journal = await Journal.create(directory, CLUSTER, NODE, ballast_bytes)
    try:
        yield journal
    finally:
        await journal.close()


@asynccontextmanager
async def opened_by_0_8(directory: Path) -> AsyncIterator[Journal]:
    """Version 0.8.0 starts and writes as this one does, but does not record its stop."""
    async with opened(directory) as journal:
        yield journal
        await journal.unmark()
        await journal._connection.close()


async def written(directory: Path, *writes: Write) -> None:
    """Make or open a journal, write each of `writes` in a transaction of its own, and close it."""
    async with opened(directory) as journal:
        for write in writes:
            await journal.write([write])


def tamper(directory: Path, sql: str, *parameters: Any) -> None:
    """Change a closed journal directly with SQL."""
    with closing(sqlite3.connect(directory / "journal.db", isolation_level=None)) as connection:
        assert connection.execute(sql, parameters).rowcount != 0, f"nothing was changed by {sql}"


async def replayed(journal: Journal, from_slot: Slot = 1) -> list[tuple[Slot, Vote]]:
    """All chosen votes from `from_slot` on."""
    return [item async for chunk in journal.replay(from_slot, journal.commit_slot) for item in chunk]


async def slots_in(directory: Path) -> set[int]:
    """The slots of which a restart finds a vote."""
    async with opened(directory) as journal:
        found = journal.recovered
        return set(range(1, found.commit_slot + 1)) | set(found.open_votes)


def salvaged(directory: Path) -> tuple[set[int], str]:
    """Return the slots that `recover` reads from a copy, and its warning."""
    copy = shutil.copytree(directory, directory.with_name("salvaged"))
    with SalvagedJournal(copy, CLUSTER) as remains:
        found = {slot for slot, record in remains.votes(0) if record}, remains.lacks_latest
    shutil.rmtree(copy)
    return found


class Disk:
    """Stands between aiosqlite and its callers: counts, fails or delays statements.

    before: called (and awaited, if it returns something to await) with the SQL of every statement.
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.statements: list[str] = []
        self.errors: list[sqlite3.Error] = []
        self.before: Callable[[str], Any] | None = None
        original = aiosqlite.Connection.execute_fetchall
        disk = self

        async def execute_fetchall(self: aiosqlite.Connection, sql: str, parameters: Any = None) -> Any:
            disk.statements.append(sql)
            if disk.before is not None and (pending := disk.before(sql)) is not None:
                await pending
            if disk.errors and sql.startswith("INSERT"):
                raise disk.errors.pop(0)
            return await original(self, sql, parameters)

        monkeypatch.setattr(aiosqlite.Connection, "execute_fetchall", execute_fetchall)

    @property
    def inserts(self) -> list[str]:
        """The statements that wrote."""
        return [sql for sql in self.statements if sql.startswith("INSERT")]


def sqlite_error(code: int, name: str) -> sqlite3.OperationalError:
    """An error as the sqlite3 module raises it."""
    error = sqlite3.OperationalError(f"injected {name}")
    error.sqlite_errorcode = code
    error.sqlite_errorname = name
    return error


class Reports:
    """What a writer reported."""

    def __init__(self) -> None:
        self.tickets: list[int] = []
        self.failures: list[StorageError] = []
        self.full: list[str | None] = []

    def writer(self, journal: Journal) -> JournalWriter:
        """A writer that reports here."""
        return JournalWriter(journal, self.tickets.append, self.failures.append, self.full.append)


@asynccontextmanager
async def writing(directory: Path, ballast_bytes: int = 0) -> AsyncIterator[tuple[JournalWriter, Reports]]:
    """A running writer of the journal in `directory`, and its reports. It is closed at the end."""
    async with opened(directory, ballast_bytes) as journal:
        reports = Reports()
        writer = reports.writer(journal)
        task = asyncio.create_task(writer.run())
        try:
            yield writer, reports
        finally:
            await writer.close()
            await task


def promises_and_votes(*slots: Slot, ballot: Ballot = B1) -> Sequence[Write]:
    """A promise, and votes under it."""
    return [SavePromise(ballot), *(vote(slot, ballot=ballot) for slot in slots)]
