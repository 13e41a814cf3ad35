"""Range: reads of one key or many, now or at a past revision."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from typing import cast

from paxoskv.etcd import errors, responses
from paxoskv.etcd.context import Context
from paxoskv.etcd.messages import RangeRequest, SortOrder, SortTarget
from paxoskv.etcd.responses import Found
from paxoskv.grpc.protobuf import Deferred, Part, Parts
from paxoskv.grpc.status import Code
from paxoskv.kv.gaps import STEP_KEYS_MAX, GapSearch
from paxoskv.kv.history import Compacted
from paxoskv.kv.queries import Matches, Query, Selection, Shape, select
from paxoskv.kv.records import unpack_all
from paxoskv.net import protocol
from paxoskv.node.answers import Refusal
from paxoskv.scheduler import SLICE_S

RESPONSE_BYTES_MAX = (2 << 30) - (1 << 20)
"""Just below the largest message that gRPC's clients accept."""
ENCODED_BYTES_MAX = 64 << 20
"""Beyond this, the parts of a response are encoded twice: for their size, which gRPC sends first, and to be sent."""
_DEFERRED_RATIO = 8
"""A deferred part counts as this much smaller. It only keeps records alive that are overwritten meanwhile."""
_EXPIRY_POLL_S = 0.05
_TURN_KEYS_MAX = 2_000
_JOINED_BYTES_MAX = 4 << 20
_SCAN_S, _KEY_S, _BYTE_S = 100e-6, 2e-6, 2e-9
"""Estimated time for a call, for a key that it looks at, and for a byte of its response."""

Encoder = Callable[[Iterable[Found]], bytes]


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


def read(context: Context, request: RangeRequest) -> Awaitable[bytes | None] | None:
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


async def _read_many(context: Context, request: RangeRequest, query: Query) -> bytes | None:
    await readable(context, request.serializable, [(query.start, query.end)])
    async with scanning(context, keys_of(context, query)) as scan:
        parts = [context.header(), *await scan.read(request, context.machine.revision)]
    return await respond(context, parts)


async def readable(context: Context, is_serializable: bool, intervals: list[tuple[bytes, bytes]]) -> None:
    """Wait until the state is fresh, and few expired keys are in the way. etcd's clients would not try again."""
    await context.fresh(is_serializable)
    while any(context.machine.store.has_many_overdue(*one) for one in intervals):
        await asyncio.sleep(_EXPIRY_POLL_S)
        await context.fresh(is_serializable)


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
            await backend.node.scheduler.reserve(_SCAN_S)
            if context.call.is_writable:
                context.check_login()  # this node may have lagged when the call arrived
                yield Scan(context)
                return


async def respond(context: Context, parts: list[Part]) -> bytes | None:
    """Return a response as one message. A very large one is sent here, as fast as the client reads, and None returned.

    A slow client would hold up all other reads, so this is called outside of `scanning`.
    """
    if sum(map(len, parts)) <= _JOINED_BYTES_MAX and not any(isinstance(part, Deferred) for part in parts):
        return b"".join(cast("list[bytes]", parts))
    context.count(protocol.OK)
    message = Parts(parts)
    parts.clear()  # so that each is freed when it has been sent
    await context.call.send_parts(message)
    context.call.end()
    return None


class Scan:
    """Reads and encodes the keys of one response, a slice in each turn of the event loop."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._bytes = 0
        self._spent_s = 0.0
        self._bytes_max = RESPONSE_BYTES_MAX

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

    async def select_present(self, query: Query) -> Selection:
        """The same at a revision that the client did not name, so that it does not expect "compacted"."""
        try:
            return await self.select(query)
        except Compacted:
            raise errors.own(Code.UNAVAILABLE, "the history was compacted during the read: try again") from None

    async def read(self, request: RangeRequest, revision: int = 0) -> list[Part]:
        """Return a `RangeResponse` without its header. revision: to read at, unless the request names one.

        Raises: RpcError, Compacted.
        """
        machine = self._context.machine
        query, history = query_of(request, revision), machine.store.history
        if history.client_compaction < request.revision <= min(history.dropped_revision, machine.revision - 1):
            query = await self._while_unchanged(query)
        else:
            check_revision(self._context, request.revision)
        found = await (self.select if request.revision > 0 else self.select_present)(query)
        parts, is_cut = await self.encode(responses.kvs, found.matches, found.has_values, may_cut=request.limit > 0)
        return [*parts, responses.counted(found.total, found.more or is_cut)]

    async def _while_unchanged(self, query: Query) -> Query:
        """Move a query from a forgotten revision to a later one at which its keys are the same. Raises: RpcError.

        A paged list then goes on at a node that has just restarted, and has only a short history.
        """
        bounds = query.start, query.end
        self._context.check_read(*bounds)
        revision = self._moved_before(query) or await self._search(query)
        if self._context.machine.store.history.cutoff_at(revision):  # an overdue key has expired without an event
            raise errors.compacted()
        return replace(query, revision=revision)

    def _moved_before(self, query: Query) -> int | None:
        """Return the revision that an earlier page of the same list was read at, if it can still be read."""
        oldest = self._context.machine.compacted_revision
        for earlier, revision in self._context.backend.moved_lists:
            is_same = (earlier.revision, earlier.end) == (query.revision, query.end) and earlier.start <= query.start
            if is_same and revision >= oldest:
                return revision
        return None

    async def _search(self, query: Query) -> int:
        """Return the last revision at which the keys of a query are still the same. Raises: RpcError."""
        gap = GapSearch(self._context.machine, query.start, query.end)
        while not gap.is_done and gap.after <= query.revision:
            await self.count(0, STEP_KEYS_MAX if gap.step() else _TURN_KEYS_MAX)
        if not gap.after <= query.revision <= gap.last:  # a state with a longer history may have been loaded meanwhile
            raise errors.compacted()
        if self._context.machine.store.stored_count(query.start, query.end) > STEP_KEYS_MAX:
            self._context.backend.moved_lists.append((query, gap.last))
        return gap.last

    async def encode(
        self, encoder: Encoder, found: Matches, has_values: bool = True, may_cut: bool = False
    ) -> tuple[list[Part], bool]:
        """Return the keys of a response, and whether the last ones were left out for lack of room. Raises: RpcError."""
        parts: list[Part] = []
        for some in found.parts(has_values):
            encode = partial(_encode, encoder, some, has_values)
            part = encode()
            if may_cut and self._bytes + len(part) > self._bytes_max:
                return parts, True
            await self.count(len(part), len(some))
            parts.append(
                part if self._bytes <= ENCODED_BYTES_MAX else Deferred(len(part), encode, len(part) // _DEFERRED_RATIO)
            )
        return parts, False

    async def count(self, size_bytes: int, keys: int) -> None:
        """Count bytes of the response and keys that were looked at. Give up the turn if it has been long enough."""
        self._bytes += size_bytes
        if self._bytes > self._bytes_max:
            text = f"the response would have more than {self._bytes_max} bytes: read in pages, with a limit"
            raise errors.own(Code.RESOURCE_EXHAUSTED, text)
        seconds, scheduler = keys * _KEY_S + size_bytes * _BYTE_S, self._context.backend.node.scheduler
        self._spent_s += seconds
        # Only a long read draws on the share for scans, so that a short one never waits behind it.
        await (scheduler if self._spent_s < SLICE_S else scheduler.scans).reserve(seconds)


def _encode(encoder: Encoder, found: Matches, has_values: bool) -> bytes:
    return encoder(unpack_all(found, has_values))
