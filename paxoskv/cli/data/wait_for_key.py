"""Waits until a key exists, for `get --wait`."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any

from paxoskv.aio import Client, Event, GetResult
from paxoskv.client.calls.watches import retried
from paxoskv.errors import Compacted, Overloaded

_RETRY_S = 0.2


async def wait_for_key(kv: Client, key: bytes, options: Mapping[str, Any]) -> GetResult | Event:
    """Return the read or the event of `key` as soon as it exists. This waits through any outage.

    options: those of the read. The watch begins right after it, so it also reports a key that is deleted again at once.
    """
    while True:
        with _without_log():
            result = await retried(lambda: kv.get(key, **options))
        if result.entry is not None:
            return result
        with suppress(Compacted):  # the changes since the read are gone, so only another read can tell
            return await _next_put(kv, key, result.revision + 1)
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


async def _next_put(kv: Client, key: bytes, revision: int) -> Event:
    while True:
        with suppress(Overloaded):  # the node has too many watches
            async with kv.watch_key(key, revision=revision, deletes=False) as watch:
                return await watch.next()
        await asyncio.sleep(_RETRY_S)
