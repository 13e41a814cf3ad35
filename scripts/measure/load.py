"""A closed-loop load from paxoskv's client, or from that of the bare pipeline. `load.go` does the same with etcd's.

It prints "ready" when it has connected. For each line "SECONDS CALLS" on stdin it then works until one of the two is
used up, and prints one line of JSON. A failed call ends it. It uses only the public API of paxoskv, so the interpreter
of any build can run it.
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import json
import os
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AsyncExitStack
from itertools import cycle, islice
from random import random
from typing import TYPE_CHECKING, Any

import uvloop

from paxoskv import Client, Watch, connect, ops

if TYPE_CHECKING:
    from scripts.measure import bare
else:
    import bare  # the top of this checkout is not on the path, because it would hide the paxoskv of another build

PREFIX = b"load/"
WATCHERS = 100
TXN_KEYS = 3
FILLERS = 64
TIMEOUT_S = 300.0
"""Generous, because nodes run many times slower while their instructions are counted."""


class Load:
    """The operations. Each takes a client and the number of a key."""

    def __init__(self, keys: int, value_bytes: int) -> None:
        self.keys = [b"%s%08d" % (PREFIX, number) for number in range(keys)]
        self._value = os.urandom(value_bytes)
        self._events_due = 0
        self._has_all_events = asyncio.Event()

    def put(self, kv: Client, number: int) -> Awaitable[object]:
        """Set a key."""
        return kv.put(self.keys[number], self._value)

    async def get(self, kv: Client, number: int) -> None:
        """Read a key, linearizably."""
        if (await kv.get(self.keys[number])).value != self._value:
            raise SystemExit("a get did not return what was written")

    async def range(self, kv: Client, _: int) -> None:
        """Read all keys."""
        if len((await kv.range(PREFIX, limit=len(self.keys))).entries) != len(self.keys):
            raise SystemExit("a range did not return all keys")

    async def txn(self, kv: Client, number: int) -> None:
        """Compare three keys with conditions that always hold, and set them."""
        keys = [self.keys[number - back] for back in range(TXN_KEYS)]
        compares = [ops.version(key, "<", 1 << 30) for key in keys]
        if not (await kv.txn(compare=compares, then=[ops.put(key, self._value) for key in keys])).succeeded:
            raise SystemExit("the compares of a transaction did not hold")

    async def lease(self, kv: Client, _: int) -> None:
        """Grant a lease and revoke it."""
        await kv.revoke((await kv.grant(60)).lease)

    def watch(self, kv: Client, number: int) -> Awaitable[object]:
        """Set a key that all watchers watch."""
        self._events_due += WATCHERS
        self._has_all_events.clear()
        return self.put(kv, number)

    async def count_events(self, watch: Watch) -> None:
        """Receive the events of one watcher."""
        async for batch in watch.batches():
            self._events_due -= len(batch.events)
            if not self._events_due:
                self._has_all_events.set()

    async def turn(self, op: str, clients: list[Any], seconds: float, calls: int) -> dict[str, float]:
        """Let each client repeat an operation, and return the figures."""
        operation: Callable[[Any, int], Awaitable[object]] = getattr(self, op)
        latencies_s: list[float] = []
        tickets, began_s = iter(range(calls)), time.perf_counter()

        async def repeat(kv: Any) -> None:
            asked_s = time.perf_counter()
            for _ in tickets:
                await operation(kv, int(random() * len(self.keys)))  # randrange costs as much as a bare put
                now_s = time.perf_counter()
                latencies_s.append(now_s - asked_s)
                if (asked_s := now_s) - began_s >= seconds:
                    return

        await asyncio.gather(*map(repeat, clients))
        if op == "watch":
            await asyncio.wait_for(self._has_all_events.wait(), TIMEOUT_S)
        took_s, count = time.perf_counter() - began_s, len(latencies_s)
        latencies_s.sort()
        return {
            "ops": count * (WATCHERS if op == "watch" else 1),
            "seconds": took_s,
            "p50_ms": 1000 * latencies_s[count // 2],
            "p99_ms": 1000 * latencies_s[count * 99 // 100],
        }

    async def fill(self, kv: Client, numbers: Iterator[int]) -> None:
        """Write the keys that reads will find."""
        for number in numbers:
            await self.put(kv, number)


async def main(given: argparse.Namespace) -> None:
    """Connect, and obey the lines on stdin until it ends."""
    load = Load(given.keys, given.value_size)
    async with AsyncExitStack() as stack:
        pool: list[Any] = [
            await bare.Client().connect(given.bare_port)
            if given.bare_port
            else await stack.enter_async_context(connect(given.endpoints, timeout_s=TIMEOUT_S))
            for _ in range(given.connections)
        ]
        if given.op in ("get", "range"):
            numbers = iter(range(given.keys))
            await asyncio.gather(*(load.fill(kv, numbers) for kv in islice(cycle(pool), FILLERS)))
        for kv in islice(cycle(pool), WATCHERS if given.op == "watch" else 0):
            watch = await stack.enter_async_context(kv.watch(PREFIX))
            stack.callback(asyncio.create_task(load.count_events(watch)).cancel)
        _answer("ready")
        clients = list(islice(cycle(pool), given.clients))
        while line := await asyncio.to_thread(sys.stdin.readline):
            seconds, calls = line.split()
            _answer(json.dumps(await load.turn(given.op, clients, float(seconds), int(calls))))


def _answer(line: str) -> None:
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("--endpoints", "--op"):
        parser.add_argument(name)
    for name in ("--bare-port", "--clients", "--connections", "--keys", "--value-size"):
        parser.add_argument(name, type=int)
    gc.set_threshold(50_000, 20, 50)  # as `paxoskv bench` does
    uvloop.run(main(parser.parse_args()))
