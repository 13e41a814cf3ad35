"""The client port of a cluster of one, in the test's own loop."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from ssl import SSLContext

import pytest

from paxoskv.kv import commands
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.state.range_queries import Page, Query
from paxoskv.kv.state_machine import Machine
from paxoskv.net import protocol
from paxoskv.node.client_port.clients import Clients, ClientStream
from tests.cluster.wire import plain_client
from tests.node.lab import Event, Lab, serve
from tests.security import Security
from tests.support import eventually

LIMITS = KvLimits(key_bytes_max=64, value_bytes_max=1 << 17)
REQUESTS_MAX = 8
CONNECTIONS_MAX = 4


class CountingMachine(Machine):
    """A state machine that counts the ranges it has to read."""

    ranges = 0

    def query(self, query: Query) -> Page:
        self.ranges += 1
        return super().query(query)


class Port:
    """The client port of a cluster of one, in the test's own loop. leader: what clients are told."""

    def __init__(self) -> None:
        self.lab = Lab(1, LIMITS, CountingMachine)
        self.lab.elect()
        self.lab.disk.note = self._sync_soon
        limits = {"requests_in_flight_max": REQUESTS_MAX, "connections_max": CONNECTIONS_MAX}
        limits |= {"bytes_in_flight_max": 1 << 20, "watches_per_connection_max": 100}
        self.service = serve(self.lab, LIMITS, self._no_link, asyncio.get_running_loop(), **limits)
        self.leader = (1, "127.0.0.1:7301")
        self.clients = Clients(self.service.api)
        self.clients._leader = lambda: self.leader
        self.number = 0
        self.ssl: SSLContext | None = None

    @property
    def served(self) -> int:
        """Ranges that were read so far."""
        machine = self.lab.engine.machine
        assert isinstance(machine, CountingMachine)
        return machine.ranges

    def _sync_soon(self, event: Event) -> None:
        """A disk that is as quick as the loop."""
        asyncio.get_running_loop().call_soon(self.lab.disk.sync)

    @staticmethod
    def _no_link(leader: int, number: int, command: bytes) -> bool:
        return False


@pytest.fixture
async def port(security: Security) -> AsyncIterator[Port]:
    """An open port."""
    port = Port()
    port.ssl = security.client()
    async with security.listening(lambda: ClientStream(port.clients)) as port.number:
        yield port
    port.clients.close("the test is over")
    await eventually(lambda: not len(port.clients))


async def fill(port: Port, count: int, value_bytes: int) -> None:
    """Put `count` keys."""
    async with plain_client(port.number, port.ssl) as client:
        session = await client.open_session()
        for seq in range(1, count + 1):
            put = commands.put(session, seq, seq - 1, b"k%04d" % seq, b"v" * value_bytes)
            assert (await client.request(protocol.WRITE, put))[0] == protocol.OK
