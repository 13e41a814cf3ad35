"""Waits until a key exists, for `get --wait`."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress

from paxoskv.client import Client, Event, GetResult
from paxoskv.client.calls.watches import retried
from paxoskv.errors import Compacted, Overloaded, PermissionDenied

_RETRY_S = 0.2


async def wait_for_any(
    kv: Client, keys: Sequence[bytes], read: Callable[[], Awaitable[tuple[bytes, GetResult]]]
) -> tuple[bytes, GetResult | Event]:
    """Return one of `keys` as soon as it exists, with its read or its event. This waits through any outage.

    read: returns a key that exists, or else the earliest of its reads. The watches begin right after that read, so
    they also report a key that is deleted again at once.
    """
    while True:
        with _without_log():
            key, result = await retried(read)
        if result.entry is not None:
            return key, result
        with suppress(Compacted):  # the changes since the read are gone, so only another read can tell
            event = await _first_put(kv, keys, result.revision + 1)
            return event.key, event
        await asyncio.sleep(_RETRY_S)  # a stale read may return the same revision again


@contextmanager
def _without_log() -> Iterator[None]:
    """Keep the client's log off standard error. A refused first connection is logged, and the read raises it too."""
    logger, handler = logging.getLogger("paxoskv"), logging.NullHandler()
    logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)


async def _first_put(kv: Client, keys: Sequence[bytes], revision: int) -> Event:
    """Return the first put of any of `keys` that arrives, from `revision` on.

    Raises: Compacted; PermissionDenied if the user may read none of them.
    """
    tasks = [asyncio.create_task(_next_put(kv, key, revision)) for key in keys]
    try:
        allowed = list(tasks)
        while True:
            done, _ = await asyncio.wait(allowed, return_when=asyncio.FIRST_COMPLETED)
            first = min(done, key=tasks.index)
            allowed.remove(first)
            if not (allowed and isinstance(first.exception(), PermissionDenied)):
                return first.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def _next_put(kv: Client, key: bytes, revision: int) -> Event:
    while True:
        with suppress(Overloaded):  # the node has too many watches
            async with kv.watch_key(key, revision=revision, deletes=False) as watch:
                return await watch.next()
        await asyncio.sleep(_RETRY_S)
