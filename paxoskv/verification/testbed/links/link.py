"""The proxy of one directed link. It listens on the port that the dialler uses, and forwards to the real target."""

from __future__ import annotations

import asyncio
import heapq
import socket
import struct
import sys
from collections.abc import Callable, Coroutine
from pathlib import Path
from ssl import SSLContext
from typing import Any, NamedTuple, cast

from paxoskv.internal.tcp_progress import set_option
from paxoskv.launcher.ports import LOOPBACK
from paxoskv.net.dialling import hand_over
from paxoskv.net.frames import HEADER, HEADER_BYTES
from paxoskv.net.tls.contexts import Files, client_side
from paxoskv.verification.testbed.links.link_faults import Direction

POLL_INTERVAL_S = 0.02
"""The interval at which a link checks whether its dead target is listening again."""

SOCKET_BYTES = 32 << 10
"""The buffer size of each proxy socket. Large kernel buffers would hide a slow link from the sender."""

SEGMENT_BYTES_MAX = 4096
"""The TCP segment size to and from a proxy. Loopback's 64 KB would not fit into the buffer, and would wait for timers.
"""

_RESET_ON_CLOSE = struct.pack("ii", 1, 0)

FRAME_BYTES_MAX = 64 << 20
"""A longer length is not one of our frames. From then on, bytes pass as they arrive."""


class Link:
    """Serves one port. forward: data from the dialler. backward: data to the dialler. is_raw: see `Wire`.

    ssl: the proxy dials the target with TLS, so that the dialler needs none.

    While the target is not listening, the proxy does not listen either. A dead node must look dead, because a dialler
    draws conclusions from a refused connection.
    """

    def __init__(
        self,
        port: int,
        target_port: int,
        forward: Direction,
        backward: Direction,
        is_raw: bool = False,
        ssl: SSLContext | None = None,
    ) -> None:
        self.is_raw = is_raw
        self.ssl = ssl
        self.forward = forward
        self.backward = backward
        self._port = port
        self._target_port = target_port
        self._server: asyncio.Server | None = None
        self.connections: set[_Connection] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._target_is_down = False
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
            for connection in list(self.connections):
                connection.reset()
        for connection in list(self.connections):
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
            await hand_over(sock, lambda: protocol, ssl=self.ssl, server_hostname=self.ssl and LOOPBACK)
        except ConnectionRefusedError:
            if not self._target_is_down:
                self._target_is_down = True
                self.spawn(self._poll_target())
            raise

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run `work` as a task, and keep a reference to it."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _listen_or_not(self) -> None:
        async with self._serving:
            wanted = not self.refuses and (self.is_cut or not self._target_is_down)
            if wanted and self._server is None:
                loop = asyncio.get_running_loop()
                sock = _socket()
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                sock.bind((LOOPBACK, self._port))
                self._server = await loop.create_server(lambda: _Connection(self).dialler, sock=sock)
            elif not wanted and self._server is not None:
                self._server.close()
                self._server = None

    async def _poll_target(self) -> None:
        await self._listen_or_not()
        while self._target_is_down:
            self._target_is_down = not await self._target_listens()
            await asyncio.sleep(POLL_INTERVAL_S)
        await self._listen_or_not()

    async def _target_listens(self) -> bool:
        try:
            _reader, writer = await asyncio.open_connection(LOOPBACK, self._target_port)
        except OSError:
            return False
        writer.close()
        return True


