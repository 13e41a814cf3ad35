"""Clients that fill a store, in every way in which they can make a node keep something."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from itertools import count
from typing import NamedTuple

from paxoskv.aio import Client, connect
from paxoskv.client.results import GrantResult, PutResult
from paxoskv.client.transport import reply_validation
from paxoskv.errors import LeaseNotFound, PaxoskvError, QuotaExceeded
from paxoskv.kv import commands, operations, replies

PREFIX = b"fill/"
LEASE_TTL_S = 987_654
"""It tells the leases of these clients from all others."""
_PAUSE_S = 0.2


class Written(NamedTuple):
    """The most that a write changes: the number of keys, and the size of their new and old values."""

    keys: int
    new_bytes: int = 0
    old_bytes: int = 0


class FillMethod(NamedTuple):
    """A way to fill a store. write: makes the write with a number. writers: how many run at the same time."""

    write: Callable[[Client, int], Awaitable[PutResult | GrantResult]]
    writers: int
    written: Written


async def _leave_session(kv: Client, value_bytes: int) -> PutResult:
    """Act as a client that is killed after its first write, which asks for the previous value."""
    send, deadline_s = kv._state.writer.write_freely, kv._deadline_s()
    _, reply = await send(deadline_s, reply_validation.reply_to(commands.OPEN_SESSION), commands.open_session())
    put = operations.put_with(PREFIX + b"reply", os.urandom(value_bytes), options=operations.PREVIOUS)
    ballot, reply = await send(deadline_s, reply_validation.write_answer, commands.write(reply[3], 1, 0, put))
    return PutResult(revision=reply[1], slot=reply[2], ballot=ballot, written=reply[0] == replies.APPLIED)


LARGE_VALUES = FillMethod(
    lambda kv, at: kv.put(PREFIX + b"large/%d" % at, os.urandom(1 << 20)), 16, Written(1, 1 << 20)
)
WAYS = {
    "large values": LARGE_VALUES,
    "tiny keys": FillMethod(
        lambda kv, at: kv.put_many({PREFIX + b"%d/%d" % (at, one): b"" for one in range(100)}), 8, Written(100)
    ),
    "leases": FillMethod(lambda kv, _: kv.grant(LEASE_TTL_S), 256, Written(0)),
    "sessions": FillMethod(lambda kv, _: _leave_session(kv, 0), 256, Written(1)),
    "kept replies": FillMethod(lambda kv, _: _leave_session(kv, 1 << 19), 16, Written(1, 1 << 19, 1 << 19)),
    "history": FillMethod(
        lambda kv, at: kv.put(PREFIX + b"again/%d" % (at % 600), os.urandom(100_000)), 16, Written(1, 100_000, 100_000)
    ),
}


async def write_forever(
    endpoints: Sequence[str], way: FillMethod, is_full: asyncio.Event, writes: list[tuple[range, Written]]
) -> None:
    """Write until cancelled, whatever the answers are. is_full: set at the first refusal. writes: see `WriteVolume`."""
    numbers = count()

    async def write(kv: Client) -> None:
        while True:
            try:
                if (result := await way.write(kv, next(numbers))) and way.written.keys:
                    writes.append((range(result.revision, result.revision + 1), way.written))
            except PaxoskvError as error:
                if isinstance(error, QuotaExceeded):
                    is_full.set()
                await asyncio.sleep(_PAUSE_S)

    async with connect(endpoints, wait=False) as kv, asyncio.TaskGroup() as group:
        for _ in range(way.writers):
            group.create_task(write(kv))


async def empty(kv: Client) -> None:
    """Delete all that the writers have left."""
    while (await kv.delete_range(PREFIX, limit=10_000)).more:
        pass
    leases = iter([one.lease async for one in kv.leases() if one.ttl_s == LEASE_TTL_S])

    async def revoke() -> None:
        for lease in leases:
            with suppress(LeaseNotFound):
                await kv.revoke(lease)

    await asyncio.gather(*(revoke() for _ in range(256)))
