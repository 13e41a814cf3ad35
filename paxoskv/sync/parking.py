"""Keeps daemon threads asleep while the exit of the process closes their clients.

Closing wakes every thread that waits in a call, mostly with an error. A daemon thread would print that error while the
interpreter shuts down, and Python aborts if it stops a thread that holds the lock of `sys.stderr`. So such a call never
returns, and the thread ends like one that waits for a socket. SystemExit would not do: it runs `finally` blocks, which
may print too, and gevent passes it on to the main greenlet.
"""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from paxoskv.client.threads import Outcome, patched_gevent, wait_for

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


def park() -> None:
    """Wait forever, unless the process needs this thread in order to end.

    Other threads than daemons can still run: in Python 3.11, a child of `multiprocessing` joins them after its hooks.
    """
    gevent = patched_gevent()
    is_needed = (
        sys.is_finalizing()
        or not threading.current_thread().daemon
        or (os.getpid(), threading.get_ident()) in _AWAKE
        or (gevent is not None and gevent.getcurrent() is gevent.get_hub())
    )
    if not is_needed:
        wait_for(Outcome(), _NAP_S)
