"""The hooks, the signal handler and the event loop that clients add to the process of an application.

A client lives in a process that it does not control. The application or its web server may fork, patch the threads with
gevent, or exit at any time, and seldom closes the client first. Without help, a forked child would read its parent's
answers and run its parent's jobs a second time. An exit would cut off running jobs, and leave locks held until their
leases expire. Python's public hooks run too early or too late for some of this, and uWSGI skips some of them. That
is why this module uses private names of Python, uWSGI and gevent.

A table in `docs/rare-cases.md` lists everything that is added, and when. Keep that list complete.
"""

from __future__ import annotations

import asyncio
import atexit
import gc
import importlib
import os
import selectors
import signal
import sys
import threading
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import cache
from types import ModuleType
from typing import Any

from paxoskv.client_process.native_threads import is_main_thread, patched_eventlet, patched_gevent
from paxoskv.internal.systems import monotonic_s, register_at_fork

Hook = Callable[[], None]

_MASK_BEFORE_FORK: ContextVar[set[int | signal.Signals] | None] = ContextVar("paxoskv_mask", default=None)
_RUNS: dict[int, object] = {}
_AWAITING_SIGTERM: dict[object, tuple[Callable[[], object], bool]] = {}
"""For each block of `on_sigterm`, its function and whether it is in the main thread."""


if sys.platform == "win32":  # Its `select` takes 512 sockets. One more would end the loop of all blocking clients.
    _Loop = asyncio.ProactorEventLoop
else:
    _Loop = asyncio.SelectorEventLoop


class GuestLoop(_Loop):
    """The loop of our own threads. It ignores the application's choice of uvloop, which does not survive a fork.

    It overrides two private methods of asyncio to merge wakeups, which saves 16 calling threads a sixth of their time.
    If asyncio renames a method or its socket, the loop only loses that gain, as it does on Windows.
    """

    def __init__(self) -> None:
        self.pid = os.getpid()
        self._reads, self._reads_at_wakeup = 0, -1
        if sys.platform != "win32" and patched_eventlet():
            super().__init__(_hiding_selector(self))
        else:
            super().__init__()

    def time(self) -> float:
        """Read a clock that goes on while a test has frozen or replaced `time.monotonic`."""
        return monotonic_s()

    def _write_to_self(self, getpid: Callable[[], int] = os.getpid) -> None:  # The last finalizers find no globals.
        """Wake the loop, unless it has yet to read an earlier wakeup. A forked child never wakes its parent's loop."""
        if (reads := self._reads) != self._reads_at_wakeup and getpid() == self.pid:
            super()._write_to_self()  # type: ignore[misc]  # It is private.
            if reads:  # Only a first read shows that asyncio calls the method below.
                self._reads_at_wakeup = reads

    def _read_from_self(self) -> None:
        """Read once. asyncio would read again until it gets an error, which costs time in every call."""
        if wakeups := getattr(self, "_ssock", None):
            wakeups.recv(4096)
        else:
            super()._read_from_self()  # type: ignore[misc]  # It is private.
        self._reads += 1


def _hiding_selector(loop: GuestLoop) -> selectors.BaseSelector:
    """With eventlet the loop is a greenlet. The others must not see it, or Django and `asyncio.run` refuse to work."""

    class Selector(selectors.DefaultSelector):
        other_loop: asyncio.AbstractEventLoop | None = None

        def select(self, timeout: float | None = None) -> Any:
            # asyncio has one running loop per real thread, and exports these two functions for other loops' authors.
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
    register_at_fork(**hooks)


def is_before_uwsgi_forks() -> bool:
    """Whether uWSGI will fork workers from this process. A worker freezes if another thread has the GIL then."""
    uwsgi: Any = sys.modules.get("uwsgi")
    return hasattr(uwsgi, "worker_id") and uwsgi.worker_id() == 0 and uwsgi.masterpid() in (0, os.getpid())


class _Uwsgi(ModuleType):
    """Keeps the application's hook under another name. uWSGI reads the module's dictionary, and finds ours there.

    uWSGI has only one hook, and forks without Python's. An application that assigns it later would replace ours.
    """

    post_fork_hook = property(
        lambda self: self._application_hook,
        lambda self, hook: setattr(self, "_application_hook", hook),
        lambda self: delattr(self, "_application_hook"),
    )


def in_uwsgi_workers(function: Hook) -> None:
    """Call `function` in each process that uWSGI forks, after the application's hook, whenever that is assigned."""
    uwsgi = sys.modules["uwsgi"]
    names = vars(uwsgi)
    if not isinstance(uwsgi, _Uwsgi):
        uwsgi.__class__ = _Uwsgi
        if "post_fork_hook" in names:
            names["_application_hook"] = names["post_fork_hook"]
        names["post_fork_hook"] = lambda: (hook := names.get("_application_hook")) and hook()
    earlier = names["post_fork_hook"]

    def after_fork() -> None:
        try:
            earlier()
        finally:
            function()

    names["post_fork_hook"] = after_fork


