"""Limits the number and the bytes of a client's open writes. Further writes wait here, unsent.

A node has to receive a write before it can refuse it. A client that sent all its writes at once would therefore send
most of them many times, and the node would spend its time on receiving them.

Writes leave in the order of their calls, with the exception that the leader makes too: a small write may pass a large
one that has to wait. So a program can take and release locks while it uploads.
"""

from __future__ import annotations

import asyncio
import math
from collections import OrderedDict
from collections.abc import Iterator
from contextlib import contextmanager
from heapq import heapify, heappop, heappush
from itertools import count
from typing import Any

from msgspec import Struct

from paxoskv.client.results import Ballot
from paxoskv.client.transport.request import Request
from paxoskv.client.transport.request_multiplexer import TIMER_RESOLUTION_S
from paxoskv.errors import Unavailable
from paxoskv.kv.limits import LARGE_BYTES
from paxoskv.net.in_flight_writes_limit import IDLE_S, ByteLimit
from paxoskv.net.protocol import WAITED_RETRY_MS

TINY_BYTES = 6 << 10
"""The bytes of smaller writes need no counting, because the limit on their number keeps them below 6 MiB in all."""

_STARVED_S = 5.0
"""Later writes wait for a small one that the leader's queue has dropped for this long, the default timeout."""

_TIMEOUT_TOLERANCE = 1.1
"""Equal timeouts differ a little here, because a write is encoded before it joins."""

_HOPELESS_BACKLOG = 4
"""A queue with this many writes for each one that was answered in half a timeout would need two timeouts."""


class Place(Struct, eq=False):
    """A write that waits or is open.

    size_bytes: 0 if it is tiny. turn: its result is whether the write may be sent. sent_s: None until it may.
    """

    number: int
    size_bytes: int
    joined_s: float
    deadline_s: float
    lane: Lane
    turn: asyncio.Future[bool] | None = None
    sent_s: float | None = None

    @property
    def timeout_s(self) -> float:
        """The time that the write had when it joined."""
        return self.deadline_s - self.joined_s

    def is_short_of(self, needed_s: float, now_s: float) -> bool:
        """Whether the write has spent most of its time waiting, and has less than `needed_s` left."""
        return self.deadline_s - now_s < min(needed_s, now_s - self.joined_s)


class Lane:
    """Either the small or the large writes. Each kind has its own limit, so that neither can starve the other.

    Since the queue was last empty, `answers` writes were answered, and timeouts up to `missed_s` were too short.
    """

    def __init__(self) -> None:
        self.limit = ByteLimit()
        self.waiting: OrderedDict[Place, None] = OrderedDict()
        self.answered_s = -math.inf
        self.answers, self.missed_s = 0, 0.0
        self._lengths = (0, 0)  # of the queue at the last two answers

    def on_answered(self, now_s: float) -> None:
        """Note overload if the queue grows by several writes at each answer. After a stall, answers come together."""
        (earlier, latest), length = self._lengths, len(self.waiting)
        self.answered_s, self._lengths = now_s, (latest, length)
        self.answers += 1
        if not length:
            self.answers, self.limit.is_overloaded = 0, False
        elif length - latest > 1 and latest - earlier > 1:
            self.limit.is_overloaded = True

    def on_timed_out(self, place: Place, now_s: float) -> None:
        """A write has reached its deadline. That says nothing about writes with longer timeouts."""
        if self.answered_s < place.joined_s:  # No write has got through meanwhile, so this is an outage.
            return
        self.missed_s = max(self.missed_s, place.timeout_s)
        if self.waiting and self._has_missed(next(reversed(self.waiting))):
            self.limit.on_timed_out(place.sent_s, now_s)
            if place.sent_s is not None and now_s - place.sent_s < place.timeout_s / 2:  # It was sent too late.
                self.limit.latest_s = max(self.limit.latest_s, now_s - place.sent_s)

    def is_too_late(self, place: Place, now_s: float) -> bool:
        """Whether a waiting write fails before its deadline. That takes an earlier timeout, or a hopeless backlog.

        Under lasting overload, the oldest write is always close to its deadline. If it were sent all the same, every
        write would end with an unknown outcome. So it gives way to a later write that has twice as much time left.
        """
        newest = next(reversed(self.waiting), place)
        needed_s = (min(newest.deadline_s, newest.joined_s + place.timeout_s) - now_s) / 2
        if self._has_missed(place):
            return place.is_short_of(max(needed_s, 2 * self.limit.latest_s), now_s)
        is_hopeless = self.limit.is_overloaded and len(self.waiting) > _HOPELESS_BACKLOG * self.answers
        return is_hopeless and place.is_short_of(needed_s, now_s)

    def _has_missed(self, place: Place) -> bool:
        return place.timeout_s < self.missed_s * _TIMEOUT_TOLERANCE


