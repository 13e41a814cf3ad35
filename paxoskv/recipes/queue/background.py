"""Keeps the worker of a queue's `start`. No caller waits for it, so one that an error has ended is replaced."""

import asyncio
import os
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context

from paxoskv.client import internals_for_recipes
from paxoskv.client.store import Store
from paxoskv.client_process.safe_logging import Log
from paxoskv.recipes.base.retry import REFUSED_PAUSE_S
from paxoskv.recipes.queue.worker import Worker

log = Log(__name__)


class Background:
    """Begins at once, and has one worker at a time. what: the queue's name in messages. work: the user's function."""

    def __init__(self, kv: Store, what: str, work: object, new_worker: Callable[[], Worker]) -> None:
        self.work = work
        self._what = what
        self._new_worker = new_worker
        self._pid = os.getpid()
        self._ending = asyncio.Event()
        self._task = asyncio.create_task(self._keep(new_worker()), name="paxoskv started queue", context=Context())
        internals_for_recipes.stop_before_closing(kv, self._task, self.end)

    @property
    def is_running(self) -> bool:
        """Whether it has a worker in this process, or is about to start one."""
        return self._pid == os.getpid() and not self._ending.is_set() and not self._task.done()

    async def end(self) -> None:
        """Start no further worker. The present one is stopped like any other."""
        if self.is_running:
            self._ending.set()

    async def _keep(self, worker: Worker) -> None:
        while await self._has_failed(worker):
            with suppress(TimeoutError):
                await asyncio.wait_for(self._ending.wait(), REFUSED_PAUSE_S)
            if self._ending.is_set():
                break
            worker = self._new_worker()

    async def _has_failed(self, worker: Worker) -> bool:
        """Wait for the end of a worker. An interrupt ends the event loop, as it does in any other task."""
        await worker.stopping.wait()
        await worker.end()
        try:
            worker.check()
        except Exception:
            log.exception("a worker of %s has failed, and is replaced unless the queue is stopped", self._what)
            return True
        return False
