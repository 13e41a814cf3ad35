"""A client's background work: connecting, renewing leases, checking watches, and cleaning up."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

T = TypeVar("T")


class BackgroundTasks:
    """The background tasks of one client. Each ends when it is cancelled or has finished its work.

    on_died: called with the reason when a task dies of an error. That is a bug, and must not go unnoticed (P38).
    """

    def __init__(self, on_died: Callable[[str], None]) -> None:
        self._on_died = on_died
        self._tasks: dict[asyncio.Task[Any], None] = {}

    def begin(self, work: Coroutine[Any, Any, T], name: str) -> asyncio.Task[T]:
        """Run `work` in the background."""
        task = asyncio.create_task(work, name=f"paxoskv client: {name}")
        task._log_destroy_pending = False  # type: ignore[attr-defined]  # nothing is lost with a loop that just stops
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
