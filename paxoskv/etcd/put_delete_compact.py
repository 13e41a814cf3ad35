"""Put, DeleteRange and Compact."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial

from paxoskv.etcd import errors, responses
from paxoskv.etcd.call_context import Context
from paxoskv.etcd.messages import CompactionRequest, DeleteRangeRequest, PutRequest
from paxoskv.etcd.ranges import Scan, interval
from paxoskv.grpc.protobuf import MASK_64, Part
from paxoskv.grpc.status import Code, RpcError
from paxoskv.kv import operations as ops
from paxoskv.kv.commands import COMPACT
from paxoskv.kv.history.recent_changes import Compacted
from paxoskv.kv.limits import BULK_KEYS_MAX
from paxoskv.kv.replies import APPLIED, DENIED, REPLY_TOO_LARGE
from paxoskv.kv.state.range_queries import Query
from paxoskv.node.api import WriteResult
from paxoskv.node.request_types import Refusal


def put_command(request: PutRequest) -> ops.Operation:
    """Return the operation for a put. Raises: RpcError."""
    if not request.key:
        raise errors.empty_key()
    options = ops.PREVIOUS if request.prev_kv else 0
    if request.ignore_value:
        if request.value:
            raise errors.value_provided()
        options |= ops.KEEP_VALUE | ops.MUST_EXIST
    if request.ignore_lease:
        if request.lease:
            raise errors.lease_provided()
        options |= ops.KEEP_LEASE | ops.MUST_EXIST
    if options or request.lease < 0:
        return ops.PUT_WITH, request.key, request.value, request.lease & MASK_64, options
    return ops.PUT, request.key, request.value, request.lease


def put(context: Context, request: PutRequest) -> None:
    """Answer Put. It needs no task, which would cost as much as the rest of the call."""
    context.node.write(context.caller, put_command(request), context.call, partial(_answer_put, context, request))


def _answer_put(context: Context, request: PutRequest, outcome: WriteResult | Refusal) -> None:
    if isinstance(outcome, Refusal):
        context.fail(outcome)
    elif outcome.code != APPLIED:
        context.fail(refusal(context, outcome, [request]))
    elif request.prev_kv:
        previous, *_ = outcome.values
        context.finish(responses.with_key(context.backend.header(outcome.revision), request.key, previous))
    else:
        context.finish(context.backend.header(outcome.revision))


def refusal(context: Context, reply: WriteResult, puts: Iterable[PutRequest]) -> RpcError:
    """Return the error for a refused write that this node has applied.

    The store denies the use of a lease that does not exist. Clients have to hear that it is gone, to grant a new one.
    """
    if reply.code != DENIED:
        return errors.of_reply(reply.code)
    try:
        lacks_lease = any(one.lease and not context.node.reader.has_lease(one.lease & MASK_64) for one in puts)
    except Refusal as loading:  # the node has dropped its state; raised in the callback of a put, this would end it
        return errors.of_status(loading.status, loading.message)
    return errors.lease_not_found() if lacks_lease else context.denial()


def delete_command(request: DeleteRangeRequest) -> ops.Operation:
    """Return the operation for a delete. Raises: RpcError."""
    options = ops.BULK | (ops.PREVIOUS if request.prev_kv else 0)
    return ops.DELETE_RANGE, *interval(request.key, request.range_end), 0, options


async def delete_range(context: Context, request: DeleteRangeRequest) -> bytes | None:
    """Answer DeleteRange."""
    reply = await context.attempt(delete_command(request))
    if reply.code == REPLY_TOO_LARGE:
        with Scan(context) as scan:
            await scan.before_delete([interval(request.key, request.range_end)])
            reply = await context.write(delete_command(DeleteRangeRequest(request.key, request.range_end)))
            count, *_ = reply.values
            (parts,) = await read_deleted(scan, reply.revision, [request]) if count else ([],)
            return await scan.respond([responses.deleted(context.backend.header(reply.revision), count), *parts])
    if reply.code != APPLIED:
        raise refusal(context, reply, ())
    count, _, previous = reply.values
    return responses.deleted(context.backend.header(reply.revision), count) + responses.prev_kvs(previous)


async def read_deleted(scan: Scan, revision: int, deletes: list[DeleteRangeRequest]) -> list[list[Part]]:
    """Return `prev_kvs` for each delete of a revision, from the history. They did not fit in the reply to the write."""
    intervals = [interval(one.key, one.range_end) for one in deletes]
    previous: list[list[Part]] = [[] for _ in deletes]
    try:
        if scan.context.machine.revision < revision:  # a follower may have failed to catch up with its own write
            await scan.fresh()
        await scan.begin(BULK_KEYS_MAX)
        for index in (index for index, one in enumerate(deletes) if one.prev_kv):
            for start, end in _without(intervals[index], intervals[:index]):
                found = await scan.select(Query(start, end, revision=revision - 1, is_running=True), keys=0)
                previous[index] += (await scan.encode(responses.prev_kvs, found.matches))[0]
    except (Refusal, RpcError, Compacted) as error:
        raise errors.own(Code.UNKNOWN, f"the keys were deleted, but cannot be returned: {error}") from None
    return previous


def _without(bounds: tuple[bytes, bytes], earlier: list[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
    """Yield the parts of an interval that earlier deletes have left. An end of b"" means no upper bound."""
    start, end = bounds
    for first, after in sorted(earlier):
        if end and first >= end:
            break
        if start < first:
            yield start, first
        if not after:
            return
        start = max(start, after)
    if not end or start < end:
        yield start, end


async def compact(context: Context, request: CompactionRequest) -> bytes:
    """Answer Compact. In etcd, a watch can still begin at the compacted revision, so the store keeps one more."""
    await context.fresh()
    context.node.admin.require(context.caller, "compact")  # before an error tells anything about the history
    compacted = context.node.reader.client_compaction
    if request.revision > context.machine.revision:
        raise errors.future_revision()
    if request.revision < 0 or (compacted and request.revision <= compacted + 1):
        raise errors.compacted()
    return context.backend.header((await context.write((COMPACT, max(request.revision - 1, 0)))).revision)
