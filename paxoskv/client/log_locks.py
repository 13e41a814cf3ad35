"""Lets real threads log beside the greenlets of gevent or eventlet.

In a patched program, the locks of `logging` are green. If two real threads contend for a green lock, one of them may
never wake. A real lock cannot simply replace it: that one is reentrant for a whole thread, so the thread's greenlets
would enter together, and mix their records. Each lock of `logging` therefore becomes a pair of both kinds.
"""

from __future__ import annotations

import _thread
import logging
import math
import os
import sys
import threading
import time
from functools import cache
from typing import Any

_TURN_S = 0.01
"""While another thread has a lock, the main thread alternately waits this long, and lets its other greenlets run."""


def share_log_locks() -> None:
    """Make `logging` safe for this thread, if it is a real one beside greenlets. The change lasts until the exit."""
    if _library_of(threading.RLock()) is None or _is_on_main_thread():
        return
    _share_future_locks()
    module: Any = logging  # It has no public way to reach its own lock, or all handlers.
    module._lock = _shared(module._lock)
    for reference in module._handlerList.copy():
        if _library_of(lock := getattr(reference(), "lock", None)) and (handler := reference()):
            handler.lock = _shared(lock)


@cache
def _share_future_locks() -> None:
    create = logging.Handler.createLock

    def create_shared(self: logging.Handler) -> None:
        create(self)
        self.lock = _shared(self.lock)

    logging.Handler.createLock = create_shared  # type: ignore[method-assign]  # No hook sees a new handler.


def _shared(lock: Any) -> Any:
    """Return the replacement of a green lock, which is the same for all threads that ask. Other locks need none."""
    library = _library_of(lock)
    return lock if library is None else vars(lock).setdefault("_paxoskv_shared", _SharedLock(lock, library))


def _library_of(lock: object) -> Any:
    """Return the module `gevent` or `eventlet` if this is a reentrant lock that it has made green, or else None."""
    name = type(getattr(lock, "_block", None)).__module__.partition(".")[0]
    return sys.modules[name] if name in ("gevent", "eventlet") else None


def _is_on_main_thread() -> bool:
    """Whether this is any greenlet of the main thread. After a fork, Python may still have the parent's ID for that."""
    return threading.get_native_id() in (threading.main_thread().native_id, os.getpid())


class _SharedLock:
    """A reentrant lock that one greenlet of one real thread holds at a time.

    The main thread's greenlets first queue for the green lock, which no other thread takes. They thus keep their order,
    also behind those that held or awaited the green lock before this one replaced it.
    """

    def __init__(self, green: Any, library: Any) -> None:
        self._green = green
        self._library = library
        self._real: Any = _thread.RLock()  # Neither library patches this one.
        self._holds: list[object] = []  # the holding greenlet, once for each time that it has entered
        self._main_root: object = None

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        """Take the lock, like `threading.RLock.acquire`."""
        until_s = 0.0 if not blocking else math.inf if timeout < 0 else time.monotonic() + timeout
        me = self._library.getcurrent()
        is_main = self._is_main(me)
        if is_main and not self._green.acquire(blocking, timeout):
            return False
        is_held = False
        try:
            is_held = self._take_real(me, until_s, is_main)
        finally:
            if is_main and not is_held:  # The time is up, or the greenlet was killed.
                self._green.release()
        return is_held

    __enter__ = acquire

    def release(self) -> None:
        """Release what the caller holds. That is only the green lock if it entered before the replacement."""
        me = self._library.getcurrent()
        is_holder = me in self._holds
        if is_holder:
            self._holds.pop()
            self._real.release()
        if not is_holder or self._is_main(me):
            self._green.release()

    def __exit__(self, *_: object) -> None:
        self.release()

    def _at_fork_reinit(self) -> None:
        """Forget the parent's holder. `logging` calls this in a forked child."""
        self._green = threading.RLock()
        self._real = _thread.RLock()
        self._holds = []
        self._main_root = None

    def _is_main(self, greenlet: Any) -> bool:
        """Whether the caller is in the main thread. Remembering that thread's first greenlet saves system calls."""
        while greenlet.parent is not None:
            greenlet = greenlet.parent
        if greenlet is not self._main_root and _is_on_main_thread():
            self._main_root = greenlet
        return greenlet is self._main_root

    def _take_real(self, me: object, until_s: float, is_main: bool) -> bool:
        while True:
            is_in_this_thread = self._real.acquire(timeout=_TURN_S if until_s else 0)
            if is_in_this_thread:
                if not self._holds or me in self._holds:
                    self._holds.append(me)
                    return True
                self._real.release()  # Another greenlet of this thread is the holder.
            if time.monotonic() >= until_s:
                return False
            if (is_main or is_in_this_thread) and me is not self._hub():  # A signal handler may log in the hub.
                self._library.sleep(_TURN_S)

    def _hub(self) -> object:
        return self._library.get_hub() if self._library.__name__ == "gevent" else self._library.hubs.get_hub().greenlet
