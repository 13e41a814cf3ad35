"""The faults of one direction of a link, and their effect on a single frame."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import NamedTuple

CLIENTS = "c"
"""The name of the end of a link that stands for all clients."""

LATE_S_MAX = 0.05
"""The most that a reordered frame, or the second copy of a frame, is delayed."""

QUEUE_BYTES_MAX = 1 << 20
"""The most bytes queued on one directed link, over all its connections."""
QUEUE_S = 0.025
"""The same limit for a link with limited bandwidth, as transmission time, so that a sender soon gets backpressure."""


@dataclass(frozen=True, slots=True)
class Disturbance:
    """The faults of a directed link. Probabilities are per frame, from 0 to 1.

    cut: silently drops all frames, and also the end of a connection.
    refuse: resets connections and refuses new ones.
    delay_ms, jitter_ms: every frame waits for the delay plus a random part of the jitter. The order is kept.
    reset: resets the connection.
    bytes_per_s: the bandwidth of all connections together, or 0 for no limit.
    """

    cut: bool = False
    refuse: bool = False
    delay_ms: float = 0.0
    jitter_ms: float = 0.0
    drop: float = 0.0
    duplicate: float = 0.0
    reorder: float = 0.0
    corrupt: float = 0.0
    reset: float = 0.0
    bytes_per_s: int = 0

    @property
    def is_narrow(self) -> bool:
        """Whether bandwidth is limited and frames are otherwise unharmed, so that a frame can pass in parts."""
        chances = self.drop or self.duplicate or self.reorder or self.corrupt or self.reset
        return bool(self.bytes_per_s and not self.cut and not chances)


HEALTHY = Disturbance()


class Delivery(NamedTuple):
    """A frame to deliver at `due_s`, in loop time. in_turn: later frames must not overtake it."""

    due_s: float
    in_turn: bool
    data: bytes


class Direction:
    """One directed link: its current faults, and counts of their effects.

    All its connections share the bandwidth and one short queue, so a second connection gains nothing.
    is_stream: whether the receiver relies on TCP for order and completeness. A connection that has lost a frame then
    passes nothing more, and is reset as soon as the link is not cut. Nodes tolerate more: any frame between them may be
    lost (R21).
    """

    def __init__(self, name: str, random: Random, is_stream: bool = False) -> None:
        self.name = name
        self.is_stream = is_stream
        self.disturbance = HEALTHY
        self.counts: Counter[str] = Counter()
        self._random = random
        self._queued_bytes = 0
        self._free_s = 0.0
        self._blocked: set[Callable[[], None]] = set()

    @property
    def is_full(self) -> bool:
        """Whether reading has to pause."""
        wish = self.disturbance
        if not wish.bytes_per_s:
            return self._queued_bytes > QUEUE_BYTES_MAX
        under_way_s = (wish.delay_ms + wish.jitter_ms) / 1000
        return self._queued_bytes > wish.bytes_per_s * (QUEUE_S + under_way_s)

    def wait_for_room(self, on_room: Callable[[], None]) -> None:
        """Call `on_room` once, when the queue is no longer full."""
        self._blocked.add(on_room)

    def on_queued(self, size: int) -> None:
        """Add `size` to the number of queued bytes. It may be negative."""
        self._queued_bytes += size
        assert self._queued_bytes >= 0, f"{self.name} has let go of more than it took"
        if size < 0 and self._blocked and not self.is_full:
            blocked, self._blocked = self._blocked, set()
            for on_room in blocked:
                on_room()

    def due_s(self, size: int, now_s: float, turn_s: float) -> float:
        """Return when `size` bytes have been transmitted, not before `turn_s`. Later bytes have to wait for them."""
        wish = self.disturbance
        if wish.bytes_per_s:
            self._free_s = max(self._free_s, now_s) + size / wish.bytes_per_s
            now_s = self._free_s
        if wish.delay_ms or wish.jitter_ms:
            self.counts["delayed"] += 1
        return max(turn_s, now_s + (wish.delay_ms + wish.jitter_ms * self._random.random()) / 1000)

    def fate(self, frame: bytes, now_s: float, turn_s: float) -> list[Delivery] | None:
        """Return the deliveries of `frame`: an empty list if it is lost, or None to reset its connection.

        turn_s: when the previous frame is due.
        """
        wish = self.disturbance
        self.counts["frames"] += 1
        if wish.cut or self._happens(wish.drop, "dropped"):
            self.counts["dropped"] += wish.cut
            return []
        if self._happens(wish.reset, "resets"):
            return None
        if self._happens(wish.corrupt, "corrupted"):
            frame = self._damaged(frame)
        due_s = self.due_s(len(frame), now_s, turn_s)
        overtaken = self._happens(wish.reorder, "reordered")
        deliveries = [Delivery(due_s + self._late_s() * overtaken, not overtaken, frame)]
        if self._happens(wish.duplicate, "duplicated"):
            deliveries.append(Delivery(due_s + self._late_s(), False, frame))
        return deliveries

    def _happens(self, chance: float, what: str) -> bool:
        if not chance or self._random.random() >= chance:
            return False
        self.counts[what] += 1
        return True

    def _late_s(self) -> float:
        return self._random.uniform(LATE_S_MAX / 50, LATE_S_MAX)

    def _damaged(self, frame: bytes) -> bytes:
        """Flip one bit, of the header or of the payload."""
        bit = self._random.randrange(len(frame) * 8)
        damaged = bytearray(frame)
        damaged[bit // 8] ^= 1 << bit % 8
        return bytes(damaged)
