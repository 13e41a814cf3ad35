"""The two writes of a recipe: one joins a line under a new lease, and one ends that lease."""

from __future__ import annotations

from paxoskv.client.transport.answers import reply_to
from paxoskv.errors import BadRequest, Unavailable
from paxoskv.kv import commands, operations as raw
from paxoskv.kv.replies import Reply
from paxoskv.proof.simulator.calls.desk import ANY, Call, Desk

_LINE = b"l/.lock/"
_LEASES = range(1 << 52, (1 << 52) + 6)
"""Numbers such as recipes choose. They are few, so that a release often finds its lease."""
_TTLS_MS = (100, 300, 1000, 1500)


async def acquire(desk: Desk) -> None:
    """Put a key into the line, under a new lease. Sometimes the lease exists already."""
    rng = desk.rng
    lease = rng.choice(_LEASES)
    put, origin = raw.put(_key_of(lease), desk.mark, lease), (b"host", 1, 0)
    deed = (commands.ACQUIRE, (), (put,), (), lease, rng.choice(_TTLS_MS), origin, rng.choice((_LINE, _LINE, b"")))
    if reply := await _write(desk, deed):
        desk.judge.leases.append(lease)
        if deed[-1] and reply[4][-1]:
            desk.judge.marks.hit("lock has waiters")


async def release(desk: Desk) -> None:
    """Write a result and end a lease, if its key is still in the line."""
    lease = desk.rng.choice(_LEASES)
    is_held = raw.compare(raw.LEASE, raw.EQUAL, _key_of(lease), lease)
    reply = await _write(desk, (commands.RELEASE, (is_held,), (raw.put(desk.rng.choice(ANY), desk.mark),), (), lease))
    if reply and reply[3]:
        desk.judge.marks.hit("lock released")


async def _write(desk: Desk, deed: raw.Operation) -> Reply | None:
    """Return the reply, or None if the store has refused the write."""
    op = desk.open(desk.judge.attempt("write", _LINE, desk.mark, deed))
    try:
        answer = await desk.settle(op, desk.client._write(reply_to(deed[0]), commands.write, deed))
    except BadRequest as error:
        if "until `paxoskv upgrade finish`" not in str(error):
            raise
        raise Unavailable(str(error)) from error  # a recipe would take the steps one by one
    if answer is None:
        return None
    desk.judge.wrote(op, answer[1])
    return answer[1]


def _key_of(lease: int) -> bytes:
    return _LINE + b"%x" % lease


WRITES: dict[Call, int] = {acquire: 3, release: 2}
"""Kinds of calls, and how often each comes among these."""
