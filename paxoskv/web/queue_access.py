"""Lets the page list and change a queue through the code of the library, with this node in place of a client."""

import time
from collections.abc import Sequence
from typing import Any

from msgspec.structs import astuple

from paxoskv.client.admin.queue_access import Found, Span
from paxoskv.client.results import Entry
from paxoskv.errors import TooLarge
from paxoskv.internal.time_budget import Steps
from paxoskv.kv.command_schema import Amend
from paxoskv.kv.operations import QUEUES
from paxoskv.kv.queues.records import RECORD_BYTES_MAX
from paxoskv.kv.recipe_keys.queue_keys import DIRECTORY, QueueLayout, end_of
from paxoskv.net import protocol
from paxoskv.node.reads import queue_lookup
from paxoskv.node.request_types import Caller, Refusal
from paxoskv.web import key_edits
from paxoskv.web.cluster_overview import NodeView
from paxoskv.web.local_reads import ReadRequest, State, Work, read

_UNFINISHED = "nothing was changed: until `paxoskv upgrade finish`, change queues with `paxoskv queues`"


class PageAccess:
    """The `Access` of a visitor. revision: that of its last change."""

    def __init__(self, view: NodeView, caller: Caller, name: bytes) -> None:
        self.keys = QueueLayout(name + DIRECTORY)
        self.name = name
        self.revision = 0
        self._view = view
        self._caller = caller

    @property
    def awaits_upgrade(self) -> bool:
        """Whether the log lacks the operations on queues. The first one would rule out a rollback (P35)."""
        return QUEUES not in self._view.node.state.features

    async def run(self, work: Work) -> dict[str, Any]:
        """Run a read of the page in the queue's directory. Raises: Refusal unless the visitor may read all of it."""
        interval = self.keys.base, end_of(self.keys.base)

        def checked(state: State) -> Steps[dict[str, Any]]:
            state.view.check(*interval)
            return work(state)

        return await read(self._view, self._caller, ReadRequest(*interval, checked))

    async def read(self, spans: Sequence[Span]) -> Sequence[Found]:
        def work(state: State) -> Steps[dict[str, Any]]:
            found = []
            for span in spans:
                found.append(_found(state, span))
                yield
            return {"found": found}

        return list((await self.run(work))["found"]) if spans else []

    async def end_s(self, entry: Entry) -> float:
        lease = self._view.node.reader.listing(self._caller, entry.key, entry.key + b"\0").view.lease(entry.lease)
        return time.time() + (0 if lease is None else lease.remaining_ms / 1000)

    async def amend(self, operation: Amend) -> Any:
        if self.awaits_upgrade:
            raise Refusal(protocol.BAD_REQUEST, _UNFINISHED)
        try:
            result = await key_edits.write(self._view.node, self._caller, (operation.op, *astuple(operation)))
        except Refusal as refusal:
            if refusal.status == protocol.TOO_LARGE and len(operation.names) > 1:
                raise TooLarge(refusal.message) from None
            raise
        self.revision = result.revision
        return result.values


def _found(state: State, span: Span) -> Found:
    # Only the value of an item can be longer than a record, and the page shows less of it.
    value_bytes = 0 if span.keys_only else RECORD_BYTES_MAX
    records, following = queue_lookup.first_records(state.view, span.start, span.end, span.limit, value_bytes)
    return Found([Entry(key, *record) for key, record in records], following)
