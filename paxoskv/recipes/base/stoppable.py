"""How the jobs of a scheduler and the worker of a queue stop: running work may end first, up to a limit."""

from __future__ import annotations

import asyncio
import os
import threading
from abc import ABC, abstractmethod
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from paxoskv.client_process.caller_identity import BLOCKED, acting_thread, counts_here

STOP_S = 25.0
"""How long a stop waits for running work. gunicorn and Kubernetes kill a process after 30 s."""
LAST_WORDS_S = 1.0
"""How long it then waits for work that it has told to stop."""

_WITHIN: ContextVar[Stoppable | None] = ContextVar("paxoskv_stoppable", default=None)


class Stoppable(ABC):
    """Begins runs of the program's work from `run` to `stop`. worker: the thread that is lent to that work, if any.

    stopping: set when no further run will begin. is_cut_off: a stop has reached its limit.
    runner: the task that has called `run`.
    """

    def __init__(self, worker: threading.Thread | None = None) -> None:
        self.stopping = asyncio.Event()
        self.is_cut_off = False
        self.runner: asyncio.Task[object] | None = None
        self._pid = os.getpid()
        self._worker = worker
        self._thread: threading.Thread | None = None  # for which `run` was called

    @property
    def is_running(self) -> bool:
        """Whether it may begin further runs in this process."""
        return self._pid == os.getpid() and not self.stopping.is_set()

    @property
    @abstractmethod
    def is_busy(self) -> bool:
        """Whether work is running, or its outcome is being recorded. Any thread may ask."""

    @abstractmethod
    def begin_stop(self) -> None:
        """Begin no further run."""

    @abstractmethod
    def _awaited(self) -> Collection[asyncio.Task[Any]]:
        """Return the tasks whose end completes a stop."""

    @abstractmethod
    def _tell_all(self, reason: Exception) -> None:
        """Tell all running work to stop."""

    async def stop(self, timeout_s: float) -> bool:
        """Stop, and return whether all work has ended by itself. The work's own call cannot wait for that."""
        if self._pid != os.getpid():  # The tasks of the parent process never run in a forked child.
            return True
        self.begin_stop()
        if not (tasks := self._awaited()):
            return True
        is_within = _WITHIN.get() is self and counts_here(self._thread)
        if not is_within and (self._worker is None or BLOCKED.get() is not self._worker):
            await asyncio.wait(tasks, timeout=timeout_s)
            if self.is_busy:
                self.is_cut_off = True
                self._tell_all(TimeoutError(f"the run was cut off {timeout_s:g} s after its schedule stopped"))
            await asyncio.wait(tasks, timeout=LAST_WORDS_S)
        return not self.is_cut_off and not self.is_busy

    @contextmanager
    def _starting_tasks(self) -> Iterator[None]:
        """Let `run` start its tasks. They and their work then know what they belong to."""
        self._thread, self.runner = acting_thread(), asyncio.current_task()
        within = _WITHIN.set(self)
        try:
            yield
        finally:
            _WITHIN.reset(within)


def is_stopping() -> bool:
    """Whether the caller belongs to a `Stoppable` that has begun to stop."""
    within = _WITHIN.get()
    return within is not None and within.stopping.is_set()


def is_cancelled() -> bool:
    """Whether the caller belongs to a `Stoppable` whose `run` was cancelled."""
    within = _WITHIN.get()
    return within is not None and within.runner is not None and within.runner.cancelling() > 0
