"""Tells holders that the process is ending, and keeps daemon threads asleep while the exit closes their clients.

Closing wakes every thread that waits in a call, mostly with an error. A daemon thread would print that error while the
interpreter shuts down, and Python aborts if it stops a thread that holds the lock of `sys.stderr`. So such a call does
not return, and the thread ends like one that waits for a socket. SystemExit would not do: it runs `finally` blocks,
which may print too, and gevent passes it on to the main greenlet.

Only a wait for the loss of a lock or lease returns, because the holder may have to stop something that would outlive
the process. The exit releases nothing until that thread is parked by its next call or has ended, or for `GRACE_S`.
A holder that polls gets the answer to a request that it began before the exit, so that it can reach its next wait.
The exit does not wait for one that is in its own code or waits for news, and any new call parks it untold. It would
otherwise go on working after the program's exit handlers, and might undo them.

Python normally stops all daemon threads right after the closing. But a host that runs the exit handlers itself may go
on, and may then wait for a parked thread. So if a thread can still run `OVERDUE_S` after the closing, its call ends as
after an explicit `close`.
"""

from __future__ import annotations

import asyncio
import math
import os
import sys
import threading
import weakref
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any, Self

from paxoskv.client_process.caller_identity import has_exited
from paxoskv.client_process.native_threads import Outcome, new_wakeup, patched_eventlet, patched_gevent, wait_for
from paxoskv.errors import PaxoskvError

GRACE_S = 1.0
"""How long the exit waits for all the holders that it has told."""

OVERDUE_S = 2.0
"""How long daemon threads stay parked after the exit has closed the clients."""

_AWAKE: list[tuple[int, int]] = []
"""The process and the thread of each open `staying_awake` block. A forked child reuses the numbers of threads."""

_NAP_S = 3600.0
_POLL_S = 0.002


@contextmanager
def staying_awake() -> Iterator[None]:
    """Keep this thread from being parked. Use it for code that the exit may have to wait for."""
    me = os.getpid(), threading.get_ident()
    _AWAKE.append(me)
    try:
        yield
    finally:
        _AWAKE.remove(me)


@dataclass
class Listener:
    """A thread or greenlet that has waited for `lost`. It stays one if that wait times out, as it may poll."""

    caller: weakref.ref[object]
    pid: int
    lost: asyncio.Event
    is_in_request: bool = False
    """Whether it is in `LoopThread.request`, as it also is during that wait."""


class Listeners:
    """All listeners that still exist."""

    def __init__(self) -> None:
        # The key is an `id`, because a greenlet that is a dataclass has no hash.
        self._all: dict[int, Listener] = {}

    def add(self, lost: asyncio.Event) -> None:
        """Record that the caller waits for this event."""
        key = id(caller := _current())
        self._all[key] = Listener(weakref.ref(caller, lambda _: self._all.pop(key, None)), os.getpid(), lost)

    def of_caller(self) -> Listener | None:
        """Return the caller's record, if it is a listener."""
        return self._all.get(id(_current())) if self._all else None

    def holders(self) -> list[object]:
        """Return those of this process that are in a request, and have neither lost nor released what they hold."""
        calling = [one for one in self._all.copy().values() if one.is_in_request and one.pid == os.getpid()]
        # A job's own `is_set` would record that its work has seen the loss.
        callers = [one.caller() for one in calling if not asyncio.Event.is_set(one.lost)]
        return [caller for caller in callers if caller is not None]


LISTENERS = Listeners()


class Exit:
    """The closing of all clients by the thread that ends the process. Use it as a context manager around that."""

    def __init__(self) -> None:
        self._thread_id = threading.get_ident()
        self._closed: Outcome[None] = Outcome()
        self._is_overdue = False
        self._told: dict[int, object] = {}
        self._awaited: dict[int, object] = {}
        self._grace_ends_s = math.inf

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._closed.set_result(None)

    def has_told_caller(self) -> bool:
        """Return whether a wait for a loss has already returned to this thread."""
        return id(_current()) in self._told

    def on_caller_told(self) -> None:
        """Record that a wait for a loss returns to this thread."""
        self._told[id(_current())] = _current()

    def waits_for_caller(self) -> bool:
        """Return whether this thread is a holder that the exit is waiting for."""
        return id(_current()) in self._awaited

    def lets_call_end(self, error: BaseException | None) -> bool:
        """Return whether this thread may go on to its next wait for a loss. It may not if it would print our error."""
        return self.waits_for_caller() and not isinstance(error, RuntimeError | PaxoskvError)

    def find_holders(self) -> int:
        """Record the other threads that wait for a loss, and return their number."""
        self._awaited = {id(one): one for one in LISTENERS.holders() if one is not _current() and not _has_ended(one)}
        return len(self._awaited)

    async def wait_for_holders(self) -> None:
        """Wait until each is parked or has ended, or until GRACE_S after the first such wait began."""
        self._grace_ends_s = min(self._grace_ends_s, asyncio.get_running_loop().time() + GRACE_S)
        with suppress(TimeoutError):
            async with asyncio.timeout_at(self._grace_ends_s):
                while not all(map(_has_ended, self._awaited.copy().values())):  # noqa: ASYNC110 - no event marks an end
                    await asyncio.sleep(_POLL_S)
        self._awaited.clear()

    def parks_caller(self) -> bool:
        """Return whether `park` would wait."""
        return not (self._is_overdue or threading.get_ident() == self._thread_id or _is_needed())

    def park(self) -> None:
        """Wait until the process has ended, unless it needs this thread in order to end."""
        if not self.parks_caller():
            return
        self._awaited.pop(id(_current()), None)
        wait_for(self._closed, _NAP_S)
        _, wait = new_wakeup()
        wait(timeout=OVERDUE_S)
        self._is_overdue = True


def _current() -> object:
    """Return this thread, or in a patched program this greenlet."""
    library = patched_gevent() or patched_eventlet()
    return threading.current_thread() if library is None else library.getcurrent()


def _has_ended(holder: Any) -> bool:
    return has_exited(holder) if isinstance(holder, threading.Thread) else bool(holder.dead)


def _is_needed() -> bool:
    """Whether the exit is known to wait for this thread."""
    gevent = patched_gevent()
    return (
        sys.is_finalizing()
        or not threading.current_thread().daemon
        or (os.getpid(), threading.get_ident()) in _AWAKE
        or (gevent is not None and gevent.getcurrent() is gevent.get_hub())
    )
