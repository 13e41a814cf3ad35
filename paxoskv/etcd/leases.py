"""The Lease service. Lease ids are signed in etcd, and unsigned with the same bits in the store."""

from __future__ import annotations

import asyncio
import random
from functools import partial

from paxoskv.etcd import errors, messages as m
from paxoskv.etcd.call_context import Context
from paxoskv.etcd.ranges import Scan
from paxoskv.grpc.protobuf import MASK_64, Part, decode, encode, signed
from paxoskv.grpc.status import RpcError
from paxoskv.kv.command_schema import KeepAlive
from paxoskv.kv.commands import GRANT_WITH, KEEP_ALIVE, REVOKE, SHARED
from paxoskv.kv.key_records import is_deadline
from paxoskv.net import protocol
from paxoskv.node.reads.executor import REFERENCE_BYTES, WINDOW_BYTES

TTL_S_MIN = 2
TTL_S_MAX = 9_000_000_000
_RENEWALS_MAX = 512
"""Leases that one command renews."""
_UNREAD_MAX = 10_000
_PAGE = 250
"""The keys of a lease in one part of a response. The longest ones make about a megabyte."""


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
        ids = [_renewed_id(context, first)]
        while len(ids) < _RENEWALS_MAX and (raw := call.take()) is not None:
            ids.append(_renewed_id(context, raw))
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


def _renewed_id(context: Context, raw: bytes) -> int:
    request = decode(m.LeaseId, raw, 16)
    context.backend.count_request(context, request, len(raw))
    return request.ID


async def _renew(context: Context, leases: list[int]) -> tuple[bytes, dict[int, int]]:
    """Return the header, and the time to live of each lease in ms: 0 if it does not exist. Raises: RpcError."""
    if not leases:
        await asyncio.sleep(0)
        return context.header(), {}
    if context.lacks_login:
        context.node.denial(context.caller, action=KeepAlive.name)
        raise _denial(context)
    reply = await context.write((KEEP_ALIVE, leases), has_session=False)
    ttls_ms, *_ = reply.values
    if not all(ttls_ms):  # the store answers the same for a lease that is gone and for one that is not the user's
        for lease in (lease for lease, ttl_ms in zip(leases, ttls_ms, strict=True) if not ttl_ms):
            if context.node.reader.is_foreign_lease(context.caller, lease):
                raise _denial(context)
    return context.backend.header(reply.revision), dict(zip(leases, ttls_ms, strict=True))


def _denial(context: Context) -> RpcError:
    """Return the error for a renewal that is denied. Clients resume a stream that has lost its login."""
    return errors.rights_changed() if context.lacks_login else errors.denied()


async def time_to_live(context: Context, request: m.LeaseTimeToLiveRequest) -> bytes | None:
    """Answer LeaseTimeToLive."""
    with Scan(context) as scan:
        await scan.fresh()
        found = scan.view.lease(lease := _number(request.ID))
        await _begin(scan, found.keys if found and request.keys else 0)
        if (found := scan.view.lease(lease)) is None:
            return context.header() + encode(m.LeaseTimeToLiveResponse(ID=request.ID, TTL=-1))
        left_s, ttl_s = max(0, found.remaining_ms - 1) // 1000, found.ttl_ms // 1000
        parts: list[Part] = [context.header(), encode(m.LeaseTimeToLiveResponse(None, request.ID, left_s, ttl_s))]
        keys = await scan.run(scan.view.leased(lease)) if request.keys else []
        for at in range(0, len(keys), _PAGE):
            page = keys[at : at + _PAGE]
            parts.append(scan.part(partial(encode, m.LeaseTimeToLiveResponse(keys=page)), len(page)))
            await scan.spend(len(page), len(parts[-1]))
        return await scan.respond(parts)


async def list_leases(context: Context, _: object) -> bytes | None:
    """Answer LeaseLeases, to a user who may read every key that has a lease."""
    with Scan(context) as scan:
        await scan.fresh()
        await _begin(scan, context.machine.leases)
        parts: list[Part] = [context.header()]
        after = 0
        while page := await scan.run(scan.view.lease_ids(after)):
            parts.append(scan.part(partial(_encode_ids, page), len(page)))
            after = page[-1]
        return await scan.respond(parts)


async def _begin(scan: Scan, items: int) -> None:
    await scan.begin(items)
    if items > _PAGE:
        await scan.reserve(WINDOW_BYTES + REFERENCE_BYTES * items)


def _encode_ids(leases: list[int]) -> bytes:
    return encode(m.LeaseLeasesResponse(leases=[m.LeaseId(signed(lease)) for lease in leases]))
