"""Lets large writes wait for room among the writes in flight, so that their values need not be sent again (P75).

They wait in the node's memory, in the order of their arrival. Their connections go on serving other requests.
"""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import Callable
from typing import NamedTuple, Protocol

from paxoskv.internal.upload_budget import Uploads
from paxoskv.net import protocol
from paxoskv.node.api import RetryTimes
from paxoskv.node.request_types import Waiter

WAIT_S_MAX = 1.0
"""Then a write is refused. It may wait again at the leader, and should be answered before its client gives up."""
_POLL_S = 0.005
"""The queue looks for room this often. A call for each answered write would slow down the small ones."""


class Writer(Protocol):
    """A connection."""

    def write_now(self, command: bytes, waiter: Waiter) -> None: ...


class _Write(NamedTuple):
    writer: Writer
    command: bytes
    waiter: Waiter
    since_s: float


class LargeWrites:
    """The queue. in_flight, in_flight_max: return the bytes of the writes in flight, and their limit."""

    def __init__(self, uploads: Uploads, in_flight: Callable[[], int], in_flight_max: Callable[[], int]) -> None:
        self._uploads = uploads
        self._in_flight, self._in_flight_max = in_flight, in_flight_max
        self._queue: deque[_Write] = deque()
        self._queued: Counter[Writer] = Counter()
        self._refused: set[Writer] = set()  # their latest large request was refused
        self._is_polling = False
        self._retry_times = RetryTimes(in_flight_max())

    def may_pass(self, size_bytes: int) -> bool:
        """Whether a write need not wait."""
        return not self._queue and self._fits(size_bytes)

    def expects_room(self, writer: Writer, size_bytes: int) -> bool:
        """Whether to keep a request that begins to arrive.

        The end of a long queue is kept for clients that were refused. Otherwise those that have just been served would
        take each free place, because they send their next write at once.
        """
        return self._has_room(size_bytes, is_preferred=writer in self._refused and not self._queued[writer])

    def add(self, writer: Writer, command: bytes, waiter: Waiter) -> None:
        """Queue a write, or refuse it. It has been read already, so its writer's first one may join a long queue."""
        if not self._has_room(len(command), is_preferred=not self._queued[writer]):
            self.refuse(writer, len(command), waiter)
            return
        self._refused.discard(writer)
        self._queued[writer] += 1
        self._queue.append(_Write(writer, command, waiter, _now_s()))
        self._uploads.queued_bytes += len(command)
        self._poll_soon()

    def refuse(self, writer: Writer, size_bytes: int, waiter: Waiter) -> None:
        """Answer that the node is overloaded. The retries are spread out, to arrive as quickly as the queue moves."""
        now_s = _now_s()
        oldest_s = self._queue[0].since_s if self._queue else now_s
        # At the start of a burst nothing has waited yet, but the node will be busy for a while.
        pause_ms = self._retry_times.take_ms(size_bytes, now_s, min(oldest_s, now_s - WAIT_S_MAX / 2))
        self._refused.add(writer)
        waiter.fail(protocol.OVERLOADED, "too many large requests are arriving at this node", pause_ms)

    def forget(self, writer: Writer) -> None:
        """Drop the writes of a connection that has closed. Its client sends them again."""
        self._refused.discard(writer)
        if self._queued.pop(writer, 0):
            self._queue = deque(write for write in self._queue if write.writer is not writer)
            self._uploads.queued_bytes = sum(len(write.command) for write in self._queue)

    def _fits(self, size_bytes: int) -> bool:
        bytes_max = self._in_flight_max()
        return self._in_flight() + min(size_bytes, bytes_max) <= bytes_max

    def _has_room(self, size_bytes: int, is_preferred: bool) -> bool:
        """A quarter of the budget is always left to the requests that are still arriving."""
        if not self._queue:
            return True
        total_bytes = self._uploads.queued_bytes + size_bytes
        if is_preferred:
            return total_bytes <= self._uploads.bytes_max * 3 // 4
        return total_bytes <= self._uploads.bytes_max // 2 and _now_s() - self._queue[0].since_s < WAIT_S_MAX * 3 / 4

    def _poll_soon(self) -> None:
        if self._queue and not self._is_polling:
            self._is_polling = True
            asyncio.get_running_loop().call_later(_POLL_S, self._poll)

    def _poll(self) -> None:
        """Pass on the oldest writes if they fit, and refuse those that have waited too long."""
        self._is_polling, now_s = False, _now_s()
        while self._queue:
            writer, command, waiter, queued_s = self._queue[0]
            if not (fits := self._fits(len(command))) and now_s - queued_s < WAIT_S_MAX:
                break
            self._queue.popleft()
            self._queued[writer] -= 1
            self._uploads.queued_bytes -= len(command)
            if fits:
                writer.write_now(command, waiter)
            else:
                self.refuse(writer, len(command), waiter)
        self._poll_soon()


def _now_s() -> float:
    return asyncio.get_running_loop().time()
