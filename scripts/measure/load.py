"""A closed-loop load from paxoskv's client, or from that of the bare pipeline. `load.go` does the same with etcd's.

It prints "ready" when it has connected. For each line "SECONDS CALLS" on stdin it then works until one of the two is
used up, and prints one line of JSON. A failed call ends it, unless --timeout is given. It uses only the public API of
paxoskv, so the interpreter of any build can run it.
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import json
import os
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack
from itertools import cycle, islice
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any

import uvloop

from paxoskv import Client, OutcomeUnknown, Overloaded, Unavailable, Watch, connect, tls_context

if TYPE_CHECKING:
    from paxoskv.cli.verification import bench_operations
    from scripts.measure import bare
else:  # the top of this checkout is not on the path, because it would hide the paxoskv of another build
    sys.path.append(str(Path(__file__).resolve().parents[2] / "paxoskv/cli/verification"))
    import bare
    import bench_operations

WATCHERS = 100
FILLERS = 64
TIMEOUT_S = 300.0
"""Generous, because nodes run many times slower while their instructions are counted."""


class Load:
    """Repeats an operation of `paxoskv bench`. For "watch" that is a put, which all watchers receive."""

    def __init__(self, op: str, keys: int, value_bytes: int, may_fail: bool) -> None:
        self._counted_errors = (Unavailable, Overloaded, OutcomeUnknown) if may_fail else ()
        self._op, self._keys, self._value_bytes = op, bench_operations.Keys(keys), value_bytes
        self._value = os.urandom(value_bytes)
        checks: dict[str, Callable[[Any], bool]] = {
            "get": lambda result: result.value == self._value,
            "range": lambda count: count == keys,
            "txn": lambda result: result.succeeded,
        }
        self._is_right = checks.get(op)
        self._events_due = 0
        self._has_all_events = asyncio.Event()

    async def fill(self, kv: Client, numbers: Iterator[int]) -> None:
        """Write the keys that reads will find."""
        for number in numbers:
            await kv.put(self._keys.key(number), self._value)

    def call_of(self, kv: Client, random: Random) -> bench_operations.Call:
        """Return the call that one client repeats."""
        make = bench_operations.OPERATIONS["put" if self._op == "watch" else self._op]
        return make(kv, self._keys, random, self._value_bytes)

    async def count_events(self, watch: Watch) -> None:
        """Receive the events of one watcher."""
        async for batch in watch.batches():
            self._events_due -= len(batch.events)
            if not self._events_due:
                self._has_all_events.set()

    async def turn(self, clients: list[bench_operations.Call], seconds: float, calls: int) -> dict[str, float]:
        """Let each client repeat its call, and return the figures."""
        latencies_s: list[float] = []
        failed = 0
        tickets, began_s = iter(range(calls)), time.perf_counter()

        async def repeat(call: bench_operations.Call) -> None:
            nonlocal failed
            asked_s = time.perf_counter()
            for _ in tickets:
                try:
                    result = await call()
                    if self._is_right and not self._is_right(result):
                        raise SystemExit(f"a {self._op} had a wrong result")
                except self._counted_errors:
                    failed += 1
                now_s = time.perf_counter()
                latencies_s.append(now_s - asked_s)
                if (asked_s := now_s) - began_s >= seconds:
                    return

        await asyncio.gather(*map(repeat, clients))
        ops = count = len(latencies_s)
        if self._op == "watch":
            ops *= WATCHERS
            await self._await_events(ops)
        took_s = time.perf_counter() - began_s
        latencies_s.sort()
        return {
            "ops": ops,
            "failed": failed,
            "seconds": took_s,
            "p50_ms": 1000 * latencies_s[count // 2],
            "p99_ms": 1000 * latencies_s[count * 99 // 100],
        }

    async def _await_events(self, count: int) -> None:
        self._events_due += count  # those that have arrived during the turn are subtracted already
        if self._events_due:
            self._has_all_events.clear()
            await asyncio.wait_for(self._has_all_events.wait(), TIMEOUT_S)


async def main(given: argparse.Namespace) -> None:
    """Connect, and obey the lines on stdin until it ends."""
    load = Load(given.op, given.keys, given.value_size, may_fail=bool(given.timeout))
    timeout_s = given.timeout or TIMEOUT_S
    context = tls_context(given.ca, given.cert, given.key) if given.ca else None
    async with AsyncExitStack() as stack:
        pool: list[Any] = [
            await bare.Client().connect(given.bare_port)
            if given.bare_port
            else await stack.enter_async_context(connect(given.endpoints, timeout_s=timeout_s, ssl=context))
            for _ in range(given.connections)
        ]
        if given.op in ("get", "range"):
            numbers = iter(range(given.keys))
            await asyncio.gather(*(load.fill(kv, numbers) for kv in islice(cycle(pool), FILLERS)))
        for kv in islice(cycle(pool), WATCHERS if given.op == "watch" else 0):
            watch = await stack.enter_async_context(kv.watch(bench_operations.PREFIX))
            stack.callback(asyncio.create_task(load.count_events(watch)).cancel)
        _answer("ready")
        random = Random()
        clients = [load.call_of(kv, random) for kv in islice(cycle(pool), given.clients)]
        while line := await asyncio.to_thread(sys.stdin.readline):
            seconds, calls = line.split()
            _answer(json.dumps(await load.turn(clients, float(seconds), int(calls))))


def _answer(line: str) -> None:
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("--endpoints", "--op", "--ca", "--cert", "--key"):
        parser.add_argument(name)
    for name in ("--bare-port", "--clients", "--connections", "--keys", "--value-size"):
        parser.add_argument(name, type=int)
    parser.add_argument("--timeout", type=float)
    gc.set_threshold(50_000, 20, 50)  # as `paxoskv bench` does
    uvloop.run(main(parser.parse_args()))
