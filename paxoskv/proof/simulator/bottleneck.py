"""The queue in front of a narrow link. All connections on the link share its bandwidth."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Protocol

from paxoskv.proof.simulator.world import World

if TYPE_CHECKING:
    from paxoskv.proof.simulator.links import Link


class Sender(Protocol):
    """A connection. is_broken: its unsent data is lost."""

    is_broken: bool

    def depart(self, data: bytes | None) -> None:
        """The last byte of `data` is on its way; None is the end of the connection."""


SLICE_S = 0.1
"""A frame is sent in slices of this length, because the bandwidth may change or the connection may break meanwhile."""


class Bottleneck:
    """Sends one frame of each connection in turn, so that every connection gets the same share of turns.

    A connection that has written megabytes delays the others by only one frame.
    """

    def __init__(self, world: World, link: Link) -> None:
        self._world = world
        self._link = link
        self._waiting: dict[Sender, deque[bytes | None]] = {}
        self._left_bytes = 0.0

    @property
    def is_idle(self) -> bool:
        """Whether the queue is empty."""
        return not self._waiting

    def take(self, sender: Sender, data: bytes | None) -> None:
        """Let a frame of `sender` wait for its turn."""
        was_idle = self.is_idle
        self._waiting.setdefault(sender, deque()).append(data)
        if was_idle:
            self._begin_next()

    def _begin_next(self) -> None:
        """Begin the next frame of the connection that has waited longest."""
        if self._waiting:
            frames = next(iter(self._waiting.values()))
            self._left_bytes = len(frames[0] or b"")
            self._send_slice()

    def _send_slice(self) -> None:
        bytes_per_s = self._link.mood.bytes_per_s
        takes_s = self._left_bytes / bytes_per_s if bytes_per_s else 0.0
        if takes_s <= SLICE_S:
            self._left_bytes = 0.0
        else:
            takes_s = SLICE_S
            self._left_bytes -= SLICE_S * bytes_per_s
        self._world.after(takes_s, self._on_slice)

    def _on_slice(self) -> None:
        sender, frames = next(iter(self._waiting.items()))
        if self._left_bytes and not sender.is_broken:
            self._send_slice()
            return
        del self._waiting[sender]
        if not sender.is_broken:
            sender.depart(frames.popleft())
            if frames:
                self._waiting[sender] = frames  # behind the others
        self._begin_next()
