"""A clock for event loops that skips the time in which the whole process stands still."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from unittest.mock import patch

TICK_S = 0.01
STEP_S_MAX = 0.03


class SteadyClock:
    """Follows `real`, but advances by at most STEP_S_MAX from one reading to the next."""

    def __init__(self, real: Callable[[], float] = time.monotonic) -> None:
        self._real = real
        self._lock = threading.RLock()  # a finalizer may read the clock during a reading
        self._read_s = real()
        self._skipped_s = 0.0

    def __call__(self) -> float:
        with self._lock:
            now_s = self._real()
            self._skipped_s += max(0.0, now_s - self._read_s - STEP_S_MAX)
            self._read_s = now_s
            return now_s - self._skipped_s


@contextmanager
def steady_loops() -> Iterator[None]:
    """Give all asyncio loops and the leases of new clients one `SteadyClock`, which a thread reads every TICK_S.

    Tests use timeouts of a few tenths of a second. A busy machine or a garbage collection can stop the process for
    longer, and such a timeout would then expire before the fake server has run. A loop that a test blocks with
    `time.sleep` does not stop the thread, so that time counts. uvloop keeps its own clock.
    """
    clock, stopping = SteadyClock(), threading.Event()

    def tick() -> None:
        while not stopping.wait(TICK_S):
            clock()

    ticker = threading.Thread(target=tick, name="steady clock")
    ticker.start()
    try:
        with patch.object(asyncio.BaseEventLoop, "time", clock), patch("paxoskv.client.client.boot_s", clock):
            yield
    finally:
        stopping.set()
        ticker.join()
