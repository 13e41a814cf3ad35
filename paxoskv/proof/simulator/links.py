"""Directed links between hosts, and how they treat their traffic.

A link can delay data, be cut, or be narrow, in which case all its connections share one bandwidth. It can also act as a
proxy that loses, repeats, reorders and damages single frames. That is worse than TCP, but the protocol has to tolerate
it (P31).
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from paxoskv.net.frames import HEADER_BYTES
from paxoskv.proof.simulator.bottleneck import Bottleneck
from paxoskv.proof.simulator.world import World


@dataclass(slots=True)
class Mood:
    """How a link treats its traffic.

    delay_s: the mean of an exponential delay, added to `base_s`.
    bytes_per_s: for all connections together; 0 for no limit.
    loss, duplicate, reorder, corrupt: probabilities per frame. fragment: the probability that a chunk arrives in two.
    held_tags, held_s: frames with one of these tags of `net.codec` are delayed by about `held_s`.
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

    @property
    def meddles(self) -> bool:
        """Whether single frames are treated badly."""
        return bool(self.loss or self.duplicate or self.reorder or self.corrupt or self.held_tags or self.copied_tags)


class Link:
    """One direction between two hosts.

    cut: "" while it works; "hold" if bytes wait for it, "drop" if whole frames are silently lost.
    mood: the current behavior. `calm` restores the one without faults.
    record: collects what dialled connections send, unless it is None.
    """

    __slots__ = ("bottleneck", "calm_mood", "cut", "frm", "mood", "record", "to")

    def __init__(self, world: World, frm: int, to: int, mood: Mood) -> None:
        self.frm = frm
        self.to = to
        self.cut = ""
        self.mood = self.calm_mood = mood
        self.record: list[bytes] | None = None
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


def flip_bit(data: bytes, bit: int) -> bytes:
    """Return `data` with one bit inverted."""
    damaged = bytearray(data)
    damaged[bit // 8] ^= 1 << bit % 8
    return bytes(damaged)
