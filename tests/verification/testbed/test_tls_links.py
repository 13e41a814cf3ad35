"""A proxy that speaks TLS on behalf of its clients."""

import asyncio
import socket
import ssl
from contextlib import suppress
from random import Random

import pytest
import uvloop

from paxoskv.verification.testbed.links.link import Link
from paxoskv.verification.testbed.links.link_faults import Direction
from tests.support import LOOPBACK, eventually


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_a_handshake_is_given_up_when_its_client_leaves(ports, run):
    """A busy node skips the handshakes of those who have hung up. Otherwise their queue grows without end."""
    [port] = ports.take(1)

    def leave_during_the_handshake(node):
        with socket.create_connection((LOOPBACK, port)) as client, node.accept()[0] as waiting:
            waiting.settimeout(20)
            assert waiting.recv(1) == b"\x16"
            client.close()
            with suppress(ConnectionResetError):
                while waiting.recv(1 << 16):
                    pass

    async def story(node):
        directions = Direction("c>1", Random(1)), Direction("1>c", Random(1))
        link = Link(port, node.getsockname()[1], *directions, ssl=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        await link.apply()
        try:
            await asyncio.to_thread(leave_during_the_handshake, node)
            await eventually(lambda: not (link.connections or link._tasks))
        finally:
            link._server.close()

    with socket.create_server((LOOPBACK, 0)) as node:
        run(story(node))
