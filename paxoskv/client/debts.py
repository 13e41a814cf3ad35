"""What a client owes to the store: leases to be revoked, values to be put back."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, TypeVar

from paxoskv.client.background import BackgroundTasks

T = TypeVar("T")

FOREVER_S = 1e7
"""The timeout of a write that releases something. In effect, only its answer or closing the client ends it."""


class Debts:
    """Revokes leases and returns queue items in the client's own tasks, which a caller's cancellation cannot reach.

    A cancelled caller is often cancelled again: anyio does so in every turn of the event loop. Work that must complete
    therefore cannot run in the caller's task.
    """

    def __init__(self, background: BackgroundTasks) -> None:
        self._background = background
        self._open: dict[asyncio.Task[Any], Callable[[], Coroutine[Any, Any, Any]]] = {}

    def owe(self, pay: Callable[[], Coroutine[Any, Any, T]]) -> asyncio.Task[T]:
        """Start a cleanup, and return its task, which the caller may await.

        work: retries until it succeeds, or until there is nothing left to release.
        """
        task = self._background.begin(pay(), "giving back")
        self._open[task] = pay
        task.add_done_callback(self._ended)
        return task

    async def settle(self, deadline_s: float) -> None:
        """Wait until all cleanups have ended, or until the deadline in loop time, even if cancelled.

        When an event loop ends, it cancels every task once and awaits it. Cleanups cancelled in that way are restarted.
        """
        loop = asyncio.get_running_loop()
        while self._open and (left_s := deadline_s - loop.time()) > 0:
            for task in [task for task in self._open if task.cancelled()]:
                self.owe(self._open.pop(task))
            with suppress(asyncio.CancelledError):
                await asyncio.wait(self._open, timeout=left_s)

    def _ended(self, task: asyncio.Task[Any]) -> None:
        if not task.cancelled():
            del self._open[task]
