"""The simulated disk of a node: its journal in an in-memory SQLite database, behind a device that is slow and fails.

The production code above the connection runs unchanged: statements, checksums, recovery, translation of errors. A
statement is one transaction, and is executed at the moment when its sync completes. A crash therefore keeps every
reported transaction, and all or nothing of the current one, as SQLite's write-ahead log does. Worse faults (lost
writes, older images, flipped bits) change the database directly.
"""

from __future__ import annotations

import sqlite3
from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from paxoskv.paxos.ballot import NO_BALLOT, Ballot, Slot, Value, Vote
from paxoskv.storage.async_files import Folder, HeldFile, Unreadable
from paxoskv.storage.checkpoint_framing import HEAD_BYTES, head_of
from paxoskv.storage.checkpoints import DRAFT, FETCHED, OLDER
from paxoskv.storage.errors import DiskFull
from paxoskv.storage.file_safeguards import Ballast
from paxoskv.storage.identity import Identity
from paxoskv.storage.journal_creation import create_tables
from paxoskv.storage.records import (
    SAVE_META,
    PromiseRecord,
    RowChecksums,
    decode_compaction,
    decode_promise,
    encode_promise,
)
from paxoskv.storage.sqlite_connection import translated
from paxoskv.verification.simulator.tracing.rare_events import Marks
from paxoskv.verification.simulator.world import World

if TYPE_CHECKING:
    import asyncio

    from paxoskv.verification.simulator.machines.process import Process


_RESERVED_WRITES = 10

ROOM_BYTES = 1 << 40


_PUBLISHED = {DRAFT: "checkpoint written", FETCHED: "state of a peer taken over"}
Image = tuple[bytes, dict[str, bytes], bool]
"""Everything on a disk: the database, the files beside it, and whether the state in them is wrong."""


class Statement(NamedTuple):
    """One job for the disk thread: SQL, or `action` if that is given."""

    process: Process
    sql: str
    parameters: Iterable[Any]
    future: asyncio.Future[Any]
    action: Callable[[], Any] | None = None

    @property
    def writes(self) -> bool:
        """Whether it changes what is durable, and so ends with a sync."""
        return self.sql.startswith(("INSERT", "UPDATE", "DELETE"))


