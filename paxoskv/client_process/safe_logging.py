"""Logging that is safe in the application's process: it never raises, and real threads can log beside greenlets.

An application's log filter or handler must not end a renewal, a schedule or a cleanup.

Under gevent and eventlet, the locks of `logging` are green. If two real threads contend for a green lock, one may
never wake. A real lock cannot simply replace it: that one is reentrant for a whole thread, so the thread's greenlets
would enter together, and mix their records. Each lock of `logging` therefore becomes a pair of both kinds.

A handler keeps its lock if a replacement would break it. Real threads then have no protection in that handler.
"""

from __future__ import annotations

import _thread
import gc
import logging
import math
import os
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache, partial, partialmethod
from types import MethodType
from typing import Any

_TURN_S = 0.01
"""While another thread has a lock, the main thread alternately waits this long, and lets its other greenlets run."""

_REPLACEMENT = "_paxoskv_shared"
"""The attribute in which a green lock has the lock that handlers are to use. That may be the green lock itself."""

_DIVERSIONS: list[tuple[int, int, Callable[[Callable[[], None]], None]]] = []
"""The process, the thread and the function of each open `diverting_lines` block."""


@contextmanager
def printing_errors() -> Iterator[None]:
    """Print the error of a check or a warning, as `logging` prints the errors of its own handlers, and go on."""
    try:
        yield
    except Exception:  # noqa: BLE001 - it is printed
        with suppress(OSError, ValueError):  # Standard error is broken or closed.
            traceback.print_exc()


@contextmanager
def diverting_lines(take: Callable[[Callable[[], None]], None]) -> Iterator[None]:
    """Keep this thread from logging. For each line, `take` gets a function that writes it from another thread."""
    diversion = os.getpid(), threading.get_ident(), take
    _DIVERSIONS.append(diversion)
    try:
        yield
    finally:
        _DIVERSIONS.remove(diversion)


class Log:
    """Calls the methods of the logger of this name, which an application or its tests may have replaced."""

    def __init__(self, name: str | None) -> None:
        self._logger = logging.getLogger(name)

    def _call(self, method: str, *args: object, **options: object) -> None:
        for pid, thread, take in _DIVERSIONS.copy():
            if (pid, thread) == (os.getpid(), threading.get_ident()):
                if method == "exception":
                    options.setdefault("exc_info", sys.exception())
                take(partial(self._call, method, *args, **options))
                return
        with printing_errors():
            share_log_locks()  # Under gevent, the blocking client's loop has a real thread.
            getattr(self._logger, method)(*args, stacklevel=2, **options)

    warning = partialmethod(_call, "warning")
    error = partialmethod(_call, "error")
    exception = partialmethod(_call, "exception")


@printing_errors()
def share_log_locks() -> None:
    """Make `logging` safe for this thread, if it is a real one beside greenlets. The change lasts until the exit."""
    if _library_of(threading.RLock()) is None or _is_on_main_thread():
        return
    _share_future_locks()
    module: Any = logging  # It has no public way to reach its own lock, or all handlers.
    module._lock = _shared(module._lock)
    # `dictConfig` empties the first list, although its handlers may stay in use. The second list lacks the handlers
    # that override `createLock`.
    handlers = [reference() for reference in [*module._handlerList, *module._at_fork_reinit_lock_weakset.data]]
    green = [handler for handler in handlers if _is_replaceable(getattr(handler, "lock", None))]
    if new := [handler for handler in green if _REPLACEMENT not in vars(handler.lock)]:
        _keep_locks_of_conditions(new)
    for handler in green:
        with printing_errors(), suppress(AttributeError):  # The attribute is read-only.
            handler.lock = _shared(handler.lock)


def _keep_locks_of_conditions(handlers: list[Any]) -> None:
    """Exempt each lock that a condition uses, because the condition would not know that the replacement is held.

    A condition stores the `release` of its lock. The collector finds that method unless `gc.freeze` has hidden it.
    """
    locks = [handler.lock for handler in handlers]
    attributes = [value for handler in handlers for value in vars(handler).copy().values()]
    stored: list[object] = [value.release for value in attributes if issubclass(type(value), threading.Condition)]
    stored += [referrer for referrer in gc.get_referrers(*locks) if type(referrer) is MethodType]
    for lock in locks:
        if lock.release in stored:
            vars(lock).setdefault(_REPLACEMENT, lock)


@cache
def _share_future_locks() -> None:
    create = logging.Handler.createLock

    def create_shared(self: logging.Handler) -> None:
        create(self)
        self.lock = _shared(self.lock)

    logging.Handler.createLock = create_shared  # type: ignore[method-assign]  # No hook sees a new handler.


