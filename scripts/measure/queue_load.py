"""The producer or the workers of `queue_rig`: python queue_load.py CLIENT ADDRESS [CREW]

The producer reads an `Order` from each line of its input, and answers with the items that it has put per second.
With a `Crew`, this program starts workers instead. Each prints its process id once it is connected, and all are killed
when the input ends.

The Python of another build runs this file too, so it imports nothing from `scripts`.
"""

import asyncio
import logging
import multiprocessing.connection
import os
import struct
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from functools import cache, partial
from importlib import import_module
from itertools import batched
from typing import Any

import click
import msgspec
import uvloop

from paxoskv import Item, Queue, connect
from paxoskv.sync import Queue as BlockingQueue, connect as connect_blocking

ASYNCIO, BLOCKING, PGQUEUER = "asyncio", "blocking", "pgqueuer"
PLACES = 100
"""How many items a worker runs at a time as coroutines, and how many PgQueuer fetches with one query."""
START = struct.Struct("dd")
"""What a worker notes for an item: when it has started, and when it was put, or 0 if its value does not say."""
TIMEOUT_S = 60
RETRY_DELAY_S = 3600
VALUES_PER_TXN = 100
TIMED_VALUES_PER_TXN = 60

type Put = Callable[[str, list[bytes], float | None], Awaitable[object]]
type Note = Callable[[bytes], None]


class Order(msgspec.Struct):
    """Put `count` items, or as many as `seconds` allow, with `per_call` in each call. The calls go round the queues.

    value_bytes: a value that is not empty holds the time of its put. pause_s: after each call.
    """

    queues: list[str]
    count: int = sys.maxsize
    per_call: int = 1
    seconds: float | None = None
    value_bytes: int = 0
    pause_s: float = 0.0
    due_s: float | None = None


class Crew(msgspec.Struct):
    """Workers in separate processes, each of which serves all the queues.

    places: how many items of each queue a worker runs at a time.
    notes: the file to which they append a `START` for each item. fails: every item fails, and then awaits its retry.
    """

    queues: list[str]
    notes: str
    workers: int
    places: int
    in_threads: bool
    fails: bool


# Producers


class Calls:
    """The calls of one order, each as a queue and its values."""

    def __init__(self, line: str) -> None:
        self.order = msgspec.json.decode(line, type=Order)
        self._count, self._began_s = 0, time.monotonic()

    def __iter__(self) -> Iterator[tuple[str, list[bytes]]]:
        order = self.order
        for number, first in enumerate(range(0, order.count, order.per_call)):
            value = str(time.time()).encode().ljust(order.value_bytes) if order.value_bytes else b""
            values = [value] * min(order.per_call, order.count - first)
            yield order.queues[number % len(order.queues)], values
            self._count += len(values)
            if order.seconds is not None and time.monotonic() - self._began_s >= order.seconds:
                return

    def per_second(self) -> float:
        """Return the rate of the items that have been put."""
        return self._count / (time.monotonic() - self._began_s)


async def produce(put: Put) -> None:
    """Obey the standard input."""
    while line := await asyncio.to_thread(sys.stdin.readline):
        for name, values in (calls := Calls(line)):
            await put(name, values, calls.order.due_s)
            if calls.order.pause_s:
                await asyncio.sleep(calls.order.pause_s)
        click.echo(calls.per_second())


async def produce_with_asyncio(endpoints: str) -> None:
    """Use the asyncio client. A build whose queue has no `put_all` uses transactions instead."""

    async def put_together(queue: Queue, values: tuple[bytes, ...], at: datetime | None) -> None:
        await kv.txn(then=[await queue.putting(*values, at=at)])

    async def put(name: str, values: list[bytes], due_s: float | None) -> None:
        queue, at = queue_of(name), None if due_s is None else datetime.fromtimestamp(due_s, UTC)
        if len(values) == 1:
            await queue.put(values[0], at=at)
        elif at is None and (put_all := getattr(queue, "put_all", None)):
            await put_all(values)
        else:
            parts = batched(values, TIMED_VALUES_PER_TXN if at else VALUES_PER_TXN, strict=False)
            await asyncio.gather(*(put_together(queue, part, at) for part in parts))

    async with connect(endpoints, timeout_s=TIMEOUT_S) as kv:
        queue_of = cache(partial(Queue, kv))
        await produce(put)


def produce_blocking(endpoints: str) -> None:
    """Use the blocking client in the same way. It gets no items with a time."""
    with connect_blocking(endpoints, timeout_s=TIMEOUT_S) as kv:
        queue_of = cache(partial(BlockingQueue, kv))
        for line in sys.stdin:
            for name, values in (calls := Calls(line)):
                queue = queue_of(name)
                if len(values) == 1:
                    queue.put(values[0])
                elif put_all := getattr(queue, "put_all", None):
                    put_all(values)
                else:
                    for part in batched(values, VALUES_PER_TXN, strict=False):
                        kv.txn(then=[queue.putting(*part)])
                if calls.order.pause_s:
                    time.sleep(calls.order.pause_s)
            click.echo(calls.per_second())


