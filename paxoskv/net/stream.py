"""One TCP connection that carries frames, whichever side it is."""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
from abc import ABC, abstractmethod
from array import array
from collections.abc import Callable
from contextlib import suppress
from fcntl import ioctl
from termios import TIOCOUTQ
from typing import cast

from paxoskv.net.frames import FrameError, FrameReader, frame
from paxoskv.net.protocol import BUNDLE_MAX, ProtocolError, bundle
from paxoskv.net.tls import explain

log = logging.getLogger(__name__)

HELLO_TIMEOUT_S = 5.0
_KEEPALIVE = (("TCP_KEEPIDLE", 30), ("TCP_KEEPALIVE", 30), ("TCP_KEEPINTVL", 10), ("TCP_KEEPCNT", 3))
"""When the kernel looks after an idle connection, in seconds, and how often: a dead one is gone within a minute. The
second name is that of the first on macOS."""
FLUSH_BYTES = 64 << 10
"""Frames of one turn of the loop leave in one write, or in several of about this size."""
BUNDLED_BYTES = 2 << 10
"""Only shorter messages are bundled, so a bundle stays far below every limit on frames."""

Act = Callable[[], object]
"""What is left to do with a payload once it is understood."""


def act_on_all(acts: list[Act | None]) -> None:
    """Act on the messages of a bundle, in order."""
    for act in acts:
        if act is not None:
            act()


class Traffic:
    """Bytes that connections have brought and taken."""

    __slots__ = ("received_bytes", "sent_bytes")

    def __init__(self) -> None:
        self.received_bytes = self.sent_bytes = 0


