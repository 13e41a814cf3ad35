"""The Lock and Election services. They use the same keys as etcd's client libraries, so both exclude each other.

Everybody who wants NAME puts the key NAME/LEASE. The key that was created first holds the lock, or leads.

A waiter here waits for every older key under NAME/, and meanwhile blocks paxoskv's own clients that come after it.
Those wait only for keys NAME/LEASE whose lease is shared, as all of this API are.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from functools import partial

from paxoskv.etcd import errors, leases, messages as m, responses
from paxoskv.etcd.call_context import Context
from paxoskv.etcd.put_delete_compact import put_command, refusal
from paxoskv.etcd.ranges import Scan, interval
from paxoskv.etcd.responses import Found
from paxoskv.etcd.watch import Watcher
from paxoskv.grpc.status import Code, RpcError
from paxoskv.kv import operations as ops
from paxoskv.kv.history.recent_changes import Event
from paxoskv.kv.key_records import CREATED, MODIFIED, VALUE
from paxoskv.kv.permissions import READ, WRITE
from paxoskv.kv.replies import APPLIED
from paxoskv.kv.state.range_queries import Query
from paxoskv.net import protocol
from paxoskv.node.api import Events, WriteResult
from paxoskv.node.request_types import Caller, Refusal

log = logging.getLogger(__name__)

DEFAULT_TTL_S = 60
"""Of the lease for a request that names none. Nobody renews it."""


async def lock(context: Context, request: m.LockRequest) -> m.LockResponse:
    """Answer Lock when the lock is held."""
    return m.LockResponse(key=(await _acquire(context, request.name, request.lease, b"")).key)


async def unlock(context: Context, request: m.UnlockRequest) -> bytes:
    """Answer Unlock."""
    if not request.key:
        raise errors.empty_key()
    return context.backend.header((await context.write((ops.DELETE, request.key))).revision)


async def campaign(context: Context, request: m.CampaignRequest) -> m.CampaignResponse:
    """Answer Campaign when the candidate leads."""
    return m.CampaignResponse(leader=await _acquire(context, request.name, request.lease, request.value))


async def proclaim(context: Context, request: m.ProclaimRequest) -> bytes:
    """Answer Proclaim."""
    own = _given(request.leader)
    put = put_command(m.PutRequest(own.key, request.value, own.lease))
    reply = await context.write(_only_if(ops.CREATED, own.key, own.rev, put)) if own.rev > 0 else None
    if reply is None or not _has_succeeded(reply):
        raise RpcError(Code.UNKNOWN, "election: not leader")
    return context.backend.header(reply.revision)


async def resign(context: Context, request: m.ResignRequest) -> bytes:
    """Answer Resign."""
    own = _given(request.leader)
    reply = await context.write(_only_if(ops.CREATED, own.key, max(own.rev, 0), (ops.DELETE, own.key)))
    return context.backend.header(reply.revision)


async def leader(context: Context, request: m.LeaderRequest) -> bytes:
    """Answer Leader."""
    await context.fresh()
    revision, first = await _find(context, request.name)
    if first is None:
        raise RpcError(Code.UNKNOWN, "election: no leader")
    return responses.with_key(context.backend.header(revision), *first)


async def observe(context: Context, request: m.LeaderRequest) -> None:
    """Answer Observe: send the leader, and again at each change."""
    await context.fresh()
    while True:
        revision, first = await _find(context, request.name)
        with _Events(context, is_stream=True) as events:
            if first is None:
                events.watch(_candidates(request.name), revision)
                await events.next()
                continue
            key, record = first
            events.watch(interval(key, b""), revision)
            while True:
                with await context.node.backlog.reserve(len(record[VALUE])):
                    context.call.send(responses.with_key(context.backend.header(record[MODIFIED]), key, record))
                await context.writable()
                _, latest, _ = await events.next() or (key, None, None)
                if latest is None:
                    break
                record = latest


def _given(own: m.LeaderKey | None) -> m.LeaderKey:
    if own is None:
        raise RpcError(Code.UNKNOWN, '"leader" field must be provided')
    return own


def _only_if(target: int, key: bytes, revision: int, operation: ops.Operation) -> ops.Operation:
    return ops.TXN, [(target, ops.EQUAL, key, None, revision)], [operation], []


def _has_succeeded(txn: WriteResult) -> bool:
    succeeded, *_ = txn.values
    return bool(succeeded)


def _candidates(name: bytes) -> tuple[bytes, bytes]:
    return name + b"/", protocol.prefix_end(name + b"/")


async def _find(context: Context, name: bytes, before: int = 0) -> tuple[int, Found | None]:
    """Return the revision, and the first candidate; or with `before`, the last one created before that revision."""
    query = Query(
        *_candidates(name), limit=1, descending=bool(before), created=(0, max(before - 1, 0)), order=ops.BY_CREATED
    )
    with Scan(context) as scan:
        await scan.begin(scan.view.keys_of(query))
        found = await scan.run(scan.view.select(query))
    return found.revision, found.records[0] if found.records and before != 1 else None


async def _acquire(context: Context, name: bytes, lease: int, value: bytes) -> m.LeaderKey:
    """Queue for a name, and return when no older key is left. A call that fails leaves the queue."""
    lease = lease or await _new_lease(context, name)
    put = m.PutRequest(b"%b/%x" % (name, lease), value, lease, prev_kv=True)
    queued: asyncio.Future[WriteResult | Refusal] = asyncio.get_running_loop().create_future()
    context.node.write(context.caller, put_command(put), context.call, queued.set_result)
    try:
        if isinstance(reply := await asyncio.shield(queued), Refusal):
            # `queued` holds the original, which would form a cycle with its traceback and keep the request (P79).
            raise Refusal(reply.status, reply.message)
        await context.fresh()
        if reply.code != APPLIED:
            raise refusal(context, reply, [put])
        previous, *_ = reply.values
        own = m.LeaderKey(name, put.key, previous[CREATED] if previous else reply.revision, lease)
        await _wait_for_turn(context, own)
    except BaseException:
        queued.add_done_callback(partial(_leave, context, put.key))
        raise
    return own


async def _new_lease(context: Context, name: bytes) -> int:
    """Grant the lease for a request that names none. The permission comes first, or a denial would leave the lease."""
    start, end = _candidates(name)
    needs = (READ, start, end), (WRITE, start, end)
    if not context.machine.rights.allows_all(context.user, needs):
        await context.fresh()  # this node may not have heard of a new permission yet
        if not context.machine.rights.allows_all(context.user, needs):
            raise context.node.denial(context.caller, (WRITE, start, end), "lock")
    return (await leases.grant(context, m.LeaseGrantRequest(DEFAULT_TTL_S))).ID


async def _wait_for_turn(context: Context, own: m.LeaderKey) -> None:
    while True:
        revision, ahead = await _find(context, own.name, own.rev)
        if ahead is None:
            await context.fresh()  # a node that lags must not hand out a lock whose lease has ended
        if context.node.reader.created(own.key) != own.rev:
            raise RpcError(Code.UNKNOWN, "mutex: session is expired")
        if ahead is None:
            return
        key_ahead, _ = ahead
        with _Events(context) as events:
            for key in (key_ahead, own.key):
                events.watch(interval(key, b""), revision, protocol.NO_PUT)
            context.backend.lock_waiters.add(events.interrupt)
            try:
                event = await events.next()
            finally:
                context.backend.lock_waiters.remove(events.interrupt)
        if event is None:
            await context.fresh()


def _leave(context: Context, key: bytes, queued: asyncio.Future[WriteResult | Refusal]) -> None:
    """Delete a key that this call created, unless another call has put it since: that one may hold the lock by now."""

    def report(outcome: WriteResult | Refusal) -> None:
        if isinstance(outcome, Refusal):
            log.warning("a cancelled lock request stays queued until its lease ends", extra={"reason": str(outcome)})

    reply = queued.result()
    if isinstance(reply, Refusal) or reply.code != APPLIED:
        return
    previous, *_ = reply.values
    if previous is None:
        owner = Caller(context.caller.address, context.caller.user)  # also if the login has ended since the put
        context.node.write(owner, _only_if(ops.MODIFIED, key, reply.revision, (ops.DELETE, key)), None, report)


class _Events(Watcher):
    """The events of a few watches, one after the other. is_stream: the call is a stream, which its client resumes."""

    def __init__(self, context: Context, is_stream: bool = False) -> None:
        super().__init__(context)
        self._is_stream = is_stream
        self._events: deque[Event | None] = deque()
        self._arrived = asyncio.Event()
        self._number = 0

    def watch(self, bounds: tuple[bytes, bytes], after: int, options: int = 0) -> None:
        self._number += 1
        try:
            self.node.watch(self, self._number, *bounds, after + 1, options)
        except Refusal as refused:
            if refused.status != protocol.TOO_MANY_WATCHES:
                raise
            raise errors.own(Code.RESOURCE_EXHAUSTED, refused.message) from None

    async def next(self) -> Event | None:
        """Wait for an event. Return None if a watch has ended: the caller has to read again."""
        while not self._events:
            self.resume()
            self._arrived.clear()
            await self._arrived.wait()
        return self._events.popleft()

    def interrupt(self) -> None:
        """Let `next` return None."""
        self._events.append(None)
        self._arrived.set()

    @property
    def is_writable(self) -> bool:
        return not self._events

    def on_events(self, events: Events, watches: list[int]) -> None:
        self._events.extend(event for _, some in events.changes for event in some)
        if self._events:
            self._arrived.set()

    def on_progress(self, revision: int, age_ms: int | None) -> None:
        """Only events matter here."""

    def on_watch_ended(self, watch: int, refusal: Refusal) -> None:
        if refusal.status == protocol.DENIED and self._is_stream:
            self.context.abort(errors.rights_changed())
        else:
            self.interrupt()
