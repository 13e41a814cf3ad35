"""The scrubber slowly verifies the whole journal at intervals while the node runs (P5)."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection
from typing import Any

from paxoskv.paxos.ballot import Slot
from paxoskv.storage.errors import DiskFull
from paxoskv.storage.journal import Journal
from paxoskv.storage.scrubbing import ROWS_MAX

PAUSE_S = 0.1
"""The pause between two reads of `ROWS_MAX` rows. This gives a few hundred rows a second, and a commit waits for at
most one read."""

FIRST_S = 300.0
"""How soon after its start a node verifies the parts of its files that it has not used. It first has to catch up."""

log = logging.getLogger(__name__)


class Scrubber:
    """Sweeps the journal every `interval_s`, and has damaged records rewritten.

    on_damaged: rewrites the votes of these slots, from memory or from peers. clock: monotonic seconds.
    rows: how many rows were verified. repaired: damaged rows other than votes that were rewritten from memory.
    """

    def __init__(
        self,
        journal: Journal,
        on_damaged: Callable[[Collection[Slot]], None],
        interval_s: float,
        clock: Callable[[], float],
    ) -> None:
        self._journal = journal
        self._on_damaged = on_damaged
        self._interval_s = interval_s
        self._clock = clock
        self._swept_s: float | None = None
        self.rows = 0
        self.repaired = 0

    async def run(self) -> None:
        """Sweep until cancelled. Raises: StorageError."""
        await asyncio.sleep(min(FIRST_S, self._interval_s))
        while True:
            await self.sweep()
            await asyncio.sleep(self._interval_s)

    async def sweep(self) -> None:
        """Verify every row once, and report damage as soon as it is found. Raises: StorageError."""
        await self._journal.forget_cached()
        await self._mend_facts()
        slot: Slot | None = 1
        while slot is not None:
            inspected = await self._journal.inspect(slot)
            self.rows += inspected.rows
            if inspected.damaged:
                log.error("records were damaged since they were written", extra={"slots": inspected.damaged[:ROWS_MAX]})
                self._on_damaged(inspected.damaged)
            slot = inspected.next_slot
            await asyncio.sleep(PAUSE_S)
        self._swept_s = self._clock()

    def gauges(self) -> dict[str, Callable[[], Any]]:
        """Return the status fields. last_scrub_s: seconds since the last sweep ended, or None if none has."""
        return {
            "scrubbed_rows": lambda: self.rows,
            "last_scrub_s": lambda: None if self._swept_s is None else round(self._clock() - self._swept_s, 1),
        }

    async def _mend_facts(self) -> None:
        try:
            repaired = await self._journal.repair_facts()
        except DiskFull as error:
            log.error("cannot rewrite damaged records right now", extra={"reason": str(error)})
            return
        if repaired:
            self.repaired += repaired
            log.error("records were damaged since they were written; rewritten from memory", extra={"rows": repaired})
