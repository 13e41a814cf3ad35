"""Calls a user's function, whatever kind it is, and returns its ending. Work that did not run never passes for done.

`call_here` serves the blocking client, and `call_from_loop` the asyncio client. Both get threads from `own_thread`.
"""

import asyncio
import inspect
import signal
import sys
import traceback
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

from paxoskv.client_process import native_threads
from paxoskv.client_process.caller_identity import BLOCKED, SERVING
from paxoskv.client_process.native_threads import Start, is_main_thread, patched_eventlet, patched_gevent, start_thread
from paxoskv.client_process.safe_logging import Log
from paxoskv.recipes.base.endings import RETURNED, Ending, cancelled

log = Log(__name__)

Work = Callable[[], object]
"""The work of a holder. An `async def` function is cancelled when the lock or leadership is lost."""

Call = Callable[[], Awaitable[Ending]]
"""Calls work once. When it is cancelled, it stops the work if it can, and still returns the ending."""

_NEEDS_LOOP = ("no running event loop", "There is no current event loop")
"""How asyncio's errors begin in a thread without a loop."""


def check_work(work: object, *, is_blocking: bool = False) -> None:
    """Refuse work that could never run, and would count as done or fail forever. Raises: TypeError."""
    if not callable(work):
        raise TypeError(f"the work must be a function, not {type(work).__name__}: pass it without calling it")
    if is_blocking and inspect.iscoroutinefunction(work):
        raise TypeError("the work is an `async def` function, which the recipes of `paxoskv.sync` cannot run")
    if inspect.isgeneratorfunction(work) or inspect.isasyncgenfunction(work):
        raise TypeError("the work contains `yield`, so calling it would run none of it")


def check_after_run(after_run: Work | None) -> None:
    """Refuse a function that could not be called after a run. Raises: TypeError."""
    if inspect.iscoroutinefunction(after_run):
        raise TypeError("after_run is called in the thread of the work, so it cannot be an `async def` function")
    if after_run is not None:
        check_work(after_run)


def is_plain(work: Callable[..., object]) -> bool:
    """Whether a function may block, and therefore needs a thread."""
    return not inspect.iscoroutinefunction(work)


def _clean_up(after_run: Work | None) -> None:
    """Call `after_run`, if there is one. Its error is logged, and does not change the outcome."""
    if after_run is not None:
        try:
            after_run()
        except Exception:
            log.exception("after_run failed")


# Blocking work


def followed_by(work: Work, after_run: Work | None) -> Work:
    """Return blocking work that calls `after_run` at its end."""

    def both() -> object:
        try:
            return work()
        finally:
            _clean_up(after_run)

    return work if after_run is None else both


def call_here(work: Work) -> Ending:
    """Call blocking work in this thread."""
    try:
        call_blocking(work)
    except BaseException as error:  # noqa: BLE001 - `outcome_of` decides
        return Ending(error, _is_interrupt(error))
    return RETURNED


def call_blocking(work: Work) -> None:
    """Call work for the blocking client. Raises: TypeError if it has only returned the real work."""
    result = work()
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("the work returned a coroutine, which `paxoskv.sync` cannot run: wrap it in `asyncio.run`")
    if asyncio.isfuture(result) and not result.done() and not result.get_loop().is_running():
        raise TypeError("the work returned a future whose event loop does not run: await it under `asyncio.run`")
    _refuse_generator(result)


def _is_interrupt(error: BaseException) -> bool:
    """Whether an error of blocking work may come from outside. Signal handlers raise only on the main thread."""
    if isinstance(error, Exception | asyncio.CancelledError):
        return False
    if is_main_thread() or type(error).__name__ == "GreenletExit":  # gevent's `kill` raises that.
        return True
    return bool(patched_gevent() or patched_eventlet()) and _is_from_signal(error)


def as_in_callers_greenlet(ending: Ending) -> Ending:
    """Return the ending of work in a greenlet that the program can interrupt, with a timeout or a `kill` of its own."""
    if isinstance(ending.error, Exception | SystemExit | asyncio.CancelledError | None):
        return ending
    return ending._replace(is_interrupt=True) if patched_gevent() or patched_eventlet() else ending


def as_in_own_thread(ending: Ending) -> Ending:
    """Return the ending of work in a lent thread as that of a thread of its own, in which an exit is no interrupt."""
    return (
        Ending(ending.error) if ending.is_interrupt and ending.error and not _is_from_signal(ending.error) else ending
    )