def _shared(lock: Any) -> Any:
    """Return the replacement of a green lock, which is the same for all threads that ask. Other locks stay."""
    return vars(lock).setdefault(_REPLACEMENT, _SharedLock(lock, _library_of(lock))) if _is_replaceable(lock) else lock


def _is_replaceable(lock: object) -> bool:
    """Whether a lock is green, and can store its replacement. `gevent.lock.RLock` cannot."""
    return _library_of(lock) is not None and hasattr(lock, "__dict__")


def _library_of(lock: object) -> Any:
    """Return the module `gevent` or `eventlet` if this is a reentrant lock that it has made green, or else None."""
    name = type(getattr(lock, "_block", None)).__module__.partition(".")[0]
    return sys.modules[name] if name in ("gevent", "eventlet") else None


def _is_on_main_thread() -> bool:
    """Whether this is any greenlet of the main thread. After a fork, Python may still have the parent's ID for that."""
    return threading.get_native_id() in (threading.main_thread().native_id, os.getpid())


class _SharedLock:
    """A reentrant lock that one greenlet of one real thread holds at a time.

    A greenlet that finds it free takes only the real lock, which is about as quick as a green one. If the main
    thread's greenlets have to wait, they first queue for the green lock, which no other thread takes. They thus keep
    their order, also behind those that held or awaited the green lock before this one replaced it.
    """

    def __init__(self, green: Any, library: Any) -> None:
        self._library = library
        self._begin(green)

    def _begin(self, green: Any) -> None:
        self._green, semaphore = green, green._block
        if self._library.__name__ == "gevent":
            self._is_queue_empty: Callable[[], bool] = lambda: semaphore.ready() and not semaphore.linkcount()
        else:
            self._is_queue_empty = lambda: semaphore.balance == 1
        self._real: Any = _thread.RLock()  # Neither library patches this one.
        self._holder: int | None = None  # In a patched program, `get_ident` tells greenlets apart.
        self._reentries = 0
        self._green_of_holder: Any = None
        self._always_queues = False

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        """Take the lock, like `threading.RLock.acquire`."""
        if (me := threading.get_ident()) == self._holder:
            self._reentries += 1
            return True
        if not self._always_queues and self._is_queue_empty() and self._real.acquire(False):
            if self._holder is None:
                self._holder = me
                return True
            self._real.release()
        return self._wait(me, blocking, timeout)

    __enter__ = acquire

    def release(self) -> None:
        """Release what the caller holds."""
        if threading.get_ident() != self._holder:  # It entered before the replacement.
            self._green.release()
        elif self._reentries:
            self._reentries -= 1
        else:
            green = self._green_of_holder
            self._green_of_holder = self._holder = None
            self._real.release()
            if green is not None:
                green.release()

    def __exit__(self, *_: object) -> None:
        self.release()

    # `threading.Condition` needs the next four methods of a reentrant lock.

    def locked(self) -> bool:
        """Return whether anybody holds the lock."""
        return self._holder is not None

    def _is_owned(self) -> bool:
        return threading.get_ident() == self._holder

    def _release_save(self) -> int:
        reentries, self._reentries = self._reentries, 0
        self.release()
        return reentries

    def _acquire_restore(self, reentries: int) -> None:
        self.acquire()
        self._reentries = reentries

    def _at_fork_reinit(self) -> None:
        """Forget the parent's holder. `logging` calls this in a forked child."""
        self._begin(threading.RLock())

    def _wait(self, me: int, blocking: bool, timeout: float) -> bool:
        until_s = 0.0 if not blocking else math.inf if timeout < 0 else time.monotonic() + timeout
        if not _is_on_main_thread() or self._is_in_hub():  # A signal handler may log in the hub, which cannot queue.
            return self._take_real(me, until_s, None)
        green, is_held = self._green, False
        if not green.acquire(blocking, timeout):
            return False
        try:
            is_held = self._take_real(me, until_s, green)
        finally:
            if not is_held:  # The time is up, or the greenlet was killed.
                green.release()
        return is_held

    def _take_real(self, me: int, until_s: float, green: Any) -> bool:
        while True:
            is_in_this_thread = self._real.acquire(timeout=_TURN_S if until_s else 0)
            if is_in_this_thread:
                if self._holder is None:
                    self._holder, self._green_of_holder = me, green
                    return True
                self._real.release()
                # This handler lets other greenlets run. Only the queue wakes the next one as soon as the lock is free.
                self._always_queues = True
            if time.monotonic() >= until_s:
                return False
            if is_in_this_thread or green is not None:
                self._library.sleep(_TURN_S)

    def _is_in_hub(self) -> bool:
        library = self._library
        hub = library.get_hub() if library.__name__ == "gevent" else library.hubs.get_hub().greenlet
        return library.getcurrent() is hub