class Disk:
    """One node's disk and its contents.

    sync_s, read_s: mean times. throttle_s: added to every sync. hangs: statements begin, but do not end.
    full: writes fail, except for the next `reserve` ones. room: the free space that it reports.
    failing: the result of the next write: "" for success, "EIO" for an error, "false" for an error although the data is
    stored (P6).
    ruined: the damage to the data for which the node may have to give up; "" if there is none.
    rolled_back: it holds less than was once acknowledged, and nothing on it shows that.
    foreign: it currently holds the directory of another node.
    rotten: a checkpoint on it was damaged. unreadable: the file that has a bad sector.
    has_wrong_state: its node's state is wrong, in memory or also in a checkpoint, until its digest matches the others
    again.
    files: the durable files beside the database. loose: file contents that are written but not flushed.
    """

    def __init__(self, world: World, identity: Identity, marks: Marks) -> None:
        self.identity = identity
        self.sync_s = 0.0003
        self.throttle_s = 0.0
        self.read_s = 0.0001
        self.hangs = False
        self.full = False
        self.room = ROOM_BYTES
        self.reserve = 0
        self.failing = ""
        self.ruined = ""
        self.rolled_back = False
        self.foreign = False
        self.writes = 0
        self.on_write: Callable[[], None] | None = None
        self._world = world
        self._rng = world.rng(f"disk {identity.node}")
        self._queue: deque[Statement] = deque()
        self._busy = False
        self._cycle = 0
        self._safe_image: Image | None = None
        self.files: dict[str, bytes] = {}
        self.loose: dict[str, bytes] = {}
        self.rotten = False
        self.unreadable = ""
        self.has_wrong_state = False
        self._writes_kept = 0
        self.marks = marks
        self.database = _new_database()
        create_tables(self.database, identity)

    # For production code

    def connect(self, process: Process) -> DiskConnection:
        """Return the replacement for an aiosqlite connection."""
        return DiskConnection(self, process)

    def submit(self, statement: Statement) -> None:
        """Queue a statement behind the others: a connection has one thread."""
        self._queue.append(statement)
        if not self._busy:
            self._begin()

    def lose_power(self) -> None:
        """The process has ended. The current statement may or may not be durable, and queued ones are lost."""
        self._cycle += 1
        if self._queue and self._queue[0].writes and not self.full:
            there = self._rng.random() < 0.5
            if there:
                self._execute(self._queue[0])
            self.marks.hit(f"killed in a transaction, data {'there' if there else 'gone'}")
        self._queue.clear()
        self._busy = False
        if DRAFT in self.loose | self.files and OLDER not in self.files and self.compacted_slot():
            self.marks.hit("killed beside one checkpoint")
        for name, content in self.loose.items():
            self.files[name] = content[: self._rng.randrange(len(content) + 1)]
        self.loose.clear()
        if self._safe_image is not None and self._writes_kept != self.writes:
            self.restore(self._safe_image)
            self.ruined, self.rolled_back = "acknowledged writes are lost", True
            self.marks.hit("acknowledged writes lost")
        self._safe_image = None

    def _begin(self) -> None:
        self._busy = True
        self._cycle += 1
        cycle, statement = self._cycle, self._queue[0]
        mean_s = self.sync_s if statement.writes else self.read_s
        syncs = 3 if "wal_checkpoint" in statement.sql else statement.writes
        self._world.after(self._rng.expovariate(1.0) * mean_s + syncs * self.throttle_s, lambda: self._end(cycle))

    def _end(self, cycle: int) -> None:
        if cycle != self._cycle or self.hangs:
            return
        statement = self._queue[0]
        if statement.writes and self.on_write is not None:
            self.on_write()
            if cycle != self._cycle:
                return  # the process was killed in the middle of it
        self._queue.popleft()
        self._busy = False
        outcome = self._outcome(statement)
        statement.process.report(_settle, statement.future, outcome)
        if self._queue:
            self._begin()

    def _outcome(self, statement: Statement) -> Any:
        if not statement.writes:
            return self._execute(statement)
        self.writes += 1
        if self.full and self.reserve:
            self.reserve -= 1
        elif self.full:
            return _sqlite_error("database or disk is full", sqlite3.SQLITE_FULL, "SQLITE_FULL")
        failing, self.failing = self.failing, ""
        if not failing:
            return self._execute(statement)
        if failing == "false":
            self._execute(statement)
            self.marks.hit("false failure")
        return _sqlite_error("disk I/O error", sqlite3.SQLITE_IOERR, "SQLITE_IOERR")

    def _execute(self, statement: Statement) -> Any:
        if statement.action is not None:
            return statement.action()
        if statement.sql.startswith("DELETE FROM votes"):
            self.marks.hit("journal trimmed")
        try:
            return self.database.execute(statement.sql, tuple(statement.parameters)).fetchall()
        except sqlite3.Error as error:
            return error

    def close(self) -> None:
        """Free the contents of the disk. No node will start from it again."""
        self.database.close()

    # For faults

    def resume(self) -> None:
        """End a hang, and execute the statements that have waited."""
        if self.hangs:
            self.hangs = False
            self.marks.hit("hung disk goes on")
            self.hurry()

    def hurry(self) -> None:
        """Restart the current statement, which may have drawn a long time while the disk was slow."""
        if self._busy:
            self._begin()

    def image(self) -> Image:
        """Return everything on the disk."""
        return self.database.serialize(), dict(self.files), self.has_wrong_state

    def restore(self, image: Image) -> None:
        """Replace the contents of the disk with an image."""
        self.database.close()
        self.database = _new_database()
        database, files, has_wrong_state = image
        self.has_wrong_state |= has_wrong_state
        self.database.deserialize(database)
        self.files = dict(files)

    def begin_to_lie(self) -> None:
        """Acknowledge writes without keeping them: the next crash loses everything from here on (S13)."""
        if self._safe_image is None:
            self._safe_image, self._writes_kept = self.image(), self.writes

    def stop_lying(self) -> None:
        """Make all acknowledged writes durable after all."""
        self._safe_image = None

    def exchange(self, other: Disk) -> None:
        """Swap what is on two disks."""
        self.database, other.database = other.database, self.database
        self.files, other.files = other.files, self.files

    def found_anew(self, identity: Identity) -> None:
        """Empty the disk and give the node a new incarnation, as a second --bootstrap does."""
        self.database.close()
        self.database = _new_database()
        self.files.clear()
        self.identity = identity
        create_tables(self.database, identity)

    def inherit(self) -> None:
        """Make the new journal look as if an earlier release had used it."""
        promise = encode_promise(RowChecksums(self.identity.cluster), PromiseRecord(NO_BALLOT, seq=2))
        self.database.execute(SAVE_META, ("promise", *promise))

    # For the oracle

    def promised(self) -> Ballot:
        """Return the durable promise, NO_BALLOT if there is no readable one."""
        row = self.database.execute("SELECT payload, checksum FROM meta WHERE name = 'promise'").fetchone()
        record = decode_promise(RowChecksums(self.identity.cluster), row) if row else None
        return record.ballot if record else NO_BALLOT

    def vote(self, slot: Slot) -> Vote | None:
        """Return the durable vote in a slot, unchecked, None if there is none."""
        row = self.database.execute("SELECT round, node, value FROM votes WHERE slot = ?", (slot,)).fetchone()
        return Vote(Ballot(row[0], row[1]), row[2]) if row else None

    def voted(self, from_slot: Slot, to_slot: Slot) -> list[tuple[Slot, Value]]:
        """Return what was voted for in some slots, unchecked."""
        return self.database.execute(
            "SELECT slot, value FROM votes WHERE slot BETWEEN ? AND ?", (from_slot, to_slot)
        ).fetchall()

    def compacted_slot(self) -> Slot:
        """Return up to where votes were trimmed, 0 if that cannot be read."""
        row = self.database.execute("SELECT payload, checksum FROM meta WHERE name = 'compaction'").fetchone()
        record = decode_compaction(RowChecksums(self.identity.cluster), row) if row else None
        return record.slot if record else 0

    def has_older_state(self) -> bool:
        """Whether a node could start without its newest checkpoint."""
        head = head_of(self.files.get(OLDER, b"")[:HEAD_BYTES])
        return not self.rotten and (
            not self.compacted_slot() or (head is not None and head.slot >= self.compacted_slot())
        )

    def knows(self, peer: int) -> bool:
        """Whether the incarnation of a peer was noted."""
        return self.database.execute("SELECT 1 FROM peers WHERE node = ?", (peer,)).fetchone() is not None

    def seq(self) -> int:
        """Return the number of the last transaction that any record on the disk mentions."""
        row = self.database.execute("SELECT payload, checksum FROM meta WHERE name = 'promise'").fetchone()
        promise = decode_promise(RowChecksums(self.identity.cluster), row) if row else None
        votes = self.database.execute("SELECT max(seq) FROM votes").fetchone()[0]
        return max(promise.seq if promise else 0, votes or 0)

    def seq_of(self, peer: int) -> int:
        """Return the number that a peer is known to have reached."""
        row = self.database.execute("SELECT seq FROM peers WHERE node = ?", (peer,)).fetchone()
        return row[0] if row else 0


