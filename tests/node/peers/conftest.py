"""The fixtures of the tests that use a real mesh."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest

from paxoskv.node.peers.inbound import Inbound
from tests.node.peers.meshes import Node, Peer
from tests.support import LOOPBACK, eventually, stop_listening


@pytest.fixture
async def node() -> AsyncIterator[Node]:
    """Node 1, listening; it dials nobody yet."""
    node = Node()
    server = await asyncio.get_running_loop().create_server(lambda: Inbound(node.mesh.admission), LOOPBACK, 0)
    node.port = server.sockets[0].getsockname()[1]
    yield node
    await stop_listening(server)
    for wire in node.wires:
        await wire.close()
    await node.supervisor.cancel()


@pytest.fixture
async def peer(node: Node) -> AsyncIterator[Peer]:
    """Node 2, listening, once node 1 is connected to it."""
    peer = Peer()
    server = await asyncio.start_server(peer.serve, LOOPBACK, 0)
    peer.port = server.sockets[0].getsockname()[1]
    node.start(2, peer.port)
    await eventually(lambda: node.mesh.connected == [2])
    yield peer
    await stop_listening(server)
    await node.supervisor.cancel()
    peer.cut()
    await eventually(lambda: peer.is_alone)
