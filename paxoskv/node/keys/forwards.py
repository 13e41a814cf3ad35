"""Forwards writes from a follower to the leader, and returns the answers."""

from __future__ import annotations

import random
import time
from collections.abc import Callable
from typing import Any

from msgspec import Struct

from paxoskv.net import protocol, shapes
from paxoskv.net.link import PeerLink
from paxoskv.node.answers import Waiter
from paxoskv.packing import pack

FORWARD = 20
"""The tag of `[FORWARD, number, command]`."""
FORWARDED = 21
"""The tag of `[FORWARDED, number, status, ...]`, with the fields of the answer to a client."""
FORWARDS = shapes.command_shape(FORWARD)
PUT_ANSWERS = shapes.put_answer_shape(FORWARDED)

Send = Callable[[int, int, bytes], bool]

TIMEOUT_S = 5.0
"""A forwarded write that has no answer after this time counts as lost. A network can drop single frames without
breaking the connection, and the write must not wait forever (P31, P33)."""

_NUMBER_BITS = 62


class _Entry(Struct):
    """A forwarded write. since_s: when it was sent."""

    leader: int
    size_bytes: int
    waiter: Waiter
    since_s: float


class Forwards:
    """Sends each command to the leader exactly once. Only the client retries, with its own request number.

    send: (leader, number, command) -> whether the link accepted it. clock: monotonic seconds.
    """

    def __init__(self, send: Send, bytes_max: int, clock: Callable[[], float] = time.monotonic) -> None:
        self._send = send
        self._bytes_max = bytes_max
        self._clock = clock
        self.bytes_in_flight = 0
        self._number = random.getrandbits(_NUMBER_BITS)  # an answer from before a restart must match no write (P31)
        self._open: dict[int, _Entry] = {}

    def submit(self, leader: int, command: bytes, waiter: Waiter) -> None:
        """Forward a valid command."""
        if self.bytes_in_flight + len(command) > self._bytes_max:
            waiter.fail(protocol.OVERLOADED, f"more than {self._bytes_max} bytes are in flight on this node")
            return
        self._number += 1
        if not self._send(leader, self._number, command):
            waiter.unavailable(f"the leader, node {leader}, cannot be reached from here, or its queue is full")
            return
        self.bytes_in_flight += len(command)
        self._open[self._number] = _Entry(leader, len(command), waiter, self._clock())

    def on_answer(self, leader: int, number: int, fields: tuple[Any, ...]) -> None:
        """Pass on the leader's answer. A late or repeated answer is ignored (P31)."""
        entry = self._open.get(number)
        if entry is None or entry.leader != leader:
            return
        del self._open[number]
        self.bytes_in_flight -= entry.size_bytes
        entry.waiter.sink.answer(entry.waiter.number, *fields)

    def on_timer(self) -> None:
        """Fail the writes that have timed out, oldest first."""
        before_s = self._clock() - TIMEOUT_S
        while self._open:
            number, oldest = next(iter(self._open.items()))
            if oldest.since_s > before_s:
                return
            self._fail([number])

    def fail_others(self, leader: int | None) -> None:
        """Fail the writes that were sent to any node but the new leader."""
        self._fail([number for number, entry in self._open.items() if entry.leader != leader])

    def fail_peer(self, peer: int) -> None:
        """Fail the writes sent to `peer`. Its connection broke, so they or their answers may be lost."""
        self._fail([number for number, entry in self._open.items() if entry.leader == peer])

    def _fail(self, numbers: list[int]) -> None:
        for number in numbers:
            entry = self._open.pop(number)
            self.bytes_in_flight -= entry.size_bytes
            entry.waiter.unknown("the leader was lost before it answered: retry with the same number")


class PeerSink:
    """Sends the leader's answers back to the follower that forwarded the writes."""

    is_writable = True

    def __init__(self, link: PeerLink) -> None:
        self._link = link

    def hold(self, work: Callable[[], object]) -> None:
        work()

    def answer(self, *answer: Any) -> None:
        self._link.send(pack((FORWARDED, *answer)))

    def flush(self) -> None:
        self._link.flush()