def _is_from_signal(error: BaseException) -> bool:
    """Whether a signal handler has raised an error.

    It runs in whichever greenlet is computing, so only the traceback tells its exit from an exit of the work.
    """
    handlers = [signal.getsignal(number) for number in signal.valid_signals()]
    codes = [getattr(one.func if isinstance(one, partial) else one, "__code__", None) for one in handlers]
    frames = traceback.walk_tb(error.__traceback__)
    return isinstance(error, KeyboardInterrupt) or any(frame.f_code in codes for frame, _ in frames)


# Threads


def own_thread[T](run: Callable[[], T], start: Start = start_thread) -> asyncio.Future[T]:
    """Start a thread or a greenlet for one run. Raises: RuntimeError if the process can start no further thread."""

    def run_and_close() -> T:
        try:
            return run()
        finally:
            _close_django_connections()

    return native_threads.in_thread(run_and_close, start)


def is_own_thread_calling() -> bool:
    """Whether the present call of the blocking client comes from a thread that paxoskv has started."""
    serving = SERVING.get()
    return serving is not None and serving[0] is BLOCKED.get()


def _close_django_connections() -> None:
    """Close the connections that Django has opened for this thread. Otherwise only the garbage collector would."""
    django = sys.modules.get("django.db")
    if django is not None and hasattr(django, "connections") and sys.modules["django.conf"].settings.configured:
        try:
            for connection in django.connections.all(initialized_only=True):
                if _is_own(connection, django.DatabaseError):
                    connection.close()
        except Exception:
            log.exception("Django's connections could not be closed after a run")


def _is_own(connection: Any, refusal: type[Exception]) -> bool:
    """Whether a connection of Django serves only this thread or greenlet.

    If Django was imported before gevent's patches, as by `gunicorn --preload`, all greenlets see the same connections.
    Closing that of a view would roll back its transaction.
    """
    try:
        connection.validate_thread_sharing()
    except refusal:
        return False
    return not connection.allow_thread_sharing


async def outwait(thread: asyncio.Future[Any], is_abandoned: Callable[[], object]) -> None:
    """Wait for a thread through cancellations, because it cannot be stopped and must not outlast the lock."""
    while not thread.done() and not is_abandoned():
        with suppress(asyncio.CancelledError):
            await asyncio.wait([thread])


# Work of the asyncio client


async def call_from_loop(
    work: Work, in_thread: bool, is_abandoned: Callable[[], object] = bool, after_run: Work | None = None
) -> Ending:
    """Call work as a `Call` does, and await its result on this loop if that is possible.

    is_abandoned: whether a cancelled call should no longer wait for the thread.
    after_run: called where the work ends, which is on the loop if it has returned something to await.
    """

    def begin() -> object:
        result = None
        try:
            return (result := work())
        finally:
            if not inspect.isawaitable(result):
                _clean_up(after_run)

    result = None
    try:
        if in_thread:
            await outwait(thread := own_thread(begin), is_abandoned)
            if not thread.done():
                return cancelled(is_abandoned=True)
            if (error := thread.exception()) is not None:
                return Ending(_with_remedies(error))
            result = thread.result()
        else:
            result = begin()
        if not inspect.isawaitable(result):
            _refuse_generator(result)
            return RETURNED  # No cancellation can have cut a plain function short.
        if in_thread and _is_cancelling():
            if inspect.iscoroutine(result):
                result.close()
            return cancelled()
        await result
    except BaseException as error:  # noqa: BLE001 - `outcome_of` decides
        # asyncio itself lets only these two errors end a program.
        is_interrupt = isinstance(error, KeyboardInterrupt | SystemExit) and is_main_thread()
        return Ending(error, is_interrupt, _is_cancelling())
    finally:
        if inspect.isawaitable(result):
            _clean_up(after_run)
    return Ending(was_cut_short=True) if _is_cancelling() else RETURNED


async def call_on_loop(work: Work) -> None:
    """Call a part of some work on this loop, and await its result if possible."""
    if inspect.isawaitable(result := work()):
        await result
    else:
        _refuse_generator(result)


def _is_cancelling() -> bool:
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


def _with_remedies(error: BaseException) -> BaseException:
    """Return the error of a thread, or one that says what to do if the work has asked for an event loop."""
    if type(error) is not RuntimeError or not str(error).startswith(_NEEDS_LOOP):
        return error
    explained = TypeError(
        "the work needs the event loop, but ran in a thread: make it an `async def` function, or pass "
        "`in_thread=False` with the work of a `PeriodicJob` or of `lead`"
    )
    explained.__cause__ = error
    return explained


def _refuse_generator(result: object) -> None:
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError("the work returned a generator, so none of it has run: iterate over it in the work")
