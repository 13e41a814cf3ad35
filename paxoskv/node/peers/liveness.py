"""Distinguishes a member that reconnects from a copy of a member that is still connected (P3).

A node that runs on a copied directory knows as much as the original, so its hello looks valid. But the original process
is still running at the member's address, and answers a probe on its existing connection.
"""

from __future__ import annotations

import asyncio

from paxoskv.net.flow import MARK
from paxoskv.net.frames import frame
from paxoskv.net.link import PeerLink
from paxoskv.net.protocol import encode

WAIT_S = 0.25
"""How long to wait for the answer. A member that really reconnects has closed its old connection or is silent on it,
and is delayed by at most this time."""
POSITION = 0
"""The position of a mark that is only a probe. No value ends at this position."""


class LivenessProbes:
    """Probes whether peers are alive."""

    def __init__(self) -> None:
        self._awaited: dict[int, asyncio.Future[None]] = {}

    async def is_alive(self, peer: int, link: PeerLink | None) -> bool:
        """Send a probe to a peer's address, and return whether it answers on its existing connection."""
        if link is None or not link.is_up:
            return False
        sign = self._awaited.setdefault(peer, asyncio.get_running_loop().create_future())
        link.send_at_once(frame(encode(MARK, POSITION)))
        await asyncio.wait([sign], timeout=WAIT_S)
        self._awaited.pop(peer, None)
        return sign.done()

    def on_marked(self, peer: int, position: int) -> None:
        """A peer has answered a mark."""
        if position == POSITION and (sign := self._awaited.get(peer)) is not None and not sign.done():
            sign.set_result(None)
