"""Flow control for bulk data to one peer: measures the link's capacity and queues what exceeds it (P46).

Values are bulk data. They are cut into pieces and queued here, because in the kernel or on the network a heartbeat or a
promise could not overtake them. Marks between the frames measure how far the peer has read: it answers each at once.

    [MARK, position]                      position: bytes of bulk sent before the mark
    [MARKED, position]                    the answer; a newer peer sends `TimedMarked`, which adds a `Reading`
    [PIECE, whole, offset, size, part]    of a payload that is too long to leave at once: `size` bytes, CRC-32 `whole`
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Hashable, Sequence
from typing import NamedTuple

from zlib_ng.zlib_ng import crc32

from paxoskv.net.frames import PEER_FRAME_BYTES_MAX, frame
from paxoskv.net.protocol import ProtocolError, encode

MARK = 22
MARKED = 23
PIECE = 24

PIECE_BYTES = 16 << 10
WHOLE_BYTES_MAX = 32 << 10
"""A longer payload is cut into pieces, so that an urgent message waits for at most one frame of this size."""
FAST_WINDOW_BYTES = 1 << 20
FAST_PIECE_BYTES = 128 << 10
"""A link with such a window carries such a piece in a few milliseconds. Fewer pieces save both nodes time."""

WINDOW_BYTES_MIN = 32 << 10
WINDOW_BYTES_START = 64 << 10
WINDOW_BYTES_MAX = 16 << 20
MARKED_BYTES_MIN = 32 << 10
DELAY_S = 0.06
"""The delay that bulk may add to that of an idle link. It is well below an election timeout."""

GROWTH_MAX = 3
"""The window grows by at most this factor in a round trip, because answers that arrive together overstate the rate."""

_EMPTY_LINK_S_MAX = 0.3
_MARK_AGAIN_S = 0.2
_MARKS_PER_WINDOW = 4
_TICK_S = 0.001
"""The resolution of the event loop's clock."""

BACKLOG_WINDOWS = 6
"""The limit on queued and in-flight bytes together: about 0.4 s of the link's capacity."""


class Reading(NamedTuple):
    """When the peer read a mark, by its own clock, and how much of its own bulk was then in flight to us."""

    at_s: float
    in_flight: int


class _Mark(NamedTuple):
    """An unanswered mark, with the bytes in flight and the size of the window when it was sent."""

    position: int
    sent_s: float
    in_flight: int
    allowed: int


def _is_nearly_empty(in_flight: int) -> bool:
    """Whether no more is in flight than may precede the first mark on an idle link."""
    return in_flight <= MARKED_BYTES_MIN + WHOLE_BYTES_MAX


class ReturnPath:
    """Measures how long the answer to a mark has waited behind the peer's bulk.

    The wait is the one-way delay minus that of the empty link, so the offset between the two clocks cancels out. Each
    answer with little bulk ahead of it measures the empty link anew. The peer's clock therefore matters only while bulk
    flows in both directions, and its drift adds up only for that long.
    """

    def __init__(self) -> None:
        self._empty_s = math.inf

    def on_answer(self, reading: Reading, now_s: float) -> float:
        """Return the wait of an answer that arrives now."""
        delay_s = now_s - reading.at_s
        if _is_nearly_empty(reading.in_flight) or delay_s < self._empty_s:
            self._empty_s = delay_s
        return delay_s - self._empty_s


