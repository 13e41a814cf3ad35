"""Tells a member that comes back from a copy of it, while the member itself is connected (P3).

Somebody runs a copied directory: it knows no less than the original, so nothing in its hello gives it away. But the
process at the member's address goes on, and answers on the connection that the member has made.
"""

from __future__ import annotations

import asyncio

from paxoskv.net.flow import MARK
from paxoskv.net.frames import frame
from paxoskv.net.link import PeerLink
from paxoskv.net.protocol import encode

WAIT_S = 0.25
"""How long the answer may take. A member that comes back has closed its connection, or is silent there: then it
loses this time, and no more."""
POSITION = 0
"""Of a mark that asks for nothing else: no value ends there."""


class LivenessProbes:
    """Asks peers for a sign of life."""

    def __init__(self) -> None:
        self._awaited: dict[int, asyncio.Future[None]] = {}

    async def come(self, peer: int, link: PeerLink | None) -> bool:
        """Return whether a peer is asked on our link to its address, and answers on the connection that we have."""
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
