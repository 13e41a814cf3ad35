"""Range: reads of one key or many, now or at a past revision."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager
from functools import partial
from io import BytesIO
from itertools import islice

from paxoskv.etcd import errors, responses
from paxoskv.etcd.context import Context
from paxoskv.etcd.messages import RangeRequest, SortOrder, SortTarget
from paxoskv.etcd.responses import Found
from paxoskv.grpc.status import Code
from paxoskv.kv.history import Compacted
from paxoskv.kv.queries import Query, Selection, Shape, emptying, select
from paxoskv.net import protocol
from paxoskv.node.answers import Refusal

RESPONSE_BYTES_MAX = 512 << 20
_EXPIRY_POLL_S = 0.05
_TURN_KEYS_MAX = 2_000
_TURN_BYTES_MAX = 4 << 20
_SCAN_S, KEY_S, _BYTE_S = 100e-6, 2e-6, 2e-9
"""Estimated time for a call, for a key that it looks at, and for a byte of its response."""


def interval(key: bytes, range_end: bytes) -> tuple[bytes, bytes]:
    """Return the bounds of the store for those of etcd. They are equal if no key lies between them."""
    if not key:
        raise errors.empty_key()
    if not range_end:
        return key, key + b"\0"
    return key, b"" if range_end == b"\0" else max(key, range_end)


def is_plain_get(request: RangeRequest) -> bool:
    """Whether a request asks for the present record of one key, and nothing else."""
    return bool(request.key) and request == RangeRequest(
        request.key, b"", request.limit, serializable=request.serializable
    )


def query_of(request: RangeRequest, revision: int = 0) -> Query:
    """Return what a request asks for. revision: to read at, unless the request names one. Raises: RpcError."""
    if not (0 <= request.sort_order <= SortOrder.DESCEND and 0 <= request.sort_target <= SortTarget.VALUE):
        raise errors.invalid_sort()
    start, end = interval(request.key, request.range_end)
    return Query(
        start,
        end,
        limit=max(request.limit, 0),
        revision=max(request.revision, 0) or revision,
        descending=request.sort_order == SortOrder.DESCEND,
        shape=Shape.COUNT if request.count_only else Shape.KEYS if request.keys_only else Shape.RECORDS,
        modified=_bounds(request.min_mod_revision, request.max_mod_revision),
        created=_bounds(request.min_create_revision, request.max_create_revision),
        order=request.sort_target,
    )


def _bounds(least: int, most: int) -> tuple[int, int]:
    return (2, 1) if most < 0 else (max(least, 0), most)  # no revision is negative, so none passes


def check_revision(context: Context, revision: int) -> None:
    """Raise RpcError unless a revision can be read. That of the store is one less than etcd's: see `keys.compact`."""
    if revision > context.machine.revision:
        raise errors.future_revision()
    if 0 < revision <= context.machine.compacted_revision and revision != context.machine.revision:
        raise errors.compacted()


def read(context: Context, request: RangeRequest) -> Awaitable[bytes] | None:
    """Answer Range. One key is read without a task, which would cost as much as the rest of the call."""
    if not is_plain_get(request):
        context.kind = protocol.RANGE
        return _read_many(context, request, query_of(request))
    context.node.when_fresh(context.call, request.serializable, partial(_answer_get, context, request.key))
    return None


def _answer_get(context: Context, key: bytes, refusal: Refusal | None) -> None:
    machine = context.machine
    if refusal is not None:
        context.fail(refusal)
    elif machine.rights.is_enforced and not context.node.may_read(context.caller, key, key + b"\0"):
        context.fail(context.denial())
    else:
        context.finish(responses.single(context.backend.header(machine.revision), key, machine.get(key)))


async def _read_many(context: Context, request: RangeRequest, query: Query) -> bytes:
    await context.fresh(request.serializable)
    while context.machine.store.has_many_overdue(query.start, query.end):  # etcd's clients would not try again
        await asyncio.sleep(_EXPIRY_POLL_S)
        await context.fresh(request.serializable)
    async with scanning(context, keys_of(context, query)) as scan:
        return await scan.read(context.header(), request, context.machine.revision)