class SimulatedBallast(Ballast):
    """The reserve of a journal on a simulated disk: giving it up makes room for a few writes (P9)."""

    def __init__(self, disk: Disk) -> None:
        super().__init__(Path("/simulated"), size_bytes=1 << 20)
        self._disk = disk

    def _allocate(self) -> None:
        if self._disk.full:
            raise DiskFull("there is no room for a reserve")

    def _remove(self) -> None:
        self._disk.reserve = _RESERVED_WRITES


class _SimulatedFile(HeldFile):
    """The contents of a file at the time when it was opened."""

    def __init__(self, content: bytes) -> None:
        self._content = content
        self.size = len(content)

    async def read(self, offset: int, size: int) -> bytes:
        return self._content[offset : offset + size]

    def close(self) -> None:
        self._content = b""


class SimulatedFolder(Folder):
    """The files beside the journal; what was appended is loose until it is published."""

    def __init__(self, disk: Disk, process: Process) -> None:
        super().__init__(Path("/simulated"))
        self._disk = disk
        self._process = process

    async def space(self) -> tuple[int, int]:
        free: int = await self._do("SELECT", lambda: 0 if self._disk.full else self._disk.room)
        return free, ROOM_BYTES

    async def size(self, name: str) -> int | None:
        content = await self._do("SELECT", partial(self._content, name))
        return None if content is None else len(content)

    async def read(self, name: str, offset: int, size: int) -> bytes:
        content: bytes = await self._do("SELECT", partial(self._content, name)) or b""
        if name == self._disk.unreadable and offset <= len(content) // 2 < offset + size:
            self._disk.marks.hit("bad sector met")
            raise Unreadable(f"{name} cannot be read: a simulated sector is bad")
        return content[offset : offset + size]

    async def hold(self, name: str) -> HeldFile:
        return _SimulatedFile(await self._do("SELECT", partial(self._content, name)))

    async def append(self, name: str, data: bytes, stays_cached: bool = False) -> None:
        def write() -> None:
            self._disk.loose[name] = (self._content(name) or b"") + data
            self._disk.files.pop(name, None)

        await self._do("INSERT", write)

    async def flush(self, name: str) -> None:
        def settle() -> None:
            content = self._disk.loose.pop(name, None)
            if content is not None:
                self._disk.files[name] = content

        await self._do("UPDATE", settle)

    async def publish(self, name: str, new_name: str) -> None:
        def rename() -> None:
            content = self._content(name)
            assert content is not None, f"there is no file {name}"
            if self._disk.unreadable in (name, new_name):
                self._disk.unreadable = new_name if name == self._disk.unreadable else ""
            self._forget(name)
            self._disk.files[new_name] = content
            if name in _PUBLISHED:
                self._disk.marks.hit(_PUBLISHED[name])

        await self._do("UPDATE", rename)

    async def remove(self, name: str) -> None:
        await self._do("SELECT", partial(self._forget, name))

    def _content(self, name: str) -> bytes | None:
        return self._disk.loose.get(name, self._disk.files.get(name))

    def _forget(self, name: str) -> None:
        self._disk.loose.pop(name, None)
        self._disk.files.pop(name, None)

    async def _do(self, sql: str, action: Callable[[], Any]) -> Any:
        future = self._process.loop.create_future()
        self._disk.submit(Statement(self._process, sql, (), future, action))
        with translated(Path("/simulated/checkpoint")):
            return await future


class DiskConnection:
    """The part of an aiosqlite connection that `paxoskv.storage.sqlite_connection` uses."""

    def __init__(self, disk: Disk, process: Process) -> None:
        self._disk = disk
        self._process = process

    async def execute_fetchall(self, sql: str, parameters: Iterable[Any] = ()) -> Any:
        """Run one statement in a transaction of its own; return its rows. Raises: sqlite3.Error."""
        future = self._process.loop.create_future()
        self._disk.submit(Statement(self._process, sql, parameters, future))
        return await future

    async def interrupt(self) -> None:
        """The disk has failed; nothing is under way."""

    async def close(self) -> None:
        """Nothing is kept open."""

    def stop(self) -> None:
        """Nothing is kept open."""


def _settle(future: asyncio.Future[Any], outcome: Any) -> None:
    if future.done():
        return
    if isinstance(outcome, Exception):
        future.set_exception(outcome)
    else:
        future.set_result(outcome)


def _new_database() -> sqlite3.Connection:
    database = sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)
    database.text_factory = bytes
    return database


def _sqlite_error(message: str, code: int, name: str) -> sqlite3.OperationalError:
    error = sqlite3.OperationalError(message)
    error.sqlite_errorcode = code
    error.sqlite_errorname = name
    return error
