"""The throughput of a full queue with a growing number of consumers."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress

from paxoskv import Queue, connect

CONSUMERS = (1, 8, 64)
TTL_S = 600.0
TIMEOUT_S = 60.0


async def take_out(queue: Queue) -> None:
    """Take a value out at once."""
    await queue.get(0)


async def work_on(queue: Queue) -> None:
    """Claim a value and release it as done, without doing any work."""
    async with queue.claim(0):
        pass


WAYS: dict[str, Callable[[Queue], Awaitable[None]]] = {"get": take_out, "claim": work_on}

Rates = dict[tuple[str, int], list[float]]
"""Way and number of consumers -> values a second, turn by turn."""


async def run(endpoints: str, rounds: int, seconds: float, values: int, held: int) -> Rates:
    """Let 1, 8 and 64 consumers empty the queue in turn, each with a client of its own, beside `held` claims.

    values: the length of the queue when a turn begins. The turn ends when they are gone or its time is over.
    """
    rates: Rates = {(way, count): [] for way in WAYS for count in CONSUMERS}
    async with AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(connect(endpoints, timeout_s=TIMEOUT_S)) for _ in range(CONSUMERS[-1])
        ]
        queues = [Queue(one, "measured", ttl_s=TTL_S) for one in clients]
        await _fill(queues[0], held)
        for _ in range(held):
            await stack.enter_async_context(queues[0].claim())
        for _ in range(rounds):
            for (way, count), found in rates.items():
                await _fill(queues[0], held + values)
                found.append(await _rate(WAYS[way], queues[:count], seconds))
    return rates


async def _fill(queue: Queue, size: int) -> None:
    missing = size - await queue.size()
    await asyncio.gather(*(queue.put("x" * 100) for _ in range(missing)))


async def _rate(way: Callable[[Queue], Awaitable[None]], queues: list[Queue], seconds: float) -> float:
    """Return the values consumed per second, until the time is over or the queue is empty."""
    began_s = time.perf_counter()
    taken_s = [began_s]

    async def consume(queue: Queue) -> None:
        with suppress(TimeoutError):
            while time.perf_counter() < began_s + seconds:
                await way(queue)
                taken_s.append(time.perf_counter())

    await asyncio.gather(*map(consume, queues))
    return (len(taken_s) - 1) / (taken_s[-1] - began_s)
