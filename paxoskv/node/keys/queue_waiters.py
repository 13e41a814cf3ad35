"""Wakes as many of a queue's waiting consumers as its ready work needs, in the order of their arrival (P91).

A woken consumer leaves its line. As much ready work as it has room for is *promised* to it, and wakes nobody else until
it is gone or the promise has run out. A promise reserves nothing: the log decides who gets which item. So a node that
forgets all this causes a delay at most, and each node looks only after its own clients.
"""

from collections.abc import Callable, Container, Iterator
from dataclasses import dataclass, field
from functools import partial
from itertools import chain, islice, takewhile
from typing import NamedTuple, Protocol

from paxoskv.internal.time_budget import Loop, Timer
from paxoskv.kv.permissions import READ, WRITE
from paxoskv.kv.recipe_keys.queue_keys import SUSPECT, TRIED, UNTRIED, QueueLayout, end_of
from paxoskv.kv.state_machine import Machine
from paxoskv.net import protocol
from paxoskv.node.request_types import Caller

PROMISE_S = 1.0
"""A consumer that has taken nothing in this time is paused, full or gone."""

WAITERS_MAX = 100_000
"""A node keeps no more (P33). The others find their items when they ask again."""


class Connection(Protocol):
    """The connection of a client."""

    caller: Caller

    def notify(self, news: bytes) -> None:
        """Send a notification. A closed connection discards it."""


type _Ticket = tuple[Connection, int]


class _Waiter(NamedTuple):
    """room: how many items it would take. offset_ms: from the node's clock to the date on the consumer's clock."""

    room: int
    offset_ms: float
    takes_suspect: bool


@dataclass(slots=True)
class _Line:
    """promised: the keys of items and the waiting keys, each with the time at which its promise runs out."""

    keys: QueueLayout
    waiters: dict[_Ticket, _Waiter] = field(default_factory=dict)
    promised: dict[bytes, float] = field(default_factory=dict)
    timer: Timer | None = None


