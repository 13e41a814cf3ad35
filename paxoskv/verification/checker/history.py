"""Operations: pairs of an invocation and its completion. This module also reads and writes history files."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple, TextIO

from paxoskv.internal.text_encoding import NotText, utf8_lines
from paxoskv.verification.checker.events import (
    CAS,
    DELETE,
    FAIL,
    FUNCTIONS,
    GET,
    INCR,
    INFO,
    INVOKE,
    OK,
    TXN,
    BadEvent,
    BadOrder,
    Event,
    Step,
    Txn,
    TxnOutcome,
    Value,
    check_value,
    event_line,
    parse_event,
)

Given = bytes | tuple[bytes | None, bytes] | None
"""The argument of a call on a single key. The pair belongs to cas."""

STANDARD_INPUT = "-"


class Operation(NamedTuple):
    """One call of a client and what is known of its outcome.

    value: the argument at the invocation. result: what a get read, or the number after an incr.
    txn, told: the request and answer of a transaction. Its `key` is the first of its keys.
    outcome: ok, fail or info. It is info if the operation never completed.
    began, ended: the positions of its two events in the order of all events. ended is None if the outcome is unknown,
    because the operation may still happen at any later time.
    completed_ns: when its client got the answer or gave up. None if it never completed.
    line: the line of its invocation in the file, or else its number in the history.
    """

    process: int
    f: str
    key: bytes
    value: Given
    outcome: str
    result: bytes | None
    invoked_ns: int
    completed_ns: int | None
    began: int
    ended: int | None
    revision: int | None = None
    slot: int | None = None
    error: str | None = None
    line: int = 0
    txn: Txn | None = None
    told: TxnOutcome | None = None

    @property
    def is_observer(self) -> bool:
        """Whether it only observes: a get, a cas whose comparison failed, or a read-only txn.

        A transaction of unknown outcome counts as a write if any of its steps writes.
        """
        if self.txn is not None:
            return all(step.f == GET for step in self.steps)
        return self.f == GET or (self.f == CAS and self.outcome == FAIL)

    @property
    def surely_changes(self) -> bool:
        """Whether it has certainly changed something if it happened. A delete may change nothing."""
        if self.txn is not None:
            return any(step.f not in (GET, DELETE) for step in self.steps)
        return not self.is_observer and self.f != DELETE

    @property
    def steps(self) -> tuple[Step, ...]:
        """The steps of a transaction that were executed. Without an answer, all steps that may have been."""
        if self.txn is None:
            return ()
        if self.told is None:
            return (*self.txn.then, *self.txn.otherwise)
        return self.txn.then if self.told.succeeded else self.txn.otherwise

    @property
    def keys(self) -> list[bytes]:
        """The keys that it reads or writes."""
        return [self.key] if self.txn is None else self.txn.keys

    @property
    def counts(self) -> bool:
        """Whether it affects the verdict. A get of unknown outcome and an operation that was never executed do not."""
        if self.outcome == OK:
            return True
        if self.outcome == INFO:
            return not self.is_observer
        return self.f == CAS and self.error is None


def end_of(operation: Operation) -> int:
    """Return the position of the completion of an operation whose outcome is known."""
    assert operation.ended is not None, f"the operation has no end: {operation}"
    return operation.ended


def revision_of(operation: Operation) -> int:
    """Return the revision of an operation that has one."""
    assert operation.revision is not None, f"the operation has no revision: {operation}"
    return operation.revision


class _Seen(NamedTuple):
    """An event, its index in the history, and its line in the file."""

    event: Event
    place: int
    line: int


class _Instant(NamedTuple):
    """How often a process has completed at one timestamp. This orders its events within that timestamp."""

    time_ns: int
    completions: int


class Pairing:
    """Pairs events, given in the order of their times, into operations.

    Two events with the same time have no known order, so operations that meet there count as concurrent. But the
    operations of one process are sequential, even within one tick of the clock.
    """

    def __init__(self) -> None:
        self._pairs: list[tuple[_Seen, _Seen | None]] = []
        self._open: dict[int, _Seen] = {}
        self._ended: set[int] = set()
        self._instants: dict[int, _Instant] = {}
        self._order: list[tuple[int, int]] = []
        self._last_ns = 0

    def take(self, event: Event, line: int = 0) -> None:
        """Take the next event. Raises: BadOrder if it cannot follow those before it."""
        if event.time_ns < self._last_ns:
            raise BadOrder(f"time goes back, from {self._last_ns} to {event.time_ns} ns: sort the events by time", line)
        if event.type == INVOKE:
            self._invoke(event, line)
        else:
            self._complete(event, line)

    def operations(self) -> list[Operation]:
        """Return the operations so far, in the order of their invocations; open ones have an unknown outcome."""
        places = sorted(range(len(self._order)), key=self._order.__getitem__)
        order = [0] * len(places)
        for position, place in enumerate(places):
            order[place] = position
        pairs = [*self._pairs, *((invoked, None) for invoked in self._open.values())]
        pairs.sort(key=lambda pair: pair[0].place)
        return [_operation(invoked, completed, order) for invoked, completed in pairs]

    def _invoke(self, event: Event, line: int) -> None:
        already = self._open.get(event.process)
        if already is not None:
            raise BadOrder(
                f"process {event.process} invokes {event.f} while its {already.event.f}{_at(already.line)} is open: "
                "a process runs one operation at a time",
                line,
            )
        if event.process in self._ended:
            raise BadOrder(
                f"process {event.process} continues after an unknown outcome: give the client a new process number, "
                "since the old operation may still be under way",
                line,
            )
        self._open[event.process] = self._place(event, line)

    def _complete(self, event: Event, line: int) -> None:
        invoked = self._open.get(event.process)
        if invoked is None:
            raise BadOrder(f"process {event.process} completes a {event.f} that it has not invoked", line)
        begun = invoked.event
        if (event.f, event.key) != (begun.f, begun.key):
            raise BadOrder(
                f"process {event.process} completes {event.f} of {event.key!r}, "
                f"but what it invoked{_at(invoked.line)} is {begun.f} of {begun.key!r}",
                line,
            )
        tells = event.f == GET or (event.type == OK and event.f in (INCR, TXN))
        if not tells and event.value not in (None, begun.value):
            raise BadOrder(
                f"the {event.f} of process {event.process} completes with a value that differs from its invocation",
                line,
            )
        del self._open[event.process]
        if event.type == INFO:
            self._ended.add(event.process)
        self._pairs.append((invoked, self._place(event, line)))

    def _place(self, event: Event, line: int) -> _Seen:
        """Record the position of a valid event."""
        instant = self._instants.get(event.process)
        completions = instant.completions if instant is not None and instant.time_ns == event.time_ns else 0
        is_completion = event.type != INVOKE
        self._instants[event.process] = _Instant(event.time_ns, completions + is_completion)
        self._order.append((event.time_ns, 2 * completions + is_completion))
        self._last_ns = event.time_ns
        return _Seen(event, len(self._order) - 1, line)


class HistoryWriter:
    """Records the operations of clients as they happen: in memory, and as JSON Lines on `stream` if one is given.

    Record an invocation before sending the request, and a completion after receiving the answer, both by the same
    clock. An invalid event raises BadEvent or BadOrder, which indicates a bug in the caller.
    """

    def __init__(self, stream: TextIO | None = None) -> None:
        self._stream = stream
        self._pairing = Pairing()
        self._open: dict[int, Event] = {}
        self._next_process = 0

    def new_process(self) -> int:
        """Return an unused process number. A client needs one at its start, and after each unknown outcome."""
        self._next_process += 1
        return self._next_process - 1

    def invoke(self, process: int, f: str, key: bytes, value: Value = None, *, time_ns: int) -> None:
        """Record that `process` calls `f`. value: as in `paxoskv.verification.checker.events`."""
        event = Event(process, INVOKE, f, key, value, time_ns)
        self._record(event)
        self._open[process] = event
        self._next_process = max(self._next_process, process + 1)

    def ok(
        self,
        process: int,
        value: bytes | TxnOutcome | None = None,
        *,
        time_ns: int,
        revision: int | None = None,
        slot: int | None = None,
    ) -> None:
        """Record success. value: what a get has read, the number after an incr, or the answer to a txn."""
        self._complete(process, OK, value, time_ns, revision, slot, None)

    def fail(
        self,
        process: int,
        *,
        time_ns: int,
        error: str | None = None,
        revision: int | None = None,
        slot: int | None = None,
    ) -> None:
        """Record that the operation certainly did not happen. error: why; None for a cas whose comparison failed."""
        self._complete(process, FAIL, None, time_ns, revision, slot, error)

    def info(self, process: int, *, time_ns: int, error: str | None = None) -> None:
        """Record that the outcome is unknown. The client has to continue under a new process number."""
        self._complete(process, INFO, None, time_ns, None, None, error)

    def operations(self) -> list[Operation]:
        """Return what was recorded so far, for `judge`."""
        return self._pairing.operations()

    def _complete(
        self,
        process: int,
        kind: str,
        value: Value,
        time_ns: int,
        revision: int | None,
        slot: int | None,
        error: str | None,
    ) -> None:
        begun = self._open.get(process)
        if begun is None:
            raise BadOrder(f"process {process} completes an operation that it has not invoked", 0)
        self._record(Event(process, kind, begun.f, begun.key, value, time_ns, revision, slot, error))
        del self._open[process]

    def _record(self, event: Event) -> None:
        if event.f not in FUNCTIONS:
            raise BadEvent(f"f is one of {', '.join(FUNCTIONS)}, not {event.f!r}", 0)
        try:
            check_value(event.f, event.type, event.value)
        except ValueError as error:
            raise BadEvent(str(error), 0) from None
        self._pairing.take(event)
        if self._stream is not None:
            self._stream.write(event_line(event))


def read_history(path: str | Path) -> list[Operation]:
    """Return the operations of a file of JSON Lines; the path "-" is standard input.

    Raises: OSError; BadEvent or BadOrder, with the number of the line.
    """
    try:
        if str(path) == STANDARD_INPUT:
            return parse_history(utf8_lines(sys.stdin.buffer.readline))
        with Path(path).open("rb") as file:
            return parse_history(utf8_lines(file.readline))
    except NotText as error:
        raise BadEvent(error.problem, error.line) from None


def parse_history(lines: Iterable[bytes]) -> list[Operation]:
    """Return the operations of lines of JSON; empty lines are skipped. Raises: BadEvent, BadOrder."""
    pairing = Pairing()
    for number, line in enumerate(lines, start=1):
        if line.strip():
            pairing.take(parse_event(line, number), number)
    return pairing.operations()


def _operation(invoked: _Seen, completed: _Seen | None, order: list[int]) -> Operation:
    begun = invoked.event
    done = completed.event if completed is not None else None
    outcome = done.type if done is not None else INFO
    told = done.value if done is not None and outcome == OK else None
    txn = begun.value if isinstance(begun.value, Txn) else None
    return Operation(
        process=begun.process,
        f=begun.f,
        key=begun.key if txn is None else txn.keys[0],
        value=None if isinstance(begun.value, Txn | TxnOutcome) else begun.value,
        outcome=outcome,
        result=told if begun.f in (GET, INCR) and isinstance(told, bytes) else None,
        invoked_ns=begun.time_ns,
        completed_ns=done.time_ns if done is not None else None,
        began=order[invoked.place],
        ended=order[completed.place] if completed is not None and outcome != INFO else None,
        revision=done.revision if done is not None else None,
        slot=done.slot if done is not None else None,
        error=done.error if done is not None else None,
        line=invoked.line or invoked.place + 1,
        txn=txn,
        told=told if isinstance(told, TxnOutcome) else None,
    )


def _at(line: int) -> str:
    return f" of line {line}" if line else ""
