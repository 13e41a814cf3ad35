"""Decides when a blocking client, or its settings, connect and disconnect."""

from __future__ import annotations

import copy
import os
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from types import TracebackType
from typing import Self

from paxoskv.client_process.caller_identity import BLOCKED
from paxoskv.client_process.native_threads import Outcome, wait_for
from paxoskv.errors import PaxoskvError
from paxoskv.sync.loop_thread import NOTICE_S, Link

Turn = Outcome[PaxoskvError | None]
"""One caller's right to open or close an object. Its result is the error with which that has failed, if any."""

_TURNS: ContextVar[tuple[Turn, ...]] = ContextVar("paxoskv_turns", default=())
"""The turns that wait for the present code, which may be a signal handler or a validator."""


class OpensOnUse(ABC):
    """An object that opens at its first use in each process. Once closed, it needs `open` or `with`.

    The last `with` block closes it, unless `open` or a use outside any block has opened it.
    """

    _link: Link | None = None

    def __init__(self) -> None:
        self._is_closed = False
        self._outlasts_blocks = False
        self._blocks = 0
        self._turn_by_pid: dict[int, Turn] = {}

    @abstractmethod
    def _connect(self, *, may_wait: bool) -> Link:
        """Begin to work in this process. may_wait: False if a call follows, which has a timeout of its own."""

    @abstractmethod
    def _disconnect(self, link: Link) -> None:
        """Undo `_connect`."""

    def _finish_work(self) -> None:  # noqa: B027 - only a client has such work
        """Wait for work that closing must not cut short. This holds no turn, because the work may need one."""

    def __enter__(self) -> Self:
        with self._turn():
            self._ensure_link(may_wait=True)
            self._blocks += 1
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        try:
            if not self._outlasts_this_block():
                self._finish_work()
        finally:
            with self._turn(shares_failure=False):
                if self._outlasts_this_block():
                    self._blocks -= 1
                else:
                    self._end()

    def _outlasts_this_block(self) -> bool:
        return self._blocks > (0 if self._outlasts_blocks else 1)

    def _open(self) -> Self:
        with self._turn():
            self._ensure_link(may_wait=True)
            self._outlasts_blocks = True
        return self

    def _open_for_use(self) -> None:
        """Connect, unless it is connected or was closed."""
        if self._is_ours() or self._is_closed:
            return
        with self._turn():
            if not self._is_closed:
                self._ensure_link(may_wait=False)
                self._outlasts_blocks |= not self._blocks

    def _close(self) -> None:
        if self._turn_by_pid.get(os.getpid()) in _TURNS.get():  # A signal handler cannot wait for its own thread.
            return
        try:
            self._finish_work()
        finally:
            with self._turn(shares_failure=False):
                self._end()

    def _revive(self, *, outlasts_blocks: bool) -> None:
        """Let a closed object open at its next use."""
        self._link = None
        self._blocks = 0
        self._outlasts_blocks = outlasts_blocks
        self._is_closed = False

    def _is_ours(self) -> bool:
        """Whether it is connected, in this process."""
        link = self._link
        if link is None or self._is_closed or link.is_closed:
            return False
        return not (link.thread.is_inherited or link.thread.has_died)

    def _ensure_link(self, *, may_wait: bool) -> None:
        if self._is_ours():
            return
        if self._link is not None and not self._link.is_closed:
            self._link.thread.refuse_if_dead()  # Nothing can close the connection that belongs to that loop.
        if self._is_closed or (self._link is not None and self._link.is_closed):
            self._outlasts_blocks = False
            self._blocks = 0
        self._link = self._connect(may_wait=may_wait)
        self._is_closed = False

    def _end(self) -> None:
        link = self._link if self._is_ours() else None
        self._is_closed = True
        if link is not None:
            self._disconnect(link)

    @contextmanager
    def _turn(self, *, shares_failure: bool = True) -> Iterator[None]:
        """Exclude other threads and greenlets. A lock would not survive a fork, or gevent's patching after an import.

        shares_failure: raise the error of the turn before, so that the timeouts of waiting callers do not add up.
        """
        pid, turn = os.getpid(), Turn()
        failure = None
        outer = _TURNS.set((*_TURNS.get(), turn))
        try:
            while (other := self._turn_by_pid.setdefault(pid, turn)) is not turn:
                if other in _TURNS.get() or BLOCKED.get() is not None:
                    raise RuntimeError(f"{self!r} is being opened or closed, which waits for this call: make it later")
                wait_for(other, NOTICE_S)
                if shares_failure and (shared := other.result()) is not None:
                    raise copy.copy(shared)
            yield
        except PaxoskvError as error:
            failure = copy.copy(error)
            raise
        finally:
            if self._turn_by_pid.get(pid) is turn:
                del self._turn_by_pid[pid]
            turn.set_result(failure)
            _TURNS.reset(outer)
