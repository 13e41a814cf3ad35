"""Targets for the parsers behind etcd's API: HTTP/2 frames, HPACK, protobuf and its JSON form."""

from __future__ import annotations

import asyncio
import json
import time
from enum import EnumType
from random import Random
from typing import Any

import hpack as their_hpack

from paxoskv.etcd import messages
from paxoskv.grpc import hpack, http2
from paxoskv.grpc.client import Channel
from paxoskv.grpc.http2 import frame
from paxoskv.grpc.protobuf import BadMessage, Field, Message, UInt32, UInt64, decode, encode, fields_of, signed
from paxoskv.grpc.protojson import from_json, to_json
from paxoskv.grpc.server import Server, ServerCall, ServerConnection
from paxoskv.internal.memory_budget import MemoryBudget
from paxoskv.internal.time_budget import LoopScheduler
from scripts.fuzz.noise import Noise
from scripts.fuzz.target import REFUSED, TAKEN, Tally, Target, decoder, demand

CLASSES = [one for one in vars(messages).values() if isinstance(one, type) and Message in one.__mro__[1:]]
_ODD_JSON: tuple[object, ...] = (
    None,
    True,
    -1,
    1 << 64,
    0.5,
    1e999,
    "",
    "=",
    "-1",
    "\ud800",
    "é",
    [],
    [[]],
    [None],
    {},
)


# Messages


def random_message(cls: type[Message], rng: Random, depth: int = 0) -> Any:
    """Return a message in which about half of the fields are set."""
    message = cls()
    for field in fields_of(type(message)):
        if rng.random() < 0.6 and depth < 5:
            values = [_random_value(field, rng, depth) for _ in range(rng.randint(1, 1 + field.is_repeated))]
            setattr(message, field.name, values if field.is_repeated else values[0])
    return message


def _random_value(field: Field, rng: Random, depth: int) -> object:
    if field.is_message:
        return random_message(field.type, rng, depth + 1)
    if isinstance(field.type, EnumType):
        return rng.randrange(len(field.type))
    number = (1 << rng.randrange(64)) + rng.choice((-1, 0, 1)) ^ rng.choice((0, 0, (1 << 64) - 1))
    raw = rng.randbytes(rng.choice((0, 1, 2, 3, 127, 128)))
    numbers = {int: signed(number), UInt64: number, UInt32: number & 0xFFFFFFFF, bool: True}
    return {bytes: raw, str: raw.decode("latin-1"), **numbers}[field.type]


def _make_protobuf(noise: Noise) -> tuple[type[Message], bytes]:
    cls = noise.rng.choice(CLASSES)
    return cls, noise.spoil(encode(random_message(cls, noise.rng)))


def _make_json(noise: Noise) -> tuple[type[Message], object]:
    def spoiled(value: object) -> object:
        if noise.rng.random() < 0.1:
            return noise.rng.choice(_ODD_JSON)
        if isinstance(value, dict):
            return {name: spoiled(one) for name, one in value.items()}
        return list(map(spoiled, value)) if isinstance(value, list) else value

    cls = noise.rng.choice(CLASSES)
    return cls, spoiled(to_json(random_message(cls, noise.rng)))


def _check_message(message: Message) -> None:
    """Whatever was accepted can be written in both forms, and read again."""
    cls, encoded = type(message), encode(message)
    demand(encode(decode(cls, encoded)) == encoded, "its bytes are read differently", message)
    again = from_json(cls, json.loads(json.dumps(to_json(message))))
    demand(encode(again) == encoded, "its JSON is read differently", message)


# Headers


def request_headers(path: bytes) -> dict[bytes, bytes]:
    """Return the headers that begin a call."""
    pseudo = {b":method": b"POST", b":scheme": b"http", b":path": path, b":authority": b"localhost"}
    return {**pseudo, b"content-type": b"application/grpc"}


def _make_blocks(noise: Noise) -> list[bytes]:
    rng, encoder = noise.rng, their_hpack.Encoder()
    encoder.header_table_size = rng.choice((0, 100, 4096))
    headers = [{**request_headers(b"/a"), b"x": rng.randbytes(rng.choice((0, 9)))} for _ in range(3)]
    blocks = [encoder.encode(one.items(), huffman=rng.random() < 0.7) for one in headers]
    return [*blocks, noise.spoil(rng.choice(blocks)), blocks[-1]]


def _take_blocks(blocks: list[bytes]) -> None:
    """Whatever we accept, the reference library must accept with the same result."""
    ours, theirs = hpack.Decoder(), their_hpack.Decoder()
    for block in blocks:
        demand(ours.decode(block) == dict(theirs.decode(block, raw=True)), "the library reads other headers", blocks)


# Frames