class Deadlines:
    """Ends the waits of writes with one timer. A timer for each write would be the largest cost of its wait."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._heap: list[tuple[float, int, asyncio.Future[bool]]] = []
        self._timer: asyncio.TimerHandle | None = None
        self._due_s = math.inf
        self._prune_above = 0

    def add(self, place: Place, turn: asyncio.Future[bool]) -> None:
        """Set `turn` to False at the write's deadline, unless it is done by then."""
        if len(self._heap) > self._prune_above:  # A finished wait with a long timeout may never reach the top.
            self._heap = [entry for entry in self._heap if not entry[2].done()]
            heapify(self._heap)
            self._prune_above = 2 * len(self._heap)
        heappush(self._heap, (place.deadline_s, place.number, turn))
        if place.deadline_s < self._due_s:
            self._set_timer()

    def clear(self) -> None:
        """Stop the timer, because no write waits."""
        self._heap.clear()
        self._set_timer()

    def _set_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._due_s = self._heap[0][0] if self._heap else math.inf
        self._timer = self._loop.call_at(self._due_s, self._expire) if self._heap else None

    def _expire(self) -> None:
        now_s = max(self._due_s, self._loop.time())  # A timer may run a little early.
        while self._heap and (self._heap[0][0] <= now_s or self._heap[0][2].done()):
            if not (turn := heappop(self._heap)[2]).done():
                turn.set_result(False)
        self._set_timer()


