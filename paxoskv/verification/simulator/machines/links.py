"""Directed links between hosts, and how they treat their traffic.

A link can delay data, be cut, or be narrow, in which case all its connections share one bandwidth. It can also act as a
proxy that loses, repeats, reorders and damages single frames. That is worse than TCP, but the protocol has to tolerate
it (P31).
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, replace
from typing import Protocol

from paxoskv.net.frames import HEADER_BYTES
from paxoskv.net.protocol import decode
from paxoskv.node.peers.messages import Mirrored
from paxoskv.verification.simulator.world import World

MIRRORED = Mirrored.__struct_config__.tag


@dataclass(slots=True)
class LinkFaults:
    """How a link treats its traffic.

    delay_s: the mean of an exponential delay, added to `base_s`.
    stall, stall_s: the probability that a chunk, and all behind it, waits this long for TCP to repeat a lost packet.
    bytes_per_s: for all connections together; 0 for no limit.
    loss, duplicate, reorder, corrupt: probabilities per frame. fragment: the probability that a chunk arrives in two.
    held_tags, held_s: frames with one of these tags of `net.peers.paxos_codec` are delayed by about `held_s`.
    copied_tags, copied_s, copies: frames with one of these tags arrive `copies` more times, about `copied_s` later.
    """

    base_s: float = 0.0001
    delay_s: float = 0.0003
    bytes_per_s: float = 0.0
    loss: float = 0.0
    duplicate: float = 0.0
    reorder: float = 0.0
    corrupt: float = 0.0
    fragment: float = 0.0
    held_tags: tuple[int, ...] = ()
    held_s: float = 0.0
    copied_tags: tuple[int, ...] = ()
    copied_s: float = 0.0
    copies: int = 1
    stall: float = 0.0
    stall_s: float = 0.0

    @property
    def meddles(self) -> bool:
        """Whether single frames are treated badly."""
        return bool(self.loss or self.duplicate or self.reorder or self.corrupt or self.held_tags or self.copied_tags)


class Link:
    """One direction between two hosts.

    cut: "" while it works; "hold" if bytes wait for it, "drop" if whole frames are silently lost.
    mood: the current behavior. `calm` restores the one without faults.
    record: collects what dialled connections send, unless it is None.
    troubled_writes: the writes during a fault of this link. The nodes take them for packets that TCP has repeated.
    """

    __slots__ = ("bottleneck", "calm_mood", "cut", "frm", "mood", "record", "to", "troubled_writes")

    def __init__(self, world: World, frm: int, to: int, mood: LinkFaults) -> None:
        self.frm = frm
        self.to = to
        self.cut = ""
        self.mood = self.calm_mood = mood
        self.record: list[bytes] | None = None
        self.troubled_writes = 0
        self.bottleneck = Bottleneck(world, self)

    def calm(self) -> None:
        """Restore the behavior without faults."""
        self.mood = self.calm_mood

    def set_bandwidth(self, bytes_per_s: float) -> None:
        """Set the bandwidth, with and without faults; 0 for no limit."""
        self.mood = replace(self.mood, bytes_per_s=bytes_per_s)
        self.calm_mood = replace(self.calm_mood, bytes_per_s=bytes_per_s)


def frames_in(data: bytes) -> list[bytes]:
    """Split data into its frames, headers included. An incomplete rest stays one piece."""
    frames, at = [], 0
    while len(data) - at >= HEADER_BYTES:
        end = at + HEADER_BYTES + int.from_bytes(data[at : at + 4], "big")
        if end > len(data):
            break
        frames.append(data[at:end])
        at = end
    if at < len(data):
        frames.append(data[at:])
    return frames


def tag_of(frame: bytes) -> int:
    """Return the tag of a message between nodes, 0 for other data. Array header and tag are one byte each."""
    if len(frame) < HEADER_BYTES + 2 or frame[HEADER_BYTES] & 0xF0 != 0x90 or frame[HEADER_BYTES + 1] > 0x7F:
        return 0
    return frame[HEADER_BYTES + 1]


def mirrored_tag(frame: bytes) -> int:
    """Return the tag of the message that a whole frame mirrors."""
    return int(decode(frame[HEADER_BYTES:])[-1][1])


def flip_bit(data: bytes, bit: int) -> bytes:
    """Return `data` with one bit inverted."""
    damaged = bytearray(data)
    damaged[bit // 8] ^= 1 << bit % 8
    return bytes(damaged)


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
