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
"""Work that returns something. It yields wherever it may be interrupted, after some 0.1 ms: when it goes on, the state
of the node may be another one."""


class Slices:
    """Carries out such work for all who ask at the same time, in turns."""

    def __init__(self) -> None:
        self._turn = asyncio.Lock()
        self._rests_until_s = 0.0

    async def run(self, steps: Steps[T]) -> T:
        """Return what the work returns."""
        loop = asyncio.get_running_loop()
        while True:
            async with self._turn:
                await asyncio.sleep(max(0.0, self._rests_until_s - loop.time()))
                began_s = thread_time()  # not that of the clock, which goes on while other processes have the processor
                try:
                    while thread_time() - began_s < SLICE_S:
                        next(steps)
                except StopIteration as end:
                    result: T = end.value
                    return result
                finally:
                    self._rests_until_s = loop.time() + REST * (thread_time() - began_s)