class FrameStream(asyncio.Protocol, ABC):
    """Cuts what arrives into payloads, writes frames, and closes with a reason.

    A subclass handles `on_payload` and `on_closed`. Anything wrong with the bytes closes this connection and
    nothing else (H1): raise ProtocolError, or a subclass of ValueError named in `faults`. See `data_received` for
    what any other error does.
    traffic: what it counts; connections that belong together may be given the same.
    """

    faults: tuple[type[ValueError], ...] = (FrameError, ProtocolError)
    stuck_s = 5.0
    """For how long the other side may take nothing of what waits for it, before the kernel ends the connection."""

    hello_s: float | None = None
    """Within this the other side has to say who it is; None for HELLO_TIMEOUT_S."""

    def __init__(self, write_bytes_max: int) -> None:
        self.traffic = Traffic()
        self.reader = FrameReader()
        self.peername = "nobody"
        self.closed_because: str | None = None
        self._write_bytes_max = write_bytes_max
        self._loop = asyncio.get_running_loop()
        self._outgoing: list[bytes] = []
        self._outgoing_bytes = 0
        self._bundle: list[bytes] = []
        self._bundled_bytes = 0
        self._turn_bytes = 0
        self._transport: asyncio.Transport | None = None
        self._hello_timer: asyncio.TimerHandle | None = None

    # For subclasses

    @abstractmethod
    def on_payload(self, payload: bytes) -> Act | None:
        """Decode and validate what a frame brought; return what to do about it, unless that is done already.

        Nothing but this connection may change before that is returned: `data_received` says why.
        """

    @abstractmethod
    def on_closed(self, reason: str) -> None:
        """The connection is gone; called once, only after it was made."""

    def refusal(self, reason: str) -> bytes | None:
        """Return the last payload for the other side before a close by our fault-finding, None for silence."""
        return None

    def on_turn(self) -> None:
        """A turn in which something was sent is over."""

    # For the owner

    @property
    def is_open(self) -> bool:
        """Whether frames can be sent."""
        return self._transport is not None and self.closed_because is None

    @property
    def untaken_bytes(self) -> int:
        """What is on its way: written here, and not acknowledged by the other machine."""
        transport = self._transport
        return 0 if transport is None else transport.get_write_buffer_size() + _unacknowledged_bytes(transport)

    def start_bundling(self) -> None:
        """Let short messages share frames from now on. The other side must have announced `protocol.BUNDLES`."""
        self._bundled_bytes = BUNDLED_BYTES

    def send(self, payload: bytes) -> None:
        """Send one message at the end of this turn of the loop, together with the others of the turn.

        Nothing is sent on a closed connection. A reader too slow for its queue is cut off (P33).
        """
        size_bytes = len(payload)
        if size_bytes < self._bundled_bytes:
            if not self._turn_bytes:
                self._loop.call_soon(self._end_turn)
            self._turn_bytes += size_bytes
            self._bundle.append(payload)
            if len(self._bundle) == BUNDLE_MAX:
                self._end_bundle()
        elif self._transport is not None and self.closed_because is None:
            self.send_frame(frame(payload))

    def send_frame(self, framed: bytes) -> None:
        """Send what is a whole frame already, on an open connection."""
        if not self._turn_bytes:
            self._loop.call_soon(self._end_turn)
        self._turn_bytes += len(framed)
        if self._bundle:  # messages keep their order
            self._end_bundle()
        self._queue(framed)

    def send_at_once(self, framed: bytes) -> None:
        """Send a whole frame that somebody waits for, and before it what the turn has brought so far."""
        if self._outgoing or self._bundle:
            self.flush()
        if self._transport is not None and self.closed_because is None:
            self._write(self._transport, framed)

    def flush(self) -> None:
        """Write what the turn has brought so far."""
        if self._bundle:
            self._end_bundle()
        if self._outgoing:
            outgoing, self._outgoing, self._outgoing_bytes = self._outgoing, [], 0
            if self._transport is not None and self.closed_because is None:
                self._write(self._transport, b"".join(outgoing))

    def _end_bundle(self) -> None:
        messages, self._bundle = self._bundle, []
        self._queue(frame(bundle(messages)))

    def _queue(self, framed: bytes) -> None:
        if self._outgoing and len(framed) > FLUSH_BYTES:  # joining would copy it
            self.flush()
        self._outgoing.append(framed)
        self._outgoing_bytes += len(framed)
        if self._outgoing_bytes > FLUSH_BYTES:
            self.flush()

    def _write(self, transport: asyncio.Transport, frames: bytes) -> None:
        self.traffic.sent_bytes += len(frames)
        transport.write(frames)
        if transport.get_write_buffer_size() > self._write_bytes_max:
            self.abort(f"more than {self._write_bytes_max} bytes wait to be read by {self.peername}")

    def hello_done(self, frame_bytes_max: int) -> None:
        """The other side is known: lift the limits that held until now."""
        self.reader.frame_bytes_max = frame_bytes_max
        if self._hello_timer:
            self._hello_timer.cancel()
            self._hello_timer = None

    def close(self, reason: str) -> None:
        """Close after what is written has left."""
        if self._transport and self.closed_because is None:
            self.flush()
        if self._transport and self.closed_because is None:
            self.closed_because = reason
            self._transport.close()

    def abort(self, reason: str) -> None:
        """Close at once; unsent frames are lost."""
        if self._transport and self.closed_because is None:
            self.closed_because = reason
            self._transport.abort()

    def refuse(self, reason: str) -> None:
        """Tell the other side why, and close."""
        if self.is_open:
            log.warning("connection refused", extra={"remote": self.peername, "reason": reason})
            last = self.refusal(reason)
            if last is not None:
                self.send(last)
            self.close(reason)

    # asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport = cast(asyncio.Transport, transport)
        host_port = transport.get_extra_info("peername")
        self.peername = f"{host_port[0]}:{host_port[1]}" if host_port else "unknown"
        _detect_dead_peer(transport, self.stuck_s)
        _share_port(transport)
        self._hello_timer = self._loop.call_later(self.hello_s or HELLO_TIMEOUT_S, self._no_hello)

    def data_received(self, data: bytes) -> None:
        """Understand what arrived, then act on it.

        This is the line between what a stranger may cost and what an error of ours must. Until a payload is understood
        only this connection knows of it, so whatever goes wrong ends the connection alone. To act on it changes the
        node: an unexpected error in the middle of that leaves memory and journal apart, and has to end the process.
        """
        self.traffic.received_bytes += len(data)
        act: Act | None = None
        try:
            for payload in self.reader.feed(data):
                if self.closed_because is not None:
                    return
                act = self.on_payload(payload)
                if act is not None:
                    act()
                    act = None
        except self.faults as error:
            self.refuse(str(error))
        except Exception as error:
            if act is None:
                self._on_unforeseen(error)
            elif isinstance(error, OSError):  # which an event loop would take for the connection's, and keep to itself
                raise RuntimeError(f"the node met an unforeseen {type(error).__name__}: {error}") from error
            else:
                raise

    def _on_unforeseen(self, error: Exception) -> None:
        """An error of ours came up while bytes were read."""
        log.error(
            "unexpected error while reading input: please report this", extra={"remote": self.peername}, exc_info=error
        )
        self.refuse(f"internal error while reading input: {type(error).__name__}")

    def connection_lost(self, error: Exception | None) -> None:
        said = f"TLS: {explain(error)}" if isinstance(error, ssl.SSLError) else str(error or "")
        reason = self.closed_because or said or "closed by the other side"
        self.closed_because = reason
        if self._hello_timer:
            self._hello_timer.cancel()
        self.on_closed(reason)

    def _end_turn(self) -> None:
        self._turn_bytes = 0
        self.flush()
        self.on_turn()

    def _no_hello(self) -> None:
        self.refuse(f"no hello within {self.hello_s or HELLO_TIMEOUT_S:g} s")


def _detect_dead_peer(transport: asyncio.Transport, stuck_s: float) -> None:
    """Let the kernel end a connection whose other end vanished without a word (R22)."""
    sock = transport.get_extra_info("socket")
    if sock is None or sock.family not in (socket.AF_INET, socket.AF_INET6):
        return
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in (*_KEEPALIVE, ("TCP_USER_TIMEOUT", round(stuck_s * 1000))):
        if hasattr(socket, name):
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def _unacknowledged_bytes(transport: asyncio.Transport) -> int:
    """Return what the kernel has of ours and the other machine has not, 0 where it does not tell."""
    sock, answer = transport.get_extra_info("socket"), array("i", [0])
    if sock is not None and sock.fileno() >= 0:
        with suppress(OSError):
            ioctl(sock.fileno(), TIOCOUTQ, answer)
    return answer[0]


def _share_port(transport: asyncio.Transport) -> None:
    """Let a node listen at the port of our end, too.

    The system chooses that for whoever connects, perhaps the port of a node of this machine that is being restarted.
    """
    sock = transport.get_extra_info("socket")
    if sock is not None and sock.family in (socket.AF_INET, socket.AF_INET6):
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
