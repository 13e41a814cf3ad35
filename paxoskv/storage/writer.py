"""The one task that writes votes and promises to the journal.

The engine submits records and goes on. All that it submits during one commit becomes the next transaction, so many
votes share one sync (group commit). After each commit, `on_written` tells the engine which records are durable.
The engine numbers each submission with a rising "ticket", and the queue holds each as one `_Unit`.

In this module, "WAL" is SQLite's write-ahead log and not the log of Paxos. A commit appends to the WAL and syncs it.
From time to time the WAL is moved into the database file. SQLite and `Journal.checkpoint` call that a checkpoint, but
it has nothing to do with the checkpoints of the state machine in `checkpoints`.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from contextlib import suppress

from msgspec import Struct

from paxoskv.internal.histogram import Histogram
from paxoskv.paxos.effects import SaveVote, Write
from paxoskv.storage.errors import DiskFull, JournalFailed, Shortage, StorageError
from paxoskv.storage.journal import STATEMENT_BYTES_MAX, STATEMENT_ROWS_MAX, WAL_BYTES_MAX, Journal

RETRY_S = 0.2
"""The pause between two attempts to write to a full disk."""

REFILL_S = 1.0
"""The pause between two checks whether a full disk has space again."""

IDLE_S = 0.05
IDLE_CHECKPOINT_BYTES = 256 << 10
"""A WAL larger than this is moved into the database when nothing was submitted for IDLE_S."""

SLOW_S = 0.1
"""A disk counts as slow if a transaction takes this long. Moving the WAL takes three more syncs, so on a slow disk it
is moved only when it is full, and not in idle moments."""

CLOSE_TIMEOUT_S = 5.0
CLOSE_SYNCS = 12
"""Closing gets the time for this many syncs, if that is longer."""

_RECORD_BYTES = 100
"""The estimated size of a record without its value."""

log = logging.getLogger(__name__)


class _Unit(Struct):
    """The records of one call of `submit`, or of several calls that `_take` has merged."""

    ticket: int
    writes: list[Write]
    size_bytes: int


class JournalWriter:
    """Owns writing to `journal`; the event loop hands over records and never waits for the disk.

    on_written: called on the loop with the highest ticket up to which everything is durable (P64).
    on_failed:  called once, when the disk has failed; nothing is written or reported after it (P6).
    on_full:    called with the reason when the disk is full: the reserve is given up for what is queued and for
                promises, and no more votes may be submitted. Called with None when there is space again (P9).
    backlog_bytes, backlog_records: what was submitted and is not durable yet. The caller bounds them (P33).
    stalled:    why the disk refuses writes, or None.
    times:      the durations of the transactions, including their syncs.
    held_back:  why votes are refused although there is space (a checkpoint of the state needs it), or None.
    """

    def __init__(
        self,
        journal: Journal,
        on_written: Callable[[int], None],
        on_failed: Callable[[StorageError], None],
        on_full: Callable[[str | None], None],
    ) -> None:
        self.backlog_bytes = 0
        self.backlog_records = 0
        self.stalled: str | None = None
        self.times = Histogram()
        self.held_back: str | None = None
        self._journal = journal
        self._on_written = on_written
        self._on_failed = on_failed
        self._on_full = on_full
        self._loop = asyncio.get_running_loop()
        self._clock = self._loop.time
        self._refill_s = self._took_s = 0.0
        self._queue: deque[_Unit] = deque()
        self._sleep: asyncio.Future[None] | None = None
        self._work: asyncio.Task[None] | None = None
        self._closing: asyncio.Task[None] | None = None
        self._has_failed = False
        self._idle_timer = IdleTimer(IDLE_S, self._on_idle)
        self._is_quiet = False
        self._awaited_bytes = float("inf")
        self._has_grown = asyncio.Event()

    async def grown(self, size_bytes: int) -> None:
        """Wait until `size_bytes` more of values have been written. Supports one waiter at a time."""
        self._awaited_bytes = self._journal.value_bytes + size_bytes
        self._has_grown.clear()
        await self._has_grown.wait()

    def hold_back(self, reason: str | None) -> None:
        """Ask for no more votes to be submitted, or with None allow them again. Queued votes are still written."""
        self.held_back = reason
        if self.stalled is None:
            self._on_full(reason)

    def submit(self, ticket: int, writes: list[Write]) -> None:
        """Queue records for the journal, and return without waiting. They become durable in the order of the calls.

        ticket: the caller's number for these records, higher than all earlier ones. When they are durable, `on_written`
        is called with this ticket or a later one.
        If the disk has failed or `close` was called, the records are dropped, and `on_written` never reports them.
        """
        if self._has_failed or self._closing:
            return
        assert not self._queue or self._queue[-1].ticket < ticket, f"ticket {ticket} after {self._queue[-1].ticket}"
        size_bytes = _RECORD_BYTES * len(writes)
        for write in writes:
            if isinstance(write, SaveVote):
                size_bytes += len(write.vote.value)
        self._queue.append(_Unit(ticket, [*writes], size_bytes))  # The list is copied, because `_take` extends it.
        self._idle_timer.note()  # This postpones the work that waits for a quiet period.
        self.backlog_bytes += size_bytes
        self.backlog_records += len(writes)
        if self._sleep is not None:
            self._wake()

    async def run(self) -> None:
        """Write until `close`, or until the disk fails and `on_failed` has been called.

        Cancelling this only stops the wait: `close` finishes the current transaction and the queue (P39). An error of
        `on_written` is raised here.
        """
        await asyncio.shield(self._start())

    async def close(self, timeout_s: float = CLOSE_TIMEOUT_S) -> None:
        """Write what was submitted, then close the journal.

        This does not wait for a full disk. The records that it refused were never reported as written.
        Raises: JournalFailed, if the disk hangs for `timeout_s`. The blocked thread then keeps the interpreter from
        exiting, so the process has to call os._exit. An error of `on_written` is raised here too.
        """
        if self._closing is None:
            timeout_s = max(timeout_s, CLOSE_SYNCS * self._took_s)
            self._closing = asyncio.create_task(self._close(timeout_s), name="journal close")
        await asyncio.shield(self._closing)

    # The writing task

    def _start(self) -> asyncio.Task[None]:
        if self._work is None:
            self._work = asyncio.create_task(self._write_all(), name="journal transactions")
        return self._work

    async def _write_all(self) -> None:
        """The loop of the writing task: write what is queued, one transaction after another, and sleep in between.

        It ends when `close` was called and the queue is empty, or when the disk fails.
        """
        try:
            # The ballast is a file that reserves disk space. The space is freed when the disk is full, so that queued
            # records still fit (P9). If there was no room for the ballast at startup, `_refill` tries again now.
            if self._journal.ballast.is_missing:
                await self._refill()
            while self._queue or not self._closing:
                if self._queue:
                    await self._write(self._take())
                elif self.stalled is not None:  # The disk is full.
                    await self._wait_for_space()
                else:
                    await self._idle()
                    # `_is_quiet` means that nothing was submitted for a while. Move the WAL into the database file now,
                    # when that delays no vote, unless the last transaction showed the disk to be slow.
                    if self._is_quiet and not self._queue and self._took_s <= SLOW_S:
                        await self._checkpoint()
                    self._is_quiet = False
        except StorageError as error:
            self._fail(error)

    async def _write(self, unit: _Unit) -> None:
        """Write the records of `unit` to the journal, and call `on_written` when they are durable.

        While the disk is full, the write is retried. If `close` is called during that time, the records are dropped.
        """
        # Only a full disk is retried, because SQLite has then rolled the transaction back. After any other error it is
        # unknown what the disk holds, so the error is passed on and ends the writer (P6).
        while True:
            began_s = self._clock()
            try:
                await self._journal.write(unit.writes)
                break
            except DiskFull as error:
                await self._on_disk_full(error)
            if self._closing:
                records = len(unit.writes)
                log.warning("closing with unwritten records, because the disk is full", extra={"records": records})
                # Drop the queued records too. Reporting a later ticket would imply that this unit is durable as well.
                self._queue.clear()
                return
            await asyncio.sleep(RETRY_S)
        if self.stalled is not None:  # The disk was full. Check whether it has enough space again.
            await self._refill()
        self._took_s = self._clock() - began_s
        self.times.record_s(self._took_s)
        if self._journal.value_bytes >= self._awaited_bytes:  # Wake the task that waits in `grown` for this many bytes.
            self._has_grown.set()
        self.backlog_bytes -= unit.size_bytes
        self.backlog_records -= len(unit.writes)
        self._on_written(unit.ticket)
        # Under steady load no quiet period comes, so a full WAL is moved now, although that delays the next votes.
        if self._is_wal_full():
            await self._checkpoint()

    def _is_wal_full(self) -> bool:
        """Whether the part of the WAL that is not in the database file yet (`unsettled_bytes`) exceeds its limit.

        All nodes write the same votes, so with equal limits they would all pause to move their WAL at the same moment.
        On a slow disk, a node therefore raises its limit by 0 to 7 sixteenths, depending on its id.
        """
        limit_bytes = WAL_BYTES_MAX
        if self._took_s > SLOW_S:
            sixteenths = self._journal.identity.node % 8
            limit_bytes += sixteenths * WAL_BYTES_MAX // 16
        return self._journal.unsettled_bytes > limit_bytes

    async def _on_disk_full(self, error: DiskFull) -> None:
        """Tell the engine to stop voting, and free the reserved space, so that the queued records still fit (P9)."""
        self._stall(error)
        # A Shortage is a lack of open files or memory, which free space would not cure.
        if not isinstance(error, Shortage):
            with suppress(Shortage):
                await self._journal.ballast.release()

    def _stall(self, error: DiskFull) -> None:
        if self.stalled is None:
            log.error("the disk accepts no more writes", extra={"reason": str(error)})
        self.stalled = str(error)
        self._on_full(self.stalled)

    async def _refill(self) -> None:
        """Check, at most every REFILL_S, whether there is space again to move the WAL and to hold the reserve."""
        now = asyncio.get_running_loop().time()
        if now < self._refill_s:
            return
        self._refill_s = now + REFILL_S
        try:
            await self._journal.begin()
            await self._journal.checkpoint()
            await self._journal.ballast.acquire()
        except DiskFull as error:
            self._stall(error)
            return
        if self.stalled is not None:
            log.info("the disk has space again")
            self.stalled = None
            self._on_full(self.held_back)

    def _take(self) -> _Unit:
        """Remove as many units from the queue as fit into one transaction, at least one, and merge them into one.

        The merged unit gets the ticket of the last one. Reporting that ticket tells the engine that the records of all
        earlier tickets are durable too.
        """
        merged = self._queue.popleft()
        while self._queue:
            unit = self._queue[0]
            size_bytes = merged.size_bytes + unit.size_bytes
            if size_bytes > STATEMENT_BYTES_MAX or len(merged.writes) + len(unit.writes) > STATEMENT_ROWS_MAX:
                break
            merged.writes += self._queue.popleft().writes
            merged.ticket, merged.size_bytes = unit.ticket, size_bytes
        return merged

    def _idle(self) -> asyncio.Future[None]:
        """Return the future on which the writing task sleeps until `_wake` is called.

        If enough of the WAL waits to be moved into the database file (`unsettled_bytes`), the idle timer is started
        too. After a quiet period it sets `_is_quiet` and wakes the task, which then moves the WAL (P8).
        """
        if self._journal.unsettled_bytes >= IDLE_CHECKPOINT_BYTES:
            self._idle_timer.expect()
        self._sleep = self._loop.create_future()
        return self._sleep

    async def _wait_for_space(self) -> None:
        """Wait for work, or check the full disk after RETRY_S. A write does that check itself."""
        try:
            async with asyncio.timeout(RETRY_S):
                self._sleep = self._loop.create_future()
                await self._sleep
        except TimeoutError:
            await self._refill()

    def _wake(self) -> None:
        """Wake the writing task if it is waiting for work.

        The task waits on a plain future and not on an asyncio.Event, which would cost twice as much for every write.
        """
        sleep, self._sleep = self._sleep, None
        if sleep is not None and not sleep.done():
            sleep.set_result(None)

    def _on_idle(self) -> None:
        self._is_quiet = True
        self._wake()

    async def _checkpoint(self) -> None:
        """Move the WAL into the database file, so that SQLite can reuse it from its beginning.

        On a full disk the WAL stays as it is, and the next attempt is at least RETRY_S later.
        """
        try:
            await self._journal.checkpoint()
        except DiskFull as error:
            await self._on_disk_full(error)
            await asyncio.sleep(RETRY_S)
        else:
            if self.stalled is not None:
                await self._refill()

    def _fail(self, error: StorageError) -> None:
        """Stop permanently (P6). In a running node, every storage error is reported as JournalFailed."""
        self._has_failed = True
        self._idle_timer.cancel()
        self._queue.clear()
        if not isinstance(error, JournalFailed):
            failure = JournalFailed(f"the journal failed while in use. {error}")
            failure.__cause__ = error
            error = failure
        self._on_failed(error)

    async def _close(self, timeout_s: float) -> None:
        work = self._start()
        self._idle_timer.cancel()
        self._wake()
        began_s = self._clock()
        try:
            async with asyncio.timeout(timeout_s) as deadline:
                await self._journal.unmark()  # Its sync shows how slow the disk is now, even on an idle node.
                timeout_s = max(timeout_s, CLOSE_SYNCS * (self._clock() - began_s))
                deadline.reschedule(began_s + timeout_s)
                await asyncio.shield(work)
                await self._journal.close()
        except TimeoutError as error:
            raise JournalFailed(
                f"the disk did not take the journal's last {self.backlog_records} records within {timeout_s:.3g} s; "
                "none of them was acknowledged. Check the disk"
            ) from error
        finally:
            work.cancel()
            self._journal.abandon()


class IdleTimer:
    """After `expect`, calls `on_idle` once there has been no `note` for `seconds`, or up to twice as long.

    One timer serves any number of notes. Creating and cancelling a timer for each would dominate their cost.
    """

    def __init__(self, seconds: float, on_idle: Callable[[], None]) -> None:
        self._seconds = seconds
        self._on_idle = on_idle
        self._is_quiet = True
        self._timer: asyncio.TimerHandle | None = None

    def expect(self) -> None:
        """Request a call at the next idle period."""
        if self._timer is None:
            self._wait()

    def note(self) -> None:
        """Record activity."""
        self._is_quiet = False

    def cancel(self) -> None:
        """Cancel the requested call."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _wait(self) -> None:
        self._is_quiet = True
        self._timer = asyncio.get_running_loop().call_later(self._seconds, self._look)

    def _look(self) -> None:
        if self._is_quiet:
            self._timer = None
            self._on_idle()
        else:
            self._wait()
