"""An accepted TLS connection counts what waits, pauses its protocol, and sends everything before it closes (H5)."""

import asyncio
import random
import socket
import ssl
import struct
import weakref
from contextlib import asynccontextmanager

import pytest

from paxoskv.internal.memory_budget import MemoryBudget
from paxoskv.net.frames import frame
from paxoskv.net.stream import FrameStream
from paxoskv.net.tls import write_buffering
from paxoskv.net.tls.contexts import Files, LiveServer, server_side
from paxoskv.net.tls.handshake_throttle import TlsServer
from paxoskv.net.tls.write_buffering import PIECE_BYTES
from tests.certificates import Certificates
from tests.support import LOOPBACK, eventually

DATA = random.Random(1).randbytes(1 << 20)


class Sender(asyncio.Protocol):
    def __init__(self):
        self.transport, self.calls, self.received = None, [], b""

    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        self.received += data

    def pause_writing(self):
        self.calls.append("pause")

    def resume_writing(self):
        self.calls.append("resume")

    def connection_lost(self, exc):
        self.calls.append("lost")


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    return Certificates(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(params=["asyncio", "uvloop"])
def run(request, certificates):
    """Return a function that runs a story with the two ends of a connection whose kernel buffers are small."""

    async def main(story):
        async with connected(certificates) as (sender, client):
            await story(sender, client)

    return lambda story: pytest.importorskip(request.param).run(main(story))


@asynccontextmanager
async def connected(certificates):
    served = server_side(Files(*certificates.settings(1).values()))
    listener, sender = socket.create_server((LOOPBACK, 0)), Sender()
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 32 << 10)
    server = TlsServer(listener, lambda: sender, LiveServer(lambda: served, b"", lambda reason: None), 1)
    with certificates.client().wrap_socket(socket.socket(), server_hostname=LOOPBACK) as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 << 10)
        client.settimeout(20)
        await asyncio.to_thread(client.connect, listener.getsockname())
        await eventually(lambda: sender.transport)
        try:
            yield sender, client
        finally:
            server.close()
    await eventually(lambda: "lost" in sender.calls)


async def read(client, size_bytes):
    with client.makefile("rb", buffering=1) as file:
        return await asyncio.to_thread(file.read, size_bytes)


def send_shutdown(client):
    """Send TLS's close_notify. The call then goes on to read, which a socket without data for it cannot do."""
    client.setblocking(False)
    with pytest.raises(ssl.SSLWantReadError):
        client.unwrap()
    client.settimeout(20)


def test_what_waits_is_counted_and_arrives_in_order(run):
    async def story(sender, client):
        parts = [b"first", DATA, bytearray(b"small"), memoryview(DATA)[1:], b"", b"last"]
        for part in parts:
            sender.transport.write(part)
        whole = b"".join(parts)
        assert len(whole) - 4 * PIECE_BYTES < sender.transport.get_write_buffer_size() <= len(whole) + PIECE_BYTES
        assert sender.transport._tls.get_write_buffer_size() < 1.1 * PIECE_BYTES
        client.sendall(b"a renewal")
        await eventually(lambda: sender.received == b"a renewal")
        assert sender.calls == ["pause"]
        assert await read(client, len(whole)) == whole
        assert (sender.calls, sender.transport.get_write_buffer_size()) == (["pause", "resume"], 0)

    run(story)


def test_a_payload_that_is_not_copied_into_its_frame_keeps_its_place(run):
    class Frames(FrameStream):
        on_payload = on_closed = None

    async def story(sender, client):
        (frames := Frames(len(DATA) * 2)).connection_made(sender.transport)
        frames.hello_done(0)
        frames.start_bundling()
        payloads = [b"before", DATA, b"after" * 1000]
        for payload in payloads:
            frames.send(payload)
        whole = b"".join(map(frame, payloads))
        assert await read(client, len(whole)) == whole

    run(story)


def test_a_steady_reader_gets_everything_before_the_connection_closes(run, monkeypatch):
    monkeypatch.setattr(write_buffering, "SHUTDOWN_S", 0.03)

    async def story(sender, client):
        sender.transport.write(DATA)
        sender.transport.close()
        sender.transport.write(b"too late")
        assert sender.transport.is_closing()
        received = b""
        while piece := await read(client, PIECE_BYTES):
            received += piece
            await asyncio.sleep(0.04)
        assert received == DATA
        await eventually(lambda: "lost" in sender.calls, what="the end, although the client does not shut TLS down")

    run(story)


def test_a_client_that_shuts_down_its_side_gets_what_was_written_before(run):
    async def story(sender, client):
        send_shutdown(client)
        sender.transport.write(DATA)
        await eventually(sender.transport.is_closing)
        assert await read(client, len(DATA)) == DATA

    run(story)


def test_a_client_that_shuts_down_its_side_counts_against_the_budget_until_it_is_gone(run):
    """The event loop does not report what it has passed on to the socket's transport."""

    async def story(sender, client):
        send_shutdown(client)
        (backlog := MemoryBudget()).add(sender.transport)
        sender.transport.write(DATA)
        await eventually(sender.transport.is_closing)
        received = await read(client, len(DATA) // 3)
        backlog.check()
        assert backlog.size_bytes >= len(DATA)
        assert received + await read(client, len(DATA) - len(received)) == DATA
        await eventually(lambda: "lost" in sender.calls)
        backlog.check()
        assert backlog.size_bytes == 0

    run(story)


def test_a_closing_connection_ends_if_nothing_is_read(run, monkeypatch):
    monkeypatch.setattr(write_buffering, "STUCK_S", 0.01)

    async def story(sender, client):
        sender.transport.write(DATA)
        sender.transport.close()
        await eventually(lambda: "lost" in sender.calls)
        assert sender.transport.get_write_buffer_size() == 0

    run(story)


def test_a_reset_just_before_a_large_write_is_no_error_of_the_loop(run, caplog):
    async def story(sender, client):
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.close()
        sender.transport.write(DATA)
        sender.transport.close()

    run(story)
    assert [record.message for record in caplog.records if record.levelname == "ERROR"] == []


def test_a_lost_connection_keeps_neither_its_protocol_nor_its_buffers(run):
    async def story(sender, client):
        sender.transport.set_protocol(successor := Sender())
        successor.calls = sender.calls
        parts = weakref.WeakSet([successor, sender.transport.get_extra_info("ssl_object")])
        del successor
        sender.transport.abort()
        await eventually(lambda: not parts)

    run(story)
