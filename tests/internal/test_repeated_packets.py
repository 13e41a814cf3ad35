"""The kernel reports the packets that TCP has repeated."""

import socket
from types import SimpleNamespace

import pytest

from paxoskv.internal.tcp_progress import repeated_packets
from tests.support import LOOPBACK, eventually

IP_MINTTL = 21
"""The socket drops packets with a lower TTL. Unlike a packet filter, this needs no privileges on any kernel."""


@pytest.mark.linux
async def test_only_a_packet_that_was_lost_counts():
    with socket.create_server((LOOPBACK, 0)) as server, socket.create_connection(server.getsockname()) as sender:
        transport = SimpleNamespace(get_extra_info={"socket": sender}.get)
        with server.accept()[0] as receiver:
            sender.sendall(b"a")
            assert (receiver.recv(1), repeated_packets(transport)) == (b"a", 0)
            receiver.setsockopt(socket.IPPROTO_IP, IP_MINTTL, 255)
            sender.sendall(b"b")
            await eventually(lambda: repeated_packets(transport) > 0)


def test_a_connection_without_a_socket_has_repeated_nothing():
    assert repeated_packets(SimpleNamespace(get_extra_info={}.get)) == 0
