"""Puts at half of a cluster's maximum rate, so that their latency shows the effect of other work."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from random import Random
from typing import Any, NamedTuple

from paxoskv import Client, connect
from paxoskv.cli.proof.bench_worker import Keys

CLIENTS = 64
CONNECTIONS = 8
SATURATED_S = 4.0
TIMEOUT_S = 60.0


class Put(NamedTuple):
    """When it began, and how long it took."""

    at_s: float
    took_s: float


class Load(NamedTuple):
    """Clients that overwrite `keys` keys. per_s: half of the maximum rate that they reached."""

    links: Sequence[Client]
    keys: int
    value_bytes: int
    per_s: float = 0.0

    async def put(self, until: asyncio.Task[Any]) -> list[Put]:
        """Put at half load until a task is done, or without a pause if `per_s` is 0; latencies count from when due."""
        interval_s = CLIENTS / self.per_s if self.per_s else 0.0
        puts: list[Put] = []
        names = Keys(self.keys)

        async def write(number: int) -> None:
            rng = Random(number)
            due_s = time.monotonic() + rng.random() * interval_s
            while not until.done():
                await asyncio.sleep(max(0.0, due_s - time.monotonic()))
                await self.links[number % len(self.links)].put(names.any(rng), bytes(self.value_bytes))
                now_s = time.monotonic()
                puts.append(Put(due_s, now_s - due_s))
                due_s = due_s + interval_s if interval_s else now_s

        await asyncio.gather(*map(write, range(CLIENTS)))
        return puts


@asynccontextmanager
async def half_load(endpoints: str, keys: int, value_bytes: int) -> AsyncIterator[Load]:
    """Connect, measure the maximum rate, and yield a load at half of it."""
    async with AsyncExitStack() as stack:
        links = [await stack.enter_async_context(connect(endpoints, timeout_s=TIMEOUT_S)) for _ in range(CONNECTIONS)]
        load = Load(links, keys, value_bytes)
        saturated = await load.put(asyncio.create_task(asyncio.sleep(SATURATED_S)))
        yield load._replace(per_s=len(saturated) / SATURATED_S / 2)


def quantile_ms(taken_s: Sequence[float], quantile: float) -> float:
    """Return a quantile of the durations in milliseconds, or 0 if there are none."""
    return round(sorted(taken_s)[int(len(taken_s) * quantile)] * 1000, 3) if taken_s else 0.0
