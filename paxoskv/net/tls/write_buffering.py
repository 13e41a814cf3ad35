"""Makes an accepted TLS connection keep and send data as a TCP connection does. All ports write through this.

The event loop's TLS transport differs in three ways. It encrypts into a buffer that keeps the size of the largest write
for ever. It does not count what it has passed on to the socket's transport. And its time for closing includes the time
for sending the rest.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, cast

from paxoskv.internal.tcp_progress import STUCK_S, StallTimer
from paxoskv.net.tls.read_size import SMALL_READ_BYTES

PIECE_BYTES = 96 << 10
"""The most that is encrypted at a time. A connection keeps about this much, and smaller pieces cost more time."""
SMALL_PIECE_BYTES = 4 << 10
"""The same while memory is tight. The handshake has left a buffer of about this size, so a connection hardly grows."""
SHUTDOWN_S = 3.0
"""A closing connection that has delivered everything waits at most this long for the other side's TLS shutdown."""

_HIGH_BYTES = 64 << 10
"""The default high-water mark of a TCP transport. The one below TLS holds this much before it takes no more."""


class _Lost(asyncio.Transport, asyncio.Protocol):
    """Replaces both sides of a lost connection, so that what still refers to it does not keep their buffers."""

    def is_closing(self) -> bool:
        return True

    def write(self, data: object = None) -> None:
        pass

    abort = pause_reading = resume_reading = write


class TlsTransport(asyncio.Transport, asyncio.Protocol):
    """The transport of `protocol`, and the protocol of the event loop's TLS transport, which needs no shutdown timeout.

    Data waits in a queue here, and is encrypted a piece at a time while the socket takes it.
    may_grow: whether there is memory for the buffer that large pieces need.
    """

    def __init__(self, protocol: asyncio.BaseProtocol, may_grow: Callable[[], bool] = lambda: True) -> None:
        self._may_grow, self._piece_bytes = may_grow, SMALL_PIECE_BYTES
        self.set_protocol(protocol)
        self.set_write_buffer_limits()
        self._queue: deque[bytes] = deque()
        self._queued_bytes = 0
        self._is_full = False  # the TLS transport has asked for a pause; only then is anything queued
        self._is_paused = False  # the protocol was asked for one
        self._closing: StallTimer | None = None
        self._kept_bytes = 0  # what the event loop may hold for a client that has shut down its side

    # The event loop's side

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._tls = cast(asyncio.Transport, transport)
        self._tls.set_write_buffer_limits(high=1)
        self._protocol.connection_made(self)

    def pause_writing(self) -> None:
        self._is_full = True

    def resume_writing(self) -> None:
        self._is_full = False
        while self._queue and not (self._is_full or self._tls.is_closing()):
            self._queued_bytes -= len(piece := self._queue.popleft())
            self._tls.write(piece)
        if self._closing is not None:
            self._shut_down_if_sent()
        elif self._is_paused and self._queued_bytes <= self._low_bytes:
            self._is_paused = False
            self._protocol.resume_writing()

    def eof_received(self) -> None:
        """The event loop shuts TLS down by itself now, and sends only what it has got. So it gets the whole queue.

        It keeps that twice, in the buffer for encrypting and in the socket's transport, and reports neither for long.
        This memory counts until the connection is lost, which happens as soon as the kernel has taken the last byte.
        """
        self._protocol.eof_received()
        self._begin_closing()
        self._kept_bytes = max(self.get_write_buffer_size() + self._queued_bytes, _HIGH_BYTES)
        if self._queue:
            rest, self._queue, self._queued_bytes = self._queue, deque(), 0
            self._tls.writelines(rest)

    def connection_lost(self, exc: Exception | None) -> None:
        if self._closing is not None:
            self._closing.cancel()
        self._queue.clear()
        self._queued_bytes, self._kept_bytes, self._is_full = 0, 0, False
        protocol, self._tls = self._protocol, _Lost()
        self.set_protocol(self._tls)
        protocol.connection_lost(exc)

    # The protocol's side

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._closing is not None:
            return
        if len(data) > self._piece_bytes and self._piece_bytes < PIECE_BYTES and self._may_grow():
            self._piece_bytes = min(len(data), PIECE_BYTES)  # a later, larger write asks again
        if len(data) <= self._piece_bytes and not self._is_full:
            self._tls.write(data)
            return
        view = memoryview(data)
        for at in range(0, len(view), self._piece_bytes):
            if self._tls.is_closing():
                return
            piece = view[at : at + self._piece_bytes]
            if self._is_full:
                self._queue.append(bytes(piece))  # a view would keep all of the data, and count only a part
                self._queued_bytes += len(piece)
            else:
                self._tls.write(piece)
        if self._queued_bytes > self._high_bytes and not self._is_paused:
            self._is_paused = True
            self._protocol.pause_writing()

    def get_write_buffer_size(self) -> int:
        if self._kept_bytes:
            return self._kept_bytes
        return self._queued_bytes + self._tls.get_write_buffer_size() + _HIGH_BYTES if self._is_full else 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._high_bytes = _HIGH_BYTES if high is None else high
        self._low_bytes = self._high_bytes // 4 if low is None else low

    def close(self) -> None:
        """Close when all data is sent, however long that takes while the other side reads."""
        self._begin_closing()
        self._shut_down_if_sent()

    def abort(self) -> None:
        self._tls.abort()

    def is_closing(self) -> bool:
        return self._closing is not None or self._tls.is_closing()

    def pause_reading(self) -> None:
        if set_limits := getattr(self._tls, "set_read_buffer_limits", None):
            set_limits(high=SMALL_READ_BYTES)  # it would go on reading 256 KiB into a buffer that never shrinks
        self._tls.pause_reading()

    def resume_reading(self) -> None:
        self._tls.resume_reading()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._tls.get_extra_info(name, default)

    def get_protocol(self) -> asyncio.BaseProtocol:
        return self._protocol

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = cast(asyncio.Protocol, protocol)
        self.data_received = self._protocol.data_received  # type: ignore[method-assign]  # it saves a call per request

    # Closing

    def _begin_closing(self) -> None:
        if not self.is_closing():
            self.data_received = lambda data: None  # type: ignore[method-assign]
            self._closing = StallTimer(self, STUCK_S, SHUTDOWN_S)

    def _shut_down_if_sent(self) -> None:
        if not (self._is_full or self._tls.is_closing()):
            self._tls.close()