class Window:
    """Gives each write its turn. A tiny write tries `try_acquire`. Any other calls `join`, and then `wait` if told to.

    An `asyncio.Semaphore` would add a twentieth to what a put costs its client.
    """

    def __init__(self, writes_max: int) -> None:
        self._writes_max = self._free = writes_max
        self._loop = asyncio.get_running_loop()
        self._small, self._large = Lane(), Lane()
        self._numbers = count()
        self._deadlines = Deadlines(self._loop)
        self._waiters = 0  # includes the writes that have got their turn, until their tasks run again
        self._pauses = 0
        self._first_refused_s: dict[asyncio.Future[Any], float] = {}  # of open small writes, by their outcomes
        self._starved: set[asyncio.Future[Any]] = set()

    def try_acquire(self) -> bool:
        """Take room for a tiny write and return True, unless there is none or another write waits."""
        if self._waiters or self._starved or not self._free:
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
        size_bytes = 0 if size_bytes < TINY_BYTES else size_bytes
        place = Place(next(self._numbers), size_bytes, self._loop.time(), deadline_s, self._lane_of(size_bytes))
        if not self._waiters and not self._starved and self._free and self._fits(place):
            self._open(place)
        return place

    async def wait(self, place: Place) -> None:
        """Wait until the write may be sent. Raises: Unavailable, by its deadline."""
        place.turn = self._loop.create_future()
        place.lane.waiting[place] = None
        self._waiters += 1
        self._deadlines.add(place, place.turn)
        try:
            if self._free:
                self._admit()
            if place.turn.done():
                await asyncio.sleep(0)  # Earlier writes may have got their turn, but not have run yet.
            if not await place.turn:
                earlier = self._writes_max - self._free
                raise Unavailable(f"not sent in time: {earlier} earlier writes of this client are not done")
        finally:
            self._waiters -= 1
            if not self._waiters:
                self._deadlines.clear()

    def leave(self, place: Place, ballot: Ballot | None) -> None:
        """Give up a place, whether or not its write was sent. ballot: that of the answer, if there was one."""
        lane, now_s = place.lane, self._loop.time()
        lane.waiting.pop(place, None)
        if ballot is not None:
            lane.on_answered(now_s)
        elif now_s + TIMER_RESOLUTION_S >= place.deadline_s:
            lane.on_timed_out(place, now_s)
        if place.sent_s is not None:
            self._free += 1
            if place.size_bytes:
                if ballot is not None:
                    lane.limit.set_leader(ballot)
                    lane.limit.on_answered(place.size_bytes, place.sent_s, now_s, bool(lane.waiting))
                lane.limit.on_ended(place.size_bytes, now_s)
        if lane.missed_s and not lane.waiting:
            lane.missed_s = 0.0
            if not lane.limit.open_bytes:  # The cause may have been an outage, which must not slow down the next burst.
                lane.limit.reset()
        if self._waiters:
            self._admit()

    def on_overloaded(self, request: Request, retry_after_s: float) -> bool:
        """A node had no room for a write. Return False, for no retry, if even a write with more time is too late."""
        size_bytes = len(request.payload)
        lane, now_s = self._lane_of(size_bytes), self._loop.time()
        lane.limit.on_refused(now_s)
        lane.limit.is_overloaded |= self.is_served(size_bytes)  # A node that has stalled refuses writes too.
        if lane is self._small and retry_after_s == WAITED_RETRY_MS / 1000:
            self._check_starvation(request.outcome, now_s)
        oldest = next(iter(lane.waiting), None)
        return oldest is None or oldest.deadline_s < request.deadline_s or not lane.is_too_late(oldest, now_s)

    def _check_starvation(self, outcome: asyncio.Future[Any], now_s: float) -> None:
        """Each retry goes to the end of the node's queue, so later writes could take its room again and again."""
        if outcome not in self._first_refused_s:
            self._first_refused_s[outcome] = now_s
            outcome.add_done_callback(self._forget_refusals)
        elif now_s - self._first_refused_s[outcome] >= _STARVED_S:
            self._starved.add(outcome)

    def _forget_refusals(self, outcome: asyncio.Future[Any]) -> None:
        del self._first_refused_s[outcome]
        self._starved.discard(outcome)
        self._admit()

    def set_distance(self, distance_s: float) -> None:
        """Note how long a tiny write has taken."""
        self._small.limit.set_distance(distance_s)
        self._large.limit.set_distance(distance_s)

    def is_served(self, size_bytes: int) -> bool:
        """Whether this is the size of a large write, and such a write was answered lately."""
        return size_bytes >= LARGE_BYTES and self._loop.time() - self._large.answered_s < IDLE_S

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
        if not place.size_bytes:
            return True
        limit, now_s = place.lane.limit, self._loop.time()
        # A refused write pauses before it is sent again, and a further large one would take the room that it waits for.
        if place.lane is self._large and limit.is_recovering:
            return False
        # A write that has no time to queue at the node is sent alone, so that a burst ends with few unknown outcomes.
        if limit.open_bytes and place.is_short_of(limit.latest_s, now_s) and not place.lane.is_too_late(place, now_s):
            return False
        return limit.fits(place.size_bytes)

    def _open(self, place: Place) -> None:
        self._free -= 1
        place.sent_s = self._loop.time()
        if place.size_bytes:
            place.lane.limit.on_sent(place.size_bytes, place.sent_s)

    def _admit(self) -> None:
        """Give waiting writes their turn, for as long as there is room."""
        while self._free and not self._pauses and not self._starved and (place := self._next()):
            lane = place.lane
            if (lane.missed_s or lane.limit.is_overloaded) and lane.is_too_late(place, self._loop.time()):
                lane.missed_s = max(lane.missed_s, place.timeout_s)
                _wake(place, False)
            elif _wake(place, True):
                self._open(place)
            del lane.waiting[place]

    def _next(self) -> Place | None:
        """Return the waiting write that is next, if its bytes fit."""
        small = next(iter(self._small.waiting), None)
        large = next(iter(self._large.waiting)) if self._large.waiting else None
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
