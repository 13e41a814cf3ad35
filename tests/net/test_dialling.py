"""Hosts are reached despite slow name servers, names with a dead address, and high latency (R33)."""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any
from unittest.mock import patch

import pytest
import uvloop

from paxoskv.net import dialling
from paxoskv.net.dialling import Dialler, StallAwareTimeout
from paxoskv.node.runtime.ports import bind
from tests.support import LOOPBACK, PortLease, eventually
from tests.virtual_time import NOW, on_virtual_time

DEAF = "127.0.0.2"
PATIENCE_S = 60.0


class NameServer:
    """Replaces this machine's resolver.

    addresses: of each name. is_slow: while it is set, no lookup is answered. dead: a name that is never answered.
    """

    def __init__(self) -> None:
        self.addresses: dict[str, list[str]] = {}
        self.asked: list[str] = []
        self.is_slow = False
        self.dead = ""
        self.ended = threading.Event()
        self._real = socket.getaddrinfo

    @contextmanager
    def away(self) -> Iterator[None]:
        """Answer no lookup, and let diallers use the former answer soon."""
        with patch.object(self, "is_slow", True), patch.object(dialling, "FORMER_ANSWER_S", 0.01):
            yield

    def look_up(self, host: str, port: int, **how: Any) -> list[Any]:
        if not host.endswith(".test"):
            return self._real(host, port, **how)
        self.asked.append(host)
        while (self.is_slow or host == self.dead) and not self.ended.wait(0.002):
            pass
        if host not in self.addresses:
            raise socket.gaierror(socket.EAI_NONAME, "unknown")
        return [found for address in self.addresses[host] for found in self._real(address, port, **how)]


@pytest.fixture
def names(monkeypatch: pytest.MonkeyPatch) -> Iterator[NameServer]:
    names = NameServer()
    monkeypatch.setattr(socket, "getaddrinfo", names.look_up)
    monkeypatch.setattr(dialling, "FORMER_ANSWER_S", PATIENCE_S)
    yield names
    names.ended.set()


@pytest.fixture
async def port() -> AsyncIterator[int]:
    """A port that is listened at."""
    server = await asyncio.get_running_loop().create_server(asyncio.Protocol, LOOPBACK, 0)
    yield server.sockets[0].getsockname()[1]
    server.close()


class Caller(asyncio.Protocol):
    """Notes where it is connected, and hangs up."""

    def __init__(self) -> None:
        self.reached = ""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.reached = transport.get_extra_info("peername")[0]
        transport.close()


async def reach(dialler: Dialler, patience_s: float = PATIENCE_S) -> str:
    """Return the address at which a host was reached. Lookups and sockets are real, so they get much time."""
    dialler._patience_s = patience_s
    caller = Caller()
    await dialler.connect(lambda: caller)
    return caller.reached


async def test_an_answer_that_comes_late_is_used(names: NameServer, port: int) -> None:
    """The first of two name servers is down: the C library asks the second one after 5 s, each time anew."""
    names.addresses["n1.test"], names.is_slow = [LOOPBACK], True
    dialler = Dialler("n1.test", port)
    for _ in range(3):
        with pytest.raises(OSError, match="the name server is slow"):
            await reach(dialler, 0.01)
    names.is_slow = False
    assert await reach(dialler) == LOOPBACK
    assert names.asked == ["n1.test"]


async def test_a_dead_name_holds_up_no_other_one(names: NameServer, port: int) -> None:
    """An event loop does four lookups at a time, and all others wait for them."""
    names.addresses["n1.test"], names.dead = [LOOPBACK], "dead.test"
    for _ in range(8):
        with pytest.raises(OSError, match="the name server is slow"):
            await reach(Dialler("dead.test", port), 0.01)
    assert await reach(Dialler("n1.test", port)) == LOOPBACK


@pytest.mark.linux
async def test_a_host_is_found_again_while_the_name_server_is_away(names: NameServer, port: int) -> None:
    names.addresses["n1.test"] = [LOOPBACK]
    dialler = Dialler("n1.test", port)
    assert await reach(dialler) == LOOPBACK
    with names.away():
        assert await reach(dialler) == LOOPBACK
        names.addresses.clear()
    assert await reach(dialler) == LOOPBACK, "it answers, and knows nothing any more"
    names.addresses["n1.test"] = ["127.0.0.3"]
    with pytest.raises(ConnectionRefusedError):
        await reach(dialler)


@pytest.mark.linux
async def test_a_refusal_at_a_cached_address_does_not_mark_the_host_as_dead(names: NameServer, port: int) -> None:
    """A refusal marks the node as dead, but its former address may belong to another host by now."""
    names.addresses["n1.test"] = ["127.0.0.3"]
    dialler = Dialler("n1.test", port)
    with pytest.raises(ConnectionRefusedError):
        await reach(dialler)
    with names.away(), pytest.raises(ConnectionError, match="last known address") as caught:
        await reach(dialler)
    assert not isinstance(caught.value, ConnectionRefusedError)