@contextmanager
def kept_from_children() -> Iterator[None]:
    """Under gevent, this greenlet and those that it spawns are like threads: a child has only the one that forked."""
    if (gevent := patched_gevent()) is None:
        yield
        return
    at_fork(after_in_child=_suspend_runs)
    tree = gevent.getcurrent().spawn_tree_locals = {}  # gevent passes it on to each greenlet that this one spawns.
    _RUNS[id(tree)] = tree
    try:
        yield
    finally:
        del _RUNS[id(tree)]


def _suspend_runs() -> None:
    """Suspend each greenlet of the parent's runs for good when it wakes. Killing it would run its `finally` blocks."""
    gevent, runs = patched_gevent(), _RUNS.copy()

    def is_inherited(greenlet: Any) -> bool:
        return id(getattr(greenlet, "spawn_tree_locals", None)) in runs

    @cache
    def stop_watching_sockets() -> None:
        for one in gc.get_objects():  # gevent has no list of its watchers.
            waiters = getattr(one, "args", None) if type(one).__name__ in ("io", "_multiplexwatcher") else None
            if waiters and is_inherited(getattr(waiters[0], "greenlet", None)):
                one.stop()

    def on_switch(event: str, greenlets: tuple[Any, Any]) -> None:
        if earlier is not None:
            earlier(event, greenlets)
        if is_inherited(greenlets[1]):
            stop_watching_sockets()  # The hub would spin on a descriptor that is ready and that nobody reads.
            _stop_selecting()
            sys.call_tracing(gevent.get_hub().switch, ())  # A plain call would leave debuggers switched off.

    if is_inherited(forking := gevent.getcurrent()):
        forking.spawn_tree_locals = forking.spawn_tree_locals.copy()
    earlier = sys.modules["greenlet"].settrace(on_switch) if runs else None


def _stop_selecting() -> None:
    """Stop the watchers of the `select` or `poll` in which this greenlet waits. Only gevent's frames refer to them."""
    for frame, _ in traceback.walk_stack(sys._getframe()):
        if frame.f_globals.get("__name__") in ("gevent.select", "gevent.selectors"):
            of_selector = getattr(frame.f_locals.get("self"), "_active_watchers", {})
            for watcher in frame.f_locals.get("watchers", of_selector.values()):
                watcher.stop()


@contextmanager
def on_sigterm(function: Callable[[], object]) -> Iterator[None]:
    """Call `function` at the first SIGTERM, while the main thread is in such a block and the program has no handler."""
    block = object()
    _AWAITING_SIGTERM[block] = function, is_main_thread()
    at_fork(after_in_child=_forget_sigterm)
    try:
        if is_main_thread() and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
            at_fork(before=_block_sigterm, after_in_parent=_restore_mask, after_in_child=_restore_mask)
            signal.signal(signal.SIGTERM, _handle)
        yield
    finally:
        _AWAITING_SIGTERM.pop(block, None)
        if is_main_thread() and not any(is_main for _, is_main in _AWAITING_SIGTERM.copy().values()):
            _remove_handler()


def _handle(*_: object) -> None:
    _remove_handler()
    for function, _is_main in _AWAITING_SIGTERM.copy().values():
        function()


def _forget_sigterm() -> None:
    _AWAITING_SIGTERM.clear()
    _remove_handler()


def _remove_handler() -> None:
    if signal.getsignal(signal.SIGTERM) is _handle:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)


def _block_sigterm() -> None:
    """Python discards a signal that reaches a child before the child has removed the handler."""
    if sys.platform != "win32":  # This is for mypy. Only a fork calls it.
        _MASK_BEFORE_FORK.set(signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM]))


def _restore_mask() -> None:
    if sys.platform != "win32" and (mask := _MASK_BEFORE_FORK.get()) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


@cache
def before_pools_close(function: Hook) -> None:
    """Call `function` when the main thread has ended, while the pools of `concurrent.futures` still accept work."""
    with suppress(RuntimeError, AttributeError):  # The main thread has ended, or this Python has no such hook.
        for pool in ("thread", "process"):  # Each import registers a hook, and the last hook runs first.
            importlib.import_module(f"concurrent.futures.{pool}")
        threading._register_atexit(function)  # type: ignore[attr-defined]  # Public hooks run after the pools close.


def before_exit_handlers(function: Hook) -> None:
    """Call `function` before the exit handlers that exist by now."""
    atexit.unregister(function)
    atexit.register(function)


def after_exit_handlers(function: Hook) -> None:
    """Call `function` when this process exits. A forked child inherits the call, so `function` must check its process.

    Handlers run in reverse order of registration, so a handler of ours would run before the program's earlier ones.
    But `atexit` releases the arguments of its handlers only after it has called them all.
    """
    atexit.register(id, _WhenReleased(function))


class _WhenReleased:
    """Calls a function when the last reference to this object goes."""

    def __init__(self, function: Hook) -> None:
        self._function = function

    def __del__(self) -> None:
        self._function()