async def produce_with_pgqueuer(url: str) -> None:
    """Install PgQueuer's tables, and use a pool, as its guide to performance advises for producers."""
    asyncpg, pgqueuer = import_module("asyncpg"), import_module("pgqueuer")

    async def keep(_: object) -> None:
        """By default, the pool resets a connection after each use, which would cost every put a second query."""

    async def put(name: str, values: list[bytes], due_s: float | None) -> None:
        count, delay = len(values), None if due_s is None else timedelta(seconds=due_s - time.time())
        await queries.enqueue([name] * count, values, [0] * count, [delay] * count)

    async with asyncpg.create_pool(url, min_size=5, max_size=20, reset=keep) as pool:
        queries = pgqueuer.Queries(pgqueuer.AsyncpgPoolDriver(pool))
        await queries.install()
        await queries.optimize_autovacuum()
        await produce(put)


# Workers


async def work_with_asyncio(endpoints: str, crew: Crew, note: Note) -> None:
    """Run items as coroutines."""

    async def work(item: Item) -> None:
        note(item.value)

    async with connect(endpoints) as kv:
        queues = [Queue(kv, name, retry_delay_s=RETRY_DELAY_S if crew.fails else 0) for name in crew.queues]
        click.echo(os.getpid())
        await asyncio.gather(*(queue.run_forever(work, limit=crew.places) for queue in queues))


def work_blocking(endpoints: str, crew: Crew, note: Note) -> None:
    """Run the items of one queue in threads."""
    (name,) = crew.queues
    with connect_blocking(endpoints) as kv:
        click.echo(os.getpid())
        BlockingQueue(kv, name).run_forever(lambda item: note(item.value), limit=crew.places)


async def work_with_pgqueuer(url: str, crew: Crew, note: Note) -> None:
    """Give the worker a connection of its own, as PgQueuer's guide to performance advises."""
    asyncpg, pgqueuer = import_module("asyncpg"), import_module("pgqueuer")
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(crew.places))
    manager = pgqueuer.QueueManager(pgqueuer.Queries(pgqueuer.AsyncpgDriver(await asyncpg.connect(url))))

    async def work(job: Any) -> None:
        if crew.in_threads:
            await asyncio.to_thread(note, job.payload)
        else:
            note(job.payload)

    for name in crew.queues:
        manager.entrypoint(name)(work)
    click.echo(os.getpid())
    await manager.run(**pgqueuer_limits(crew.places))


def pgqueuer_limits(places: int) -> dict[str, int]:
    """Return the arguments of `run`. A limit slows PgQueuer's query, so only a worker with one place has one."""
    if places == 1:
        return {"batch_size": 1, "max_concurrent_tasks": 1}
    return {"batch_size": PLACES, "max_concurrent_tasks": 0}


def work(client: str, address: str, crew: Crew) -> None:
    """Be one worker, whose work is only to note its start."""
    os.setsid()  # Linux may share the processors among sessions, and every server has its own.
    notes = os.open(crew.notes, os.O_WRONLY | os.O_APPEND)

    def note(value: bytes) -> None:
        os.write(notes, START.pack(time.time(), float(value or 0)))
        if crew.fails:
            raise ValueError("this item is meant to fail")

    if crew.fails:
        logging.basicConfig(filename=os.devnull)  # The worker still pays for each traceback that it logs.
    if client == BLOCKING:
        work_blocking(address, crew, note)
    else:
        uvloop.run((work_with_pgqueuer if client == PGQUEUER else work_with_asyncio)(address, crew, note))


def run_crew(client: str, address: str, crew: Crew) -> None:
    """Fork the workers, which is much quicker than to import the client in each. Fail if one ends by itself."""
    if client == PGQUEUER:
        import_module("asyncpg")
        import_module("pgqueuer")
    fork = multiprocessing.get_context("fork")
    workers = [fork.Process(target=work, args=(client, address, crew)) for _ in range(crew.workers)]
    try:
        for worker in workers:
            worker.start()
        ended = multiprocessing.connection.wait([sys.stdin.fileno(), *(worker.sentinel for worker in workers)])
    finally:
        for running in multiprocessing.active_children():
            running.kill()
    if ended != [sys.stdin.fileno()]:
        sys.exit("a worker has ended by itself")


def main(client: str, address: str, crew: str | None = None) -> None:
    """Be the workers of a crew, or else the producer."""
    if crew is not None:
        run_crew(client, address, msgspec.json.decode(crew, type=Crew))
    elif client == BLOCKING:
        produce_blocking(address)
    else:
        uvloop.run((produce_with_pgqueuer if client == PGQUEUER else produce_with_asyncio)(address))


if __name__ == "__main__":
    main(*sys.argv[1:])