class Window:
    """The limit on bytes in flight. size: an estimate of how much the link carries in a round trip and DELAY_S.

    By Little's law, the link's throughput is the bytes in flight when a mark was sent, divided by the time until its
    answer. An early answer means that the link may carry more, so the window grows until answers stop coming early.
    On a long link, that alone would take dozens of round trips. So while nothing queues up, the window also follows
    the rate at which the peer has read the bytes between two marks.

    The time that an answer waits behind the peer's own bulk is neither our queue nor a part of the empty link. The
    window has to cover it, but only while it lasts. A peer may not let us measure it, so bulk in both
    directions then lengthens the queues (see P46).
    """

    def __init__(self) -> None:
        self.size = WINDOW_BYTES_START
        self._empty_link_s = 0.0

    def on_answer(
        self,
        in_flight: int,
        delay_s: float,
        bytes_per_s: float = 0.0,
        waited_s: float = 0.0,
        allowed: int = WINDOW_BYTES_MAX,
    ) -> None:
        """Adapt to a mark answered after `delay_s`.

        in_flight: the bytes in flight when it was sent, including it. bytes_per_s: the rate since the previous answer.
        waited_s: the part of the delay that was spent behind the peer's bulk. allowed: `size` when the mark was sent.
        """
        if _is_nearly_empty(in_flight) or delay_s - waited_s < self._empty_link_s:
            self._empty_link_s = delay_s - waited_s
        # The sum can be negative after one of the clocks has jumped.
        unqueued_s = min(max(self._empty_link_s + waited_s, 0.0), _EMPTY_LINK_S_MAX)
        wanted_s = unqueued_s + DELAY_S - min(waited_s, DELAY_S / 2)  # The two directions share DELAY_S.
        if delay_s > wanted_s:  # The last piece may exceed the window, which must not keep that from shrinking.
            in_flight = min(in_flight, allowed)
        fitting = int(in_flight * wanted_s / max(delay_s, wanted_s / 2))
        if delay_s < unqueued_s + DELAY_S / 2:
            fitting = max(fitting, min(int(bytes_per_s * wanted_s), GROWTH_MAX * in_flight))
        if fitting > self.size or delay_s > wanted_s:
            self.size = min(max(fitting, WINDOW_BYTES_MIN), WINDOW_BYTES_MAX)


class Lane:
    """The ordered queue of bulk data of one connection. A parcel is the frames of one payload.

    write: sends a frame. clock: returns seconds. bytes_max: no parcel should be added to a larger backlog.
    Positions count bytes. They start at `position`, where the previous connection ended, so that a late answer to one
    of its marks is below all marks of this connection. confirmed <= sent <= position.
    """

    def __init__(
        self, write: Callable[[bytes], None], clock: Callable[[], float], bytes_max: int, position: int = 0
    ) -> None:
        self._write = write
        self._clock = clock
        self._bytes_max = bytes_max
        self._window = Window()
        self._waiting: deque[bytes] = deque()
        self._carried: dict[Hashable, int] = {}
        self._marks: deque[_Mark] = deque()
        self._return_path = ReturnPath()
        self._read_s = -math.inf
        self.position = self._sent = self._confirmed = self._marked = position

    @property
    def backlog_bytes(self) -> int:
        """The bytes that are queued or in flight."""
        return self.position - self._confirmed

    @property
    def in_flight(self) -> int:
        """The bytes that have left, and are not known to have arrived."""
        return self._sent - self._confirmed

    @property
    def piece_bytes(self) -> int:
        """The size of pieces that suits this link."""
        return FAST_PIECE_BYTES if self._window.size >= FAST_WINDOW_BYTES else PIECE_BYTES

    @property
    def is_free(self) -> bool:
        """Whether the answer to the next mark would empty the queue, and there is room for another parcel."""
        return self.position - self._sent <= self._window.size // _MARKS_PER_WINDOW and self.has_room()

    @property
    def is_clear(self) -> bool:
        """Whether nothing is queued, and the window lets a short payload leave now."""
        return not self._waiting and self._sent - self._confirmed < self._window.size

    def has_room(self, share: float = 1.0) -> bool:
        """Whether another parcel would be sent soon. share: the part of the limit that this caller may use."""
        return self.position - self._confirmed <= min(BACKLOG_WINDOWS * self._window.size, self._bytes_max) * share

    def carries(self, key: Hashable) -> bool:
        """Whether the parcel with this key is not yet known to have arrived."""
        return key in self._carried

    def send(self, parcel: Sequence[bytes], key: Hashable = None, write: Callable[[bytes], None] | None = None) -> None:
        """Send the frames of a parcel as soon as the window allows.

        key: identifies it for `carries`. write: replaces the usual writer for the frames that can be sent now.
        """
        self._waiting += parcel
        self.position += sum(map(len, parcel))
        if key is not None:
            self._carried.pop(key, None)  # `on_marked` relies on ascending positions.
            self._carried[key] = self.position
        self._pump(write or self._write)

    def send_message(self, payload: bytes, send: Callable[[bytes], None]) -> None:
        """Send a payload as bulk. If it is short and may leave now, `send` takes it unframed, and may bundle it."""
        if len(payload) > WHOLE_BYTES_MAX or not self.is_clear:
            self.send(cut(payload, self.piece_bytes))
        else:
            self.position += len(payload)
            self._release(payload, send)

    def on_marked(self, position: int, reading: Reading | None = None) -> None:
        """Record that the peer has read everything before `position`. Late and repeated answers are ignored."""
        marks, read_bytes = self._marks, position - self._confirmed
        while marks and marks[0].position <= position:
            mark = marks.popleft()
            # A repeated mark is not timed. The answer may be to the first one, and would look early.
            if self._confirmed < mark.position == position:
                self._adapt(mark, read_bytes, reading)
            self._confirmed = mark.position
        while self._carried and next(iter(self._carried.values())) <= self._confirmed:
            del self._carried[next(iter(self._carried))]
        self._pump(self._write)

    def look(self) -> None:
        """Send a mark if some bytes have none, or if the last one is overdue. Call this periodically."""
        is_overdue = self._marks and self._clock() - self._marks[-1].sent_s > _MARK_AGAIN_S
        if self._sent > self._marked or is_overdue:
            self._mark()

    def _adapt(self, mark: _Mark, read_bytes: int, reading: Reading | None) -> None:
        now_s = self._clock()
        reading = reading or Reading(now_s, 0)
        # The rate is by the peer's clock, because answers that have waited behind its bulk arrive together.
        bytes_per_s = read_bytes / max(reading.at_s - self._read_s, _TICK_S)
        self._read_s = reading.at_s
        waited_s = self._return_path.on_answer(reading, now_s)
        self._window.on_answer(mark.in_flight, now_s - mark.sent_s, bytes_per_s, waited_s, mark.allowed)

    def _pump(self, write: Callable[[bytes], None]) -> None:
        while self._waiting and self._sent - self._confirmed < self._window.size:
            self._release(self._waiting.popleft(), write)
        if self._waiting and not self._marks:  # the window has shrunk since the last mark
            self._mark()

    def _release(self, data: bytes, write: Callable[[bytes], None]) -> None:
        self._sent += len(data)
        write(data)
        unmarked = self._sent - self._marked
        if unmarked >= MARKED_BYTES_MIN and unmarked >= self._window.size // _MARKS_PER_WINDOW:
            self._mark()

    def _mark(self) -> None:
        self._marked = self._sent
        self._marks.append(_Mark(self._sent, self._clock(), self.in_flight, self._window.size))
        self._write(frame(encode(MARK, self._sent)))


