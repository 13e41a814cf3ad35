"""The proxy of one directed link. It listens on the port that the dialler uses, and forwards to the real target."""

from __future__ import annotations

import asyncio
import socket
import struct
import sys
from collections.abc import Coroutine
from typing import Any, cast

from paxoskv.launcher.ports import LOOPBACK
from paxoskv.proof.testbed.links.disturbance import Direction
from paxoskv.proof.testbed.links.wire import Wire

LOOK_INTERVAL_S = 0.02
"""The interval at which a link checks whether its dead target is listening again."""

SOCKET_BYTES = 32 << 10
"""The buffer size of each proxy socket. Large kernel buffers would hide a slow link from the sender."""

SEGMENT_BYTES_MAX = 4096
"""The TCP segment size to and from a proxy. Loopback's 64 KB would not fit into the buffer, and would wait for timers.
"""

_RESET_ON_CLOSE = struct.pack("ii", 1, 0)


class Link:
    """Serves one port. forward: data from the dialler. backward: data to the dialler. is_raw: see `Wire`.

    While the target is not listening, the proxy does not listen either. A dead node must look dead, because a dialler
    draws conclusions from a refused connection.
    """

    def __init__(
        self, port: int, target_port: int, forward: Direction, backward: Direction, is_raw: bool = False
    ) -> None:
        self.is_raw = is_raw
        self.forward = forward
        self.backward = backward
        self._port = port
        self._target_port = target_port
        self._server: asyncio.Server | None = None
        self._connections: set[_Connection] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._is_dark = False
        self._serving = asyncio.Lock()
        self._changed = asyncio.Event()

    @property
    def is_cut(self) -> bool:
        """Whether new connections hang silently."""
        return self.forward.disturbance.cut or self.backward.disturbance.cut

    @property
    def refuses(self) -> bool:
        """Whether connections are reset and refused."""
        return self.forward.disturbance.refuse or self.backward.disturbance.refuse

    async def apply(self) -> None:
        """Apply changed faults, also to existing connections. The first call starts listening."""
        if self.refuses:
            for connection in list(self._connections):
                connection.reset()
        for connection in list(self._connections):
            connection.pump()
        self._changed.set()
        self._changed = asyncio.Event()
        await self._listen_or_not()

    async def wait_until_whole(self) -> None:
        """Return when the link is not cut."""
        while self.is_cut:
            await self._changed.wait()

    async def dial(self, protocol: asyncio.Protocol) -> None:
        """Connect to the target. Raises: OSError. After a refusal, the target is polled until it is back."""
        try:
            loop = asyncio.get_running_loop()
            sock = _socket()
            try:
                await loop.sock_connect(sock, (LOOPBACK, self._target_port))
            except BaseException:
                sock.close()
                raise
            await loop.create_connection(lambda: protocol, sock=sock)
        except ConnectionRefusedError:
            if not self._is_dark:
                self._is_dark = True
                self.spawn(self._look_after_target())
            raise

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Run `work` as a task, and keep a reference to it."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def admit(self, connection: _Connection) -> None:
        """A dialler has connected."""
        self._connections.add(connection)

    def forget(self, connection: _Connection) -> None:
        """Both ends of a connection are gone."""
        self._connections.discard(connection)

    async def _listen_or_not(self) -> None:
        async with self._serving:
            wanted = not self.refuses and (self.is_cut or not self._is_dark)
            if wanted and self._server is None:
                loop = asyncio.get_running_loop()
                sock = _socket()
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                sock.bind((LOOPBACK, self._port))
                self._server = await loop.create_server(lambda: _Connection(self).dialler, sock=sock)
            elif not wanted and self._server is not None:
                self._server.close()
                self._server = None

    async def _look_after_target(self) -> None:
        await self._listen_or_not()
        while self._is_dark:
            self._is_dark = not await self._target_listens()
            await asyncio.sleep(LOOK_INTERVAL_S)
        await self._listen_or_not()

    async def _target_listens(self) -> bool:
        try:
            _reader, writer = await asyncio.open_connection(LOOPBACK, self._target_port)
        except OSError:
            return False
        writer.close()
        return True


def _socket() -> socket.socket:
    """Return a socket that keeps little; what is accepted from one that listens inherits that."""
    sock = socket.socket()
    sock.setblocking(False)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SOCKET_BYTES)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SOCKET_BYTES)
    if sys.platform == "linux":  # macOS refuses this size before a connection exists
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, SEGMENT_BYTES_MAX)
    return sock


class _End(asyncio.Protocol):
    """One of the two ends of a connection."""

    def __init__(self, connection: _Connection) -> None:
        self.transport: asyncio.Transport | None = None
        self._connection = connection

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        transport.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._connection.on_made(self)

    def data_received(self, data: bytes) -> None:
        self._connection.wire_from(self).feed(data)

    def pause_writing(self) -> None:
        self._connection.wire_to(self).on_sink_full(True)

    def resume_writing(self) -> None:
        self._connection.wire_to(self).on_sink_full(False)

    def connection_lost(self, error: Exception | None) -> None:
        self.transport = None
        self._connection.on_lost(self)

    def reset(self) -> None:
        """Close the connection with a TCP reset."""
        if self.transport is not None:
            sock = self.transport.get_extra_info("socket")
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
            self.transport.abort()

    # wire.Source and wire.Sink, for an end that may be gone

    @property
    def is_there(self) -> bool:
        return self.transport is not None

    def pause_reading(self) -> None:
        if self.transport is not None and not self.transport.is_closing():
            self.transport.pause_reading()

    def resume_reading(self) -> None:
        if self.transport is not None and not self.transport.is_closing():
            self.transport.resume_reading()

    def write(self, data: bytes) -> None:
        if self.transport is not None:
            self.transport.write(data)

    def close(self) -> None:
        if self.transport is not None:
            self.transport.close()


class _Connection:
    """A dialler's connection and the one made to the target for it."""

    def __init__(self, link: Link) -> None:
        self.dialler = _End(self)
        self._target = _End(self)
        self._link = link
        self._forth = Wire(link.forward, self.dialler, self._target, self.reset, link.is_raw)
        self._back = Wire(link.backward, self._target, self.dialler, self.reset, link.is_raw)

    def wire_from(self, end: _End) -> Wire:
        """Return the wire that reads from `end`."""
        return self._forth if end is self.dialler else self._back

    def wire_to(self, end: _End) -> Wire:
        """Return the wire that writes to `end`."""
        return self._back if end is self.dialler else self._forth

    def on_made(self, end: _End) -> None:
        """Dial the target when the dialler has connected. When the target has, send it the data received so far."""
        if end is not self.dialler:
            self._forth.pump()
            return
        self._link.admit(self)
        if self._link.refuses:
            self.reset()
        else:
            self._link.spawn(self._dial())

    def on_lost(self, end: _End) -> None:
        """Handle the loss of one end. The other end is closed after the data in transit has arrived."""
        self.wire_to(end).stop()
        self.wire_from(end).end()
        if not self.dialler.is_there and not self._target.is_there:
            self._link.forget(self)

    def reset(self) -> None:
        """Reset both ends. Data in transit is lost."""
        self._forth.stop()
        self._back.stop()
        self.dialler.reset()
        self._target.reset()

    def pump(self) -> None:
        """Apply a change of the link's faults."""
        self._forth.pump()
        self._back.pump()

    async def _dial(self) -> None:
        await self._link.wait_until_whole()
        try:
            await self._link.dial(self._target)
        except OSError:
            self.reset()
        if not self.dialler.is_there:  # it has given up meanwhile
            self._target.reset()