def keys_of(context: Context, query: Query) -> int:
    """Return about how many keys a query looks at."""
    store = context.machine.store
    keys = store.stored_count(query.start, query.end)
    return keys if query.scans_all or store.cutoff else min(keys, query.limit or keys)


@asynccontextmanager
async def scanning(context: Context, keys: int) -> AsyncIterator[Scan]:
    """Wait until the client has room and it is this call's turn to read about so many keys (H5, P42).

    Small reads have their own queue, so they never wait for the end of large ones. Raises: RpcError.
    """
    backend = context.backend
    while True:
        await context.writable()
        async with backend.large_scans if keys > _TURN_KEYS_MAX else backend.small_scans:
            await backend.pacer.reserve(_SCAN_S)
            if context.call.is_writable:
                context.check_login()  # this node may have lagged when the call arrived
                yield Scan(context)
                return


async def joined(parts: list[bytes]) -> bytes:
    """Return the parts of a response as one, without holding up the event loop."""
    if sum(map(len, parts)) > _TURN_BYTES_MAX:
        return await asyncio.to_thread(b"".join, parts)  # which releases the GIL while it copies
    return b"".join(parts)


class Scan:
    """Reads and encodes the keys of one response, a slice in each turn of the event loop."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._bytes = self._turn_bytes = 0

    async def select(self, query: Query) -> Selection:
        """Return what a query finds. Raises: RpcError, Compacted."""
        machine = self._context.machine
        self._context.check_read(query.start, query.end)
        while 0 < query.revision < machine.revision and machine.prepare_past(query.revision):
            await self.count(0, _TURN_KEYS_MAX)
        steps = select(machine.store, query)
        while (selection := next(steps)) is None:
            await self.count(0, _TURN_KEYS_MAX)
        await self.count(0, min(keys_of(self._context, query), _TURN_KEYS_MAX))
        return selection

    async def read(self, header: bytes, request: RangeRequest, revision: int = 0) -> bytes:
        """Return a `RangeResponse`. revision: to read at, unless the request names one. Raises: RpcError, Compacted."""
        check_revision(self._context, request.revision)
        query = query_of(request, revision)
        try:
            found = await self.select(query)
        except Compacted:
            if request.revision > 0:
                raise
            # The client named no revision, so it does not expect "compacted". It repeats a read after this code.
            raise errors.own(Code.UNAVAILABLE, "the history was compacted during the read: try again") from None
        return await self.encode(header, responses.kvs, found.records, responses.counted(found.total, found.more))

    async def encode(
        self, head: bytes, encoder: Callable[[Iterable[Found]], bytes], found: list[Found], tail: bytes = b""
    ) -> bytes:
        """Return a response with many keys, and empty `found`. Raises: RpcError."""
        response, rest = BytesIO(), emptying(found)
        response.write(head)
        while some := list(islice(rest, 32)):
            await self.count(response.write(encoder(some)), len(some))
        response.write(tail)
        return response.getvalue()  # hands the buffer over: joining a list would need twice the memory

    async def count(self, size_bytes: int, keys: int) -> None:
        """Count bytes of the response and keys that were looked at. Give up the turn if it has been long enough."""
        self._bytes += size_bytes
        if self._bytes > RESPONSE_BYTES_MAX:
            text = f"the response would have more than {RESPONSE_BYTES_MAX} bytes: read in pages, with a limit"
            raise errors.own(Code.RESOURCE_EXHAUSTED, text)
        await self._context.backend.pacer.reserve(keys * KEY_S + size_bytes * _BYTE_S)
        self._turn_bytes += size_bytes + keys * (_TURN_BYTES_MAX // _TURN_KEYS_MAX)
        if self._turn_bytes >= _TURN_BYTES_MAX:
            self._turn_bytes = 0
            await asyncio.sleep(0)
