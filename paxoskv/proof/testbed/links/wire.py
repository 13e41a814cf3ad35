"""One direction of a proxied connection. It splits bytes into frames, applies faults, and delivers them."""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Callable
from typing import NamedTuple, Protocol

from paxoskv.net.frames import HEADER, HEADER_BYTES
from paxoskv.proof.testbed.links.disturbance import Direction

FRAME_BYTES_MAX = 64 << 20
"""A longer length is not one of our frames. From then on, bytes pass as they arrive."""


class Source(Protocol):
    """The end that is read."""

    def pause_reading(self) -> None:
        """Stop reading."""

    def resume_reading(self) -> None:
        """Resume reading."""


class Sink(Protocol):
    """The end that is written. Due data waits until it is connected."""

    @property
    def is_there(self) -> bool:
        """Whether it is connected."""

    def write(self, data: bytes) -> None:
        """Send bytes."""

    def close(self) -> None:
        """Send the buffered bytes, then close."""


class FrameCutter:
    """Splits a stream into whole frames, including their headers. It reads only their lengths.

    A long frame can also be taken in parts: `take_begun`, then `take_rest` with each later chunk.
    """

    def __init__(self, is_strange: bool = False) -> None:
        self._rest = bytearray()
        self._missing_bytes = 0
        self._is_strange = is_strange

    def take_rest(self, data: bytes) -> tuple[bytes, bytes]:
        """Split `data` into the continuation of a partly taken frame and the bytes after it."""
        rest, data = data[: self._missing_bytes], data[self._missing_bytes :]
        self._missing_bytes -= len(rest)
        return rest, data

    def feed(self, data: bytes) -> list[bytes]:
        """Return the frames that `data` completes."""
        if self._is_strange:
            return [data] if data else []
        self._rest += data
        frames, at = [], 0
        while len(self._rest) - at >= HEADER_BYTES:
            length, _checksum = HEADER.unpack_from(self._rest, at)
            if length > FRAME_BYTES_MAX:
                self._is_strange = True
                length = len(self._rest) - at - HEADER_BYTES
            stop = at + HEADER_BYTES + length
            if stop > len(self._rest):
                break
            frames.append(bytes(self._rest[at:stop]))
            at = stop
        del self._rest[:at]
        return frames

    def take_begun(self) -> bytes:
        """Take the received part of an incomplete frame. Return b"" while its length is unknown."""
        if len(self._rest) < HEADER_BYTES:
            return b""
        begun, self._rest = bytes(self._rest), bytearray()
        self._missing_bytes = HEADER_BYTES + HEADER.unpack_from(begun)[0] - len(begun)
        return begun


class Queued(NamedTuple):
    """Data in transit. is_part: it is a part of a frame, so losing it makes the other parts useless."""

    due_s: float
    number: int
    data: bytes
    is_part: bool


class Wire:
    """Carries bytes from `source` to `sink`. on_reset: called when the connection has to be reset.

    is_raw: the bytes are not our frames and have no checksums. Damage then resets the connection, as it does with TLS.
    """

    def __init__(
        self, direction: Direction, source: Source, sink: Sink, on_reset: Callable[[], None], is_raw: bool = False
    ) -> None:
        self._is_raw = is_raw
        self._direction = direction
        self._source = source
        self._sink = sink
        self._on_reset = on_reset
        self._loop = asyncio.get_running_loop()
        self._cutter = FrameCutter(is_raw)
        self._queue: list[Queued] = []
        self._number = 0
        self._turn_s = 0.0
        self._late_until_s = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._has_hole = False
        self._is_ending = False
        self._is_full = False
        self._sink_is_full = False

    def feed(self, data: bytes) -> None:
        """Take bytes from the source."""
        now_s = self._loop.time()
        rest, data = self._cutter.take_rest(data)
        self._carry_part(rest, now_s)
        for frame in self._cutter.feed(data):
            deliveries = self._direction.fate(frame, now_s, self._turn_s)
            if deliveries is None or (self._is_raw and any(one.data != frame for one in deliveries)):
                self._on_reset()
                return
            if self._has_hole:
                continue
            if not deliveries:
                self._has_hole = self._direction.is_stream
            for due_s, in_turn, treated in deliveries:
                if in_turn:
                    self._turn_s = due_s
                else:
                    self._late_until_s = max(self._late_until_s, due_s)
                self._enqueue(due_s, treated, is_part=False)
        if self._direction.disturbance.is_narrow and now_s >= self._late_until_s:  # or a late one would come between
            begun = self._cutter.take_begun()
            self._direction.counts["frames"] += bool(begun)
            self._carry_part(begun, now_s)
        self.pump()

    def pump(self) -> None:
        """Deliver what is due. This is also called whenever the direction's faults change."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if not self._sink.is_there:
            self._throttle()
            return
        if self._has_hole and not self._direction.disturbance.cut:
            self._on_reset()
            return
        due = self._take_due()
        if due:
            self._sink.write(b"".join(due))
        if self._queue:
            self._timer = self._loop.call_at(self._queue[0].due_s, self.pump)
        elif self._is_ending and not self._direction.disturbance.cut:
            self._sink.close()
        self._throttle()

    def end(self) -> None:
        """Close the sink once the data in transit has arrived and the link is not cut. The source has closed."""
        self._is_ending = True
        self.pump()

    def stop(self) -> None:
        """Drop the data in transit, because the sink is gone."""
        dropped_bytes = sum(len(one.data) for one in self._queue)
        self._queue.clear()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._direction.on_queued(-dropped_bytes)

    def on_sink_full(self, is_full: bool) -> None:
        """Record whether the sink's buffer is full."""
        self._sink_is_full = is_full
        self._throttle()

    def _carry_part(self, part: bytes, now_s: float) -> None:
        """Queue a part of a frame. A cut drops it and leaves a hole in the stream."""
        if not part or self._has_hole:
            return
        if self._direction.disturbance.cut:
            self._direction.counts["dropped"] += 1
            self._has_hole = True
            return
        self._turn_s = self._direction.due_s(len(part), now_s, self._turn_s)
        self._enqueue(self._turn_s, part, is_part=True)

    def _enqueue(self, due_s: float, data: bytes, is_part: bool) -> None:
        self._number += 1
        heapq.heappush(self._queue, Queued(due_s, self._number, data, is_part))
        self._direction.on_queued(len(data))

    def _take_due(self) -> list[bytes]:
        now_s, due, taken_bytes = self._loop.time(), [], 0
        while self._queue and self._queue[0].due_s <= now_s:
            one = heapq.heappop(self._queue)
            taken_bytes += len(one.data)
            if self._direction.disturbance.cut:
                self._direction.counts["dropped"] += 1
                self._has_hole = self._has_hole or self._direction.is_stream or one.is_part
            else:
                due.append(one.data)
        self._direction.on_queued(-taken_bytes)
        return due

    def _throttle(self) -> None:
        is_full = self._sink_is_full or self._direction.is_full
        if self._direction.is_full:
            self._direction.wait_for_room(self._throttle)
        if is_full != self._is_full:
            self._is_full = is_full
            if is_full:
                self._source.pause_reading()
            else:
                self._source.resume_reading()
