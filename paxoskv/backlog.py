"""The one memory budget for answers and events, on all ports of a node (H5).

It counts what waits for each client, and what is reserved for answers that are being built. A large answer is built
only when there is room. Once it is handed to a connection, it counts there, and its reservation is released.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio import Transport
from collections.abc import Callable
from dataclasses import dataclass

log = logging.getLogger(__name__)

QUOTA_SHARE = 4
BYTES_MIN, BYTES_MAX = 24 << 20, 512 << 20
"""The budget is this part of the node's quota, which follows its memory, and lies within these bounds."""
SMALL_BYTES = 64 << 10
"""An answer of at most this size needs no room, so large ones never hold it up."""
STALLED_CHECKS = 6
"""A client has stopped if it reads nothing during this many checks. Unlike seconds, they stop when the node does."""
_POLL_S = 0.005
"""A transport does not say when it has sent what it held, so it is asked this often while an answer waits for room."""


def budget_bytes(quota_bytes: int) -> int:
    """Return the budget of a node."""
    return min(max(BYTES_MIN, quota_bytes // QUOTA_SHARE), BYTES_MAX)


@dataclass(slots=True)
class _Connection:
    abort: Callable[[], object]
    has_windows: bool  # its client can refuse data while the transport has room
    queued_bytes: int = 0  # not yet given to the transport
    buffered_bytes: int = 0  # in the transport
    idle_checks: int = 0

    @property
    def size_bytes(self) -> int:
        return self.queued_bytes + self.buffered_bytes


class Reservation:
    """Memory for one answer. It has to be released, for example by `with`."""

    __slots__ = ("_backlog", "size_bytes")

    def __init__(self, backlog: Backlog) -> None:
        self._backlog = backlog
        self.size_bytes = 0

    def __enter__(self) -> Reservation:
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    def grow(self, more_bytes: int, share: float = 1) -> bool:
        """Take more if no more than a share of the budget is then in use, and return whether it did.

        It never waits, because those who hold memory would wait for each other.
        """
        if has_room := self._backlog.used_bytes + more_bytes <= share * self._backlog.bytes_max:
            self.take(more_bytes)
        return has_room

    def take(self, more_bytes: int) -> None:
        """Count memory that is in use already, whether or not there is room."""
        self.size_bytes += more_bytes
        self._backlog.reserved_bytes += more_bytes

    def release(self) -> None:
        """Give everything back. A second call does nothing."""
        self.take(-self.size_bytes)
        self._backlog.wake_soon()


class Backlog:
    """The budget. While more than twice `bytes_max` waits, the clients with the most are disconnected.

    That happens only to answers whose size is not known in advance, such as the replies to writes.
    """

    def __init__(self, bytes_max: int = BYTES_MAX) -> None:
        self.bytes_max = bytes_max
        self.size_bytes = 0  # waits for connections
        self.reserved_bytes = 0
        self._connections: dict[Transport, _Connection] = {}
        self._waiting: dict[Callable[[], object], int] = {}  # work with its size, oldest first
        self._buffering: dict[Transport, _Connection] = {}  # those with much in their transports
        self._is_waking = self._is_polling = False

    # Room for new answers

    @property
    def used_bytes(self) -> int:
        """What is reserved, and what waits for clients."""
        return self.size_bytes + self.reserved_bytes

    @property
    def is_awaited(self) -> bool:
        """Whether anybody waits for room."""
        return bool(self._waiting)

    def has_room(self, size_bytes: int) -> bool:
        """Whether an answer of this size may be built now. It does not overtake those that wait."""
        return size_bytes <= SMALL_BYTES or (not self._waiting and self._fits(size_bytes))

    def hold(self, size_bytes: int, work: Callable[[], object]) -> None:
        """Call `work` in a later turn, when there is room. It has to reserve the bytes, or send them, at once."""
        self._waiting[work] = size_bytes
        self.wake_soon()

    async def reserve(self, size_bytes: int) -> Reservation:
        """Wait for room, and take it. The caller must hold no other reservation."""
        reservation = Reservation(self)
        if self.has_room(size_bytes):
            reservation.take(size_bytes)
            return reservation
        granted = asyncio.Event()

        def grant() -> None:
            reservation.take(size_bytes)
            granted.set()

        self.hold(size_bytes, grant)
        try:
            await granted.wait()
        except asyncio.CancelledError:
            self._waiting.pop(grant, None)
            reservation.release()
            raise
        return reservation

    def _fits(self, size_bytes: int) -> bool:
        # An answer that is larger than the budget has to be served too. It waits until half of the budget is free.
        return self.used_bytes + min(size_bytes, self.bytes_max // 2) <= self.bytes_max

    def wake_soon(self) -> None:
        """Memory may have become free. Work that waits runs later, because a connection may be sending just now."""
        if self._waiting and not self._is_waking:
            self._is_waking = True
            asyncio.get_running_loop().call_soon(self._wake)

    def _wake(self) -> None:
        """Run the oldest work if it fits: one in a turn, because large answers take time too (P42)."""
        self._is_waking = False
        if not self._waiting:
            return
        work, size_bytes = next(iter(self._waiting.items()))
        if not self._fits(size_bytes):
            self._measure_buffers()
        if self._fits(size_bytes):
            others, self._waiting = self._waiting, {}  # so that `has_room` is true for it
            del others[work]
            try:
                work()
            finally:
                others.update(self._waiting)
                self._waiting = others
            self.wake_soon()
        elif self._buffering and not self._is_polling:
            self._is_polling = True
            asyncio.get_running_loop().call_later(_POLL_S, self._poll)

    def _poll(self) -> None:
        self._is_polling = False
        self.wake_soon()

    def _measure_buffers(self) -> None:
        for transport, connection in list(self._buffering.items()):
            buffered_bytes = 0 if transport.is_closing() else transport.get_write_buffer_size()
            if buffered_bytes < connection.buffered_bytes:
                connection.idle_checks = 0
            self._set_buffered(transport, connection, buffered_bytes)

    def _set_buffered(self, transport: Transport, connection: _Connection, buffered_bytes: int) -> None:
        self.size_bytes += buffered_bytes - connection.buffered_bytes
        connection.buffered_bytes = buffered_bytes
        if buffered_bytes > SMALL_BYTES:
            self._buffering[transport] = connection
        else:
            self._buffering.pop(transport, None)

    # What waits for each connection

    def add(self, transport: Transport, abort: Callable[[], object] | None = None, has_windows: bool = False) -> None:
        """Include a connection until it closes. abort: replaces that of the transport."""
        self._connections[transport] = _Connection(abort or transport.abort, has_windows)

    def forget(self, transport: Transport) -> None:
        """A connection has closed. `check` would notice that later."""
        if (connection := self._connections.pop(transport, None)) is not None:
            self.size_bytes -= connection.size_bytes
            self._buffering.pop(transport, None)
            self.wake_soon()

    def count(self, transport: Transport, queued_bytes: int = 0) -> None:
        """A connection has got or sent something large. queued_bytes: all that waits outside its transport."""
        if (connection := self._connections.get(transport)) is None or transport.is_closing():
            return
        self.size_bytes += queued_bytes - connection.queued_bytes
        connection.queued_bytes, connection.idle_checks = queued_bytes, 0
        if (buffered_bytes := transport.get_write_buffer_size()) != connection.buffered_bytes:
            self._set_buffered(transport, connection, buffered_bytes)
        if self.size_bytes > 2 * self.bytes_max + self.bytes_max // 4:  # the margin keeps these passes rare
            self.check(is_due=False)
        elif self._waiting:
            self.wake_soon()

    def check(self, is_due: bool = True) -> None:
        """Measure all transports, and enforce the limits. is_due: this is one of the calls at regular intervals."""
        waiting: dict[Transport, _Connection] = {}
        for transport, connection in list(self._connections.items()):
            if transport.is_closing():
                self.forget(transport)
            elif (buffered_bytes := transport.get_write_buffer_size()) or connection.size_bytes:
                is_idle = buffered_bytes >= connection.buffered_bytes and (buffered_bytes or connection.has_windows)
                connection.idle_checks = connection.idle_checks + is_due if is_idle else 0
                self._set_buffered(transport, connection, buffered_bytes)
                waiting[transport] = connection
        if self.size_bytes > self.bytes_max // 2:
            self._make_room(sorted(waiting.items(), key=lambda item: -item[1].size_bytes))
        self.wake_soon()

    def _make_room(self, largest_first: list[tuple[Transport, _Connection]]) -> None:
        """Leave half of the budget to clients that have stopped reading."""
        # One response may be larger than that, and its client may pause while nobody needs the room.
        spared_bytes = 0 if self._waiting else largest_first[0][1].size_bytes
        bytes_max = 2 * self.bytes_max
        stalled_bytes_max = min(self.bytes_max // 2 + spared_bytes, bytes_max)
        for transport, connection in largest_first:
            if self.size_bytes > (stalled_bytes_max if connection.idle_checks >= STALLED_CHECKS else bytes_max):
                remote = ":".join(map(str, (transport.get_extra_info("peername") or ())[:2]))
                fields = {"remote": remote, "unread_bytes": connection.size_bytes}
                log.warning("client disconnected: too many answers wait to be read", extra=fields)
                self.forget(transport)
                connection.abort()
