"""Endless iterators that survive a cancelled step, such as an `asyncio.wait_for(anext(it), ...)` that times out."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Any, Generic, TypeVar

T = TypeVar("T")
U = TypeVar("U")


class Resumable(AsyncGenerator[T, None]):
    """Behaves like an asynchronous generator, except that a cancellation does not end it.

    step: returns the next item, and loses nothing if it is cancelled.
    end: releases what the steps hold. If a step was begun, it is called after an error or `aclose`, or when nothing
    refers to the iterator any more.
    """

    def __init__(self, step: Callable[[], Awaitable[T]], end: Callable[[], None] = lambda: None) -> None:
        self._step = step
        self._end = end
        self._loop: asyncio.AbstractEventLoop | None = None  # It is set from the first step until the end.
        self._is_ready = False  # It has begun, has not ended, and no step is running.
        self._has_ended = False

    def __del__(self) -> None:
        if self._loop is not None and not self._loop.is_closed():  # This may run on any thread.
            self._loop.call_soon_threadsafe(self._end)

    async def __anext__(self) -> T:
        if not self._is_ready:
            self._begin()
        self._is_ready = False
        try:
            item = await self._step()
        except Exception:
            self._finish()
            raise
        except BaseException:
            self._is_ready = True
            del self  # The error holds this frame, and would keep the watch of a cancelled `async for` open.
            raise
        self._is_ready = True
        return item

    async def asend(self, value: None, /) -> T:
        """Return the next item."""
        return await self.__anext__()

    async def athrow(self, kind: Any, error: Any = None, traceback: Any = None, /) -> T:
        """End the iterator, and raise an error."""
        await self.aclose()
        raise kind if error is None else error

    async def aclose(self) -> None:
        """End the iterator. Raises: RuntimeError while another task waits for an item."""
        self.close()

    def close(self) -> None:
        """End the iterator, like `aclose`."""
        self._refuse_if_running()
        self._finish()

    def map(self, convert: Callable[[T], U]) -> Resumable[U]:
        """Return an iterator over the converted items, which ends this one when it ends."""

        async def step() -> U:
            return convert(await self.__anext__())

        return Resumable(step, self.close)

    def _begin(self) -> None:
        if self._has_ended:
            raise StopAsyncIteration
        self._refuse_if_running()
        self._loop = asyncio.get_running_loop()

    def _refuse_if_running(self) -> None:
        if self._loop is not None and not self._is_ready:
            raise RuntimeError("another task is waiting for the next item of this iterator: cancel that task first")

    def _finish(self) -> None:
        self._is_ready, self._has_ended = False, True
        if self._loop is not None:
            self._loop = None
            self._end()


class LastingRead(Generic[T]):
    """A read that goes on when its caller is cancelled. The next caller gets its result.

    If each step began the read anew, steps that are shorter than the read would never get an item, and the changes
    between them would be missed.
    """

    def __init__(self) -> None:
        self._reading: asyncio.Future[T] | None = None

    async def result(self, begin: Callable[[], Awaitable[T]]) -> T:
        """Return the result of the read that is under way, or else of a new one."""
        if (reading := self._reading) is None:
            self._reading = reading = asyncio.ensure_future(begin())
            reading.add_done_callback(lambda done: done.cancelled() or done.exception())  # nobody may ask for it
        if not reading.done():
            await asyncio.wait((reading,))
        if self._reading is reading:
            self._reading = None
        return reading.result()

    def cancel(self) -> None:
        """Give up the read that is under way. No caller may be waiting for it."""
        if self._reading is not None:
            self._reading.cancel()
            self._reading = None
