"""A TLS port answers a rush of clients one at a time, and other work runs in between (R35, H7)."""

from __future__ import annotations

import asyncio
import gc
import select
import socket
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, suppress

import pytest

from paxoskv.net.tls import contexts, handshake_throttle
from paxoskv.net.tls.contexts import HANDSHAKE_TIMEOUT_S, Files, LiveServer, client_side, server_side
from paxoskv.net.tls.handshake_throttle import TlsServer
from tests.certificates import Certificates
from tests.support import LOOPBACK, eventually

CROWD = 20


class Port:
    """A port with TLS. met: connections whose handshake was done. has_room: whether strangers get a descriptor."""

    def __init__(self, certificates: Certificates) -> None:
        good = certificates.good
        self.client = client_side(Files(good / "ca.pem", good / "client-ana.pem", good / "client-ana.key"))
        served = server_side(Files(good / "ca.pem", good / "node-1.pem", good / "node-1.key"))
        self.met = 0
        self.has_room = True
        sock = socket.create_server((LOOPBACK, 0))
        self.address = sock.getsockname()
        context = LiveServer(lambda: served, b"in plain text", lambda reason: None)
        self.server = TlsServer(sock, self._meet, context, 100, lambda: self.has_room)

    def _meet(self) -> asyncio.Protocol:
        self.met += 1
        return asyncio.Protocol()

    def hello(self) -> bytes:
        """Return what a client says first."""
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        with suppress(ssl.SSLWantReadError):
            self.client.wrap_bio(incoming, outgoing, server_hostname=LOOPBACK).do_handshake()
        return outgoing.read()


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Certificates:
    return Certificates(tmp_path_factory.mktemp("certificates"))


@pytest.fixture
async def port(certificates: Certificates) -> AsyncIterator[Port]:
    port = Port(certificates)
    yield port
    port.server.close()
    await eventually(lambda: len(asyncio.all_tasks()) == 1, what="the end of all handshakes")


@pytest.fixture
def connect(port: Port) -> AsyncIterator[Callable[[], socket.socket]]:
    """Connect, and say nothing."""
    with ExitStack() as stack:

        def connect() -> socket.socket:
            sock = stack.enter_context(socket.create_connection(port.address, timeout=5))
            sock.setblocking(False)
            return sock

        yield connect


def has_ended(sock: socket.socket) -> bool:
    """Whether the other side has hung up without sending anything."""
    try:
        return sock.recv(1) == b""
    except BlockingIOError:
        return False
    except ConnectionError:
        return True


async def test_a_turn_of_the_event_loop_answers_one_hello(
    port: Port, connect: Callable[[], socket.socket], monkeypatch: pytest.MonkeyPatch
) -> None:
    """With RSA-4096 an answer takes 8 ms: 250 in one turn were two seconds without a heartbeat."""
    turn, answered_in = 0, []
    answer = contexts._Handshake.do_handshake

    def noted(side: contexts._Handshake) -> None:
        was_silent = not side.outgoing.pending
        try:
            answer(side)
        finally:
            if was_silent and side.outgoing.pending:
                answered_in.append(turn)

    monkeypatch.setattr(contexts._Handshake, "do_handshake", noted)
    hello = port.hello()
    for stranger in [connect() for _ in range(CROWD)]:
        stranger.send(hello)
    while len(answered_in) < CROWD:
        await asyncio.sleep(0)
        turn += 1
    assert len(set(answered_in)) == CROWD


async def test_everybody_of_a_crowd_gets_in(port: Port) -> None:
    dialled = [asyncio.open_connection(*port.address, ssl=port.client) for _ in range(CROWD)]
    for _, writer in await asyncio.gather(*dialled):
        writer.close()
        await writer.wait_closed()
    assert port.met == CROWD


