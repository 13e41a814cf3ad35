"""One connection that carries frames: greetings in time, reasons given, bounded queues, few writes (H1, H5, P33)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from typing import Any, cast

import pytest

from paxoskv.net import protocol, stream
from paxoskv.net.frames import HELLO_FRAME_BYTES_MAX, frame
from paxoskv.net.protocol import ProtocolError
from paxoskv.net.stream import Act, FrameStream
from tests.cluster.wire import Wire
from tests.security import Security, also_with_tls, security as security
from tests.support import eventually

WRITE_BYTES_MAX = 1 << 20


class CountingTransport:
    """Passes everything on to the real transport, and counts what is written."""

    def __init__(self, transport: asyncio.BaseTransport) -> None:
        self.writes = 0
        self._transport = transport

    def write(self, data: bytes) -> None:
        self.writes += 1
        cast(asyncio.Transport, self._transport).write(data)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)


class Listener(FrameStream):
    """The listener's end. got: payloads. ended: why it was closed, once it was.

    A payload `bad` is a fault, `unforeseen` an error of ours that comes up while it is read, `entered` one afterwards.
    """

    counter: CountingTransport

    def __init__(self) -> None:
        super().__init__(WRITE_BYTES_MAX)
        self.got: list[bytes] = []
        self.ended: list[str] = []

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.counter = CountingTransport(transport)
        super().connection_made(cast(asyncio.Transport, self.counter))

    def on_payload(self, payload: bytes) -> Act | None:
        if payload == protocol.encode("bad"):
            raise ProtocolError("this payload is bad")
        if payload == protocol.encode("unforeseen"):
            raise RecursionError("while it is read")
        if payload == protocol.encode("entered"):
            return partial(self._fail_inside, RecursionError)
        if payload == protocol.encode("entered a disk"):
            return partial(self._fail_inside, TimeoutError)
        self.got.append(payload)
        return None

    def _fail_inside(self, error: type[Exception]) -> None:
        raise error("while the node changes")

    def on_closed(self, reason: str) -> None:
        self.ended.append(reason)

    def refusal(self, reason: str) -> bytes | None:
        return protocol.encode("refused", reason)


class House:
    """A listening port. streams, wires: the two ends of every connection, in their order."""

    def __init__(self, security: Security) -> None:
        self._security = security
        self.streams: list[Listener] = []
        self.wires: list[Wire] = []
        self.port = 0

    def open_door(self) -> Listener:
        self.streams.append(Listener())
        return self.streams[-1]

    async def pair(self) -> tuple[Wire, Listener]:
        """Return both ends of a new connection."""
        count = len(self.streams)
        self.wires.append(wire := await Wire.dial(self.port, self._security.client()))
        await eventually(lambda: len(self.streams) > count and self.streams[-1].is_open)
        return wire, self.streams[-1]


@pytest.fixture
async def house(security: Security) -> AsyncIterator[House]:
    """An open port."""
    house = House(security)
    async with security.listening(house.open_door) as house.port:
        yield house
    for wire in house.wires:
        await wire.close()
    await eventually(lambda: all(listener.ended for listener in house.streams))


async def test_payloads_go_both_ways_in_order(house: House) -> None:
    wire, listener = await house.pair()
    wire.send("one")
    wire.send("two")
    await eventually(lambda: len(listener.got) == 2)
    assert listener.got == [protocol.encode("one"), protocol.encode("two")]
    listener.send(protocol.encode("three"))
    listener.send(protocol.encode("four"))
    assert [await wire.receive(), await wire.receive()] == [("three",), ("four",)]
    await wire.close()
    await eventually(lambda: listener.ended)


@also_with_tls
async def test_a_fault_in_the_bytes_ends_the_connection_with_its_reason(house: House) -> None:
    wire, listener = await house.pair()
    wire.send("good")
    wire.send("bad")
    wire.send("never looked at")
    assert await wire.until_closed() == [("refused", "this payload is bad")]
    await eventually(lambda: listener.ended)
    assert listener.ended == ["this payload is bad"]
    assert listener.got == [protocol.encode("good")]


async def test_an_unforeseen_error_while_bytes_are_read_ends_their_connection_and_is_loud(
    house: House, caplog: pytest.LogCaptureFixture
) -> None:
    """H1: whatever a stranger sends can end only its own connection."""
    wire, listener = await house.pair()
    other, _ = await house.pair()
    wire.send("unforeseen")
    assert await wire.until_closed() == [("refused", "internal error while reading input: RecursionError")]
    await eventually(lambda: listener.ended)
    (record,) = [record for record in caplog.records if record.levelname == "ERROR"]
    assert record.exc_info is not None
    assert "please report this" in record.message
    other.send("good")
    await eventually(lambda: house.streams[1].got)


@pytest.mark.parametrize("payload", ["entered", "entered a disk"])
async def test_an_error_while_the_node_changes_state_reaches_the_event_loop(house: House, payload: str) -> None:
    """P38: memory may have changed without its record. The error must reach the event loop and the supervisor.

    That includes an OSError, which loops would treat as a connection error.
    """
    heard: list[BaseException] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: heard.append(context["exception"]))
    wire, _ = await house.pair()
    wire.send(payload)
    await eventually(lambda: heard)
    assert "while the node changes" in str(heard[0])


@pytest.mark.parametrize(
    ("raw", "reason"),
    [
        (b"\x00\x00\x00\x00\x00\x00\x00\x00", "frame length 0"),
        (b"\x80\x00\x00\x00\x00\x00\x00\x00", "frame length 2147483648"),
        (b"\xff\xff\xff\xff\x00\x00\x00\x00", "frame length 4294967295"),
        (frame(b"payload")[:-1] + b"D", "fails its checksum"),
        (frame(b"x" * (HELLO_FRAME_BYTES_MAX + 1)), "is outside 1..4096"),
    ],
    ids=["0", "2 GiB", "4 GiB", "damaged", "before the hello"],
)
async def test_a_malformed_frame_closes_the_stream(house: House, raw: bytes, reason: str) -> None:
    wire, listener = await house.pair()
    wire.write(raw)
    ((_, told),) = await wire.until_closed()
    assert reason in told
    await eventually(lambda: listener.ended)
    assert listener.got == []


async def test_after_the_hello_larger_frames_pass(house: House) -> None:
    wire, listener = await house.pair()
    listener.hello_done(1 << 20)
    wire.send(b"x" * 100_000)
    await eventually(lambda: listener.got)


async def test_an_incomplete_hello_times_out(house: House, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also one that sends a byte now and then: only a whole greeting counts (H5)."""
    monkeypatch.setattr(stream, "HELLO_TIMEOUT_S", 0.1)
    house.wires.append(wire := await Wire.dial(house.port))
    hello = frame(protocol.encode("hello there, how are you"))
    dripping = asyncio.create_task(_drip(wire, hello, house))
    assert await asyncio.wait_for(wire.until_closed(), 20) == [("refused", "no hello within 0.1 s")]
    dripping.cancel()