def client_context(certificates: Path) -> SSLContext:
    """Return the TLS context of a client, from a directory like that of a local cluster."""
    return client_side(Files(*(certificates / name for name in ("ca.pem", "client-admin.pem", "client-admin.key"))))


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
        set_option(transport, socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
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
            set_option(self.transport, socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
            self.transport.abort()

    # What a wire calls. The end may be gone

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
        self._dialling: asyncio.Task[None] | None = None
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
        self._link.connections.add(self)
        if self._link.refuses:
            self.reset()
        else:
            self._dialling = self._link.spawn(self._dial())

    def on_lost(self, end: _End) -> None:
        """Handle the loss of one end. The other end is closed after the data in transit has arrived."""
        self.wire_to(end).stop()
        self.wire_from(end).end()
        if not self.dialler.is_there and not self._target.is_there:
            self._link.connections.discard(self)
            if self._link.ssl and self._dialling:  # a busy node skips only the handshakes of those who have hung up
                self._dialling.cancel()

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


# One direction of a proxied connection. It splits bytes into frames, applies faults, and delivers them.


class FrameCutter:
    """Splits a stream into whole frames, including their headers. It reads only their lengths.

    A long frame can also be taken in parts: `take_begun`, then `take_rest` with each later chunk.
    """

    def __init__(self, is_strange: bool = False) -> None:
        self._rest = bytearray()
        self._missing_bytes = 0
        self._is_strange = is_strange

    def take_rest(self, data: bytes) -> tuple[bytes, bytes]:
        """Split `data` into the continuation of a partly taken frame and the bytes after it."""
        rest, data = data[: self._missing_bytes], data[self._missing_bytes :]
        self._missing_bytes -= len(rest)
        return rest, data

    def feed(self, data: bytes) -> list[bytes]:
        """Return the frames that `data` completes."""
        if self._is_strange:
            return [data] if data else []
        self._rest += data
        frames, at = [], 0
        while len(self._rest) - at >= HEADER_BYTES:
            length, _checksum = HEADER.unpack_from(self._rest, at)
            if length > FRAME_BYTES_MAX:
                self._is_strange = True
                length = len(self._rest) - at - HEADER_BYTES
            stop = at + HEADER_BYTES + length
            if stop > len(self._rest):
                break
            frames.append(bytes(self._rest[at:stop]))
            at = stop
        del self._rest[:at]
        return frames

    def take_begun(self) -> bytes:
        """Take the received part of an incomplete frame. Return b"" while its length is unknown."""
        if len(self._rest) < HEADER_BYTES:
            return b""
        begun, self._rest = bytes(self._rest), bytearray()
        self._missing_bytes = HEADER_BYTES + HEADER.unpack_from(begun)[0] - len(begun)
        return begun


class Queued(NamedTuple):
    """Data in transit. is_part: it is a part of a frame, so losing it makes the other parts useless."""

    due_s: float
    number: int
    data: bytes
    is_part: bool


class Wire:
    """Carries bytes from `source` to `sink`. on_reset: called when the connection has to be reset.

    is_raw: the bytes are not our frames and have no checksums. Damage then resets the connection, as it does with TLS.
    """

    def __init__(
        self, direction: Direction, source: _End, sink: _End, on_reset: Callable[[], None], is_raw: bool = False
    ) -> None:
        self._is_raw = is_raw
        self._direction = direction
        self._source = source
        self._sink = sink
        self._on_reset = on_reset
        self._loop = asyncio.get_running_loop()
        self._cutter = FrameCutter(is_raw)
        self._queue: list[Queued] = []
        self._number = 0
        self._turn_s = 0.0
        self._late_until_s = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._has_hole = False
        self._is_ending = False
        self._is_full = False
        self._sink_is_full = False

    def feed(self, data: bytes) -> None:
        """Take bytes from the source."""
        now_s = self._loop.time()
        rest, data = self._cutter.take_rest(data)
        self._carry_part(rest, now_s)
        for frame in self._cutter.feed(data):
            deliveries = self._direction.fate(frame, now_s, self._turn_s)
            if deliveries is None or (self._is_raw and any(one.data != frame for one in deliveries)):
                self._on_reset()
                return
            if self._has_hole:
                continue
            if not deliveries:
                self._has_hole = self._direction.is_stream
            for due_s, in_turn, treated in deliveries:
                if in_turn:
                    self._turn_s = due_s
                else:
                    self._late_until_s = max(self._late_until_s, due_s)
                self._enqueue(due_s, treated, is_part=False)
        if self._direction.disturbance.is_narrow and now_s >= self._late_until_s:  # or a late one would come between
            begun = self._cutter.take_begun()
            self._direction.counts["frames"] += bool(begun)
            self._carry_part(begun, now_s)
        self.pump()

    def pump(self) -> None:
        """Deliver what is due. This is also called whenever the direction's faults change."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if not self._sink.is_there:
            self._throttle()
            return
        if self._has_hole and not self._direction.disturbance.cut:
            self._on_reset()
            return
        due = self._take_due()
        if due:
            self._sink.write(b"".join(due))
        if self._queue:
            self._timer = self._loop.call_at(self._queue[0].due_s, self.pump)
        elif self._is_ending and not self._direction.disturbance.cut:
            self._sink.close()
        self._throttle()

    def end(self) -> None:
        """Close the sink once the data in transit has arrived and the link is not cut. The source has closed."""
        self._is_ending = True
        self.pump()

    def stop(self) -> None:
        """Drop the data in transit, because the sink is gone."""
        dropped_bytes = sum(len(one.data) for one in self._queue)
        self._queue.clear()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._direction.on_queued(-dropped_bytes)

    def on_sink_full(self, is_full: bool) -> None:
        """Record whether the sink's buffer is full."""
        self._sink_is_full = is_full
        self._throttle()

    def _carry_part(self, part: bytes, now_s: float) -> None:
        """Queue a part of a frame. A cut drops it and leaves a hole in the stream."""
        if not part or self._has_hole:
            return
        if self._direction.disturbance.cut:
            self._direction.counts["dropped"] += 1
            self._has_hole = True
            return
        self._turn_s = self._direction.due_s(len(part), now_s, self._turn_s)
        self._enqueue(self._turn_s, part, is_part=True)

    def _enqueue(self, due_s: float, data: bytes, is_part: bool) -> None:
        self._number += 1
        heapq.heappush(self._queue, Queued(due_s, self._number, data, is_part))
        self._direction.on_queued(len(data))

    def _take_due(self) -> list[bytes]:
        now_s, due, taken_bytes = self._loop.time(), [], 0
        while self._queue and self._queue[0].due_s <= now_s:
            one = heapq.heappop(self._queue)
            taken_bytes += len(one.data)
            if self._direction.disturbance.cut:
                self._direction.counts["dropped"] += 1
                self._has_hole = self._has_hole or self._direction.is_stream or one.is_part
            else:
                due.append(one.data)
        self._direction.on_queued(-taken_bytes)
        return due

    def _throttle(self) -> None:
        is_full = self._sink_is_full or self._direction.is_full
        if self._direction.is_full:
            self._direction.wait_for_room(self._throttle)
        if is_full != self._is_full:
            self._is_full = is_full
            if is_full:
                self._source.pause_reading()
            else:
                self._source.resume_reading()
