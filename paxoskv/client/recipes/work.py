"""Calls the function of a job or a leader, whatever kind it is. Work that did not run never passes for done."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from paxoskv.client.threads import in_thread

Work = Callable[[], object]
"""The work of a holder. An `async def` function is cancelled when the lock or leadership is lost."""

_NEEDS_LOOP = ("no running event loop", "There is no current event loop")
"""How asyncio's errors begin in a thread without a loop."""

_LOOP_CALLS = {"Future", "create_task", "ensure_future", "gather", "get_event_loop", "get_running_loop", "shield"}
"""The plain functions of asyncio that fail in a thread without a loop."""


class UnusableWork(TypeError):
    """The work can never run, so trying again is useless."""


def check_work(work: object, *, is_blocking: bool = False) -> None:
    """Refuse work that could never run, and would count as done or fail forever. Raises: TypeError."""
    if not callable(work):
        raise UnusableWork(f"the work must be a function, not {type(work).__name__}: pass it without calling it")
    if is_blocking and inspect.iscoroutinefunction(work):
        raise UnusableWork("the work is an `async def` function, which the recipes of `paxoskv.sync` cannot run")
    if inspect.isgeneratorfunction(work) or inspect.isasyncgenfunction(work):
        raise UnusableWork("the work contains `yield`, so calling it would run none of it")


def failure_of(error: Exception) -> str:
    """Describe the error of a run."""
    return f"{type(error).__name__}: {error}".removesuffix(": ")


def call_blocking(work: Work) -> None:
    """Call work for the blocking client. Raises: TypeError if it has only returned the real work."""
    result = work()
    if inspect.iscoroutine(result):
        result.close()
        raise UnusableWork("the work returned a coroutine, which `paxoskv.sync` cannot run: wrap it in `asyncio.run`")
    if asyncio.isfuture(result) and not result.done() and not result.get_loop().is_running():
        raise UnusableWork("the work returned a future whose event loop does not run: await it under `asyncio.run`")
    _refuse_generator(result)


async def call_on_loop(work: Work) -> None:
    """Call work on this loop, and await its result if possible."""
    await _complete(work())


async def uncancelled(work: Work) -> None:
    """Run `work`. Raises: RuntimeError if it awaited something that was cancelled, which must not cancel the caller."""
    try:
        await call_on_loop(work)
    except asyncio.CancelledError as error:
        task = asyncio.current_task()
        if task is None or task.cancelling():
            raise
        raise RuntimeError("the work waited for something that was cancelled") from error


class JobCall:
    """Calls a job's work for the asyncio client. A plain function gets a thread, because the loop renews the lock.

    The thread is chosen before the call, because a function that has begun must not be called again.
    has_succeeded: a plain function has returned, although the call was cancelled.
    """

    def __init__(self, work: Work) -> None:
        self.has_succeeded = False
        self._work = work

    async def __call__(self) -> None:
        if inspect.iscoroutinefunction(self._work) or _needs_loop(self._work):
            return await call_on_loop(self._work)
        calling = in_thread(self._work)
        try:
            await asyncio.wait([calling])
        except asyncio.CancelledError:
            while not calling.done():  # a thread cannot be stopped, and must not outlast the lock
                with suppress(asyncio.CancelledError):
                    await asyncio.wait([calling])
            if calling.exception() is None:
                self._note(calling.result())
            raise
        error = calling.exception()
        if isinstance(error, RuntimeError) and str(error).startswith(_NEEDS_LOOP):
            raise UnusableWork("the work needs the event loop, but ran in a thread: make it `async def`") from error
        return await _complete(calling.result())

    def _note(self, result: object) -> None:
        if inspect.iscoroutine(result):
            result.close()
        self.has_succeeded = not (inspect.isawaitable(result) or _is_generator(result))


def _needs_loop(work: object) -> bool:
    """Whether the function's own code names one of `_LOOP_CALLS`, and runs no loop of its own."""
    while isinstance(work, partial):
        work = work.func
    function = work if inspect.isroutine(work) or inspect.isclass(work) else type(work).__call__
    function = getattr(function, "__func__", function)
    if not inspect.isfunction(function):
        return False
    names = set(function.__code__.co_names)
    named = [function, *(function.__globals__.get(name) for name in names)]
    if "asyncio" in names or any(one is asyncio for one in named):
        named += [getattr(asyncio, name, None) for name in names]
    calls = {name for name in (*_LOOP_CALLS, "run") if any(one is getattr(asyncio, name) for one in named)}
    return bool(calls) and "run" not in calls and "run_until_complete" not in names


async def _complete(result: object) -> None:
    if inspect.isawaitable(result):
        await result
    else:
        _refuse_generator(result)


def _is_generator(result: object) -> bool:
    return inspect.isgenerator(result) or inspect.isasyncgen(result)


def _refuse_generator(result: object) -> None:
    if _is_generator(result):
        raise UnusableWork("the work returned a generator, so none of it has run: iterate over it in the work")
