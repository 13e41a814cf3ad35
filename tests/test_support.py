"""The helpers that other tests rely on."""

from __future__ import annotations

import asyncio
import gc
import socket
from contextlib import ExitStack, suppress

import pytest

from tests.loops import close_patiently
from tests.support import LOOPBACK, stop_listening


@pytest.mark.parametrize("turns", range(6))
async def test_no_connection_outlives_a_server_that_stops_while_it_accepts(turns: int) -> None:
    loop, writers = asyncio.get_running_loop(), []

    async def serve(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)

    server = await asyncio.start_server(serve, LOOPBACK, 0)
    with socket.create_connection(server.sockets[0].getsockname()) as sock:
        sock.setblocking(False)
        for _ in range(turns):
            await asyncio.sleep(0)
        await stop_listening(server)
        for writer in writers:
            writer.transport.abort()
        with suppress(ConnectionResetError):  # it was never accepted
            assert await asyncio.wait_for(loop.sock_recv(sock, 1), 20) == b""


@pytest.mark.parametrize("turns", range(6))
def test_no_socket_outlives_a_loop_whose_server_closes_while_it_accepts(turns: int) -> None:
    async def story() -> None:
        loop = asyncio.get_running_loop()
        server = await loop.create_server(asyncio.Protocol, LOOPBACK, 0)
        client = clients.enter_context(socket.create_connection(server.sockets[0].getsockname()))
        loop.call_later(0.02, client.close)
        for _ in range(turns):
            await asyncio.sleep(0)
        server.close()

    with ExitStack() as clients, asyncio.Runner() as runner:
        close_patiently(runner.get_loop())
        runner.run(story())
    gc.collect()  # raises the ResourceWarning now
