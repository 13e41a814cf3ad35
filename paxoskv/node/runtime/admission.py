"""Refuses TLS connections before they make the node short of memory, which would stop all writes (H7).

It decides before the handshake, because that is when a connection takes its memory.
"""

from __future__ import annotations

import logging
import socket
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from weakref import WeakSet

from paxoskv.node.runtime.memory import Gauge

CONNECTION_BYTES = 300 << 10
"""What an idle TLS connection takes. Most of it is the event loop's buffer for reading."""
SPARE_PLACES = 32
"""When memory is tight, each port still takes this many more connections: for probes, `doctor` and deletes."""
RESERVED_BYTES = 2 * SPARE_PLACES * CONNECTION_BYTES + (2 << 20)
"""Memory is tight once only the spare places of both ports and a large value fit."""
HTTP_SERVER_BYTES = 24 << 20
"""This is reserved too until the first HTTP request has loaded aiohttp."""
TURN_S = 3.0
"""After this time a spare place goes to a newcomer who finds no free one. Idle clients would keep them all."""

log = logging.getLogger(__name__)


class Admission:
    """The connections of one port."""

    def __init__(self, gauge: Gauge, clock: Callable[[], float] = time.monotonic) -> None:
        self._gauge = gauge
        self._clock = clock
        self._regular: WeakSet[socket.socket] = WeakSet()
        self._regular_max = 0
        self._spare: dict[socket.socket, float] = {}  # with the end of its turn, oldest first

    def admits(self, sock: socket.socket) -> bool:
        """Return whether a new connection is served. If so, it counts until it is closed."""
        reserved_bytes = RESERVED_BYTES + (0 if "aiohttp" in sys.modules else HTTP_SERVER_BYTES)
        # The process does not shrink when a connection ends, but the next one reuses that memory.
        wanted_bytes = 0 if len(self._regular) < self._regular_max else reserved_bytes
        if self._gauge.spare_bytes(wanted_bytes) > wanted_bytes:
            self._regular.add(sock)
            self._regular_max = max(self._regular_max, len(self._regular))
            return True
        self._spare = {one: end_s for one, end_s in self._spare.items() if one.fileno() >= 0}
        if len(self._spare) >= SPARE_PLACES:
            oldest, end_s = next(iter(self._spare.items()))
            log.warning("connection refused", extra={"reason": "this node has no memory for more TLS connections"})
            if self._clock() < end_s:
                return False
            del self._spare[oldest]
            with suppress(OSError):  # its client has just left
                oldest.shutdown(socket.SHUT_RDWR)
        self._spare[sock] = self._clock() + TURN_S
        return True
