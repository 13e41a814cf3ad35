"""Calls on leases that all programs share and that may expire at any time, and on their keys."""

from __future__ import annotations

from paxoskv.errors import LeaseNotFound
from paxoskv.kv import commands, operations as raw, replies
from paxoskv.verification.simulator.workloads.calls.context import ANY, Call, CallContext

_TTLS_S = (0.1, 0.3, 1.0, 1.5)
_NEVER_GRANTED = 1 << 40
_CHOSEN = (0, 0, 0, 0x694D << 48, (1 << 64) - 1)


async def grant(context: CallContext) -> None:
    """Make a lease."""
    ttl_s = context.rng.choice(_TTLS_S)
    ttl_ms = round(ttl_s * 1000)
    chosen = _CHOSEN[sum(context.mark) % len(_CHOSEN)]
    deed = (commands.GRANT_WITH, ttl_ms, chosen, 0) if chosen else (commands.GRANT, ttl_ms)
    op = context.open(context.judge.attempt("write", b"", b"", deed))
    result = await context.settle(op, context.client.grant(ttl_s, id=chosen))
    if result is not None:
        context.judge.leases.append(result.lease)
        context.judge.wrote(op, (replies.APPLIED, result.revision, result.slot, result.lease, ttl_ms))


async def attach(context: CallContext) -> None:
    """Put a key under a lease."""
    key, lease = context.rng.choice(ANY), _some_lease(context)
    op = context.open(context.judge.attempt("write", key, context.mark, raw.put(key, context.mark, lease)))
    result = await context.settle(op, context.client.put(key, context.mark, lease=lease))
    if result is not None:
        previous = (None,) if op.deed[0] == raw.PUT_WITH else ()
        context.judge.wrote(op, (replies.APPLIED, result.revision, result.slot, *previous))


async def keep_alive(context: CallContext) -> None:
    """Renew a lease."""
    lease = _some_lease(context)
    op = context.open(context.judge.ask("lease"))
    try:
        ttl_s = await context.client.keep_alive(lease)
    except LeaseNotFound:
        context.judge.renewed(op, lease, 0)
    else:
        context.judge.renewed(op, lease, round(ttl_s * 1000))


async def revoke(context: CallContext) -> None:
    """End a lease."""
    lease = _some_lease(context)
    op = context.open(context.judge.attempt("write", b"", b"", (commands.REVOKE, lease)))
    result = await context.settle(op, context.client.revoke(lease))
    if result is not None:
        context.judge.wrote(op, (replies.APPLIED, result.revision, result.slot, result.deleted))


async def look_up(context: CallContext) -> None:
    """Look up a lease and its keys."""
    lease = _some_lease(context)
    op = context.open(context.judge.ask("lease"))
    try:
        info = await context.client.time_to_live(lease)
    except LeaseNotFound:
        context.judge.renewed(op, lease, 0)
    else:
        context.judge.looked_up(op, lease, info.keys)


def _some_lease(context: CallContext) -> int:
    """Return one of the latest leases, which may have ended, or one that never existed."""
    return context.rng.choice(context.judge.leases[-4:] or [_NEVER_GRANTED])


READS: dict[Call, int] = {look_up: 2}
WRITES: dict[Call, int] = {grant: 4, attach: 5, keep_alive: 3, revoke: 1}
"""Kinds of calls, and how often each comes among those of a program."""
