"""The Lease service. Lease ids are signed in etcd, and unsigned with the same bits in the store."""

from __future__ import annotations

import asyncio
import random

from paxoskv.etcd import errors, messages as m
from paxoskv.etcd.context import Context
from paxoskv.etcd.ranges import Scan, scanning
from paxoskv.grpc.protobuf import MASK_64, decode, encode, signed
from paxoskv.kv.commands import GRANT_WITH, KEEP_ALIVE, REVOKE, SHARED
from paxoskv.kv.records import is_deadline
from paxoskv.net import protocol

TTL_S_MIN = 2
TTL_S_MAX = 9_000_000_000
_RENEWALS_MAX = 512
"""Leases that one command renews."""
_UNREAD_MAX = 10_000
_PAGE = 2_000


def _number(lease_id: int) -> int:
    """Return the number of a lease in the store, 0 if no lease can have that id."""
    return 0 if is_deadline(lease_id & MASK_64) else lease_id & MASK_64


async def grant(context: Context, request: m.LeaseGrantRequest) -> m.LeaseResponse:
    """Answer LeaseGrant."""
    if request.TTL > TTL_S_MAX:
        raise errors.ttl_too_large()
    ttl_s = max(request.TTL, TTL_S_MIN)
    # Programs choose small ids themselves, and expect those of the server not to collide with them.
    lease = request.ID & MASK_64 or random.randrange(1 << 60, 1 << 62)
    reply = await context.write((GRANT_WITH, ttl_s * 1000, lease, SHARED))
    return m.LeaseResponse(m.ResponseHeader(revision=reply.revision), signed(lease), ttl_s)


async def revoke(context: Context, request: m.LeaseId) -> bytes:
    """Answer LeaseRevoke."""
    if not (lease := _number(request.ID)):
        raise errors.lease_not_found()
    return context.backend.header((await context.write((REVOKE, lease))).revision)


async def keep_alive(context: Context, _: object) -> None:
    """Answer LeaseKeepAlive. Requests that wait together are renewed by one command."""
    call, unread = context.call, 0
    while (first := await call.receive()) is not None:
        ids = [decode(m.LeaseId, first, 16).ID]
        while len(ids) < _RENEWALS_MAX and (raw := call.take()) is not None:
            ids.append(decode(m.LeaseId, raw, 16).ID)
        header, ttls_ms = await _renew(context, [number for number in map(_number, ids) if number])
        context.node.counts.count(protocol.WRITE, protocol.OK)
        for lease_id in ids:
            ttl_ms = ttls_ms.get(_number(lease_id), 0)
            call.send(header + encode(m.LeaseResponse(None, lease_id, ttl_ms and max(1, ttl_ms // 1000))))
        # Responses may wait behind a large read on a slow link. Renewals must go on meanwhile.
        unread = 0 if call.is_writable else unread + len(ids)
        if unread > _UNREAD_MAX:
            await context.writable()
    call.end()


async def _renew(context: Context, leases: list[int]) -> tuple[bytes, dict[int, int]]:
    """Return the header, and the time to live of each lease in ms: 0 if it does not exist. Raises: RpcError."""
    if not leases:
        await asyncio.sleep(0)
        return context.header(), {}
    if context.lacks_login:
        raise errors.rights_changed()
    reply = await context.write((KEEP_ALIVE, leases), has_session=False)
    ttls_ms, *_ = reply.values
    if not all(ttls_ms):  # the store answers the same for a lease that is gone and for one that is not the user's
        for lease in (lease for lease, ttl_ms in zip(leases, ttls_ms, strict=True) if not ttl_ms):
            if context.machine.lease(lease) is not None and not context.machine.may_use_lease(context.user, lease):
                raise errors.rights_changed() if context.lacks_login else errors.denied()
    return context.backend.header(reply.revision), dict(zip(leases, ttls_ms, strict=True))


async def time_to_live(context: Context, request: m.LeaseTimeToLiveRequest) -> bytes:
    """Answer LeaseTimeToLive."""
    await context.fresh()
    async with scanning(context, len(context.machine.leased(_number(request.ID))) * request.keys) as scan:
        lease, header = _number(request.ID), context.header()
        if (view := context.machine.lease(lease)) is None:
            return header + encode(m.LeaseTimeToLiveResponse(ID=request.ID, TTL=-1))
        left_ms = max(0, view.remaining_ms - 1 - context.node.freshness.since_applied_ms())
        parts = [header, encode(m.LeaseTimeToLiveResponse(None, request.ID, left_ms // 1000, view.ttl_ms // 1000))]
        keys = list(context.machine.leased(lease)) if request.keys else []
        for at in range(0, len(keys), _PAGE):
            for key in (page := keys[at : at + _PAGE]):
                context.check_read(key, key + b"\0")
            parts.append(encode(m.LeaseTimeToLiveResponse(keys=page)))
            await scan.count(len(parts[-1]), len(page))
        return b"".join(parts)


async def list_leases(context: Context, _: object) -> bytes:
    """Answer LeaseLeases, to a user who may read every key that has a lease."""
    await context.fresh()
    async with scanning(context, context.machine.leases) as scan:
        parts, after = [context.header()], 0
        while page := context.machine.lease_ids(after, _PAGE):
            parts.append(encode(m.LeaseLeasesResponse(leases=[m.LeaseId(signed(lease)) for lease in page])))
            after = page[-1]
            await _check_keys(context, scan, page)
            await scan.count(len(parts[-1]), len(page))
        return b"".join(parts)


async def _check_keys(context: Context, scan: Scan, leases: list[int]) -> None:
    """Raise RpcError unless the user may read all keys of the leases."""
    if context.node.may_read(context.caller, b"", b""):
        return
    for lease in leases:
        keys = list(context.machine.leased(lease))
        for at in range(0, len(keys), _PAGE):
            for key in (page := keys[at : at + _PAGE]):
                context.check_read(key, key + b"\0")
            await scan.count(0, len(page))