async def _drip(wire: Wire, data: bytes, house: House) -> None:
    for byte in data:
        if any(listener.closed_because for listener in house.streams):
            return  # a write that fails would discard the unread refusal
        wire.write(bytes([byte]))
        await asyncio.sleep(0.02)


async def test_the_other_side_may_vanish(house: House) -> None:
    wire, listener = await house.pair()
    await wire.close()
    await eventually(lambda: listener.ended)
    assert not listener.is_open
    listener.send(b"into the void")
    listener.close("too late")
    listener.refuse("too late")
    assert len(listener.ended) == 1


@also_with_tls
async def test_a_reader_that_is_too_slow_is_cut_off(house: House) -> None:
    """P33: its queue is bounded, and so is the memory of the node."""
    wire, listener = await house.pair()
    wire.pause_reading()
    sent = 0
    while listener.is_open:
        listener.send(b"x" * (WRITE_BYTES_MAX // 4))
        sent += 1
        assert sent < 1000, "nothing bounds the queue"
        await asyncio.sleep(0)
    await eventually(lambda: listener.ended)
    assert f"more than {WRITE_BYTES_MAX} bytes wait to be read by" in listener.ended[0]


@also_with_tls
async def test_closing_lets_what_was_said_leave_first(house: House) -> None:
    wire, listener = await house.pair()
    for number in range(100):
        listener.send(protocol.encode(number, b"x" * 10_000))
    listener.close("enough")
    assert [items[0] for items in await wire.until_closed()] == list(range(100))


@also_with_tls
async def test_aborting_waits_for_nobody(house: House) -> None:
    wire, listener = await house.pair()
    wire.pause_reading()
    listener.send(b"x" * 500_000)
    await asyncio.sleep(0)
    listener.abort("enough")
    await eventually(lambda: listener.ended)
    assert listener.ended == ["enough"]


async def test_all_frames_of_a_turn_leave_in_one_write(house: House) -> None:
    wire, listener = await house.pair()
    for number in range(50):
        listener.send(protocol.encode(number))
    for number in range(50):
        assert await wire.receive() == (number,)
    assert listener.counter.writes == 1
