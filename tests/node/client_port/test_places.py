"""An operator gets in while the client port is full (H7)."""

import asyncio
import socket
from contextlib import ExitStack

import pytest

from paxoskv.net import protocol
from paxoskv.net.client_identity import Program
from paxoskv.net.frames import frame
from paxoskv.node.client_port import places
from paxoskv.node.client_port.places import SPARE_PLACES, Places
from paxoskv.node.runtime.clock_and_file_limits import CONNECTIONS_MIN, WAITING_MAX
from tests.cluster.wire import PlainClient, wire
from tests.node.client_port.ports import CONNECTIONS_MAX, port as port
from tests.support import LOOPBACK

pytestmark = pytest.mark.core


def is_never_unread(name):
    return False


def hello(room, name, is_diagnostic=False, descriptor=0):
    assert room.arrive(name) is None
    return room.take(name, is_diagnostic, descriptor)


def test_only_operators_get_the_spare_places():
    room = Places(2, is_never_unread)
    assert [hello(room, name) for name in "abc"] == ["", "", room.full]
    assert [hello(room, number, True) for number in range(SPARE_PLACES + 1)] == [""] * SPARE_PLACES + [room.full]
    room.leave(0)
    assert hello(room, "d") == room.full
    assert hello(room, "doctor", True) == ""


def test_the_connection_that_has_been_silent_longest_makes_room():
    room = Places(1, is_never_unread)
    hello(room, "served")
    assert [room.arrive(number) for number in range(WAITING_MAX + 2)] == [None] * WAITING_MAX + [0, 1]
    assert room.arrive("doctor") == 2
    assert room.take("doctor", True, 0) == ""


@pytest.mark.parametrize("connections_max", [1, 100])
def test_silent_connections_give_way_when_files_run_short(monkeypatch, connections_max):
    room = Places(connections_max, is_never_unread)
    hello(room, "served")
    monkeypatch.setattr(places, "has_files_left", lambda spare: False)
    assert [room.arrive(number) for number in range(CONNECTIONS_MIN)] == [None] * CONNECTIONS_MIN
    assert room.arrive("doctor") == 0


async def test_a_hello_that_has_arrived_is_read_although_a_rush_of_connections_follows_it(port, monkeypatch):
    monkeypatch.setattr(places, "has_files_left", lambda spare: False)
    greeting = frame(protocol.encode(protocol.MAGIC, protocol.PROTOCOL, (), Program("paxoskv", 1, True).encode()))
    with ExitStack() as stack:
        # These calls block the loop, so the port finds all the connections in one turn.
        rush = [stack.enter_context(socket.create_connection((LOOPBACK, port.number))) for _ in range(40)]
        doctor = rush[CONNECTIONS_MAX]
        doctor.sendall(greeting)
        doctor.setblocking(False)
        answer = await asyncio.wait_for(asyncio.get_running_loop().sock_recv(doctor, 1000), 60)
    assert b"serves at most" not in answer
    assert protocol.MAGIC.encode() in answer


def test_only_an_operator_may_keep_one_of_the_last_files():
    room, last = Places(10, is_never_unread), 1 << 62
    if places.may_keep(last):
        pytest.skip("this process has no limit on open files")
    assert [hello(room, number, descriptor=last) for number in range(CONNECTIONS_MIN)] == [""] * CONNECTIONS_MIN
    assert "too many files" in hello(room, "client", descriptor=last)
    assert hello(room, "doctor", True, last) == ""


async def test_a_diagnostic_hello_is_welcomed_by_a_full_port(port):
    clients = [await PlainClient.welcomed(port.number) for _ in range(CONNECTIONS_MAX)]
    async with wire(port.number), wire(port.number) as doctor:
        doctor.send(protocol.MAGIC, protocol.PROTOCOL, (), Program("paxoskv", 1, True).encode())
        assert (await doctor.receive())[:2] == (protocol.MAGIC, protocol.PROTOCOL)
    for client in clients:
        await client.close()
