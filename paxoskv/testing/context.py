"""The context manager of a cluster or node: `with` gives the blocking API, and `async with` the asyncio API."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from types import TracebackType
from typing import Any, Generic, Protocol, TypeVar

from paxoskv.sync.thread import LoopThread

B = TypeVar("B")
C = TypeVar("C")


class Engine(Protocol):
    """A cluster or node that runs on its own event loop. Each method is called once."""

    async def open(self) -> None:
        """Start. If this fails, nothing is left behind."""

    async def close(self) -> None:
        """Stop everything, then raise any error that should fail the test."""


class EngineContext(Generic[B, C]):
    """Opens an engine on entry. It can be entered only once.

    The engine has its own event loop, so neither the test's loop nor the scope of asyncio fixtures affects it.
    blocking, aio: create the two APIs, given the loop's thread.
    """

    def __init__(
        self, what: str, engine: Engine, blocking: Callable[[LoopThread], B], aio: Callable[[LoopThread], C]
    ) -> None:
        self._what = what
        self._engine = engine
        self._blocking = blocking
        self._aio = aio
        self._thread: LoopThread | None = None

    def __enter__(self) -> B:
        thread = self._begin()
        try:
            thread.call(self._engine.open())
        except BaseException:
            thread.stop()
            raise
        return self._blocking(thread)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        thread = self._running()
        if thread.is_inherited:  # a forked child leaves its parent's nodes alone
            return
        try:
            thread.call(self._engine.close())
        finally:
            thread.stop()

    async def __aenter__(self) -> C:
        thread = self._begin()
        try:
            await _elsewhere(thread, self._engine.open())
        except BaseException:
            await _stopped(thread)
            raise
        return self._aio(thread)

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        thread = self._running()
        if thread.is_inherited:
            return
        try:
            await _elsewhere(thread, self._engine.close())
        finally:
            await _stopped(thread)

    def _begin(self) -> LoopThread:
        if self._thread is not None:
            raise RuntimeError(f"a {self._what} can only be entered once: create a new one")
        self._thread = LoopThread(self._what)
        return self._thread

    def _running(self) -> LoopThread:
        assert self._thread is not None, "what is left was entered"
        return self._thread


async def _elsewhere(thread: LoopThread, work: Coroutine[Any, Any, None]) -> None:
    await asyncio.wrap_future(thread.submit(work))


async def _stopped(thread: LoopThread) -> None:
    """Stop the thread without blocking the loop of the test."""
    await asyncio.wrap_future(thread.begin_stop())
    thread.stop()
