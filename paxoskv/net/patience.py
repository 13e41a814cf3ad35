"""A timeout that does not count the delays of our own event loop.

A process with a busy event loop reads answers late, and would mistake its own delay for the other side's silence. It
would abandon nearly finished connections, start new ones, and become busier still. Hundreds of clients in one process
would make no progress.
"""

from __future__ import annotations

import asyncio
from types import TracebackType

STEP_S = 0.1
"""One step of waiting counts for at most this long, however late the loop runs it."""


class Patience:
    """Limits a block to `limit_s`, not counting the delays of our own event loop. None means no limit.

    Raises: TimeoutError, like `asyncio.timeout`.
    """

    def __init__(self, limit_s: float | None) -> None:
        self._left_s = limit_s
        self._limit = asyncio.timeout(None)
        self._timer: asyncio.TimerHandle | None = None

    async def __aenter__(self) -> None:
        await self._limit.__aenter__()
        self._wait()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._timer is not None:
            self._timer.cancel()
        await self._limit.__aexit__(kind, error, trace)

    def _wait(self) -> None:
        if self._left_s is None:
            return
        loop = asyncio.get_running_loop()
        if self._left_s <= 0:
            self._limit.reschedule(loop.time())
            return
        step_s = min(STEP_S, self._left_s)
        self._left_s -= step_s
        self._timer = loop.call_later(step_s, self._wait)
