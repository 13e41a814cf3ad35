"""Gives each run of a blocking scheduler or worker a thread or a greenlet.

No code of the user may run on the loop, which renews the leases of all blocking clients.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from functools import partial

from paxoskv.aio import Store
from paxoskv.client_process import hooks
from paxoskv.client_process.native_threads import Start, in_thread, start_real_thread, start_thread
from paxoskv.client_process.safe_logging import Log
from paxoskv.recipes.base.endings import Ending, SignalError, failure_of
from paxoskv.recipes.base.work import Work, own_thread
from paxoskv.sync.job_threads import ending_of, wait_for_ending

log = Log(__name__)

BLOCKED_S = 2.0
"""A run during which the other greenlets stand still for this long gets a warning."""


async def call_in_thread(kv: Store, what: str, work: Work, start: Start) -> Ending:
    """Call work once in what `start` starts, as a `work.Call` does. what: the name of the job or queue in the log."""
    try:
        thread = own_thread(partial(_run, work, start), start)
    except RuntimeError as error:  # The process can start no further thread.
        return Ending(error)
    with _warning_if_blocked(what, start) if _starts_greenlets(start) else nullcontext():
        return await wait_for_ending(kv, thread)


def _run(work: Work, start: Start) -> Ending:
    """Call work. If a signal handler ends its greenlet, end the process too, as that would in a view."""
    with hooks.kept_from_children():
        error, is_interrupt, *_ = ending = ending_of(work)
    if not is_interrupt:
        return ending
    if not isinstance(error, KeyboardInterrupt | SystemExit):
        return Ending(error)  # This greenlet has only the one run, so killing it ends nothing else.

    def interrupt() -> None:
        raise error

    if _starts_greenlets(start):
        start(interrupt)
    return Ending(SignalError(failure_of(error)))


def _starts_greenlets(start: Start) -> bool:
    return start not in (start_thread, start_real_thread)


@contextmanager
def _warning_if_blocked(what: str, spawn: Start) -> Iterator[None]:
    """Warn if a new greenlet has to wait for seconds. With gevent that is noticed before a server kills the process."""
    loop = asyncio.get_running_loop()

    async def probe(began_s: float) -> None:
        with suppress(asyncio.CancelledError):  # With eventlet, this loop stands still until the run has ended.
            while loop.time() - began_s < BLOCKED_S:
                began_s = loop.time()
                await asyncio.sleep(BLOCKED_S / 8)
                await asyncio.wait([in_thread(int, spawn)], timeout=BLOCKED_S)
        if loop.time() - began_s >= BLOCKED_S:
            remedy = (
                "if it computes or waits in C code, add it with `real_thread=True`. It must then share no connection, "
                "queue or lock with greenlets, and no log handler that has a connection or a queue"
            )
            log.warning("%s may have blocked all other greenlets for %g s or more: %s", what, BLOCKED_S, remedy)

    probing = loop.create_task(probe(loop.time()))
    try:
        yield
    finally:
        probing.cancel()
