"""The processor time for a task, from its put to its end, beside that for a plain item with the same bytes."""

import asyncio
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import count, product
from pathlib import Path

import uvloop

import paxoskv
from scripts.cluster import NODES, PATIENCE_S, cluster
from scripts.measure.meters import processor_s, settle
from scripts.measure.queue_load import PLACES
from scripts.measure.queues import THREADS, add
from scripts.measure.results import OURS, Table

PLAIN = "plain"
ROUNDS = 5
SLOWDOWN = 10
"""Single puts and threads each make an item about so much slower, so their rows have fewer items."""

_ADDRESS = "ana@example.com"


@dataclass
class Order:
    """The second argument of the task."""

    number: int
    product: str
    cents: int


class Turn:
    """One new queue, through which so many items pass."""

    _numbers = count()

    def __init__(self, side: str, items: int, is_bulk: bool) -> None:
        self._name = f"measure/{next(self._numbers)}"
        self._is_of_tasks, self._items, self._is_bulk = side == OURS, items, is_bulk
        self._starts = count(1)

    async def with_asyncio(self, kv: paxoskv.Client) -> None:
        """Put the items, and run them as coroutines."""
        tasks, done = paxoskv.Tasks(kv, self._name), asyncio.Event()

        @tasks.task
        async def send(to: str, order: Order) -> None:
            self._note_start(done.set)

        async def work(item: paxoskv.Item) -> None:
            self._note_start(done.set)

        queue, values = paxoskv.Queue(kv, self._name), self._values(send.call)
        if self._is_bulk:
            await queue.put_all(values)
        else:
            for value in values:
                await queue.put(value)
        await (tasks.start(limit=PLACES) if self._is_of_tasks else queue.start(work, limit=PLACES))
        await done.wait()
        await asyncio.gather(tasks.stop(), queue.stop())

    def blocking(self, kv: paxoskv.sync.Client) -> None:
        """Put the items, and run them in threads."""
        tasks, queue = paxoskv.sync.Tasks(kv, self._name), paxoskv.sync.Queue(kv, self._name)

        @tasks.task
        def send(to: str, order: Order) -> None:
            self._note_start(tasks.stop)

        values = self._values(send.call)
        if self._is_bulk:
            queue.put_all(values)
        else:
            for value in values:
                queue.put(value)
        if self._is_of_tasks:
            tasks.run_forever(limit=THREADS)
        else:
            queue.run_forever(lambda _: self._note_start(queue.stop), limit=THREADS)

    def _values(self, call: Callable[[str, Order], bytes]) -> list[bytes]:
        order = Order(12_345, "a pound of tea", 990)
        if self._is_of_tasks:
            return [call(_ADDRESS, order) for _ in range(self._items)]
        return [call(_ADDRESS, order)] * self._items

    def _note_start(self, at_last: Callable[[], object]) -> None:
        if next(self._starts) == self._items:
            at_last()


def measure(parent: Path, rounds: int, backlog: int) -> Table:
    """Return the figures of both sides, which take turns on one cluster."""
    table = Table({OURS: OURS, PLAIN: "plain item"}, title="µs of processor time for each task")
    with cluster(parent) as nodes:
        servers = [nodes.pid(node) for node in NODES]
        for number, is_blocking, is_bulk in product(range(rounds), (False, True), (True, False)):
            row = f"{'put_all' if is_bulk else 'put'} and run{', blocking' * is_blocking}"
            items = backlog // SLOWDOWN ** (is_blocking + (not is_bulk))
            for side in (OURS, PLAIN) if number % 2 else (PLAIN, OURS):
                before_s = _used_s(servers)
                _take(Turn(side, items, is_bulk), nodes.endpoints, is_blocking)
                add(table, side, {row: (_used_s(servers) - before_s) / items * 1e6})
    return table


def _take(turn: Turn, endpoints: str, is_blocking: bool) -> None:
    async def with_asyncio() -> None:
        async with paxoskv.connect(endpoints, timeout_s=PATIENCE_S) as kv:
            await turn.with_asyncio(kv)

    if is_blocking:
        with paxoskv.sync.connect(endpoints, timeout_s=PATIENCE_S) as kv:
            turn.blocking(kv)
    else:
        uvloop.run(with_asyncio())


def _used_s(servers: Sequence[int]) -> float:
    settle(servers)
    return time.process_time() + sum(map(processor_s, servers))
