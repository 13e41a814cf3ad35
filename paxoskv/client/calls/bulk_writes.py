"""Writes any number of keys, in as many transactions as that takes."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator

from paxoskv.client.calls.partial_writes import Tally

KEYS_MAX = 100
BYTES_MAX = 256 << 10
"""Limits per transaction. Nodes allow 128 operations and 1.5 MiB by default. A larger value is sent alone."""

UNDER_WAY_MAX = 8
"""Concurrent transactions. This many keep the nodes' disks busy."""

Pair = tuple[bytes, bytes]


async def write_all(pairs: Iterable[Pair], write: Callable[[list[Pair]], Awaitable[object]], tally: Tally) -> None:
    """Write all pairs of keys and values, and count them. If a key repeats, its last value wins.

    Raises: the error of `write`, after all running writes have ended.
    """

    async def write_and_count(batch: list[Pair]) -> None:
        await write(batch)
        tally.written += len(batch)

    under_way: dict[asyncio.Task[None], set[bytes]] = {}
    try:
        for batch in _batches(pairs):
            keys = {key for key, _ in batch}
            while len(under_way) >= UNDER_WAY_MAX or any(keys & others for others in under_way.values()):
                await _some_written(under_way)
            under_way[asyncio.create_task(write_and_count(batch))] = keys
        while under_way:
            await _some_written(under_way)
    except asyncio.CancelledError:
        for task in under_way:
            task.cancel()
        raise
    finally:
        if under_way:
            tally.note(await asyncio.gather(*under_way, return_exceptions=True))


async def _some_written(under_way: dict[asyncio.Task[None], set[bytes]]) -> None:
    done, _ = await asyncio.wait(under_way, return_when=asyncio.FIRST_COMPLETED)
    for task in done:
        task.result()
        del under_way[task]


def _batches(pairs: Iterable[Pair]) -> Iterator[list[Pair]]:
    """Yield batches that fit in a transaction and have no key twice."""
    batch: dict[bytes, bytes] = {}
    size_bytes = 0
    for key, value in pairs:
        size_bytes += len(key) + len(value)
        if batch and (key in batch or len(batch) == KEYS_MAX or size_bytes > BYTES_MAX):
            yield list(batch.items())
            batch, size_bytes = {}, len(key) + len(value)
        batch[key] = value
    if batch:
        yield list(batch.items())
