"""Tells a context that a thread has inherited from its starter from one that was passed for a single call.

With `sys.flags.thread_inherit_context`, the default of free-threaded Python, a new thread begins with a copy of its
starter's context. So do the tasks that this thread runs, and their calls of `asyncio.to_thread`. Such copies look just
like those that the starter passes to its helpers. Python has no public way to ask where a copy comes from, so this
module reads private names of threads, executors and event loops. If one is missing, the context counts as passed.
"""

from __future__ import annotations

import asyncio
import inspect
import sys
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextvars import Context, ContextVar
from typing import Any

THREADS_INHERIT = bool(getattr(sys.flags, "thread_inherit_context", False))

_PROBE: ContextVar[object] = ContextVar("paxoskv_probe")
_CHAINING_S = 1.0
"""The longest wait for an event loop to chain its future to a call that it has just submitted."""
_POLL_S = 0.001


def own_context(thread: threading.Thread) -> Mapping[ContextVar[Any], Any]:
    """Return the context in which a thread was started. The main thread has none."""
    return getattr(thread, "_context", None) or {}


def source_thread() -> threading.Thread | None:
    """Return the thread whose own context is the current one or was copied to make it, or None if that is unknown."""
    thread = threading.current_thread()
    _PROBE.set(mark := object())
    if own_context(thread).get(_PROBE) is mark:
        return thread
    if (call := _call_with_context()) is not None:
        return _awaiting_thread(call)
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return None
    return thread


def _call_with_context() -> Future[Any] | None:
    """Return the future of the executor's call that this thread is making, if that call was given a context."""
    frame = inspect.currentframe()
    while frame := frame.f_back if frame else None:
        if frame.f_globals.get("__name__") != "concurrent.futures.thread":
            continue
        item = frame.f_locals.get("self")
        if future := getattr(item, "future", None):
            function, *_ = getattr(item, "task", [None])
            method = getattr(function, "func", function)  # `to_thread` wraps `Context.run` in a partial.
            return future if isinstance(getattr(method, "__self__", None), Context) else None
    return None


def _awaiting_thread(call: Future[Any]) -> threading.Thread | None:
    """Return the thread whose event loop awaits a call, or None. Only the call's callback refers to that loop."""
    callbacks: list[Callable[..., object]] | None = getattr(call, "_done_callbacks", None)
    if callbacks is None:
        return None
    if threading.current_thread().name.rpartition("_")[0] == "asyncio":  # A loop's own executor gets that callback.
        until_s = time.monotonic() + _CHAINING_S
        while not callbacks and time.monotonic() < until_s:
            time.sleep(_POLL_S)
    for callback in callbacks:
        if getattr(callback, "__module__", None) == "asyncio.futures":
            cells = dict(zip(callback.__code__.co_freevars, callback.__closure__ or (), strict=True))
            ident = getattr(cells["dest_loop"].cell_contents, "_thread_id", None) if "dest_loop" in cells else None
            return next((one for one in threading.enumerate() if one.ident == ident), None)
    return None
