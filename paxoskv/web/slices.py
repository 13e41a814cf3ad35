"""Runs the page's reads in short time slices, so that they never delay the node (P42).

Together they use at most a tenth of the event loop's time, regardless of the number of visitors or keys.
"""

from __future__ import annotations

import asyncio
from collections.abc import Generator
from time import thread_time
from typing import TypeVar

SLICE_S = 0.001
REST = 9
"""The pause after a slice, as a multiple of its duration."""

T = TypeVar("T")

Steps = Generator[None, None, T]
"""Work that yields about every 0.1 ms, and returns a result. The node's state may change at each yield."""


class Slices:
    """Runs the work of concurrent requests in turns."""

    def __init__(self) -> None:
        self._turn = asyncio.Lock()
        self._rests_until_s = 0.0

    async def run(self, steps: Steps[T]) -> T:
        """Return what the work returns."""
        loop = asyncio.get_running_loop()
        while True:
            async with self._turn:
                await asyncio.sleep(max(0.0, self._rests_until_s - loop.time()))
                began_s = thread_time()  # processor time: wall time would include other processes
                try:
                    while thread_time() - began_s < SLICE_S:
                        next(steps)
                except StopIteration as end:
                    result: T = end.value
                    return result
                finally:
                    self._rests_until_s = loop.time() + REST * (thread_time() - began_s)
