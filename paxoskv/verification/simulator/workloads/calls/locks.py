"""The two writes of a recipe, which join a line and leave it, and the notice that a holder's key is gone."""

from __future__ import annotations

import asyncio

from paxoskv.client.transport.reply_validation import reply_to
from paxoskv.kv import commands, operations as raw
from paxoskv.kv.replies import Reply
from paxoskv.verification.simulator.workloads.calls.context import ANY, Call, CallContext

_LINE = b"l/.lock/"
_LEASES = range(1 << 52, (1 << 52) + 6)
"""Numbers such as recipes choose. They are few, so that a release often finds its lease."""
_TTLS_MS = (100, 300, 1000, 1500)
_NOTICE_READS = 40
_NOTICE_PAUSE_S = 0.1
"""A notice is overdue after so many reads with this pause, which outlast a timeout of the follower's request."""


async def acquire(context: CallContext) -> None:
    """Put a key into the line, under a new lease. Sometimes the lease exists already."""
    rng = context.rng
    lease = rng.choice(_LEASES)
    put, origin = raw.put(_key_of(lease), context.mark, lease), (b"host", 1, 0)
    deed = (commands.ACQUIRE, (), (put,), (), lease, rng.choice(_TTLS_MS), origin, rng.choice((_LINE, _LINE, b"")))
    if reply := await _write(context, deed):
        context.judge.leases.append(lease)
        if deed[-1] and reply[4][-1]:
            context.judge.marks.hit("lock has waiters")


async def release(context: CallContext) -> None:
    """Write a result and end a lease, if its key is still in the line."""
    lease = context.rng.choice(_LEASES)
    is_held = raw.compare(raw.LEASE, raw.EQUAL, _key_of(lease), lease)
    reply = await _write(
        context, (commands.RELEASE, (is_held,), (raw.put(context.rng.choice(ANY), context.mark),), (), lease)
    )
    if reply and reply[3]:
        context.judge.marks.hit("lock released")


async def unlock(context: CallContext) -> None:
    """Delete a holder's key while its lease keeps another one. The holder must hear of that (P27)."""
    lease = _LEASES.stop + context.rng.getrandbits(48)
    put = raw.put(_key_of(lease), context.mark, lease)
    if not (reply := await _write(context, (commands.ACQUIRE, (), (put,), (), lease, 6000, (b"host", 1, 0), b""))):
        return
    notices: list[int | None] = []
    follower = context.client._state.follower
    follower.follow(lease, notices.append, token=reply[1])
    try:
        await _read_after_pause(context, context.rng.choice((0, _NOTICE_PAUSE_S)))
        value = context.value()
        if await _write(context, raw.txn((), (raw.put(b"l/more", value, lease), raw.delete(_key_of(lease)))), value):
            for _ in range(_NOTICE_READS):
                await _read_after_pause(context, _NOTICE_PAUSE_S)
                if notices:
                    context.judge.marks.hit("holder told")
                    return
            context.judge.complain(f"the holder with lease {lease} was not told that its key was deleted")
    finally:
        follower.unfollow(lease)


async def _read_after_pause(context: CallContext, pause_s: float) -> None:
    context.open(context.judge.ask("lease"))
    await asyncio.sleep(pause_s)
    await context.client.sync()


async def _write(context: CallContext, deed: raw.Operation, value: bytes = b"") -> Reply | None:
    """Return the reply, or None if the store has refused the write."""
    op = context.open(context.judge.attempt("write", _LINE, value or context.mark, deed))
    answer = await context.settle(op, context.client._write(reply_to(deed[0]), commands.write, deed))
    if answer is None:
        return None
    context.judge.wrote(op, answer[1])
    return answer[1]


def _key_of(lease: int) -> bytes:
    return _LINE + b"%x" % lease


WRITES: dict[Call, int] = {acquire: 3, release: 2, unlock: 1}
"""Kinds of calls, and how often each comes among these."""
