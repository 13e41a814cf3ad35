"""The one task that writes: everything queued during a commit is the next transaction (group commit)."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, NamedTuple

from paxoskv.histogram import Histogram
from paxoskv.paxos.effects import SaveVote, Write
from paxoskv.storage.errors import DiskFull, JournalFailed, Shortage, StorageError
from paxoskv.storage.journal import STATEMENT_BYTES_MAX, STATEMENT_ROWS_MAX, Journal

RETRY_S = 0.2
"""Between two tries on a full disk."""

REFILL_S = 1.0
"""Between two looks whether a full disk has space again."""

IDLE_S = 0.05
IDLE_CHECKPOINT_BYTES = 256 << 10
"""A log larger than this is moved into the database when nothing was submitted for IDLE_S."""

WAL_BYTES_MAX = 4 << 20
"""A log larger than this is moved between two transactions, even if the next one waits: it takes milliseconds."""

CLOSE_TIMEOUT_S = 5.0

_RECORD_BYTES = 100

log = logging.getLogger(__name__)


class _Unit(NamedTuple):
    """What one step of the core wants to be durable together."""

    ticket: int
    writes: list[Write]
    size_bytes: int


class JournalWriter:
    """Owns writing to `journal`; the event loop hands over records and never waits for the disk.

    on_written: called on the loop with the highest ticket that is durable, with all before it (P1).
    on_failed:  called once, when the disk has failed; nothing is written or reported after it (P6).
    on_full:    called with the reason when the disk is full: the reserve is given up for what is queued and for
                promises, and no more votes may be submitted. Called with None when there is space again (P9).
    backlog_bytes, backlog_records: what was submitted and is not durable yet; bounded by whoever submits (P33).
    stalled:    why the disk takes nothing more, None if all is well.
    times:      of the transactions, each with its sync.
    held_back:  why it takes no more votes although it could, None if it does: a checkpoint needs what is left.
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
        self._refill_s = 0.0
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
        """Wait until so much more was written in values. For one who waits at a time."""
        self._awaited_bytes = self._journal.value_bytes + size_bytes
        self._has_grown.clear()
        await self._has_grown.wait()

    def hold_back(self, reason: str | None) -> None:
        """No more votes are to be submitted, or with None again; what was submitted is written."""
        self.held_back = reason
        if self.stalled is None:
            self._on_full(reason)

    def submit(self, ticket: int, writes: list[Write]) -> None:
        """Queue one unit; tickets ascend. Never blocks.

        After a failure or `close` it is dropped, and so never reported as written.
        """
        if self._has_failed or self._closing:
            return
        assert not self._queue or self._queue[-1].ticket < ticket, f"ticket {ticket} after {self._queue[-1].ticket}"
        size_bytes = _RECORD_BYTES * len(writes)
        for write in writes:
            if isinstance(write, SaveVote):
                size_bytes += len(write.vote.value)
        self._queue.append(_Unit(ticket, writes, size_bytes))
        self._idle_timer.note()
        self.backlog_bytes += size_bytes
        self.backlog_records += len(writes)
        if self._sleep is not None:
            self._wake()

    async def run(self) -> None:
        """Write until `close`, or until the disk fails and `on_failed` has been called.

        Cancelling this only stops waiting: a transaction under way, and what is queued, is the business of `close`
        (P39). An error of `on_written` comes out here.
        """
        await asyncio.shield(self._start())

    async def close(self, timeout_s: float = CLOSE_TIMEOUT_S) -> None:
        """Write what was submitted, then close the journal.

        A full disk is not waited for: what it did not take was never reported as written.
        Raises: JournalFailed, if the disk hangs for `timeout_s`: the thread that waits for it keeps the interpreter
        from ending, so the process has to end itself (os._exit). An error of `on_written` comes out here too.
        """
        if self._closing is None:
            self._closing = asyncio.create_task(self._close(timeout_s), name="journal close")
        await asyncio.shield(self._closing)

    # The work

    def _start(self) -> asyncio.Task[None]:
        if self._work is None:
            self._work = asyncio.create_task(self._write_all(), name="journal transactions")
        return self._work

    async def _write_all(self) -> None:
        try:
            if self._journal.ballast.is_missing:
                await self._refill()
            while self._queue or not self._closing:
                if not self._queue:
                    await self._idle()
                elif await self._write(self._take()) and self._journal.unsettled_bytes > WAL_BYTES_MAX:
                    await self._checkpoint()
        except StorageError as error:
            self._fail(error)

    async def _write(self, unit: _Unit) -> bool:
        """Make a unit durable and report it; return False if a full disk did not take it before the end."""
        ticket, writes, size_bytes = unit
        began_s = self._clock()
        while not await self._try(self._journal.write(writes)):
            if self._closing:
                log.warning("closing with unwritten records, because the disk is full", extra={"records": len(writes)})
                self._queue.clear()  # what follows would report these as written, too
                return False
            await asyncio.sleep(RETRY_S)
            began_s = self._clock()
        self.times.record_s(self._clock() - began_s)
        if self._journal.value_bytes >= self._awaited_bytes:
            self._has_grown.set()
        self.backlog_bytes -= size_bytes
        self.backlog_records -= len(writes)
        self._on_written(ticket)
        return True

    async def _try(self, operation: Coroutine[Any, Any, None]) -> bool:
        """Return whether `operation` succeeded; False if the disk is full, and then `stalled` says so (P9)."""
        try:
            await operation
        except DiskFull as error:
            self._stall(error)
            if not isinstance(error, Shortage):
                with suppress(Shortage):
                    await self._journal.ballast.release()
            return False
        if self.stalled is not None:
            await self._refill()
        return True

    def _stall(self, error: DiskFull) -> None:
        if self.stalled is None:
            log.error("the disk accepts no more writes", extra={"reason": str(error)})
        self.stalled = str(error)
        self._on_full(self.stalled)

    async def _refill(self) -> None:
        """See whether there is space again, from time to time: for the log in the database, and for the reserve."""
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
        """Take from the queue what fits in one transaction, one unit at least, and make it one."""
        ticket, first, size_bytes = self._queue.popleft()
        writes = list(first)
        while self._queue:
            unit = self._queue[0]
            if (
                size_bytes + unit.size_bytes > STATEMENT_BYTES_MAX
                or len(writes) + len(unit.writes) > STATEMENT_ROWS_MAX
            ):
                break
            self._queue.popleft()
            writes += unit.writes
            ticket, size_bytes = unit.ticket, size_bytes + unit.size_bytes
        return _Unit(ticket, writes, size_bytes)

    async def _idle(self) -> None:
        """Wait for work; a long log is moved as soon as nobody has anything to write (P8)."""
        if self.stalled is not None:
            await self._wait_for_space()
            return
        if self._journal.unsettled_bytes >= IDLE_CHECKPOINT_BYTES:
            self._idle_timer.expect()
        self._sleep = self._loop.create_future()
        await self._sleep
        if self._is_quiet and not self._queue:
            await self._checkpoint()
        self._is_quiet = False

    async def _wait_for_space(self) -> None:
        """Look at a full disk from time to time, unless there is work, which looks for itself."""
        try:
            async with asyncio.timeout(RETRY_S):
                self._sleep = self._loop.create_future()
                await self._sleep
        except TimeoutError:
            await self._refill()

    def _wake(self) -> None:
        """Let the work go on, if it sleeps: a future costs half of what an Event does, and each write needs one."""
        sleep, self._sleep = self._sleep, None
        if sleep is not None and not sleep.done():
            sleep.set_result(None)

    def _on_idle(self) -> None:
        self._is_quiet = True
        self._wake()

    async def _checkpoint(self) -> None:
        """A full disk leaves the log as it is; it is tried again at the next occasion, RETRY_S from now at least."""
        if not await self._try(self._journal.checkpoint()):
            await asyncio.sleep(RETRY_S)

    def _fail(self, error: StorageError) -> None:
        """Stop for good (P6). Whatever it was called at the border: under a running node the journal has failed."""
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
        try:
            async with asyncio.timeout(timeout_s):
                await self._journal.unmark()
                await asyncio.shield(work)
                await self._journal.close()
        except TimeoutError as error:
            raise JournalFailed(
                f"the disk did not take the journal's last {self.backlog_records} records within {timeout_s} s; "
                "none of them was acknowledged. Check the disk"
            ) from error
        finally:
            work.cancel()
            self._journal.abandon()


class IdleTimer:
    """Calls `on_idle` once nothing was noted for `seconds`, or up to twice as long, after `expect`.

    One timer serves however many notes: making and cancelling one for each would cost more than all else about them.
    """

    def __init__(self, seconds: float, on_idle: Callable[[], None]) -> None:
        self._seconds = seconds
        self._on_idle = on_idle
        self._is_quiet = True
        self._timer: asyncio.TimerHandle | None = None

    def expect(self) -> None:
        """Call back as soon as nothing happens."""
        if self._timer is None:
            self._wait()

    def note(self) -> None:
        """Something happens."""
        self._is_quiet = False

    def cancel(self) -> None:
        """Expect nothing any more."""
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
