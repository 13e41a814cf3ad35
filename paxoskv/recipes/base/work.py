"""Calls the function of a job or a leader, whatever kind it is. Work that did not run never passes for done."""

from __future__ import annotations

import asyncio
import inspect
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from paxoskv.client_process import native_threads
from paxoskv.client_process.safe_logging import Log

log = Log(__name__)

Work = Callable[[], object]
"""The work of a holder. An `async def` function is cancelled when the lock or leadership is lost."""

_NEEDS_LOOP = ("no running event loop", "There is no current event loop")
"""How asyncio's errors begin in a thread without a loop."""


class Ending(NamedTuple):
    """How work has ended. The error is a value, because SystemExit in a task would end the event loop.

    is_on_main_thread: this includes a greenlet that a signal has hit.
    was_cut_short: it was cancelled, and may have hidden that. is_abandoned: it goes on in a thread.
    """

    error: BaseException | None = None
    is_on_main_thread: bool = False
    was_cut_short: bool = False
    is_abandoned: bool = False


Call = Callable[[], Awaitable[Ending]]
"""Calls the work of a job once. When it is cancelled, it stops the work if it can, and still returns the ending."""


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


def through_run(job: Any, base: Any, work: Work, **options: bool) -> Work | None:
    """Return a call of the job's `run` with `work`, if a subclass of `base` has a `run` that takes these arguments.

    A `run` that is itself the work must be called like any other work, with the lock held. One that reaches the `run`
    of its base class, or has a block with `is_done` and `finish`, takes the lock itself.

    The names in its code only suggest which kind it is, so the job warns if a `run` takes no lock after all. Holding
    the lock for both kinds would not do: a `run` that returns early, to be called again later in the period, would
    then look like work that has succeeded.
    """
    if (work.func if isinstance(work, partial) else work) == job.run:
        kinds = type(job).__mro__
        names = _names_in("run", [dict(vars(kind)) for kind in kinds if kind not in base.__mro__])
        calls_base = "run" in names and names & {"super", *(kind.__name__ for kind in kinds[1:])}
        if not (calls_base or {"is_done", "finish"} <= names):
            return None
    try:
        inspect.signature(job.run).bind(work, **options)
    except TypeError:
        return None
    return None if type(job).run is base.run else partial(job.run, work, **options)


def _names_in(method: str, unread: list[dict[str, Any]]) -> set[str]:
    """Return the names in a method's code, and in the methods that it names. unread: the members of each class."""
    names = {name for members in unread for name in _names_of(members.pop(method, None), set())}
    return names.union(*(_names_in(name, unread) for name in names))


def _names_of(function: object, seen: set[object]) -> set[str]:
    """Return the names in a function, in the functions that it defines or wraps, and in its module's helpers."""
    if not inspect.isfunction(function) or function in seen:
        return set()
    seen.add(function)
    codes = [function.__code__]
    for code in codes:
        codes += filter(inspect.iscode, code.co_consts)
    names = {name for code in codes for name in code.co_names}
    named = filter(inspect.isfunction, map(function.__globals__.get, names))
    others = [inspect.unwrap(function), *(one for one in named if one.__globals__ is function.__globals__)]
    for cell in function.__closure__ or ():
        with suppress(ValueError):  # The cell is empty.
            others.append(cell.cell_contents)
    return names.union(*(_names_of(one, seen) for one in others))


def failure_of(error: BaseException) -> str:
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


def followed_by(work: Work, after: Work | None) -> Work:
    """Return work that calls `after` at its end. An error of `after` is logged, and does not change the outcome."""
    if after is None:
        return work

    def clean_up() -> None:
        try:
            after()
        except Exception:
            log.exception("the scheduler's after_run failed")

    def plain() -> object:
        try:
            return work()
        finally:
            clean_up()

    async def awaited() -> None:
        try:
            await call_on_loop(work)
        finally:
            clean_up()

    return awaited if inspect.iscoroutinefunction(work) else plain


async def outwait(thread: asyncio.Future[Any], is_abandoned: Callable[[], object]) -> None:
    """Wait for a thread through cancellations, because it cannot be stopped and must not outlast the lock."""
    while not thread.done() and not is_abandoned():
        with suppress(asyncio.CancelledError):
            await asyncio.wait([thread])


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
    """Calls a job's work once for the asyncio client, and awaits its result if possible.

    what, ttl_s: the job's name in messages, and the TTL of its lock. in_thread: a plain function gets a thread.
    is_abandoned: whether a cancelled call should no longer wait for that thread.
    has_succeeded: a plain function has returned, even if the call was cancelled or the lock was lost meanwhile.
    """

    def __init__(
        self, work: Work, what: str, ttl_s: float, *, in_thread: bool, is_abandoned: Callable[[], object] = bool
    ) -> None:
        self.has_succeeded = False
        self._thread_error: BaseException | None = None
        self._is_abandoned = is_abandoned
        self._has_left_thread = False
        self._work = work
        self._what = what
        self._ttl_s = ttl_s
        self._in_thread = in_thread and not inspect.iscoroutinefunction(work)

    async def __call__(self) -> None:
        result = await self._call_in_thread() if self._in_thread else self._call_on_loop()
        self.has_succeeded = _is_finished(result)
        await _complete(result)

    async def to_end(self) -> Ending:
        """Call the work in a task of its own, and return its ending."""
        error = None
        try:
            await self()
        except BaseException as raised:  # noqa: BLE001 - `outcome_of` decides
            error = raised
        if self.has_succeeded or self._thread_error is not None:
            return Ending(self._thread_error)
        task = asyncio.current_task()
        was_cut_short = task is not None and task.cancelling() > 0
        return Ending(error, native_threads.is_main_thread(), was_cut_short, self._has_left_thread)

    def _call_on_loop(self) -> object:
        began_s = time.monotonic()
        try:
            return self._work()
        finally:
            blocked_s = time.monotonic() - began_s
            if blocked_s > self._ttl_s / 3:
                log.warning(
                    "%s: the work blocked the event loop for %.1f s, and the lock expires after %g s without the loop: "
                    "pass `in_thread=True`",
                    self._what,
                    blocked_s,
                    self._ttl_s,
                )

    async def _call_in_thread(self) -> object:
        calling = native_threads.in_thread(self._work)
        try:
            await asyncio.wait([calling])
        except asyncio.CancelledError:
            await outwait(calling, self._is_abandoned)
            if not calling.done():
                self._has_left_thread = True
                raise
            self._thread_error = calling.exception()
            if self._thread_error is None:
                result = calling.result()
                self.has_succeeded = _is_finished(result)
                if inspect.iscoroutine(result):
                    result.close()
            raise
        error = calling.exception()
        if isinstance(error, RuntimeError) and str(error).startswith(_NEEDS_LOOP):
            raise UnusableWork("the work needs the event loop, but ran in a thread: use `async def`") from error
        self._thread_error = error
        return calling.result()


def _is_finished(result: object) -> bool:
    """Whether a function that returned this has done its work."""
    return not (inspect.isawaitable(result) or _is_generator(result))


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
