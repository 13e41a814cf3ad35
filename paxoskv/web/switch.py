"""Distinguishes gRPC from HTTP/1 by the first bytes of a connection, so that both share one port."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import cast

from paxoskv.grpc.http2 import PREFACE

SILENT_S = 15.0
"""A connection that has sent nothing for this long is closed."""
_TELLING = PREFACE[:4]

Choose = Callable[[asyncio.Transport, bool], asyncio.Protocol | None]
"""Returns the protocol for a connection, None to close it. The second argument says whether it speaks HTTP/2."""


class Switch(asyncio.Protocol):
    """A connection until its protocol is known.

    prepare_http1: returns a future that must be done before `choose` is called for HTTP/1.
    undecided: all such connections of the port. has_room: whether the port takes another connection (H7).
    """

    def __init__(
        self,
        choose: Choose,
        prepare_http1: Callable[[], asyncio.Future[None]],
        undecided: set[Switch],
        has_room: Callable[[], bool],
    ) -> None:
        self._has_room = has_room
        self._choose = choose
        self._prepare_http1 = prepare_http1
        self._undecided = undecided
        self._received = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self._timer = asyncio.get_running_loop().call_later(SILENT_S, self.transport.abort)
        if self._has_room():
            self._undecided.add(self)
        else:
            self.transport.abort()

    def data_received(self, data: bytes) -> None:
        self._received += data
        if _TELLING.startswith(self._received):
            return
        if self._received.startswith(_TELLING) or (preparing := self._prepare_http1()).done():
            self._hand_over()
        else:
            self._timer.cancel()
            self.transport.pause_reading()
            preparing.add_done_callback(self._on_prepared)

    def _on_prepared(self, _: object) -> None:
        if self in self._undecided and not self.transport.is_closing():
            self.transport.resume_reading()
            self._hand_over()

    def _hand_over(self) -> None:
        protocol = self._choose(self.transport, self._received.startswith(_TELLING))
        if protocol is None:
            self.transport.abort()
            return
        self.connection_lost(None)
        self.transport.set_protocol(protocol)
        protocol.connection_made(self.transport)
        protocol.data_received(self._received)

    def connection_lost(self, exc: Exception | None) -> None:
        self._undecided.discard(self)
        self._timer.cancel()
