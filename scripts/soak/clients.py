"""A process with a group of clients. Each has one connection, sends few requests, and must always be served.

Commands arrive as lines on standard input: `gather` makes all clients reconnect at the same moment, and `leave` ends
them. Progress is written to standard output as JSON.
"""

from __future__ import annotations

import asyncio
import json
import sys
import time
from itertools import count
from pathlib import Path
from random import Random
from typing import NamedTuple, NoReturn

import click

from paxoskv import Client, PaxoskvError, connect, tls_context
from paxoskv.proof.checker import HistoryWriter
from paxoskv.proof.verifier.recorder import Recorder
from paxoskv.proof.verifier.workload import Rotation
from scripts.soak.names import install

PAUSE_S = 20.0
"""Between two operations of a client, on average."""
KEYS_HOT = 200
OPERATIONS_PER_KEY = 40
"""Counted per group. This keeps the history of a key short and with little concurrency, so it is quick to check."""
TELL_S = 2.0

_MIX = {"put": 4, "get": 4, "cas": 2}


class Tally(NamedTuple):
    """The progress of a group. operations: the total so far. slowest_s, trouble: since the last tally."""

    connected: int
    operations: int
    slowest_s: float
    unserved: int
    trouble: str


class Group:
    """The clients of this process, which have the numbers from `first` on."""

    def __init__(self, endpoints: str, certs: Path, history: HistoryWriter, seed: int, timeout_s: float) -> None:
        self._endpoints = endpoints
        self._tls = tls_context(certs / "ca.pem", certs / "client-crowd.pem", certs / "client-crowd.key")
        self._history = history
        self._recorder = Recorder(history)
        self._keys = Rotation(b"key-", KEYS_HOT, OPERATIONS_PER_KEY)
        self._seed = seed
        self._timeout_s = timeout_s
        self._connected = self._operations = self._unserved = 0
        self._slowest_s = 0.0
        self._trouble = ""
        self._is_over = False
        self._call = asyncio.Event()

    async def follow(self, orders: asyncio.StreamReader) -> None:
        """Do what standard input says, until it says `leave` or ends."""
        while not self._is_over:
            self._is_over = await orders.readline() != b"gather\n"
            self._call.set()
            self._call = asyncio.Event()

    async def tell(self) -> NoReturn:
        """Print a tally now and then, until cancelled."""
        while True:
            await asyncio.sleep(TELL_S)
            self.tell_now()

    def tell_now(self) -> None:
        """Print a tally."""
        tally = Tally(self._connected, self._operations, self._slowest_s, self._unserved, self._trouble)
        click.echo(json.dumps(tally))
        self._slowest_s, self._trouble = 0.0, ""

    async def run(self, number: int) -> None:
        """Run one client until `leave`."""
        random = Random(f"{self._seed} client {number}")
        marks = count(1)
        await asyncio.sleep(random.uniform(0, PAUSE_S))
        while not self._is_over:
            began_s, call = time.monotonic(), self._call
            try:
                async with connect(self._endpoints, timeout_s=self._timeout_s, ssl=self._tls) as kv:
                    self._took(began_s)
                    self._connected += 1
                    try:
                        await self._work(kv, call, number, marks, random)
                    finally:
                        self._connected -= 1
            except PaxoskvError as error:
                self._unserved += 1
                self._trouble = f"client {number}: {type(error).__name__}: {error}"

    async def _work(self, kv: Client, call: asyncio.Event, number: int, marks: count[int], random: Random) -> None:
        """Run one operation after another until a command arrives. Raises: PaxoskvError."""
        process = self._history.new_process()
        while not call.is_set():
            key, began_s = self._keys.take(random), time.monotonic()
            kind = random.choices(list(_MIX), list(_MIX.values()))[0]
            mark = b"%d.%d" % (number, next(marks))
            if kind == "put":
                await self._recorder.put(process, kv, key, mark)
            elif kind == "get":
                await self._recorder.get(process, kv, key)
            else:
                await self._recorder.cas(process, kv, key, self._recorder.known.get(key), mark)
            self._took(began_s)
            self._operations += 1
            try:
                async with asyncio.timeout(random.uniform(0, 2 * PAUSE_S)):
                    await call.wait()
            except TimeoutError:
                continue

    def _took(self, began_s: float) -> None:
        self._slowest_s = max(self._slowest_s, time.monotonic() - began_s)


@click.command()
@click.option("--endpoints", required=True)
@click.option("--certs", type=click.Path(path_type=Path), required=True)
@click.option("--history", type=click.Path(path_type=Path), required=True)
@click.option("--first", type=int, required=True)
@click.option("--count", "number", type=int, required=True)
@click.option("--seed", type=int, required=True)
@click.option("--timeout", type=float, required=True)
def main(endpoints: str, certs: Path, history: Path, first: int, number: int, seed: int, timeout: float) -> None:
    """Run `count` clients."""
    install()
    asyncio.run(_run(endpoints, certs, history, range(first, first + number), seed, timeout))


async def _run(endpoints: str, certs: Path, history: Path, numbers: range, seed: int, timeout_s: float) -> None:
    orders = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(orders), sys.stdin)
    with history.open("w") as stream:
        group = Group(endpoints, certs, HistoryWriter(stream), seed, timeout_s)
        telling = asyncio.create_task(group.tell())
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(group.follow(orders))
            for number in numbers:
                tasks.create_task(group.run(number))
        telling.cancel()
        group.tell_now()


if __name__ == "__main__":
    main()
