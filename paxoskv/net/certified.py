"""Connections whose other end has shown a certificate, closed once that counts no more.

TLS looks at a certificate when a connection begins. One that stands for months would go on after its certificate has
ended, or after the authority that certified it was taken out of the files.
"""

from __future__ import annotations

import asyncio
import math
import ssl
import time
from collections.abc import Callable, Iterable
from itertools import islice
from weakref import WeakSet

from paxoskv.net.stream import FrameStream

CLOSED_AT_ONCE_MIN = 100
CLOSED_AT_ONCE_SHARE = 30
"""Of all connections that have to go, one in so many goes at a time: they come back, and handshakes take time."""


class Certified:
    """The connections of a node with TLS.

    contexts: with which they are made; those that were made with another one go, once `withdraw` was called.
    now_s: tells Unix time.
    """

    def __init__(self, contexts: Iterable[ssl.SSLContext], now_s: Callable[[], float] = time.time) -> None:
        self._contexts = WeakSet(contexts)
        self._now_s = now_s
        self._standing: dict[asyncio.BaseTransport, float] = {}

    def __len__(self) -> int:
        return len(self._standing)

    def renew(self, contexts: Iterable[ssl.SSLContext], withdraws: bool) -> None:
        """Connections are made with these from now on. withdraws: and those that were made before do not count."""
        if withdraws:
            self._contexts.clear()
        self._contexts.update(contexts)

    def add(self, transport: asyncio.BaseTransport, has_end: bool = True) -> None:
        """Look after a new connection. has_end: whether it goes when the certificate ends."""
        certificate = transport.get_extra_info("peercert")
        if certificate:
            end_s = float(ssl.cert_time_to_seconds(certificate["notAfter"])) if has_end else math.inf
            self._standing[transport] = end_s

    def look(self) -> None:
        """Close what counts no more, a part of it if that is much."""
        self._standing = {one: end_s for one, end_s in self._standing.items() if not one.is_closing()}
        now_s = self._now_s()
        over = [
            (one, end_s < now_s) for one, end_s in self._standing.items() if end_s < now_s or self._is_withdrawn(one)
        ]
        for transport, has_ended in islice(over, max(CLOSED_AT_ONCE_MIN, len(self._standing) // CLOSED_AT_ONCE_SHARE)):
            del self._standing[transport]
            _close(
                transport,
                "its certificate has expired" if has_ended else "the trusted authorities have changed: reconnect",
            )

    def _is_withdrawn(self, transport: asyncio.BaseTransport) -> bool:
        return transport.get_extra_info("ssl_object").context not in self._contexts


def _close(transport: asyncio.BaseTransport, reason: str) -> None:
    protocol = transport.get_protocol()
    if isinstance(protocol, FrameStream):
        protocol.refuse(reason)
    else:
        transport.close()
