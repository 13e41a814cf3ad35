"""Share the time of one turn of the event loop among connections and streams, so that heartbeats are not late (P42)."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable

TURN_S = 0.02
_CARRIED_S = 0.002
"""Less than this is carried into the next turn, which saves a callback in most turns."""


class Pacer:
    """The time that is left in this turn, and the work that waits for a later one. has_time: whether work may begin."""

    def __init__(self) -> None:
        self.has_time = True
        self._spent_s = 0.0
        self._waiting: deque[Callable[[], None]] = deque()
        self._is_scheduled = False

    def spend(self, seconds: float) -> None:
        """Count work of this turn."""
        self._spent_s += seconds
        self.has_time = self._spent_s < TURN_S
        if (self._waiting or self._spent_s > _CARRIED_S) and not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._next_turn)

    def defer(self, work: Callable[[], None]) -> None:
        """Call `work` in a later turn, after all that was deferred before. It has to `spend` its time."""
        self._waiting.append(work)
        self.spend(0)

    async def reserve(self, seconds: float) -> None:
        """Wait for a turn that has time, and spend some of it in advance."""
        if self.has_time:
            self.spend(seconds)
            return
        granted = asyncio.Event()

        def grant() -> None:
            self.spend(seconds)
            granted.set()

        self.defer(grant)
        await granted.wait()

    def _next_turn(self) -> None:
        self.has_time, self._spent_s, self._is_scheduled = True, 0.0, False
        for _ in range(len(self._waiting)):
            if not self.has_time:
                return
            self._waiting.popleft()()
