"""Connections on which the test chooses every byte: clients that never move, peers that lie, and garbage."""

from __future__ import annotations

import asyncio
import random
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from ssl import SSLContext
from typing import Any, Self

from paxoskv.kv import commands
from paxoskv.net import protocol
from paxoskv.net.frames import PEER_FRAME_BYTES_MAX, FrameReader, frame
from tests.support import LOOPBACK

ANSWER_TIMEOUT_S = 60.0
_READ_BYTES = 1 << 16

BOMB = b"\x91" * 1_000
"""An array in an array in an array, never closed."""
NESTED = b"\x91" * 1_015 + b"\x01"
"""The same, whole: more than Python can print."""
GREEDY = b"\xdd\x00\x01\x00\x00" * 500
"""The same, each claiming 65,536 items."""
EXTENSION = b"\x92\x01\xc7\x03\x05abc"
BAD_TEXT = b"\x92\xa2\xff\xfe\x01"
MALFORMED = {
    "nil": frame(b"\xc0"),
    "empty": frame(b"\x90"),
    "map": frame(b"\x81\xa1a\x01"),
    "bomb": frame(BOMB),
    "nested": frame(NESTED),
    "greedy": frame(GREEDY),
    "ext": frame(EXTENSION),
    "utf8": frame(BAD_TEXT),
    "0": struct.pack(">II", 0, 0),
    "4 GiB": struct.pack(">II", (1 << 32) - 1, 0),
    "crc": frame(b"x" * 100)[:-1] + b"y",
}
"""Frames that no port accepts."""


class Wire:
    """One TCP connection. Frames are cut out of what comes in; what goes out is not looked at."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._frames = FrameReader(PEER_FRAME_BYTES_MAX)
        self._payloads: list[bytes] = []

    @classmethod
    async def dial(cls, port: int, ssl: SSLContext | None = None) -> Self:
        """Connect to a port of the loopback interface."""
        return cls(*await asyncio.open_connection(LOOPBACK, port, ssl=ssl))

    def write(self, raw: bytes) -> None:
        """Send bytes as they are."""
        self._writer.write(raw)

    def send(self, *items: Any) -> None:
        """Send one array in a sound frame."""
        self.write(frame(protocol.encode(*items)))

    def write_end(self) -> None:
        """Say that nothing more will come, and go on listening. The other side may have closed already."""
        with suppress(OSError):
            self._writer.write_eof()

    def pause_reading(self) -> None:
        """Read nothing more: what the other side sends fills the buffers of both."""
        self._writer.transport.pause_reading()

    def resume_reading(self) -> None:
        """Read again."""
        self._writer.transport.resume_reading()

    async def receive(self) -> tuple[Any, ...] | None:
        """Return the next array, None when the other side has closed. Raises: TimeoutError."""
        async with asyncio.timeout(ANSWER_TIMEOUT_S):
            while not self._payloads:
                try:
                    data = await self._reader.read(_READ_BYTES)
                except ConnectionError:
                    return None
                if not data:
                    return None
                self._payloads += self._frames.feed(data)
        return protocol.decode(self._payloads.pop(0))

    async def until_closed(self) -> list[tuple[Any, ...]]:
        """Return everything that is said before the other side closes. Raises: TimeoutError."""
        said = []
        while (items := await self.receive()) is not None:
            said.append(items)
        return said

    async def close(self) -> None:
        """Drop the connection at once."""
        self._writer.transport.abort()
        try:
            await self._writer.wait_closed()
        except ConnectionError:
            return


class PlainClient(Wire):
    """A client of one node that stays where it is, whoever leads."""

    number = 0

    @classmethod
    async def welcomed(cls, port: int, ssl: SSLContext | None = None) -> Self:
        """Connect and exchange greetings. The caller has to close the client."""
        client = await cls.dial(port, ssl)
        await client.hello()
        return client

    async def hello(self) -> tuple[Any, ...]:
        """Exchange greetings; return the welcome."""
        self.send(protocol.MAGIC, protocol.PROTOCOL)
        welcome = await self.receive()
        assert welcome is not None, "closed instead of a welcome"
        assert welcome[:2] == (protocol.MAGIC, protocol.PROTOCOL), welcome
        return welcome

    def ask(self, kind: Any, *fields: Any) -> int:
        """Send a request `[kind, number, *fields]`; return its number."""
        self.number += 1
        self.send(kind, self.number, *fields)
        return self.number

    async def answer(self, number: int) -> tuple[Any, ...]:
        """Return what follows the number in the answer to a request, or what its watch is told; news are skipped."""
        while True:
            answer = await self.receive()
            assert answer is not None, f"closed instead of an answer to request {number}"
            if answer[:2] == (0, protocol.EVENTS) and number in answer[4]:
                return answer[1:]
            if answer[0] == number:
                return answer[1:]
            assert answer[0] == 0, f"expected the answer to {number}, got {answer}"
            assert answer[1] != protocol.GOODBYE, answer

    async def request(self, kind: Any, *fields: Any) -> tuple[Any, ...]:
        """Send a request; return (status, ...) of its answer."""
        return await self.answer(self.ask(kind, *fields))

    async def done(self, kind: int, *fields: Any) -> tuple[Any, ...]:
        """Repeat a request until it succeeds; return what follows the status. A repeated write is the same write."""
        while True:
            status, *rest = await self.request(kind, *fields)
            if status == protocol.OK:
                return tuple(rest)
            assert status == protocol.UNAVAILABLE or (kind, status) == (protocol.WRITE, protocol.OUTCOME_UNKNOWN), rest
            await asyncio.sleep(rest[1] / 1000)

    async def open_session(self) -> int:
        """Open a session, retrying during an election, and return its number."""
        return (await self.done(protocol.WRITE, commands.open_session()))[1][3]


@asynccontextmanager
async def wire(port: int) -> AsyncIterator[Wire]:
    """A connection to a port, dropped at the end."""
    connection = await Wire.dial(port)
    try:
        yield connection
    finally:
        await connection.close()


@asynccontextmanager
async def plain_client(port: int, ssl: SSLContext | None = None) -> AsyncIterator[PlainClient]:
    """A welcomed client of the node at a client port."""
    client = await PlainClient.dial(port, ssl)
    try:
        await client.hello()
        yield client
    finally:
        await client.close()


async def answer_to(port: int, raw: bytes) -> list[tuple[Any, ...]]:
    """Send bytes and nothing more; return all that is said until the node closes."""
    async with wire(port) as connection:
        connection.write(raw)
        connection.write_end()
        return await connection.until_closed()


async def assert_no_welcome_for_damaged(hello: bytes, port: int, magic: str) -> None:
    """Send a hello cut at each byte, with each byte changed, and noise. The node may only say why it closes."""
    for cut in range(len(hello)):
        assert await answer_to(port, hello[:cut]) == []
    rng = random.Random(7)
    changed = [hello[:at] + bytes([hello[at] ^ 0x21]) + hello[at + 1 :] for at in range(len(hello))]
    noise = [rng.randbytes(size) for size in (1, 7, 8, 9, 100, 4_096, 100_000) for _ in range(5)]
    for raw in changed + noise:
        assert [said[:2] for said in await answer_to(port, raw)] in ([], [(magic, 0)])
