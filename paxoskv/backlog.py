"""One budget for the answers that wait for their clients, on all ports of a node (H5)."""

from __future__ import annotations

import logging
from asyncio import Transport
from collections.abc import Callable
from dataclasses import dataclass

log = logging.getLogger(__name__)

STALLED_BYTES_MAX = 256 << 20
"""While more waits, clients that have stopped reading are disconnected. The largest backlog does not count."""
BYTES_MAX = 1 << 30
"""While more waits, the clients with the most are disconnected, even if they read."""
STALLED_CHECKS = 6
"""A client has stopped if it reads nothing during this many checks. Unlike seconds, they stop when the node does."""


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


class Backlog:
    """What waits for each connection. size_bytes: the sum."""

    def __init__(self) -> None:
        self.size_bytes = 0
        self._connections: dict[Transport, _Connection] = {}

    def add(self, transport: Transport, abort: Callable[[], object] | None = None, has_windows: bool = False) -> None:
        """Include a connection until it closes. abort: replaces that of the transport."""
        self._connections[transport] = _Connection(abort or transport.abort, has_windows)

    def forget(self, transport: Transport) -> None:
        """A connection has closed. `check` would notice that later."""
        if (connection := self._connections.pop(transport, None)) is not None:
            self.size_bytes -= connection.size_bytes

    def count(self, transport: Transport, queued_bytes: int = 0) -> None:
        """A connection has got or sent something large. queued_bytes: all that waits outside its transport."""
        if (connection := self._connections.get(transport)) is None or transport.is_closing():
            return
        self.size_bytes -= connection.size_bytes
        connection.queued_bytes, connection.buffered_bytes = queued_bytes, transport.get_write_buffer_size()
        connection.idle_checks = 0
        self.size_bytes += connection.size_bytes
        if self.size_bytes > BYTES_MAX + BYTES_MAX // 8:  # the margin keeps these passes rare
            self.check(is_due=False)

    def check(self, is_due: bool = True) -> None:
        """Measure all transports, and enforce the limits. is_due: this is one of the calls at regular intervals."""
        waiting: dict[Transport, _Connection] = {}
        for transport, connection in list(self._connections.items()):
            if transport.is_closing():
                self.forget(transport)
            elif (buffered_bytes := transport.get_write_buffer_size()) or connection.size_bytes:
                is_idle = buffered_bytes >= connection.buffered_bytes and (buffered_bytes or connection.has_windows)
                connection.idle_checks = connection.idle_checks + is_due if is_idle else 0
                self.size_bytes += buffered_bytes - connection.buffered_bytes
                connection.buffered_bytes = buffered_bytes
                waiting[transport] = connection
        if self.size_bytes > STALLED_BYTES_MAX:
            self._make_room(sorted(waiting.items(), key=lambda item: -item[1].size_bytes))

    def _make_room(self, largest_first: list[tuple[Transport, _Connection]]) -> None:
        # One response may be larger than the lower limit, and its client may pause while it is alone.
        stalled_bytes_max = min(STALLED_BYTES_MAX + largest_first[0][1].size_bytes, BYTES_MAX)
        for transport, connection in largest_first:
            if self.size_bytes > (stalled_bytes_max if connection.idle_checks >= STALLED_CHECKS else BYTES_MAX):
                remote = ":".join(map(str, (transport.get_extra_info("peername") or ())[:2]))
                fields = {"remote": remote, "unread_bytes": connection.size_bytes}
                log.warning("client disconnected: too many answers wait to be read", extra=fields)
                self.forget(transport)
                connection.abort()
