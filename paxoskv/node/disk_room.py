"""Keeps so much of a nearly full disk free that the next checkpoint finds room there (P9).

A journal that had taken the last of the space could not be trimmed any more: the way out begins with a checkpoint. So
the votes stop before. Votes that were forgotten leave free pages in the journal's file, which never becomes smaller:
while there are enough of them, the journal goes on without growing.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from typing import Protocol

from paxoskv.node.checkpointer import Checkpointer
from paxoskv.storage.folder import Folder
from paxoskv.storage.journal import Journal
from paxoskv.storage.precheck import WAL_NAME

FEATURE = "full disks"
"""What a leader has to understand before it is told that a disk takes no votes (P35)."""

LOOK_S = 1.0
LOOKS_PER_SLACK = 4
"""It is looked this often at least while as much is written as may come between two looks."""

SLACK_SHARE = 16
SLACK_BYTES_MAX = 32 << 20
"""What is written between two looks has to fit beside a checkpoint: that part of the disk, and no more than this."""

SPARE_SHARE = 8
"""Free pages are enough for the same, and for that part of a checkpoint: or one would follow the other."""

LOG_BYTES = 8 << 20
"""So large the write-ahead log may become, whatever is free in the journal; its file keeps its size as well. What it
still lacks is never counted as free: without a log nothing can be written, and nothing be forgotten."""
LOG_SHARE = 8
"""On a small disk it may take that part of it."""

log = logging.getLogger(__name__)


class Writer(Protocol):
    """The journal's writer, as far as it matters here."""

    def hold_back(self, reason: str | None) -> None:
        """Stop votes, with the reason, or with None let them go on."""

    async def grown(self, size_bytes: int) -> None:
        """Wait until so much more was written."""


class DiskRoom:
    """Looks at the disk from time to time, and more often the faster it fills up."""

    def __init__(self, folder: Folder, journal: Journal, checkpointer: Checkpointer, writer: Writer) -> None:
        self._folder = folder
        self._journal = journal
        self._checkpointer = checkpointer
        self._writer = writer
        self._slack_bytes = SLACK_BYTES_MAX
        self._is_held = False

    async def run(self) -> None:
        """Look, until cancelled. Raises: StorageError."""
        while True:
            await self.look()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._writer.grown(self._slack_bytes // LOOKS_PER_SLACK), LOOK_S)

    async def look(self) -> None:
        """Hold votes back, or let them go on. Raises: StorageError.

        Where there would be no room for a checkpoint once as much was written as since the last one, one is written
        now: two of them let the journal forget. While votes are held back that is tried again: keys may have been
        deleted, or others have made room.
        """
        if not await self._has_room(self._checkpointer.written_bytes):
            for _ in range(2):
                if not self._checkpointer.written_bytes or not await self._save():
                    break
            if not await self._has_room(0):
                self._hold_back()
                return
        self._decide(None)

    async def _save(self) -> bool:
        """Write a checkpoint. Votes go on meanwhile, but must not use up the room for the next one."""
        guard = asyncio.create_task(self._guard(), name="room during a checkpoint")
        try:
            return await self._checkpointer.save(rest_share=0)
        finally:
            if not guard.cancel():
                guard.result()

    async def _guard(self) -> None:
        while not self._is_held:
            await self._writer.grown(self._slack_bytes // LOOKS_PER_SLACK)
            if not await self._has_room(0):
                self._hold_back()

    def _hold_back(self) -> None:
        needed = self._checkpointer.needed_bytes
        self._decide(
            f"{needed / 1e6:.1f} MB are reserved for the next checkpoint: disk full, free space in"
            f" {self._folder.directory} or raise the quota"
        )

    async def _has_room(self, growth_bytes: int) -> bool:
        """Whether a checkpoint fits on the disk when the journal has grown by so much, or that need not grow."""
        free, total = await self._folder.space()
        self._slack_bytes = slack = min(SLACK_BYTES_MAX, total // SLACK_SHARE)
        size = self._checkpointer.needed_bytes
        log_bytes = min(LOG_BYTES, total // LOG_SHARE)
        if free < log_bytes + size + growth_bytes + 2 * slack:  # otherwise the log's present size cannot matter
            free -= max(0, log_bytes - (await self._folder.size(WAL_NAME) or 0))
        if free >= size + growth_bytes + slack * (2 if self._is_held else 1):
            return True
        return free >= 0 and await self._journal.spare_bytes() >= max(slack, size // SPARE_SHARE)

    def _decide(self, reason: str | None) -> None:
        if self._is_held != (reason is not None):
            self._is_held = reason is not None
            log.log(logging.ERROR if reason else logging.INFO, "room for a checkpoint", extra={"reason": reason})
            self._writer.hold_back(reason)
