"""Range: reads of one key or many, now or at a past revision."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from functools import partial

from paxoskv.etcd import errors, responses
from paxoskv.etcd.context import Context
from paxoskv.etcd.messages import RangeRequest, SortOrder, SortTarget
from paxoskv.etcd.responses import Found
from paxoskv.grpc.status import Code, RpcError
from paxoskv.kv.queries import Query, Selection, Shape, select
from paxoskv.net import protocol

RESPONSE_BYTES_MAX = 512 << 20
_TURN_KEYS_MAX = 2_000
_TURN_BYTES_MAX = 4 << 20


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
        return _read_many(context, request, query_of(request))
    context.when_fresh(request.serializable, partial(_answer_get, context, request.key))
    return None


def _answer_get(context: Context, key: bytes, error: RpcError | None) -> None:
    try:
        if error is not None:
            raise error
        if context.machine.rights.is_enforced:
            context.check_read(key, key + b"\0")
    except RpcError as refusal:
        context.fail(refusal)
        return
    context.backend.clients.served[protocol.GET] += 1
    context.call.finish(responses.single(context.header(), key, context.machine.get(key)))


async def _read_many(context: Context, request: RangeRequest, query: Query) -> bytes:
    await context.fresh(request.serializable)
    async with scanning(context) as scan:
        header, revision = context.header(), context.machine.revision
        check_revision(context, query.revision)
        return header + await scan.read(query_of(request, revision))


@asynccontextmanager
async def scanning(context: Context) -> AsyncIterator[Scan]:
    """Wait until the client has room and it is this call's turn to read many keys (H5, P42)."""
    while True:
        await context.writable()
        async with context.backend.scans:
            await asyncio.sleep(0)  # or all calls that wait would read within one turn of the event loop
            if context.call.is_writable:
                context.backend.clients.served[protocol.RANGE] += 1
                yield Scan(context)
                return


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
        return selection

    async def read(self, query: Query) -> bytes:
        """Return a `RangeResponse` without its header. Raises: RpcError, Compacted."""
        found = await self.select(query)
        await self.count(0, min(found.total, _TURN_KEYS_MAX))
        return await self.encode(responses.kvs, found.records) + responses.counted(found.total, found.more)

    async def encode(self, encoder: Callable[[Iterable[Found]], bytes], found: Sequence[Found]) -> bytes:
        """Return many keys in their encoding. Raises: RpcError."""
        parts, step = [], 32
        for at in range(0, len(found), step):
            parts.append(encoder(found[at : at + step]))
            await self.count(len(parts[-1]), step)
        return b"".join(parts)

    async def count(self, size_bytes: int, keys: int) -> None:
        """Count bytes of the response and keys that were looked at. Give up the turn if it has been long enough."""
        self._bytes += size_bytes
        if self._bytes > RESPONSE_BYTES_MAX:
            text = f"the response would have more than {RESPONSE_BYTES_MAX} bytes: read in pages, with a limit"
            raise errors.own(Code.RESOURCE_EXHAUSTED, text)
        self._turn_bytes += size_bytes + keys * (_TURN_BYTES_MAX // _TURN_KEYS_MAX)
        if self._turn_bytes >= _TURN_BYTES_MAX:
            self._turn_bytes = 0
            await asyncio.sleep(0)
