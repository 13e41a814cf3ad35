"""A worker or the producer of `timed_items`: python queue_load.py SIDE ENDPOINTS work|put

A worker prints the name, the due time and the start of each run. The producer reads lines of a name, a count, the first
due time and the seconds between two, and answers each with the puts per second.
"""

from __future__ import annotations

import asyncio
import importlib
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from datetime import UTC, datetime

import click

import paxoskv

PLACES = 16
RUN_S = 0.02
PRODUCERS = 100

Put = Callable[[str, datetime], Awaitable[object]]


async def run(name: str, due_s: float) -> None:
    """Do the work of one item."""
    click.echo(f"{name} {due_s} {time.time()}")
    await asyncio.sleep(RUN_S)


async def produce(put: Put) -> None:
    """Put what the standard input orders."""
    while order := (await asyncio.to_thread(sys.stdin.readline)).split():
        name, count, first_s, step_s = order[0], int(order[1]), float(order[2]), float(order[3])
        items = ((f"{name}-{one}", datetime.fromtimestamp(first_s + one * step_s, UTC)) for one in range(count))
        began_s = time.monotonic()
        await asyncio.gather(*(_put_each(put, items) for _ in range(PRODUCERS)))
        click.echo(count / (time.monotonic() - began_s))


async def _put_each(put: Put, items: Iterator[tuple[str, datetime]]) -> None:
    for key, at in items:
        await put(key, at)


async def with_paxoskv(endpoints: str, role: str) -> None:
    """Use a `Queue` with its defaults."""

    async def work(item: paxoskv.Item) -> None:
        assert item.key is not None, "each item is put with a key"
        assert item.due is not None, "and with a time"
        await run(item.key, item.due.timestamp())

    async with paxoskv.connect(endpoints, timeout_s=30) as kv:
        queue = paxoskv.Queue(kv, "timed")
        if role == "work":
            await queue.run_forever(work, limit=PLACES)
        else:
            await produce(lambda key, at: queue.put(b"", key=key, at=at))


async def with_arq(endpoint: str, role: str) -> None:
    """Use arq with its defaults, except that it keeps no results, as paxoskv keeps none."""
    arq = importlib.import_module("arq")
    host, _, port = endpoint.rpartition(":")
    settings = arq.connections.RedisSettings(host, int(port), conn_timeout=30)

    async def job(_: object, key: str, due_s: float) -> None:
        await run(key, due_s)

    if role == "work":
        await arq.Worker([arq.func(job, name="job")], redis_settings=settings, max_jobs=PLACES, keep_result=0).main()
    else:
        pool = await arq.create_pool(settings)
        await produce(lambda key, at: pool.enqueue_job("job", key, at.timestamp(), _job_id=key, _defer_until=at))


if __name__ == "__main__":
    asyncio.run((with_arq if sys.argv[1] == "arq" else with_paxoskv)(*sys.argv[2:]))
