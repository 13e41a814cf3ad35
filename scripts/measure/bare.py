"""The least that a replicated store on paxoskv's libraries has to do for a put. It shows what the libraries cost.

Node 1 sends the puts that have arrived to two followers as one batch. Every node writes a batch with one synchronous
SQLite commit, and applies it to a dict. A put is acknowledged when node 1 and one follower have it on disk. There are
no ballots, sessions, checksums or history, and no failure is survived.

Run a node with: python bare.py DATABASE PORT [FOLLOWER_PORT...]
"""

from __future__ import annotations

import asyncio
import gc
import itertools
import os
import sys
from collections.abc import Callable
from typing import Any

import aiosqlite
import msgpack
import uvloop

HOST = "127.0.0.1"


class Link(asyncio.Protocol):
    """A connection that carries msgpack values. What is sent in one turn of the loop leaves in one write."""

    _transport: asyncio.WriteTransport

    def __init__(self, on_message: Callable[[Link, Any], None]) -> None:
        self._on_message = on_message
        self._unpacker = msgpack.Unpacker(use_list=False, max_buffer_size=0)
        self._unsent: list[bytes] = []

    def connection_made(self, transport: Any) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        self._unpacker.feed(data)
        for message in self._unpacker:
            self._on_message(self, message)

    def send(self, message: object) -> None:
        """Send a value at the end of this turn."""
        if not self._unsent:
            asyncio.get_running_loop().call_soon(self._flush)
        self._unsent.append(msgpack.packb(message))

    def _flush(self) -> None:
        self._transport.write(b"".join(self._unsent))
        self._unsent.clear()


async def connect(port: int, on_message: Callable[[Link, Any], None]) -> Link:
    """Connect to a node."""
    _, link = await asyncio.get_running_loop().create_connection(lambda: Link(on_message), HOST, port)
    return link


class Client:
    """Puts values through node 1."""

    _link: Link

    def __init__(self) -> None:
        self._numbers = itertools.count()
        self._waiting: dict[int, asyncio.Future[None]] = {}
        self._loop = asyncio.get_running_loop()

    async def connect(self, port: int) -> Client:
        """Connect to node 1, and return this client."""
        self._link = await connect(port, lambda _, number: self._waiting.pop(number).set_result(None))
        return self

    def put(self, key: bytes, value: bytes) -> asyncio.Future[None]:
        """Set a key. The result is ready when two nodes have the value on disk."""
        number = next(self._numbers)
        self._link.send((number, key, value))
        done = self._waiting[number] = self._loop.create_future()
        return done


class Node:
    """A leader or a follower. Both handle what has arrived since their last commit."""

    def __init__(self, database: aiosqlite.Connection) -> None:
        self._database = database
        self._values: dict[bytes, bytes] = {}
        self._arrived: list[tuple[Link, Any]] = []
        self._has_work = asyncio.Event()
        self._copied_slot = 0
        self._has_copy = asyncio.Event()

    def on_message(self, link: Link, message: Any) -> None:
        """Queue a client's put, or the leader's batch."""
        self._arrived.append((link, message))
        self._has_work.set()

    async def lead(self, follower_ports: list[int]) -> None:
        """Replicate one batch after the other."""
        followers = [await connect(port, self._on_copied) for port in follower_ports]
        for slot in itertools.count(1):
            requests = await self._take()
            puts = [(key, value) for _, (_, key, value) in requests]
            batch = msgpack.packb(puts)
            for follower in followers:
                follower.send((slot, batch))
            await self._database.execute("INSERT INTO log VALUES (?, ?)", (slot, batch))
            while self._copied_slot < slot:
                self._has_copy.clear()
                await self._has_copy.wait()
            self._values.update(puts)
            for client, (number, _, _) in requests:
                client.send(number)

    async def follow(self) -> None:
        """Store the leader's batches. A follower that is behind stores several with one commit."""
        while True:
            batches = await self._take()
            rows = ",".join(["(?, ?)"] * len(batches))
            await self._database.execute(f"INSERT INTO log VALUES {rows}", [cell for _, row in batches for cell in row])
            for leader, (slot, batch) in batches:
                leader.send(slot)
                self._values.update(msgpack.unpackb(batch))

    async def _take(self) -> list[tuple[Link, Any]]:
        await self._has_work.wait()
        self._has_work.clear()
        arrived, self._arrived = self._arrived, []
        return arrived

    def _on_copied(self, _: Link, slot: int) -> None:
        if slot > self._copied_slot:
            self._copied_slot = slot
            self._has_copy.set()


async def serve(path: str, port: int, follower_ports: list[int]) -> None:
    """Run a node until it is killed. It prints a line when it listens."""
    async with aiosqlite.connect(path, isolation_level=None) as database:
        await database.executescript(
            "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; CREATE TABLE log (slot INTEGER PRIMARY KEY, batch)"
        )
        node = Node(database)
        async with await asyncio.get_running_loop().create_server(lambda: Link(node.on_message), HOST, port):
            os.write(sys.stdout.fileno(), b"ready\n")
            await (node.lead(follower_ports) if follower_ports else node.follow())


if __name__ == "__main__":
    gc.set_threshold(50_000, 20, 50)  # as a node of paxoskv does
    uvloop.run(serve(sys.argv[1], int(sys.argv[2]), [int(port) for port in sys.argv[3:]]))
