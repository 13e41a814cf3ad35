"""Limits the number and the bytes of a client's open writes. Further writes wait here, unsent.

A node has to receive a write before it can refuse it. A client that sent all its writes at once would therefore send
most of them many times, and the node would spend its time on receiving them.

Writes leave in the order of their calls, with the exception that the leader makes too: a small write may pass a large
one that has to wait. So a program can take and release locks while it uploads.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count

from msgspec import Struct

from paxoskv.client.transport.channel import TIMER_RESOLUTION_S
from paxoskv.errors import Unavailable
from paxoskv.kv.limits import LARGE_BYTES
from paxoskv.net.byte_limit import ByteLimit

TINY_BYTES = 6 << 10
"""The bytes of smaller writes need no counting, because the limit on their number keeps them below 6 MiB in all."""


class Place(Struct, eq=False):
    """A write that waits or is open. turn: its result is whether the write may be sent. sent_s: None until it may."""

    number: int
    size_bytes: int
    joined_s: float
    deadline_s: float
    lane: Lane
    turn: asyncio.Future[bool] | None = None
    sent_s: float | None = None


class Lane:
    """Either the small or the large writes. Each kind has its own limit, so that neither can starve the other."""

    def __init__(self) -> None:
        self.limit = ByteLimit()
        self.waiting: OrderedDict[Place, None] = OrderedDict()

    def is_too_late(self, place: Place, now_s: float) -> bool:
        """Whether a write would probably time out after it was sent, because it has used up its time here.

        Under lasting overload, the oldest write is always close to its deadline. If it were sent all the same, every
        write would end with an unknown outcome. The margin is wider if a later write with more time wants the room.
        """
        left_s, answer_s = place.deadline_s - now_s, self.limit.answer_s
        newest_left_s = next(reversed(self.waiting)).deadline_s - now_s
        return left_s < min(answer_s, now_s - place.joined_s) or left_s < min(3 * answer_s, newest_left_s / 2)


class Window:
    """Gives each write its turn. A tiny write tries `try_acquire`. Any other calls `join`, and then `wait` if told to.

    An `asyncio.Semaphore` would add a twentieth to what a put costs its client.
    """

    def __init__(self, writes_max: int) -> None:
        self._writes_max = self._free = writes_max
        self._loop = asyncio.get_running_loop()
        self._small, self._large = Lane(), Lane()
        self._numbers = count()
        self._waiters = 0  # includes the writes that have got their turn, until their tasks run again
        self._pauses = 0

    def try_acquire(self) -> bool:
        """Take room for a tiny write and return True, unless there is none or another write waits."""
        if self._waiters or not self._free:
            return False
        self._free -= 1
        return True

    def release(self) -> None:
        """Give back the room of `try_acquire`."""
        self._free += 1
        if self._waiters:
            self._admit()

    def join(self, size_bytes: int, deadline_s: float) -> Place:
        """Return a write's place, which it must `leave` in the end. Unless `sent_s` is set, it has to `wait`."""
        place = Place(next(self._numbers), size_bytes, self._loop.time(), deadline_s, self._lane_of(size_bytes))
        if not self._waiters and self._free and self._fits(place):
            self._open(place)
        return place

    async def wait(self, place: Place) -> None:
        """Wait until the write may be sent. Raises: Unavailable, by its deadline."""
        place.turn = self._loop.create_future()
        place.lane.waiting[place] = None
        self._waiters += 1
        timer = self._loop.call_at(place.deadline_s, _wake, place, False)
        try:
            self._admit()
            if place.turn.done():
                await asyncio.sleep(0)  # Earlier writes may have got their turn, but not have run yet.
            if not await place.turn:
                earlier = self._writes_max - self._free
                raise Unavailable(f"not sent in time: {earlier} earlier writes of this client are not done")
        finally:
            timer.cancel()
            self._waiters -= 1

    def leave(self, place: Place, is_answered: bool) -> None:
        """Give up a place, whether or not its write was sent."""
        lane, now_s = place.lane, self._loop.time()
        if place.sent_s is None:
            lane.waiting.pop(place, None)
        else:
            if is_answered:
                lane.limit.on_answered(place.size_bytes, place.sent_s, now_s, bool(lane.waiting))
            elif now_s + TIMER_RESOLUTION_S >= place.deadline_s:
                lane.limit.on_timed_out(place.sent_s, now_s)
            lane.limit.on_ended(place.size_bytes, now_s)
            self._free += 1
        if self._waiters:
            self._admit()

    def on_overloaded(self, size_bytes: int) -> None:
        """A node had no room for a write of this size, which will be sent again."""
        self._lane_of(size_bytes).limit.on_refused(self._loop.time())

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Keep the waiting writes from overtaking one that has had its turn, but cannot be sent yet."""
        self._pauses += 1
        try:
            yield
        finally:
            self._pauses -= 1
            self._admit()

    def fail_waiting(self) -> None:
        """Let all waiting writes fail unsent."""
        for place in (*self._small.waiting, *self._large.waiting):
            _wake(place, False)

    def _lane_of(self, size_bytes: int) -> Lane:
        return self._small if size_bytes < LARGE_BYTES else self._large

    def _fits(self, place: Place) -> bool:
        # A refused write pauses before it is sent again, and a further large one would take the room that it waits for.
        if place.lane is self._large and place.lane.limit.is_recovering:
            return False
        return place.lane.limit.fits(place.size_bytes)

    def _open(self, place: Place) -> None:
        self._free -= 1
        place.sent_s = self._loop.time()
        place.lane.limit.on_sent(place.size_bytes, place.sent_s)

    def _admit(self) -> None:
        """Give waiting writes their turn, for as long as there is room."""
        while self._free and not self._pauses and (place := self._next()):
            if place.lane.is_too_late(place, self._loop.time()):
                _wake(place, False)
            elif _wake(place, True):
                self._open(place)
            del place.lane.waiting[place]

    def _next(self) -> Place | None:
        """Return the waiting write that is next, if its bytes fit."""
        small, large = next(iter(self._small.waiting), None), next(iter(self._large.waiting), None)
        if large and (not small or large.number < small.number) and self._fits(large):
            return large
        return small if small and self._fits(small) else None


def _wake(place: Place, may_send: bool) -> bool:
    """End the wait of a write. Return False if it has ended already."""
    assert place.turn is not None, "only a write that waits is woken"
    if place.turn.done():
        return False
    place.turn.set_result(may_send)
    return True
