"""The hooks, the signal handler and the event loop that clients add to the process of an application.

Importing a client adds nothing. "What the client adds to a process" in `docs/frameworks.md` lists what each use adds.
"""

from __future__ import annotations

import asyncio
import atexit
import importlib
import os
import selectors
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import cache, partial
from typing import Any

from paxoskv.client.threads import is_main_thread, patched_eventlet

Hook = Callable[[], None]

_MONOTONIC: int = getattr(time, "CLOCK_UPTIME_RAW", time.CLOCK_MONOTONIC)  # `time.monotonic` reads the first on macOS.
_MASK_BEFORE_FORK: ContextVar[set[int | signal.Signals] | None] = ContextVar("paxoskv_mask", default=None)


class GuestLoop(asyncio.SelectorEventLoop):
    """The loop of our own threads. It ignores the application's choice of uvloop, which does not survive a fork."""

    def __init__(self) -> None:
        self.pid = os.getpid()
        self._reads, self._reads_at_wakeup = 0, -1
        super().__init__(_hiding_selector(self) if patched_eventlet() else None)

    def time(self) -> float:
        """Read a clock that goes on while a test has frozen or replaced `time.monotonic`."""
        return time.clock_gettime(_MONOTONIC)

    def _write_to_self(self, getpid: Callable[[], int] = os.getpid) -> None:  # The last finalizers find no globals.
        """Wake the loop, unless it has yet to read an earlier wakeup. A forked child never wakes its parent's loop."""
        if (reads := self._reads) != self._reads_at_wakeup and getpid() == self.pid:
            super()._write_to_self()  # type: ignore[misc]  # It is private.
            self._reads_at_wakeup = reads

    def _read_from_self(self) -> None:
        """Read once. asyncio would read again until it gets an error, which costs time in every call."""
        self._ssock.recv(4096)  # type: ignore[attr-defined]  # It is private.
        self._reads += 1


def _hiding_selector(loop: GuestLoop) -> selectors.BaseSelector:
    """With eventlet the loop is a greenlet. The others must not see it, or Django and `asyncio.run` refuse to work."""

    class Selector(selectors.DefaultSelector):
        other_loop: asyncio.AbstractEventLoop | None = None

        def select(self, timeout: float | None = None) -> Any:
            asyncio._set_running_loop(self.other_loop)
            ready = super().select(timeout)
            if loop.pid != os.getpid():  # A greenlet survives a fork, and would read the parent's answers.
                threading.Event().wait()
            self.other_loop = asyncio._get_running_loop()
            asyncio._set_running_loop(loop)
            return ready

    return Selector()


@cache
def at_fork(**hooks: Hook) -> None:
    """Register the hooks of `os.register_at_fork`, unless they are registered already."""
    os.register_at_fork(**hooks)


def is_before_uwsgi_forks() -> bool:
    """Whether uWSGI will fork workers from this process. A worker freezes if another thread has the GIL then."""
    uwsgi: Any = sys.modules.get("uwsgi")
    return hasattr(uwsgi, "worker_id") and uwsgi.worker_id() == 0 and uwsgi.masterpid() in (0, os.getpid())


def in_uwsgi_workers(function: Callable[[], object]) -> None:
    """Call `function` in each process that uWSGI forks, after the application's earlier hooks."""
    uwsgi: Any = sys.modules["uwsgi"]
    earlier = getattr(uwsgi, "post_fork_hook", None)
    if earlier is None and uwsgi.masterpid():
        with suppress(ImportError):  # If the application imported this module later, it would replace our hook.
            earlier = importlib.import_module("uwsgidecorators").postfork_chain_hook
    uwsgi.post_fork_hook = function if earlier is None else lambda: (earlier(), function())


@contextmanager
def on_sigterm(function: Callable[[], object]) -> Iterator[None]:
    """Call `function` at the first SIGTERM, if this is the main thread of a program without a handler of its own."""
    if not is_main_thread() or signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
        yield
        return
    at_fork(after_in_child=_remove_handler)
    at_fork(before=_block_sigterm, after_in_parent=_restore_mask, after_in_child=_restore_mask)
    signal.signal(signal.SIGTERM, partial(_handle, function))
    try:
        yield
    finally:
        _remove_handler()


def _handle(function: Callable[[], object], *_: object) -> None:
    _remove_handler()
    function()


def _remove_handler() -> None:
    if getattr(signal.getsignal(signal.SIGTERM), "func", None) is _handle:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)


def _block_sigterm() -> None:
    """Python discards a signal that reaches a child before the child has removed the handler."""
    _MASK_BEFORE_FORK.set(signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM]))


def _restore_mask() -> None:
    if (mask := _MASK_BEFORE_FORK.get()) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


@cache
def before_pools_close(function: Hook) -> None:
    """Call `function` when the main thread has ended, while the pools of `concurrent.futures` still accept work."""
    with suppress(RuntimeError, AttributeError):  # The main thread has ended, or this Python has no such hook.
        for pool in ("thread", "process"):  # Each import registers a hook, and the last hook runs first.
            importlib.import_module(f"concurrent.futures.{pool}")
        threading._register_atexit(function)  # type: ignore[attr-defined]  # It is private.


def before_exit_handlers(function: Hook) -> None:
    """Call `function` before the exit handlers that exist by now."""
    if not _at_exit_of_child(function, priority=100):  # The pools of `multiprocessing` close with priority 15.
        atexit.unregister(function)
        atexit.register(function)


def after_exit_handlers(function: Hook) -> None:
    """Call `function` when this process exits. A forked child inherits the call, so `function` must check its process.

    Handlers run in reverse order of registration, so a handler of ours would run before the program's earlier ones.
    But `atexit` releases the arguments of its handlers only after it has called them all.
    """
    if not _at_exit_of_child(function, priority=0):
        atexit.register(id, _WhenReleased(function))


class _WhenReleased:
    """Calls a function when the last reference to this object goes."""

    def __init__(self, function: Hook) -> None:
        self._function = function

    def __del__(self) -> None:
        self._function()


def _at_exit_of_child(function: Hook, priority: int) -> bool:
    """Register `function` and return True if `multiprocessing` has forked this process, which skips exit handlers."""
    module = sys.modules.get("multiprocessing")
    if module is None or module.parent_process() is None or module.get_start_method(allow_none=True) == "spawn":
        return False
    module.util.Finalize(None, function, exitpriority=priority)
    return True
