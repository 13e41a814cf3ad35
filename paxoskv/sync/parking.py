"""Keeps daemon threads asleep while the exit of the process closes their clients.

Closing wakes every thread that waits in a call, mostly with an error. A daemon thread would print that error while the
interpreter shuts down, and Python aborts if it stops a thread that holds the lock of `sys.stderr`. So such a call does
not return, and the thread ends like one that waits for a socket. SystemExit would not do: it runs `finally` blocks,
which may print too, and gevent passes it on to the main greenlet.

Python normally stops all daemon threads right after the closing. A forked child of `multiprocessing` goes on: it runs
its remaining finalizers, and in Python 3.11 it joins its threads and pools. Any of those may wait for a parked thread.
So if a thread can still run `OVERDUE_S` after the closing, its call ends as after an explicit `close`.
"""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Self

from paxoskv.client.threads import Outcome, new_wakeup, patched_gevent, wait_for

OVERDUE_S = 2.0
"""How long daemon threads stay parked after the exit has closed the clients."""

_AWAKE: list[tuple[int, int]] = []
"""The process and the thread of each open `staying_awake` block. A forked child reuses the numbers of threads."""

_NAP_S = 3600.0


@contextmanager
def staying_awake() -> Iterator[None]:
    """Keep this thread from being parked. Use it for code that the exit may have to wait for."""
    me = os.getpid(), threading.get_ident()
    _AWAKE.append(me)
    try:
        yield
    finally:
        _AWAKE.remove(me)


class Exit:
    """The closing of all clients by the thread that ends the process. Use it as a context manager around that."""

    def __init__(self) -> None:
        self._thread_id = threading.get_ident()
        self._closed: Outcome[None] = Outcome()
        self._is_overdue = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._closed.set_result(None)

    def park(self) -> None:
        """Wait until the process has ended, unless it needs this thread in order to end."""
        if self._is_overdue or threading.get_ident() == self._thread_id or _is_needed():
            return
        wait_for(self._closed, _NAP_S)
        _, wait = new_wakeup()
        wait(timeout=OVERDUE_S)
        self._is_overdue = True


def _is_needed() -> bool:
    """Whether the exit is known to wait for this thread."""
    gevent = patched_gevent()
    return (
        sys.is_finalizing()
        or not threading.current_thread().daemon
        or (os.getpid(), threading.get_ident()) in _AWAKE
        or (gevent is not None and gevent.getcurrent() is gevent.get_hub())
    )
