"""An event loop whose clock jumps to the next timer as soon as nothing else can happen.

A timeout of a minute then takes no time, and a timeout of a millisecond never expires because the machine is slow. As
in the simulator, that needs a network and threads whose progress the loop knows:

- Connections are socket pairs. Unlike with TCP, the other end can read a byte when its `send` has returned.
- The clock stands still while a thread works for `run_in_executor`, `asyncio.to_thread` or `asyncio.wrap_future`.
- Blocking clients run their coroutines on this loop. A thread that waits for one of them does not hold the clock.

The simulator's own loop cannot be used, because it has no context variables, threads or `run_until_complete`.
"""

from __future__ import annotations

import asyncio
import errno
import os
import selectors
import socket
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, ThreadPoolExecutor
from functools import wraps
from itertools import count
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from paxoskv.net.dialling import Target
from paxoskv.sync import loop_thread
from tests.support import Clock

TURN_S = 1e-6
"""A turn of the loop takes this long. Otherwise a wait for the rest of a rounded time could repeat for ever."""
IDLE_S_MAX = 1000.0
"""A test that has waited this long in all waits for something that will never happen."""
EPOCH_S = 1_800_000_000
"""The wall clock counts from here, so that no hour or day ends during a test."""
THREADS_MAX = 10_000
"""So many that no call waits for a thread, which would hold the clock."""

NOW = Clock()
"""The time of the one virtual loop that exists. Any thread may read it."""
SUSPENDED = Clock()
"""What the clock of leases and sessions is ahead of the loop's."""


class JumpingSelector(selectors.DefaultSelector):
    """Advances the clock instead of waiting, unless a thread is working."""

    def __init__(self) -> None:
        super().__init__()
        self.working_threads = 0
        self._idle_s = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        NOW.now_s += TURN_S
        ready = super().select(0)
        if ready or timeout == 0:
            return ready
        if self.working_threads:
            return super().select(None)
        self._idle_s += IDLE_S_MAX if timeout is None else timeout
        if self._idle_s >= IDLE_S_MAX:
            self._idle_s = 0.0  # the fixtures still have to end
            raise TimeoutError("the test waits for something that never happens on virtual time")
        NOW.now_s += timeout
        return []


class Listener:
    """The part of `asyncio.Server` that fake nodes use."""

    sockets = ()

    def __init__(self, close: Callable[[], object]) -> None:
        self.close = close


class VirtualLoop(asyncio.SelectorEventLoop):
    """The loop. It needs the patches of `install`."""

    latest: VirtualLoop

    def __init__(self) -> None:
        VirtualLoop.latest, NOW.now_s, SUSPENDED.now_s = self, 1000.0, 0.0
        self._jumping = JumpingSelector()
        self._threads = ThreadPoolExecutor(THREADS_MAX)
        self._listening: dict[tuple[str, int], Callable[[], asyncio.Protocol]] = {}
        super().__init__(self._jumping)

    def time(self) -> float:
        return NOW.now_s

    def close(self) -> None:
        super().close()
        self._threads.shutdown(wait=False)

    async def create_server(self, factory: Callable[[], asyncio.Protocol], host: str, port: int) -> Listener:
        self._listening[host, port] = factory
        return Listener(lambda: self._listening.pop((host, port)))

    async def connect_pair(self, target: Target) -> socket.socket:
        """Return the near end of a new connection. Raises: ConnectionRefusedError."""
        factory = self._listening.get(target.address[:2])
        if factory is None:
            raise ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
        near, far = socket.socketpair()
        far.setblocking(False)
        self._make_socket_transport(far, factory())
        return near

    def run_in_executor[T](self, executor: None, work: Callable[..., T], *args: Any) -> asyncio.Future[T]:
        return self.hold_clock_until(self._threads.submit(work, *args))

    def hold_clock_until[T](self, done: Future[T]) -> asyncio.Future[T]:
        """Return a future of this loop for the work of a thread."""
        self._count_threads(+1)
        outcome = asyncio.futures.wrap_future(done, loop=self)
        done.add_done_callback(lambda _: self.is_closed() or self.call_soon_threadsafe(self._count_threads, -1))
        return outcome

    def release_clock_until(self, outcome: Future[Any]) -> None:
        """A working thread begins to wait for `outcome`, which this loop will set."""
        self._count_threads(-1)
        outcome.add_done_callback(lambda _: self._count_threads(+1))

    def _count_threads(self, change: int) -> None:
        self._jumping.working_threads += change


class BorrowedLoop(loop_thread.LoopThread):
    """Runs the coroutines of blocking clients on the test's loop, instead of on a thread of their own."""

    def __init__(self, loop: VirtualLoop) -> None:
        self._what = "client"
        self._pid = os.getpid()
        self._loop = loop
        self._submitting = threading.RLock()
        self._is_stopped = False
        self._exit = None
        self._calls = {}
        self._keepers = set()

    def call[T](self, work: Coroutine[Any, Any, T]) -> T:
        assert threading.current_thread() is not threading.main_thread(), (
            "call a blocking client with `asyncio.to_thread`"
        )
        outcome = self.submit(work)
        self._loop.call_soon_threadsafe(self._loop.release_clock_until, outcome)
        return outcome.result()


class SharedLoop:
    """Replaces `paxoskv.sync.loop_thread.SHARED`."""

    def acquire(self) -> BorrowedLoop:
        return BorrowedLoop(VirtualLoop.latest)

    def release(self, borrowed: BorrowedLoop) -> None:
        """The loop belongs to the test, so it keeps running."""

    abandon = release


def on_virtual_time(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Decorate a test outside of tests/client, where all run on virtual time. It can use no asynchronous fixture."""

    @wraps(test)
    def run(**fixtures: Any) -> None:
        with pytest.MonkeyPatch.context() as patch, asyncio.Runner(loop_factory=VirtualLoop) as runner:
            install(patch)
            runner.run(test(**fixtures))

    return run


def in_thread(test: Callable[..., None]) -> Callable[..., Coroutine[Any, Any, None]]:
    """Decorate a test that uses a blocking client, so that it runs in a thread beside the virtual loop."""

    @wraps(test)
    async def run(**fixtures: Any) -> None:
        await asyncio.to_thread(test, **fixtures)

    return run


def suspend(time_s: float) -> None:
    """Suspend the machine. The clock of leases and sessions counts that time, and the loop's clock does not."""
    SUSPENDED.now_s += time_s


def install(patch: pytest.MonkeyPatch) -> None:
    """Let clients take their connections, clocks and threads from the virtual loop, and repeat their random pauses."""
    loop, seeds = asyncio.get_running_loop, count()
    patch.setattr("asyncio.wrap_future", lambda done: loop().hold_clock_until(done))
    patch.setattr("paxoskv.net.dialling._connect", lambda target: loop().connect_pair(target))
    patch.setattr("paxoskv.net.dialling._in_thread", lambda work: loop().run_in_executor(None, work))
    patch.setattr("paxoskv.client.client.boot_s", lambda: NOW.now_s + SUSPENDED.now_s)
    patch.setattr("paxoskv.client.client.Random", lambda: Random(next(seeds)))
    patch.setattr("paxoskv.recipes.base.clock_periods.time", SimpleNamespace(time=lambda: EPOCH_S + NOW.now_s))
    patch.setattr("paxoskv.sync.client.SHARED", SharedLoop())
