"""Lets a test that was written for the asyncio client run with the blocking one."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial
from types import TracebackType
from typing import Any, Self

from paxoskv import sync


class Threaded:
    """The blocking client as the asyncio one looks: every call waits on a thread of its own."""

    def __init__(self, *args: Any, **more: Any) -> None:
        self._kv = sync.connect(*args, **more)

    async def __aenter__(self) -> Self:
        await asyncio.to_thread(self._kv.__enter__)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await asyncio.to_thread(self._kv.__exit__, kind, error, traceback)

    def __getattr__(self, name: str) -> Callable[..., Any]:
        return partial(asyncio.to_thread, getattr(self._kv, name))

    def scan(self, *args: Any, **more: Any) -> AsyncIterator[Any]:
        """Yield what the blocking client's generator yields."""
        return self._iterate(self._kv.scan(*args, **more))

    def leases(self) -> AsyncIterator[Any]:
        """Yield what the blocking client's generator yields."""
        return self._iterate(self._kv.leases())

    async def _iterate(self, items: Iterator[Any]) -> AsyncIterator[Any]:
        while (item := await asyncio.to_thread(next, items, None)) is not None:
            yield item
