"""Accepts a TLS connection that reads its socket in short pieces, so that an upload does not make it grow (P70).

The event loop reads up to 256 KiB at a time into OpenSSL's buffer, which then keeps that size until the connection
ends. The loop has no option for this, so its TLS protocol is made here, and is given less to read.
"""

from __future__ import annotations

import asyncio
import socket
import sys
from asyncio import sslproto
from ssl import SSLContext
from typing import Any

READ_BYTES = 16 << 10
_PASSED_ON = ("connection_made", "connection_lost", "buffer_updated", "eof_received", "pause_writing", "resume_writing")


class _ShortReads(asyncio.BufferedProtocol):
    """Stands between the socket's transport and the TLS protocol."""

    def __init__(self, tls: Any) -> None:
        self._buffer: memoryview = tls.get_buffer(READ_BYTES)[:READ_BYTES]
        for name in _PASSED_ON:
            setattr(self, name, getattr(tls, name))

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._buffer


async def accept(protocol: asyncio.Protocol, sock: socket.socket, context: SSLContext, **timeouts: float) -> None:
    """Do what `loop.connect_accepted_socket` does with these arguments. Raises: OSError."""
    loop = asyncio.get_running_loop()
    module: Any = sslproto if isinstance(loop, asyncio.BaseEventLoop) else sys.modules["uvloop.loop"]
    handshake = loop.create_future()
    tls = module.SSLProtocol(loop, protocol, context, handshake, server_side=True, **timeouts)
    transport = None
    try:
        transport, _ = await loop.connect_accepted_socket(lambda: _ShortReads(tls), sock)
        await handshake
    except BaseException:
        handshake.cancel()
        if transport is not None:
            transport.close()
        raise
