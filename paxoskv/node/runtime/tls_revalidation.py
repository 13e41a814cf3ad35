"""Closes connections whose remote certificate is no longer valid.

TLS checks a certificate only when a connection is made. A connection that lasts for months would outlive the expiry of
its certificate, the revocation of its key, or the removal of its certificate authority from the files.
"""

from __future__ import annotations

import asyncio
import math
import ssl
import time
from collections.abc import Callable, Iterable
from itertools import islice
from typing import cast
from weakref import WeakSet

from paxoskv.net.stream import FrameStream
from paxoskv.net.tls.contexts import KEY_IS_REVOKED, has_revoked_key

CLOSED_AT_ONCE_MIN = 100
CLOSED_AT_ONCE_SHARE = 30
"""One connection in this many is closed at a time, because the clients reconnect and handshakes take time."""


class TlsConnections:
    """The TLS connections of a node.

    contexts: the valid TLS contexts. Connections made with a context that `renew` has withdrawn are closed.
    now_s: returns Unix time.
    """

    def __init__(self, contexts: Iterable[ssl.SSLContext], now_s: Callable[[], float] = time.time) -> None:
        self._contexts = WeakSet(contexts)
        self._now_s = now_s
        self._standing: dict[asyncio.BaseTransport, float] = {}

    def __len__(self) -> int:
        return len(self._standing)

    def renew(self, contexts: Iterable[ssl.SSLContext], withdraws: bool) -> None:
        """Add the contexts for new connections. withdraws: connections made with earlier contexts become invalid."""
        if withdraws:
            self._contexts.clear()
        self._contexts.update(contexts)

    def add(self, transport: asyncio.BaseTransport, has_end: bool = True) -> None:
        """Track a new connection. has_end: whether to close it when its certificate expires."""
        certificate = transport.get_extra_info("peercert")
        if certificate:
            end_s = float(ssl.cert_time_to_seconds(certificate["notAfter"])) if has_end else math.inf
            self._standing[transport] = end_s
            close_if_revoked(transport)  # The list may have changed since its handshake.

    def close_revoked(self) -> None:
        """Close the connections of all revoked keys at once."""
        for transport in list(self._standing):
            close_if_revoked(transport)

    def look(self) -> None:
        """Close the invalid connections, or some of them if there are many."""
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


def close_if_revoked(transport: asyncio.BaseTransport) -> None:
    """Close a connection if the other side's key is revoked. Data that still waits to be sent is dropped."""
    if has_revoked_key(transport):
        if isinstance(protocol := transport.get_protocol(), FrameStream):
            protocol.abort(KEY_IS_REVOKED)
        else:
            cast(asyncio.Transport, transport).abort()


def _close(transport: asyncio.BaseTransport, reason: str) -> None:
    protocol = transport.get_protocol()
    if isinstance(protocol, FrameStream):
        protocol.refuse(reason)
    else:
        transport.close()
