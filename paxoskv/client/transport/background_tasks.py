"""A client's background work: connecting, renewing leases, checking watches, and cleaning up."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

from paxoskv.client.unchecked_reads import reading_for

FOREVER_S = 1e7
"""The timeout of a write that releases something. In effect, only its answer or closing the client ends it."""


class BackgroundTasks:
    """The background tasks of one client. Each ends when it is cancelled or has finished its work.

    on_died: called with the reason when a task dies of an error. That is a bug, and must not go unnoticed (P38).
    """

    def __init__(self, on_died: Callable[[str], None]) -> None:
        self._on_died = on_died
        self._tasks: dict[asyncio.Task[Any], None] = {}

    def begin[T](self, work: Coroutine[Any, Any, T], name: str) -> asyncio.Task[T]:
        """Run `work` in the background."""
        with reading_for():  # If the work of `transact` has caused the task, it still sees nothing that the task reads.
            task = asyncio.create_task(work, name=f"paxoskv client: {name}")
        # Nothing is lost with a loop that just stops, and only this private flag keeps asyncio from logging an error.
        task._log_destroy_pending = False  # type: ignore[attr-defined]  # Setting it is harmless if asyncio drops it.
        self._tasks[task] = None
        task.add_done_callback(self._ended)
        return task

    async def close(self) -> None:
        """Cancel the remaining tasks, and wait until they have ended."""
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)

    def _ended(self, task: asyncio.Task[Any]) -> None:
        del self._tasks[task]
        error = None if task.cancelled() else task.exception()
        if error is None:
            return
        self._on_died(f"the client failed, its {task.get_name()!r} died of {error!r}: this is a bug, please report it")
        context = {"message": "a background task of a paxoskv client died", "exception": error, "task": task}
        task.get_loop().call_exception_handler(context)


class Cleanups:
    """Revokes leases and returns queue items in the client's own tasks, which a caller's cancellation cannot reach.

    A cancelled caller is often cancelled again: anyio does so in every turn of the event loop. Work that must complete
    therefore cannot run in the caller's task.
    """

    def __init__(self, background: BackgroundTasks) -> None:
        self._background = background
        self._open: dict[asyncio.Task[Any], Callable[[], Coroutine[Any, Any, Any]]] = {}

    def begin[T](self, work: Callable[[], Coroutine[Any, Any, T]]) -> asyncio.Task[T]:
        """Start a cleanup, and return its task, which the caller may await.

        work: retries until it succeeds, or until there is nothing left to release.
        """
        task = self._background.begin(work(), "cleanup")
        self._open[task] = work
        task.add_done_callback(self._ended)
        return task

    async def wait(self, deadline_s: float) -> None:
        """Wait until all cleanups have ended, or until the deadline in loop time, even if cancelled.

        When an event loop ends, it cancels every task once and awaits it. Cleanups cancelled in that way are restarted.
        """
        loop = asyncio.get_running_loop()
        while self._open and (left_s := deadline_s - loop.time()) > 0:
            for task in [task for task in self._open if task.cancelled()]:
                self.begin(self._open.pop(task))
            with suppress(asyncio.CancelledError):
                await asyncio.wait(self._open, timeout=left_s)

    def _ended(self, task: asyncio.Task[Any]) -> None:
        if not task.cancelled():
            del self._open[task]
