"""A TLS connection with short reads behaves like any other, on both event loops (P76)."""

import asyncio
import gc
import random
import socket
import sys
import warnings

import pytest

from paxoskv.net.tls import read_size
from paxoskv.net.tls.contexts import LiveServer
from paxoskv.net.tls.handshake_throttle import TlsServer
from tests.certificates import Certificates
from tests.security import Security
from tests.support import LOOPBACK


class Echo(asyncio.Protocol):
    longest_bytes = 0

    def __init__(self):
        self.lost = asyncio.Event()

    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        self.longest_bytes = max(self.longest_bytes, len(data))
        self.transport.write(data)

    def connection_lost(self, error):
        self.lost.set()


@pytest.fixture(scope="module")
def tls(tmp_path_factory):
    return Security(Certificates(tmp_path_factory.mktemp("certificates")))


@pytest.fixture(params=["asyncio", "uvloop"])
def run(request):
    with asyncio.Runner(loop_factory=pytest.importorskip(request.param).new_event_loop) as runner:
        yield lambda work: runner.run(asyncio.wait_for(work, 60))


def test_a_large_upload_arrives_whole_and_in_short_pieces(run, tls):
    async def upload():
        (near, far), echo, data = socket.socketpair(), Echo(), random.Random(1).randbytes(1_000_000)
        dialling = asyncio.open_connection(sock=near, ssl=tls.client(), server_hostname=LOOPBACK)
        (reader, writer), _ = await asyncio.gather(dialling, read_size.accept(echo, far, tls.server()))
        writer.write(data)
        assert await reader.readexactly(len(data)) == data
        writer.transport.abort()
        await echo.lost.wait()
        return echo.longest_bytes

    assert run(upload()) <= 2 * read_size.READ_BYTES


@pytest.mark.parametrize(("answers", "is_small"), [([True], False), ([False, True], False), ([False] * 9, True)])
def test_reads_stay_smaller_still_until_there_is_memory(run, tls, monkeypatch, answers, is_small):
    sizes, get_buffer, left = [], read_size._ShortReads.get_buffer, list(answers)

    def note(reads, sizehint):
        sizes.append(len(buffer := get_buffer(reads, sizehint)))
        return buffer

    async def upload():
        (near, far), echo, data = socket.socketpair(), Echo(), random.Random(1).randbytes(2_000_000)
        dialling = asyncio.open_connection(sock=near, ssl=tls.client(), server_hostname=LOOPBACK)
        accepting = read_size.accept(echo, far, tls.server(), lambda: left.pop(0))
        (reader, writer), _ = await asyncio.gather(dialling, accepting)
        writer.write(data)
        assert await reader.readexactly(len(data)) == data
        writer.transport.abort()
        await echo.lost.wait()

    monkeypatch.setattr(read_size._ShortReads, "get_buffer", note)
    run(upload())
    assert sizes[0] == read_size.SMALL_READ_BYTES
    assert sizes[-1] == (read_size.SMALL_READ_BYTES if is_small else read_size.READ_BYTES)


@pytest.mark.parametrize(
    ("sent", "handshake_s", "patience_s"),
    [(b"not TLS at all", 60, 60), (b"", 0.01, 60), (b"", 60, 0.01)],
    ids=["garbage", "silence", "cancelled"],
)
def test_a_handshake_that_fails_closes_the_socket(run, tls, sent, handshake_s, patience_s):
    async def fail():
        near, far = socket.socketpair()
        reader, writer = await asyncio.open_connection(sock=near)
        writer.write(sent)
        accepting = read_size.accept(Echo(), far, tls.server(), ssl_handshake_timeout=handshake_s)
        [error] = await asyncio.gather(asyncio.wait_for(accepting, patience_s), return_exceptions=True)
        await reader.read()
        writer.close()
        await writer.wait_closed()
        return error

    assert isinstance(run(fail()), OSError)


async def upload_to_crowded_port(context, tls):
    """Return the longest piece in which a large upload arrives."""
    sock, echo, data = socket.create_server((LOOPBACK, 0)), Echo(), bytes(1_000_000)
    server = TlsServer(sock, lambda: echo, LiveServer(lambda: context, b"", print), 10, is_crowded=lambda: True)
    try:
        reader, writer = await asyncio.open_connection(*sock.getsockname(), ssl=tls.client())
        writer.write(data)
        assert await reader.readexactly(len(data)) == data
        writer.transport.abort()
        await echo.lost.wait()
    finally:
        server.close()
    return echo.longest_bytes


def test_a_crowded_port_reads_in_short_pieces(run, tls, caplog):
    assert run(upload_to_crowded_port(tls.server(), tls)) <= 2 * read_size.READ_BYTES
    assert not caplog.records


@pytest.mark.parametrize(
    "replacement",
    [None, lambda loop, protocol: None, lambda *_, **__: object()],
    ids=["removed", "other arguments", "other methods"],
)
def test_a_crowded_port_serves_without_short_reads_if_uvloop_changes_its_class(tls, monkeypatch, caplog, replacement):
    uvloop = pytest.importorskip("uvloop")
    monkeypatch.delattr(sys.modules["uvloop.loop"], "SSLProtocol")
    if replacement is not None:
        monkeypatch.setattr(sys.modules["uvloop.loop"], "SSLProtocol", replacement, raising=False)
    uvloop.run(asyncio.wait_for(upload_to_crowded_port(tls.server(), tls), 60))
    assert "take more memory with this version" in caplog.text


def test_the_check_leaves_no_open_transport(run):
    async def check():
        return read_size.is_supported()

    gc.collect()
    with warnings.catch_warnings(record=True, action="always") as caught:
        assert run(check())
        gc.collect()
    assert not caught