class QueueWaiters:
    """The consumers that wait at this node. It is true while there are any."""

    def __init__(self, machine: Machine, loop: Loop, clock: Callable[[], float]) -> None:
        self._machine = machine
        self._loop = loop
        self._clock = clock
        self._lines: dict[bytes, _Line] = {}
        self._tickets: dict[Connection, dict[int, bytes]] = {}  # Each has the directory of its queue.
        self._count = 0
        self._changed: dict[bytes, None] = {}

    def __bool__(self) -> bool:
        return bool(self._lines)

    def ask(
        self, connection: Connection, ticket: int, base: bytes, room: int, now_ms: int, takes_suspect: bool
    ) -> bool:
        """Return whether a queue has anything ready. If not, a consumer with room waits, or keeps its place."""
        keys = QueueLayout(base)
        is_ready = not self._is_paused(keys) and any(self._ready(keys, now_ms, takes_suspect, ()))
        waits = bool(room) and not is_ready
        if not waits or self._tickets.get(connection, {}).get(ticket) != base:
            self._leave(connection, ticket)
            if not waits or self._count >= WAITERS_MAX:
                return is_ready
            self._tickets.setdefault(connection, {})[ticket] = base
            self._count += 1
        line = self._lines.setdefault(base, _Line(keys))
        line.waiters[connection, ticket] = _Waiter(room, now_ms - self._clock() * 1000, takes_suspect)
        self._machine.store.recipes.free_items.on_change = self._on_change  # The store may have been replaced.
        self._serve(line)
        return False

    def forget(self, connection: Connection) -> None:
        """Remove the consumers of a connection that has closed."""
        for ticket in list(self._tickets.get(connection, ())):
            self._leave(connection, ticket)

    def on_state_replaced(self, _reason: str) -> None:
        """Remove all consumers. They lose their connections, and then ask again."""
        for connection in list(self._tickets):
            self.forget(connection)

    def on_applied(self) -> None:
        """Serve the lines of the queues that a slot has changed."""
        while self._changed:
            base, _ = self._changed.popitem()
            if (line := self._lines.get(base)) is not None:
                self._serve(line)

    def _on_change(self, base: bytes) -> None:
        if base in self._lines:
            self._changed[base] = None

    def _serve(self, line: _Line) -> None:
        """Wake consumers for the ready work that is not promised, and set the timer for the next such work."""
        if self._is_paused(line.keys):  # The end of the pause is a change, which serves the line again.
            return
        now_s = self._clock()
        line.promised = {
            key: end_s for key, end_s in line.promised.items() if end_s > now_s and self._is_open(line, key)
        }
        while line.waiters and (found := self._next_to_wake(line, now_s)) is not None:
            (connection, ticket), keys = found
            self._leave(connection, ticket)
            if self._may_claim(connection, line.keys.base):
                line.promised |= dict.fromkeys(keys, now_s + PROMISE_S)
                connection.notify(protocol.encode(0, protocol.WOKEN, ticket))
        if line.waiters:
            self._set_timer(line)

    def _next_to_wake(self, line: _Line, now_s: float) -> tuple[_Ticket, list[bytes]] | None:
        """Return the first consumer for which anything is ready by its own clock, and what to promise it."""
        has_item = any(self._free(line.keys, True, line.promised))
        if (due_ms := 0 if has_item else self._next_due_ms(line)) is None:
            return None
        for ticket, waiter in line.waiters.items():
            if (now_ms := max(now_s * 1000 + waiter.offset_ms, 0)) >= due_ms:
                ready = self._ready(line.keys, now_ms, waiter.takes_suspect, line.promised)
                if keys := list(islice(ready, waiter.room)):
                    return ticket, keys
        return None

    def _set_timer(self, line: _Line) -> None:
        times_s = list(islice(line.promised.values(), 1))  # The oldest promise runs out first.
        if (due_ms := self._next_due_ms(line)) is not None:
            times_s.append((due_ms - max(waiter.offset_ms for waiter in line.waiters.values())) / 1000)
        if line.timer is not None:
            line.timer.cancel()
        # A timer may fire early by the resolution of the loop's clock, and would then only be set again.
        delay_s = max(min(times_s, default=0) - self._clock(), 0) + 0.001
        line.timer = self._loop.call_later(delay_s, partial(self._serve, line)) if times_s else None

    def _leave(self, connection: Connection, ticket: int) -> None:
        if (base := self._tickets.get(connection, {}).pop(ticket, None)) is None:
            return
        self._count -= 1
        if not self._tickets[connection]:
            del self._tickets[connection]
        line = self._lines[base]
        del line.waiters[connection, ticket]
        if not line.waiters:
            del self._lines[base]
            if line.timer is not None:
                line.timer.cancel()

    def _may_claim(self, connection: Connection, base: bytes) -> bool:
        rights = self._machine.rights
        user = connection.caller.user_in(rights)
        return not rights.is_enforced or all(rights.allows(user, one, base, end_of(base)) for one in (READ, WRITE))

    def _is_paused(self, keys: QueueLayout) -> bool:
        return self._machine.store.stored(keys.paused) is not None

    def _is_open(self, line: _Line, key: bytes) -> bool:
        """Whether a promised key is still ready."""
        number, stored = line.keys.number_of(key), self._machine.store.stored
        return stored(key) is not None and (number is None or stored(line.keys.claim(number)) is None)

    def _free(self, keys: QueueLayout, takes_suspect: bool, promised: Container[bytes]) -> Iterator[bytes]:
        """Yield the free items that are not promised. A consumer takes at most one suspect."""
        index = self._machine.store.recipes.free_items

        def of(kind: int) -> Iterator[bytes]:
            return (key for key in index.between(kind, keys.items, end_of(keys.items)) if key not in promised)

        return chain(islice(of(SUSPECT), takes_suspect), of(TRIED), of(UNTRIED))

    def _waiting(self, keys: QueueLayout) -> Iterator[bytes]:
        return self._machine.store.stored_keys(keys.all_waiting, end_of(keys.all_waiting))

    def _ready(
        self, keys: QueueLayout, now_ms: float, takes_suspect: bool, promised: Container[bytes]
    ) -> Iterator[bytes]:
        due = takewhile(lambda key: keys.split_waiting(key)[0] <= now_ms, self._waiting(keys))
        return chain(self._free(keys, takes_suspect, promised), (key for key in due if key not in promised))

    def _next_due_ms(self, line: _Line) -> int | None:
        """Return the time of the first waiting key that is not promised."""
        first = next((key for key in self._waiting(line.keys) if key not in line.promised), None)
        return None if first is None else line.keys.split_waiting(first)[0]
