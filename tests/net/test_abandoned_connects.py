"""A timeout or a cancellation may end a connect that has just succeeded. That raises no other error."""

import asyncio
import socket
from contextlib import suppress
from unittest.mock import Mock

import pytest
import uvloop

from paxoskv.client.arguments import Endpoint
from paxoskv.client.transport.connection import Listener, dial
from paxoskv.grpc import client as grpc, http2
from paxoskv.net.dialling import Dialler, hand_over
from paxoskv.net.peers.handshake import Hello
from paxoskv.net.peers.link import PeerLink
from paxoskv.net.peers.one_shot_request import exchange
from paxoskv.net.stream import FrameStream
from tests.support import LOOPBACK, eventually


async def peer_link(port):
    hello = Hello("c1", 1, "life-1", "127.0.0.1:7301", to_node=2, known={}, seq=5)
    await PeerLink(2, (LOOPBACK, port), lambda: hello, Mock(), 1 << 20).run()


async def question(port):
    await exchange(Dialler(LOOPBACK, port), lambda: b"question")


async def own_client(port):
    await dial(Endpoint(LOOPBACK, port), Listener(), 60.0)


async def grpc_client(port):
    await grpc.connect(LOOPBACK, port)


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize("connect", [peer_link, question, own_client, grpc_client])
def test_a_connect_can_be_cancelled_in_the_turn_in_which_it_succeeds(monkeypatch, run, connect):
    errors, connecting = [], []

    def cancelling(connection_made):
        def made(protocol, transport):
            connecting.pop().cancel()
            connection_made(protocol, transport)

        return made

    for kind in FrameStream, http2.Connection:
        monkeypatch.setattr(kind, "connection_made", cancelling(kind.connection_made))

    async def story(port):
        asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
        connecting.append(task := asyncio.create_task(connect(port)))
        with pytest.raises(asyncio.CancelledError):
            await task

    with socket.create_server((LOOPBACK, 0)) as listener:
        run(story(listener.getsockname()[1]))
        with listener.accept()[0] as other_end, suppress(ConnectionResetError):
            other_end.settimeout(60)
            while other_end.recv(1 << 16):  # until it is closed
                pass
    assert errors == []


def test_a_connect_that_is_cancelled_twice_still_tells_its_protocol_of_the_end():
    """On a busy machine, two deadlines pass at once. A protocol that is not told would write to a closed transport."""
    protocol = Mock(asyncio.Protocol)

    async def story(sock):
        task = asyncio.create_task(hand_over(sock, lambda: protocol))
        for _ in range(2):
            await asyncio.sleep(0)
            task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        await eventually(lambda: protocol.connection_lost.called)

    with socket.create_server((LOOPBACK, 0)) as listener:
        uvloop.run(story(socket.create_connection(listener.getsockname())))
    assert protocol.connection_made.called
