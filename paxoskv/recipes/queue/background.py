"""Keeps the worker of a queue's `start`, for which no caller waits."""

import asyncio
from collections.abc import Callable
from contextvars import Context

from paxoskv.client_process.safe_logging import Log
from paxoskv.recipes.queue.worker import Worker

log = Log(__name__)


class Background:
    """At most one worker at a time. what: the queue's name in messages."""

    def __init__(self, what: str) -> None:
        self._what = what
        self._worker: Worker | None = None
        self._work: object = None
        self._keeping: asyncio.Task[None] | None = None

    def start(self, work: object, new_worker: Callable[[], Worker]) -> Worker | None:
        """Return a new worker for the user's function, or None if one runs. Raises: RuntimeError for other work."""
        if self._worker is not None and self._worker.is_running:
            if work != self._work:
                raise RuntimeError(f"{self._what} was started with other work: call `stop` first, or make a new Queue")
            return None
        self._worker, self._work = new_worker(), work
        self._keeping = asyncio.create_task(self._keep(self._worker), name="paxoskv started queue", context=Context())
        return self._worker

    async def _keep(self, worker: Worker) -> None:
        """Log an error that ends the worker. An interrupt ends the event loop, as it does in any other task."""
        await worker.stopping.wait()
        await worker.end()
        try:
            worker.check()
        except Exception:
            log.exception("the worker of %s has ended, so this process runs no further item", self._what)
