"""The time for which a lock may be held without a sign of progress: `max_hold_s`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from paxoskv.client_process.native_threads import RealLock


class HoldLimit:
    """Counts `limit_s` from its creation or its last `restart`, and then calls `on_passed` in the event loop.

    Any thread may read or restart it. A lock keeps a restart from reviving a limit that another thread has seen pass.
    """

    def __init__(self, limit_s: float, clock: Callable[[], float], on_passed: Callable[[], None]) -> None:
        self.limit_s = limit_s
        self.ends_s = clock() + limit_s
        self._clock = clock
        self._on_passed = on_passed
        self._lock = RealLock()
        self._timer = asyncio.get_running_loop().call_later(limit_s, self._look)

    @property
    def left_s(self) -> float:
        """Seconds until it passes. Once this is 0, it stays 0."""
        with self._lock:
            return max(self.ends_s - self._clock(), 0.0)

    def restart(self) -> None:
        """Begin the count again, unless the limit has passed."""
        with self._lock:
            if (now_s := self._clock()) < self.ends_s:
                self.ends_s = now_s + self.limit_s

    def cancel(self) -> None:
        """Never call `on_passed`."""
        self._timer.cancel()

    def _look(self) -> None:
        if left_s := self.left_s:
            self._timer = asyncio.get_running_loop().call_later(left_s, self._look)
        else:
            self._on_passed()
