"""Lets a client list and change a queue, through the code that the commands and the web page use too."""

import asyncio
from collections.abc import Sequence
from typing import Any

from paxoskv.client.admin.queue_access import Found, Span
from paxoskv.client.results import Entry
from paxoskv.kv.command_schema import Amend
from paxoskv.recipes.base import clock_periods
from paxoskv.recipes.queue.operations import Operations


class ClientAccess:
    """The `Access` of a client."""

    def __init__(self, operations: Operations) -> None:
        self.keys = operations.keys
        self._operations = operations
        self._kv = operations.kv

    async def read(self, spans: Sequence[Span]) -> Sequence[Found]:
        return await asyncio.gather(*map(self._read, spans))

    async def end_s(self, entry: Entry) -> float:
        return (await self._kv.ttl(entry.key) or 0.0) + clock_periods.now_s()

    async def amend(self, operation: Amend) -> Any:
        return await self._operations.apply(operation)

    async def _read(self, span: Span) -> Found:
        page = await self._kv.range(start=span.start, end=span.end, limit=span.limit, keys_only=span.keys_only)
        while page.more and not page.entries:  # The node has passed many keys that have expired.
            page = await self._kv.range(**span._asdict(), continuation=page.continuation)
        return Found(page.entries, page.entries[-1].key + b"\0" if page.more else None)
