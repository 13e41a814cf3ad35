"""Accepts a TLS connection that reads its socket in short pieces, so that an upload does not make it grow (P76).

The event loop reads up to 256 KiB at a time into OpenSSL's buffer, which then keeps that size until the connection
ends. The loop has no option for this, so its TLS protocol is made here, and is given less to read. Neither
asyncio nor uvloop promises that protocol, so a port checks it when it opens.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import sys
from collections.abc import Callable
from ssl import PROTOCOL_TLS_SERVER, SSLContext
from typing import Any

log = logging.getLogger(__name__)

READ_BYTES = 16 << 10
"""The most that is read at a time."""
SMALL_READ_BYTES = 4 << 10
"""The same while memory is tight. The handshake has left a buffer of about this size, so a connection hardly grows."""
_READS_PER_QUESTION = 256
"""Measuring the memory costs more than a read, so a connection that may not grow asks again only after a megabyte."""
_PASSED_ON = ("connection_made", "connection_lost", "eof_received", "pause_writing", "resume_writing")


class _ShortReads(asyncio.BufferedProtocol):
    """Stands between the socket's transport and the TLS protocol."""

    def __init__(self, tls: Any, may_grow: Callable[[], bool]) -> None:
        self._whole: memoryview = tls.get_buffer(READ_BYTES)[:READ_BYTES]
        self._buffer: memoryview = self._whole[:SMALL_READ_BYTES]
        self._pass_on, self._may_grow, self._full_reads = tls.buffer_updated, may_grow, 0
        for name in _PASSED_ON:
            setattr(self, name, getattr(tls, name))

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        if nbytes == SMALL_READ_BYTES and self._buffer is not self._whole:
            if self._full_reads % _READS_PER_QUESTION == 0 and self._may_grow():
                self._buffer = self._whole
            self._full_reads += 1
        self._pass_on(nbytes)


def _tls_protocol(protocol: asyncio.Protocol, context: SSLContext, handshake: object, **timeouts: float) -> Any:
    loop = asyncio.get_running_loop()
    module = sys.modules["asyncio.sslproto" if isinstance(loop, asyncio.BaseEventLoop) else "uvloop.loop"]
    return module.SSLProtocol(loop, protocol, context, handshake, server_side=True, **timeouts)


def is_supported(**timeouts: float) -> bool:
    """Whether `accept` works on the running loop with these arguments. Log a warning if it does not."""
    try:
        tls = _tls_protocol(asyncio.Protocol(), SSLContext(PROTOCOL_TLS_SERVER), None, **timeouts)
        _ShortReads(tls, lambda: True).connection_lost(None)
    except Exception as error:  # noqa: BLE001 - a private class may change in any way
        log.warning(
            "TLS connections take more memory with this version of uvloop or Python: please report this",
            extra={"reason": repr(error)},
        )
        return False
    return True


async def accept(
    protocol: asyncio.Protocol,
    sock: socket.socket,
    context: SSLContext,
    may_grow: Callable[[], bool] = lambda: True,
    **timeouts: float,
) -> None:
    """Do what `loop.connect_accepted_socket` does with these arguments. Raises: OSError.

    may_grow: whether there is memory for reads of READ_BYTES.
    """
    loop = asyncio.get_running_loop()
    handshake = loop.create_future()
    tls = _tls_protocol(protocol, context, handshake, **timeouts)
    transport = None
    try:
        transport, _ = await loop.connect_accepted_socket(lambda: _ShortReads(tls, may_grow), sock)
        await handshake
    except BaseException:
        handshake.cancel()
        if transport is not None:
            transport.close()
        raise
