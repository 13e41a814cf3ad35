"""The one time budget of the event loop, so that long work makes neither heartbeats nor writes late (P42).

Whatever can take long runs in steps, and spends the time of each step from a `Budget`. A step that finds the budget
used up waits for a later turn of the loop. Scans, watches, checkpoints, backups and the web page each have a share.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Generator
from time import thread_time
from typing import Protocol

TURN_S = 0.02
"""The time for all such work in one turn."""
SLICE_S = 0.004
"""The time for scans in one turn. A write takes several turns, so it would feel a longer slice several times."""
PAGE_SLICE_S = 0.001
CHECKPOINT_SLICE_S = 0.001
"""A shorter one would cost more: waking the loop takes longer than a piece of large values."""
REST_S_MAX = 1.0
"""The longest pause after a step. One that seems to take longer was interrupted, as by a suspended machine."""
_CARRIED_SHARE = 0.1
"""Less than this part of a budget is carried into the next turn, which saves a callback in most turns."""


type Steps[T] = Generator[None, None, T]
"""Work that yields about every 0.1 ms, and returns a result. The node's state may change at each yield."""


class Timer(Protocol):
    """A scheduled call, such as asyncio's TimerHandle."""

    def cancel(self) -> None:
        """Cancel the call."""


class Loop(Protocol):
    """The part of the event loop that a node uses, so that a test can replace it."""

    def call_soon(self, function: Callable[[], None], /) -> object:
        """Run a function at the end of this turn."""

    def call_later(self, delay_s: float, function: Callable[[], None], /) -> Timer:
        """Run a function after some seconds."""


class Budget:
    """The time that is left in this turn, and the work that waits for a later one.

    turn_s: the time in each turn. rest: the pause after a step, as a multiple of its time.
    whole: the budget of which this one is a share. What is spent here is spent there too.
    is_urgent: the share never waits behind other work. Use it only through `reserve`, which leaves the turn to others.
    """

    def __init__(
        self,
        loop: Loop,
        clock: Callable[[], float],
        turn_s: float,
        rest: float = 0,
        whole: Budget | None = None,
        is_urgent: bool = False,
    ) -> None:
        self.loop = loop
        self.clock = clock  # monotonic seconds
        self.has_time = True
        self._turn_s = turn_s
        self._carried_s = turn_s * _CARRIED_SHARE
        self._rest = rest
        self._whole = whole
        self._is_always_first = is_urgent or rest > 0
        self._spent_s = self._rests_until_s = 0.0
        self._waiting: deque[Callable[[], object]] = deque()
        self._is_scheduled = False

    def spend(self, seconds: float) -> None:
        """Count work of this turn, measured or estimated."""
        self._spent_s += seconds
        self.has_time = self._spent_s < self._turn_s
        if self._whole is not None:
            self._whole.spend(seconds)
            self._rests_until_s = max(self._rests_until_s, self.clock()) + min(self._rest * seconds, REST_S_MAX)
        if self._spent_s > self._carried_s and not self._is_scheduled:
            self._schedule()

    def defer(self, step: Callable[[], object], is_first: bool = False) -> None:
        """Call `step` when there is time, after all that was deferred before, or first. It has to `spend` its time."""
        (self._waiting.appendleft if is_first else self._waiting.append)(step)
        if not self._is_scheduled:
            self._schedule()

    def defer_timed(self, work: Callable[[], object]) -> None:
        """Like `defer`, for work that does not count its own time."""

        def step() -> None:
            began_s = thread_time()
            work()
            self.spend(thread_time() - began_s)

        self.defer(step)

    async def reserve(self, seconds: float) -> None:
        """Wait for a turn that has time, and spend some of it in advance."""
        if self.has_time and (self._whole is None or self._whole.has_time):
            self.spend(seconds)
            return
        granted = asyncio.Event()

        def grant() -> None:
            self.spend(seconds)
            granted.set()

        self.defer(grant)
        await granted.wait()

    async def run[T](self, steps: Steps[T]) -> T:
        """Run as many steps in each turn as there is time for. Return or raise what the work does."""
        outcome: asyncio.Future[T] = asyncio.get_running_loop().create_future()

        def run_slice() -> None:
            began_s = thread_time()  # processor time: wall time would include other processes
            try:
                while not outcome.cancelled() and thread_time() - began_s < self._turn_s:
                    next(steps)
            except StopIteration as end:
                outcome.set_result(end.value)
            except Exception as error:  # noqa: BLE001 - it is raised to the caller
                outcome.set_exception(error)
            if not outcome.done():
                self.defer(run_slice)
            self.spend(thread_time() - began_s)

        self.defer(run_slice)
        return await outcome

    def _schedule(self) -> None:
        self._is_scheduled = True
        if self._rest and (rest_s := self._rests_until_s - self.clock()) > 0:
            self.loop.call_later(rest_s, self._next_turn)
        else:
            self.loop.call_soon(self._next_turn)

    def _next_turn(self) -> None:
        if self._whole is not None and not self._whole.has_time:
            # A share limits itself, so it goes first: behind many busy connections, watches would fall ever further
            # behind. Only one that has filled a whole turn, and takes no rest, could starve the others.
            self._whole.defer(self._next_turn, is_first=self._is_always_first or self._spent_s < TURN_S)
            return
        self.has_time, self._spent_s = True, 0.0
        for _ in range(len(self._waiting)):  # what a step defers belongs to the next turn
            self._waiting.popleft()()
            if not self.has_time:
                break
        self._is_scheduled = False
        if self._waiting or self._spent_s > self._carried_s:
            self._schedule()


class LoopScheduler(Budget):
    """The whole budget of one event loop, and its shares."""

    def __init__(self, loop: Loop, clock: Callable[[], float]) -> None:
        super().__init__(loop, clock, TURN_S)
        self.scans = Budget(loop, clock, SLICE_S, whole=self)
        self.watches = Budget(loop, clock, TURN_S, rest=1, whole=self)  # half of the time is left for writes
        self.page = Budget(loop, clock, PAGE_SLICE_S, rest=9, whole=self)  # a tenth, however many visitors it has
        self.checkpoints = Budget(loop, clock, CHECKPOINT_SLICE_S, rest=4, whole=self)  # a fifth
        self.urgent_checkpoints = Budget(loop, clock, TURN_S, whole=self, is_urgent=True)  # or the disk would fill up
        self.backups = Budget(loop, clock, CHECKPOINT_SLICE_S, whole=self)  # a client waits, so they take no rest
