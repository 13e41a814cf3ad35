"""The blocking queue of tasks."""

from datetime import datetime

from paxoskv.recipes.base.stoppable import STOP_S
from paxoskv.recipes.base.work import Work
from paxoskv.recipes.tasks.tasks import HasTasks
from paxoskv.sync.queue import Queue


class Tasks(HasTasks, Queue):
    """The queue of this `name`, whose items are calls of plain functions. See `paxoskv.Tasks`.

    `ttl_s`, `retry_delay_s`, `max_attempts` and `backoff` are those of a `Queue`.
    """

    _is_blocking = True

    def run_forever(  # type: ignore[override]  # The items name their work.
        self,
        *,
        limit: int = 1,
        time_limit_s: float | None = None,
        stop_timeout_s: float = STOP_S,
        after_run: Work | None = None,
        real_thread: bool = False,
    ) -> None:
        """Run the calls in up to `limit` threads, as `Queue.run_forever` runs its work."""
        super().run_forever(
            self._registry,
            limit=limit,
            time_limit_s=time_limit_s,
            stop_timeout_s=stop_timeout_s,
            after_run=after_run,
            real_thread=real_thread,
        )

    def start(  # type: ignore[override]  # The items name their work.
        self,
        *,
        limit: int = 1,
        time_limit_s: float | None = None,
        stop_timeout_s: float = STOP_S,
        after_run: Work | None = None,
        real_thread: bool = False,
    ) -> None:
        """Run the worker of `run_forever` in the background, as `Queue.start` does."""
        super().start(
            self._registry,
            limit=limit,
            time_limit_s=time_limit_s,
            stop_timeout_s=stop_timeout_s,
            after_run=after_run,
            real_thread=real_thread,
        )

    def run_ready(self, *, until: datetime | None = None) -> int:  # type: ignore[override]
        """For tests: run the ready calls in this thread. An item that fits no task raises an error."""
        return super().run_ready(self._registry, until=until)