def cut(payload: bytes, piece_bytes: int | None = None) -> tuple[bytes, ...]:
    """Return the frames in which `payload` travels."""
    piece_bytes = piece_bytes or PIECE_BYTES  # a default argument would not follow the simulator's smaller scale
    size = len(payload)
    if size <= max(WHOLE_BYTES_MAX, piece_bytes):
        return (frame(payload),)
    whole, view = crc32(payload), memoryview(payload)
    starts = range(0, size, piece_bytes)
    return tuple(frame(encode(PIECE, whole, at, size, view[at : at + piece_bytes])) for at in starts)


class Pieces:
    """Reassembles a payload from its pieces. If a piece is missing the payload is lost, as any message may be (P31).

    whole: the payload's checksum, which distinguishes its pieces from those of other payloads.
    """

    def __init__(self) -> None:
        self._begin(0, 0)

    def _begin(self, whole: int, size: int) -> None:
        self._whole, self._size, self._there = whole, size, 0
        self._parts: list[bytes] = []

    def add(self, whole: int, offset: int, size: int, part: bytes) -> bytes | None:
        """Take a piece; return the payload if it was the last one. Raises: ProtocolError."""
        if not (part and offset + len(part) <= size <= PEER_FRAME_BYTES_MAX):
            raise ProtocolError(f"{len(part)} bytes at {offset} are no piece of {size}, {PEER_FRAME_BYTES_MAX} at most")
        if offset == 0:
            self._begin(whole, size)
        elif (whole, offset, size) != (self._whole, self._there, self._size):
            self._begin(0, 0)
            return None
        self._parts.append(part)
        self._there += len(part)
        if self._there < size:
            return None
        payload = b"".join(self._parts)
        self._begin(0, 0)
        return payload