class Pipe(asyncio.Transport):
    """A transport in memory. written: what the other side has not read yet."""

    def __init__(self, protocol: asyncio.Protocol) -> None:
        super().__init__()
        self.written = bytearray()
        self.is_read = True
        self._protocol = protocol
        self._is_closing = self._is_full = False
        protocol.connection_made(self)

    def read(self) -> bytes:
        """Take all that was written."""
        data, self.written = bytes(self.written), bytearray()
        if self._is_full and not self._is_closing:
            self._is_full = False
            self._protocol.resume_writing()
        return data

    def write(self, data: bytes | bytearray | memoryview[Any]) -> None:
        self.written += data
        if len(self.written) > self._high and not self._is_full:
            self._is_full = True
            self._protocol.pause_writing()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._high = high or 0

    def get_write_buffer_size(self) -> int:
        return len(self.written)

    def pause_reading(self) -> None:
        self.is_read = False

    def resume_reading(self) -> None:
        self.is_read = True

    def is_closing(self) -> bool:
        return self._is_closing

    def close(self) -> None:
        if not self._is_closing:
            self._is_closing = True
            asyncio.get_running_loop().call_soon(self._protocol.connection_lost, None)

    abort = close


def framed(message: bytes) -> bytes:
    """Return a gRPC message with its length in front."""
    return http2.MESSAGE_HEAD.pack(0, len(message)) + message


def _frames_of_a_call(noise: Noise, stream: int, headers: dict[bytes, bytes]) -> list[bytes]:
    rng, block, data = noise.rng, hpack.encode(headers), framed(bytes(noise.rng.choice((0, 9, 200))))
    number = rng.choice((1, 1, 7, 100, 70_000, http2.WINDOW_MAX)).to_bytes(4)
    heads = (
        frame(http2.HEADERS, http2.END_HEADERS, stream, block),
        frame(http2.HEADERS, http2.END_HEADERS | http2.PADDED | http2.HAS_PRIORITY, stream, bytes(6) + block),
        frame(http2.HEADERS, 0, stream, block[:9]) + frame(http2.CONTINUATION, http2.END_HEADERS, stream, block[9:]),
    )
    others = (
        frame(http2.DATA, http2.END_STREAM, stream, data),
        frame(http2.DATA, 0, stream, data[:3]) + frame(http2.DATA, http2.PADDED, stream, b"\1" + data[3:] + b"\0"),
        frame(http2.WINDOW_UPDATE, 0, rng.choice((0, 1, stream)), number),
        frame(http2.SETTINGS, 0, 0, http2.INITIAL_WINDOW_SIZE.to_bytes(2) + number),
        frame(http2.RST_STREAM, 0, rng.choice((1, stream)), number),
        frame(http2.PING, 0, 0, bytes(8)),
        frame(rng.randrange(11), rng.randrange(64), rng.choice((0, stream)), rng.choice((b"", number, block))),
    )
    return [noise.spoil(one) if rng.random() < 0.05 else one for one in (rng.choice(heads), *rng.sample(others, 3))]


async def _feed(connection: http2.Connection[Any], pipe: Pipe, frames: list[bytes], tally: Tally) -> None:
    escaped: list[object] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: escaped.append(context))
    for one in frames:
        connection.data_received(one)
        await asyncio.sleep(0)
        if pipe.is_closing():
            break
    tally.count(REFUSED if pipe.is_closing() else TAKEN)
    pipe.close()
    await asyncio.sleep(0)
    demand(not escaped, f"the event loop got {escaped}", frames)
    demand(not connection.streams and not connection.blocked_bytes, "a stream outlives its connection", frames)


async def _server_frames(noise: Noise, inputs: int, tally: Tally) -> None:
    def answer(call: ServerCall, path: bytes, request: bytes) -> None:
        noise.rng.choice((call.send, call.finish))(request * noise.rng.choice((1, 400)))

    server = Server(answer, {b"/stream"}, MemoryBudget(), LoopScheduler(asyncio.get_running_loop(), time.monotonic))
    for _ in range(inputs):
        frames = noise.pieces(http2.PREFACE + frame(http2.SETTINGS, 0, 0))
        for stream in (1, 3, 5):
            frames += _frames_of_a_call(noise, stream, request_headers(noise.rng.choice((b"/one", b"/stream"))))
        connection = ServerConnection(server)
        await _feed(connection, Pipe(connection), frames, tally)
        is_kept = server.request_bytes or server.backlog.size_bytes or server.connections
        demand(not is_kept, "memory is not freed", frames)


async def _client_frames(noise: Noise, inputs: int, tally: Tally) -> None:
    for _ in range(inputs):
        channel = Channel(b"http", b"localhost")
        pipe, frames = Pipe(channel), [frame(http2.SETTINGS, 0, 0)]
        for size in (1, 70_000):
            call = channel.open("/stream")
            call.send(bytes(size))
            frames += _frames_of_a_call(noise, call.id, {b":status": b"200", b"grpc-status": b"5"})
        await _feed(channel, pipe, frames, tally)


GRPC = (
    Target("protobuf", 200, decoder(_make_protobuf, lambda made: _check_message(decode(*made)), BadMessage)),
    Target("protojson", 200, decoder(_make_json, lambda made: _check_message(from_json(*made)), BadMessage)),
    Target("hpack", 200, decoder(_make_blocks, _take_blocks, hpack.BadHeaders)),
    Target("http2-server", 200, _server_frames),
    Target("http2-client", 200, _client_frames),
)
