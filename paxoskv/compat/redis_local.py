"""The `local` of an `AsyncLock`, in which each task that acquires the lock keeps its own token.

redis-py stores one token for all tasks of a thread. A task whose key has expired would then get the token and the guard
of the next holder, so its stale writes would succeed, and the end of its block would free that holder's lock (P27).

A task that has never acquired the lock uses the latest token. It may work for the holder, as under `asyncio.shield`.
"""

import asyncio
import threading
from weakref import WeakKeyDictionary, ref


class _Stored:
    """A value, which is None once its lock is released, and the task that has stored it."""

    def __init__(self, value: object, task: asyncio.Task[object] | None) -> None:
        self.value = value
        self._task = None if task is None else ref(task)  # A strong reference would keep its own key alive.

    @property
    def is_left_to_others(self) -> bool:
        """Whether its task has ended, so that only another one can release the lock."""
        task = None if self._task is None else self._task()
        return task is None or task.done()


class _ByTask:
    """The values that tasks have given to one attribute."""

    def __init__(self) -> None:
        self._latest = _Stored(None, None)
        self._own: WeakKeyDictionary[asyncio.Task[object], _Stored] = WeakKeyDictionary()

    def get(self) -> object:
        """Return the value that the current task uses."""
        return self._in_use().value

    def set(self, value: object) -> None:
        """Store the current task's own value. None clears the one that it uses, also for the task that stored that."""
        if value is None:
            self._in_use().value = None
            return
        task = _current_task()
        self._latest = _Stored(value, task)
        if task is not None:
            self._own[task] = self._latest

    def _in_use(self) -> _Stored:
        """A task that has released the lock does not get the token of a running task, which may be its competitor.

        It does get that of a task that has ended, because `await asyncio.shield(lock.acquire())` runs in such a task.
        """
        task = _current_task()
        own = None if task is None else self._own.get(task)
        if own is None or (own.value is None and self._latest.is_left_to_others):
            return self._latest
        return own


class TaskLocal:
    """Keeps `token` and `acquisition` for each task. Any other attribute is an ordinary one."""

    def __init__(self) -> None:
        self._token, self._acquisition = _ByTask(), _ByTask()

    token = property(lambda self: self._token.get(), lambda self, value: self._token.set(value))
    acquisition = property(lambda self: self._acquisition.get(), lambda self, value: self._acquisition.set(value))


class ThreadAndTaskLocal(TaskLocal, threading.local):
    """A `TaskLocal` of which each thread has its own."""


def _current_task() -> asyncio.Task[object] | None:
    try:
        return asyncio.current_task()
    except RuntimeError:  # No event loop runs in this thread.
        return None
