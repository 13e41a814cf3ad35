"""The helpers that other tests rely on."""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress

import pytest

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
