"""The Lock and Election services. They use the same keys as etcd's client libraries, so both exclude each other.

Everybody who wants NAME puts the key NAME/LEASE. The key that was created first holds the lock, or leads.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from functools import partial

from paxoskv.etcd import errors, leases, messages as m, responses
from paxoskv.etcd.context import Context
from paxoskv.etcd.keys import put_command, refusal
from paxoskv.etcd.ranges import interval, keys_of, scanning
from paxoskv.etcd.responses import Found
from paxoskv.etcd.watch import Watcher
from paxoskv.etcd.writes import Command
from paxoskv.grpc.status import Code, RpcError
from paxoskv.kv import operations as ops
from paxoskv.kv.history import Event
from paxoskv.kv.queries import Query
from paxoskv.kv.records import CREATED, MODIFIED
from paxoskv.kv.replies import APPLIED, Reply
from paxoskv.net import protocol
from paxoskv.node.keys.watches import TooManyWatches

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
    return context.backend.header((await context.write((ops.DELETE, request.key)))[1])


async def campaign(context: Context, request: m.CampaignRequest) -> m.CampaignResponse:
    """Answer Campaign when the candidate leads."""
    return m.CampaignResponse(leader=await _acquire(context, request.name, request.lease, request.value))


async def proclaim(context: Context, request: m.ProclaimRequest) -> bytes:
    """Answer Proclaim."""
    own = _given(request.leader)
    put = put_command(m.PutRequest(own.key, request.value, own.lease))
    reply = await context.write(_only_if(ops.CREATED, own.key, own.rev, put)) if own.rev > 0 else None
    if reply is None or not reply[3]:
        raise RpcError(Code.UNKNOWN, "election: not leader")
    return context.backend.header(reply[1])


async def resign(context: Context, request: m.ResignRequest) -> bytes:
    """Answer Resign."""
    own = _given(request.leader)
    reply = await context.write(_only_if(ops.CREATED, own.key, max(own.rev, 0), (ops.DELETE, own.key)))
    return context.backend.header(reply[1])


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
                context.call.send(responses.with_key(context.backend.header(record[MODIFIED]), key, record))
                await context.writable()
                if (event := await events.next()) is None or event[1] is None:
                    break
                record = event[1]


def _given(own: m.LeaderKey | None) -> m.LeaderKey:
    if own is None:
        raise RpcError(Code.UNKNOWN, '"leader" field must be provided')
    return own


def _only_if(target: int, key: bytes, revision: int, operation: Command) -> Command:
    return ops.TXN, [(target, ops.EQUAL, key, None, revision)], [operation], []


def _candidates(name: bytes) -> tuple[bytes, bytes]:
    return name + b"/", protocol.prefix_end(name + b"/")


async def _find(context: Context, name: bytes, before: int = 0) -> tuple[int, Found | None]:
    """Return the revision, and the first candidate; or with `before`, the last one created before that revision."""
    query = Query(
        *_candidates(name), limit=1, descending=bool(before), created=(0, max(before - 1, 0)), order=ops.BY_CREATED
    )
    async with scanning(context, keys_of(context, query)) as scan:
        found = await scan.select(query)
    return found.revision, found.records[0] if found.records and before != 1 else None


async def _acquire(context: Context, name: bytes, lease: int, value: bytes) -> m.LeaderKey:
    """Queue for a name, and return when no older key is left. A call that fails leaves the queue."""
    lease = lease or (await leases.grant(context, m.LeaseGrantRequest(DEFAULT_TTL_S))).ID
    put = m.PutRequest(b"%b/%x" % (name, lease), value, lease, prev_kv=True)
    queued: asyncio.Future[Reply | RpcError] = asyncio.get_running_loop().create_future()
    context.submit(put_command(put), queued.set_result)
    try:
        if isinstance(reply := await asyncio.shield(queued), RpcError):
            raise reply
        await context.fresh()
        if reply[0] != APPLIED:
            raise refusal(context, reply, [put])
        own = m.LeaderKey(name, put.key, reply[3][CREATED] if reply[3] else reply[1], lease)
        await _wait_for_turn(context, own)
    except BaseException:
        queued.add_done_callback(partial(_leave, context, put.key))
        raise
    return own


async def _wait_for_turn(context: Context, own: m.LeaderKey) -> None:
    while True:
        revision, ahead = await _find(context, own.name, own.rev)
        if ahead is None:
            await context.fresh()  # a node that lags must not hand out a lock whose lease has ended
        record = context.machine.get(own.key)
        if record is None or record[CREATED] != own.rev:
            raise RpcError(Code.UNKNOWN, "mutex: session is expired")
        if ahead is None:
            return
        with _Events(context) as events:
            for key in (ahead[0], own.key):
                events.watch(interval(key, b""), revision, protocol.NO_PUT)
            context.backend.lock_waiters.add(events.interrupt)
            try:
                event = await events.next()
            finally:
                context.backend.lock_waiters.remove(events.interrupt)
        if event is None:
            await context.fresh()


def _leave(context: Context, key: bytes, queued: asyncio.Future[Reply | RpcError]) -> None:
    """Delete a key that this call created, unless another call has put it since: that one may hold the lock by now."""

    def report(outcome: Reply | RpcError) -> None:
        if isinstance(outcome, RpcError):
            log.warning("a cancelled lock request stays queued until its lease ends", extra={"reason": str(outcome)})

    reply = queued.result()
    if not isinstance(reply, RpcError) and reply[0] == APPLIED and reply[3] is None:
        context.submit(_only_if(ops.MODIFIED, key, reply[1], (ops.DELETE, key)), report)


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
            self.watches.begin(self, self._number, *bounds, after + 1, options)
        except TooManyWatches as error:
            raise errors.own(Code.RESOURCE_EXHAUSTED, str(error)) from None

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

    def push(self, payload: bytes) -> None:
        number, kind, *rest = protocol.decode(payload)
        if number and kind == protocol.DENIED and self._is_stream:
            self.context.abort(errors.rights_changed())
        elif number:
            self.interrupt()
        elif kind == protocol.EVENTS:
            self._events.extend(event for _, events in rest[1] for event in events)
        if self._events:
            self._arrived.set()
