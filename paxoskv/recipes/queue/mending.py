"""Puts back the waiting key of each record that has lost it. No consumer would ever look at such a record again."""

import asyncio
from collections.abc import Sequence

from paxoskv.client import internals_for_recipes, ops
from paxoskv.client.results import Entry
from paxoskv.client_process.safe_logging import Log
from paxoskv.errors import ClientClosed, PaxoskvError
from paxoskv.kv.queues.records import Record, decode
from paxoskv.net.protocol import prefix_end
from paxoskv.recipes.queue.operations import Operations
from paxoskv.recipes.queue.schedules import read_each
from paxoskv.recipes.queue.sweep import PAGE_KEYS, SWEEP_S

log = Log(__name__)


class Mender:
    """Works in the background, so that a busy consumer mends as an idle one does, and no item waits for it."""

    def __init__(self, operations: Operations) -> None:
        self._kv = operations.kv
        self._keys = operations.keys
        self._what = operations.what
        self._next_record = self._keys.records
        self._due_s: float | None = None
        self._task: asyncio.Task[None] | None = None

    def begin_if_due(self) -> None:
        """Begin a look once in SWEEP_S. A consumer calls this whenever it asks for an item."""
        now_s = asyncio.get_running_loop().time()
        if self._due_s is None:
            self._due_s = now_s + SWEEP_S
        elif now_s >= self._due_s:
            self._due_s = now_s + SWEEP_S
            if (self._task is None or self._task.done()) and not internals_for_recipes.why_closed(self._kv):
                self._task = internals_for_recipes.begin_background(self._kv, self._try(), "mending a queue")

    async def _try(self) -> None:
        try:
            await self._mend()
        except (PaxoskvError, ClientClosed) as error:
            if not internals_for_recipes.why_closed(self._kv):
                log.warning("%s: the look for keys that were deleted by hand is put off: %s", self._what, error)

    async def _mend(self) -> None:
        """Look at the next page of records, or at all pages if the counts prove that a waiting key is missing.

        A record without a time ahead needs no waiting key, but it has an item, and so an origin.
        """
        keys = self._keys
        counts = await asyncio.gather(*map(self._kv.count, (keys.records, keys.all_waiting, keys.origins)))
        records, waiting, origins = (one.key_count for one in counts)
        is_wanted = records != waiting
        while is_wanted:
            page = await self._kv.range(start=self._next_record, end=prefix_end(keys.records), limit=PAGE_KEYS)
            await self._put_back(page.entries)
            has_more = page.more and bool(page.entries)
            self._next_record = page.entries[-1].key + b"\0" if has_more else keys.records
            is_wanted = has_more and records > waiting + origins

    async def _put_back(self, records: Sequence[Entry]) -> None:
        keys = self._keys
        wanted = {
            keys.waiting(record.look_ms, entry.key.removeprefix(keys.records)): entry
            for entry in records
            if (record := decode(entry.value, Record)) and record.look_ms is not None
        }
        stored = await read_each(self._kv, wanted)
        await asyncio.gather(  # A record may have changed since it was read, so each put checks again.
            *(
                self._kv.txn(compare=[ops.modified(entry.key, "=", entry.modified)], then=[ops.put(key, b"")])
                for key, entry in wanted.items()
                if key not in stored
            )
        )