async def test_a_handshake_succeeds_on_a_system_without_pollrdhup(port: Port, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(select, "POLLRDHUP", raising=False)
    _, writer = await asyncio.open_connection(*port.address, ssl=port.client)
    writer.close()
    await writer.wait_closed()
    assert port.met == 1


async def test_a_hello_may_come_in_parts(port: Port, connect: Callable[[], socket.socket]) -> None:
    stranger, hello = connect(), port.hello()
    for part in (hello[:3], hello[3:100], hello[100:]):
        await asyncio.sleep(0.02)
        assert not has_ended(stranger)
        stranger.send(part)
    head = await asyncio.get_running_loop().sock_recv(stranger, 1)
    assert head == b"\x16", "the handshake goes on"


async def test_the_oldest_silent_connections_are_closed_at_the_limit(
    port: Port, connect: Callable[[], socket.socket], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(handshake_throttle, "SILENT_MAX", 3)
    silent = [connect() for _ in range(5)]
    await eventually(lambda: [has_ended(stranger) for stranger in silent] == [True, True, False, False, False])
    _, writer = await asyncio.open_connection(*port.address, ssl=port.client)
    writer.close()
    await writer.wait_closed()


async def test_without_file_descriptors_strangers_are_turned_away(
    port: Port, connect: Callable[[], socket.socket]
) -> None:
    """R24: those that are left are for the journal and the peers."""
    port.has_room = False
    stranger = connect()
    await eventually(lambda: has_ended(stranger), HANDSHAKE_TIMEOUT_S / 2, "a farewell before its time is over")
    port.has_room = True
    _, writer = await asyncio.open_connection(*port.address, ssl=port.client)
    writer.close()
    await writer.wait_closed()


async def test_the_oldest_silent_connection_is_closed_when_descriptors_run_out(
    port: Port, connect: Callable[[], socket.socket]
) -> None:
    silent = [connect() for _ in range(3)]
    await eventually(lambda: len(port.server._silent) == 3)
    port.has_room = False
    connect()
    await eventually(lambda: [has_ended(stranger) for stranger in silent] == [True, False, False])


@pytest.mark.linux
async def test_a_closed_connection_gets_no_handshake(port: Port, connect: Callable[[], socket.socket]) -> None:
    """Clients that wait too long try elsewhere. Answering them would delay those that still wait."""
    hello = port.hello()
    strangers = [connect() for _ in range(CROWD)]
    await eventually(lambda: len(port.server._silent) == CROWD)
    for number, stranger in enumerate(strangers):
        stranger.send(hello)
        if number:
            stranger.close()
    await eventually(lambda: not port.server._silent and not port.server._greeted)
    assert port.met == 1


async def test_the_number_of_unfinished_handshakes_is_limited(
    port: Port, connect: Callable[[], socket.socket], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client's last message costs as much as the first answer, and all clients may send it within one turn."""
    monkeypatch.setattr(handshake_throttle, "UNFINISHED_MAX", 3)
    monkeypatch.setattr(handshake_throttle, "SLOW_S", 60)
    hello = port.hello()
    for stranger in [connect() for _ in range(CROWD)]:
        stranger.send(hello)
    await eventually(lambda: len(port.server._greeted) == CROWD - 4)
    for _ in range(50):
        await asyncio.sleep(0)
    assert len(port.server._greeted) == CROWD - 4


@pytest.mark.parametrize("turns", range(10))
async def test_a_port_that_closes_in_any_turn_of_a_handshake_leaves_no_socket_open(
    port: Port, connect: Callable[[], socket.socket], turns: int
) -> None:
    """A socket that only the garbage collector closes causes a ResourceWarning, which fails this test."""
    stranger = connect()
    stranger.send(port.hello())
    for _ in range(turns):
        await asyncio.sleep(0)
    port.server.close()
    with suppress(ConnectionResetError):
        while await asyncio.wait_for(asyncio.get_running_loop().sock_recv(stranger, 1 << 16), HANDSHAKE_TIMEOUT_S / 2):
            pass
    gc.collect()