@pytest.mark.linux
async def test_the_second_address_is_tried_while_the_first_keeps_silent(names: NameServer, port: int) -> None:
    """IPv6 that a firewall drops, the network of another site."""
    names.addresses["n1.test"] = [DEAF, LOOPBACK]
    with ExitStack() as open_sockets:
        deaf = open_sockets.enter_context(socket.create_server((DEAF, port), backlog=0))
        for _ in range(4):  # its queue is full: the system drops what comes
            caller = open_sockets.enter_context(socket.socket())
            caller.setblocking(False)
            caller.connect_ex(deaf.getsockname())
        assert await reach(Dialler("n1.test", port)) == LOOPBACK


@pytest.mark.linux
async def test_an_address_that_takes_connections_and_says_nothing_comes_last_the_next_time(
    names: NameServer, port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dialling, "NEXT_ADDRESS_S", PATIENCE_S)
    names.addresses["n1.test"] = [DEAF, "127.0.0.3", LOOPBACK]
    with socket.create_server((DEAF, port)), socket.create_server(("127.0.0.3", port)):
        dialler = Dialler("n1.test", port)
        assert [await reach(dialler) for _ in range(4)] == [DEAF, "127.0.0.3", LOOPBACK, DEAF]
        dialler.on_answer()
        assert await reach(dialler) == DEAF


@on_virtual_time
async def test_a_step_gets_more_time_after_each_failure() -> None:
    """On a link with high latency, a round trip cannot be made shorter."""
    dialler = Dialler(LOOPBACK, 1)
    for _ in range(2):
        with pytest.raises(TimeoutError, match="no answer"):
            await dialler.step("no answer", asyncio.sleep(3 * dialling.PATIENCE_S_MIN))
    await dialler.step("no answer", asyncio.sleep(3 * dialling.PATIENCE_S_MIN))


async def test_an_invalid_host_name_raises_os_error(port: int) -> None:
    """Anything else would end the node that dials it."""
    for name in ("\u200e127.0.0.1", "a..test", "x" * 80 + ".test"):
        with pytest.raises(OSError, match="cannot be the name of a host"):
            await reach(Dialler(name, port))


async def test_a_socket_that_connects_to_itself_counts_as_refused(
    ports: PortLease, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With no listener, the system may pick the dialled port as our own, and connect the socket to itself."""
    (free,) = ports.take(1)

    class Unlucky(socket.socket):
        def setblocking(self, flag: bool) -> None:
            super().setblocking(flag)
            self.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            self.bind((LOOPBACK, free))

    monkeypatch.setattr(socket, "socket", Unlucky)
    with pytest.raises(ConnectionRefusedError):
        await reach(Dialler(LOOPBACK, free))


async def test_resolving_the_listen_address_does_not_block_the_event_loop(names: NameServer, ports: PortLease) -> None:
    """Else it would hear SIGTERM only when the name server has answered."""
    names.addresses["n1.test"], names.is_slow = [LOOPBACK], True
    binding = asyncio.create_task(bind(f"n1.test:{ports.take(1)[0]}", "peers"))
    await eventually(lambda: names.asked)
    assert not binding.done()
    names.is_slow = False
    with await binding as sock:
        assert sock.getsockname()[0] == LOOPBACK


@on_virtual_time
async def test_an_answer_may_take_longer_than_a_connection() -> None:
    """On a satellite link, a nearby proxy accepts connections at once, and everything after that is slow."""
    dialler = Dialler("far.test", 1)
    for _ in range(4):
        with pytest.raises(TimeoutError, match="silent"):
            await dialler.step("silent", asyncio.sleep(10), at_most_s=dialling.ANSWER_S_MAX)
    await dialler.step("silent", asyncio.sleep(10), at_most_s=dialling.ANSWER_S_MAX)
    with pytest.raises(TimeoutError, match="silent"):
        await dialler.step("silent", asyncio.sleep(10), at_most_s=dialling.PATIENCE_S_MAX)


@on_virtual_time
async def test_our_own_delay_is_no_silence_of_others() -> None:
    """A busy program would give up connections that are nearly made, and make itself busier."""
    async with StallAwareTimeout(0.3):
        NOW.now_s += 0.5
        await asyncio.sleep(0.05)
    with pytest.raises(TimeoutError):
        async with StallAwareTimeout(0.05):
            await asyncio.sleep(10)


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_a_connection_that_ends_at_once_is_closed_only_once(run) -> None:
    """A TLS hello that meets a reset ends it like this. A second close would hit whatever has the number by then."""

    async def story(sock: socket.socket) -> None:
        lost = asyncio.Event()

        class Brief(asyncio.Protocol):
            def connection_made(self, transport: asyncio.Transport) -> None:
                transport.abort()

            def connection_lost(self, error: Exception | None) -> None:
                lost.set()

        await dialling.hand_over(sock, Brief)
        await lost.wait()

    with socket.create_server((LOOPBACK, 0)) as listener:
        sock = socket.create_connection(listener.getsockname())
        run(story(sock))
        assert sock.detach() == -1
        with listener.accept()[0] as other_end:
            other_end.settimeout(PATIENCE_S)
            assert other_end.recv(1) == b""
