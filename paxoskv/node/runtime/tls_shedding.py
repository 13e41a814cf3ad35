"""Closes the connections of TLS clients if the node would otherwise exit for lack of memory (H7).

A connection is admitted with room to receive, but the store may grow into that room later. If hundreds then upload at
once, they use up the memory of a small node. An exit would end them too, but it would also cost the cluster a voter.
"""

from __future__ import annotations

import asyncio
import gc
import logging
from collections.abc import Callable
from typing import cast
from weakref import WeakSet

from paxoskv.node.runtime.tls_memory_admission import UPLOADER_BYTES

_TURNS = 10
"""A closed connection frees its memory a few turns of the event loop later, when its handlers have ended."""

log = logging.getLogger(__name__)


class TlsClients:
    """The TLS connections of all client ports. spare_bytes: measures the memory, and is negative if that is short."""

    def __init__(self, spare_bytes: Callable[[], float]) -> None:
        self._spare_bytes = spare_bytes
        self._transports: WeakSet[asyncio.Transport] = WeakSet()

    def add(self, transport: asyncio.BaseTransport) -> None:
        """Track a new connection."""
        self._transports.add(cast(asyncio.Transport, transport))

    async def shed(self) -> bool:
        """Close all connections, unless even that cannot end the shortage. Return whether it has ended."""
        if self._spare_bytes() + len(self._transports) * UPLOADER_BYTES <= 0:
            return False
        log.error(
            "this node is nearly out of memory, so it disconnects its TLS clients: give it more memory",
            extra={"connections": len(self._transports)},
        )
        while self._transports:
            self._transports.pop().abort()
        for _ in range(_TURNS):
            await asyncio.sleep(0)
        gc.collect()  # the objects of a connection refer to each other
        return self._spare_bytes() > 0
