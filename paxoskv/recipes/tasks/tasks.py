"""The queue of tasks for the asyncio client."""

from collections.abc import Callable
from datetime import datetime
from functools import cached_property
from typing import Any, Protocol, overload

from paxoskv.recipes.base.stoppable import STOP_S
from paxoskv.recipes.base.work import Work
from paxoskv.recipes.queue.items import Item
from paxoskv.recipes.queue.queue import Queue
from paxoskv.recipes.queue.run import CURRENT_ITEM
from paxoskv.recipes.tasks.registry import Registry
from paxoskv.recipes.tasks.task import Task


class TaskDecorator(Protocol):
    """What `task` returns if it gets only options."""

    def __call__[**P, R](self, function: Callable[P, R], /) -> Task[P, R]:
        """Register the function."""


class HasTasks:
    """What the `Tasks` of both clients share. None of it does I/O."""

    _is_blocking: bool

    @cached_property
    def _registry(self) -> Registry:
        return Registry(is_blocking=self._is_blocking)

    @overload
    def task[**P, R](
        self,
        function: Callable[P, R],
        /,
        *,
        name: str | None = None,
        max_attempts: int | None = None,
        time_limit_s: float | None = None,
    ) -> Task[P, R]: ...
    @overload
    def task(
        self, /, *, name: str | None = None, max_attempts: int | None = None, time_limit_s: float | None = None
    ) -> TaskDecorator: ...
    def task(
        self,
        function: Callable[..., Any] | None = None,
        /,
        *,
        name: str | None = None,
        max_attempts: int | None = None,
        time_limit_s: float | None = None,
    ) -> Any:
        """Register a function, as `@tasks.task` or `@tasks.task(...)`. Its parameters take what a typed view takes.

        name: what items call it, by default the function's own name without its module.
        max_attempts, time_limit_s: replace those of the queue and of the worker.
        """
        return self._registry.decorator(function, name, max_attempts, time_limit_s)

    def current_item(self) -> Item:
        """Return the item for which the calling task runs, with its `id`, `then`, `guard` and `lost`.

        Raises: LookupError in a task that was called directly.
        """
        if (item := CURRENT_ITEM.get()) is None:
            raise LookupError(
                "no worker has called this code, so it has no item: in a test, put the call and use `run_ready`. In a"
                " thread that the task has started, use the item that the task passes on"
            )
        return item


class Tasks(HasTasks, Queue):
    """A queue whose items are calls of functions. It has the arguments and the other calls of a `Queue`.

        @tasks.task
        async def send(to: str) -> None: ...

        await tasks.put(send.call("ana"))
        await tasks.run_forever(limit=16)

    A call that a worker does not understand returns with a back-off, and uses up no attempt. Other values are parked.
    """

    _is_blocking = False

    async def run_forever(  # type: ignore[override]  # The items name their work.
        self,
        *,
        limit: int = 1,
        time_limit_s: float | None = None,
        stop_timeout_s: float = STOP_S,
        after_run: Work | None = None,
    ) -> None:
        """Run the calls, as `Queue.run_forever` runs its work. A plain function gets a thread."""
        await super().run_forever(
            self._registry, limit=limit, time_limit_s=time_limit_s, stop_timeout_s=stop_timeout_s, after_run=after_run
        )

    async def start(  # type: ignore[override]  # The items name their work.
        self,
        *,
        limit: int = 1,
        time_limit_s: float | None = None,
        stop_timeout_s: float = STOP_S,
        after_run: Work | None = None,
    ) -> None:
        """Run the worker of `run_forever` in the background, as `Queue.start` does."""
        await super().start(
            self._registry, limit=limit, time_limit_s=time_limit_s, stop_timeout_s=stop_timeout_s, after_run=after_run
        )

    async def run_ready(self, *, until: datetime | None = None) -> int:  # type: ignore[override]
        """For tests: run the ready calls as `Queue.run_ready` does. An item that fits no task raises an error."""
        return await super().run_ready(self._registry, until=until)
