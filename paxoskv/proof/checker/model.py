"""The sequential specification of one key, against which histories are checked."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from enum import Enum
from typing import Final, Literal

from paxoskv.proof.checker.events import APPEND, CAS, DELETE, FAIL, GET, INCR, OK, PUT
from paxoskv.proof.checker.operations import Operation
from paxoskv.proof.checker.txns import number_of


class Mark(Enum):
    """Special values that a model returns instead of a state."""

    REFUSED = "the operation cannot have answered as it did"
    HIDDEN = "a value that was never read"


REFUSED: Final = Mark.REFUSED
HIDDEN: Final = Mark.HIDDEN

Held = bytes | None
"""The value of a key, or None if it is absent."""
State = Held | Literal[Mark.HIDDEN]
"""The value of a key, as far as a search has to know it."""
Outcome = State | Literal[Mark.REFUSED]

INITIAL: Final[Held] = None


def step(operation: Operation, held: Held) -> Held | Literal[Mark.REFUSED]:
    """Return the key's value after `operation`, or REFUSED if its outcome contradicts the value before.

    An operation of unknown outcome counts as executed, so such a cas must have found the expected value.
    """
    f, value = operation.f, operation.value
    if f == GET:
        return held if operation.result == held else REFUSED
    if f == PUT:
        assert isinstance(value, bytes), f"put of {value!r}: the reader of histories checks the shape"
        return value
    if f == CAS:
        assert isinstance(value, tuple), f"cas of {value!r}: the reader of histories checks the shape"
        expected, new = value
        if operation.outcome == FAIL:
            return held if held != expected else REFUSED
        return new if held == expected else REFUSED
    if f == DELETE:
        return None
    if f == INCR:
        return _count(operation, held)
    assert f == APPEND, f"{f} is no operation of this model"
    assert isinstance(value, bytes), f"append of {value!r}: the reader of histories checks the shape"
    return (held or b"") + value


def _count(operation: Operation, held: Held) -> Held | Literal[Mark.REFUSED]:
    """Return what a counter holds after an incr."""
    assert isinstance(operation.value, bytes), f"incr of {operation.value!r}: the reader of histories checks the shape"
    number, delta = number_of(held), number_of(operation.value)
    if number is None or delta is None:
        return REFUSED
    after = str(number + delta).encode()
    return after if operation.outcome != OK or operation.result == after else REFUSED


class Model:
    """The model of one key, in which all values that make no difference are merged into HIDDEN.

    A value that no operation saw, and that is not a prefix of a seen value, can only be overwritten. Neither its
    content nor later appends matter, so the searches need not distinguish such states.
    exact: distinguish them anyway, to find out what the key held. Counters are always exact.
    initial: the starting state. is_one_key: a put or delete replaces the whole state.
    """

    initial: State = INITIAL
    is_one_key = True

    def __init__(self, operations: Iterable[Operation], exact: bool = False) -> None:
        looks: set[Held] = set()
        self._exact = exact
        self._grows = False
        self._refuses = False
        for op in operations:
            self._grows |= op.f == APPEND
            self._exact |= op.f == INCR
            self._refuses |= op.f == CAS and op.outcome == FAIL
            if op.f == GET:
                looks.add(op.result)
            elif isinstance(op.value, tuple):
                looks.add(op.value[0])
        self._seen = looks
        self._sorted = sorted(value for value in looks if value is not None)

    def step(self, operation: Operation, state: State) -> Outcome:
        """Return the state after `operation`, or REFUSED."""
        if state is HIDDEN:
            return self._step_hidden(operation)
        after = step(operation, state)
        return after if after is state or after is None or after is REFUSED or self._matters(after) else HIDDEN

    def spend(self, operation: Operation, state: State) -> Outcome:
        """Return the state after an optional operation, or REFUSED, also if the operation serves no purpose.

        A hidden value is never observed, so writing one can only explain a failed cas.
        """
        after = self.step(operation, state)
        return REFUSED if after == state or (after is HIDDEN and not self._refuses) else after

    def _step_hidden(self, operation: Operation) -> Outcome:
        """Apply an operation to a value that differs from every value that an operation read or expected."""
        if operation.f == APPEND:
            return HIDDEN
        if operation.f in (PUT, DELETE):
            return self.step(operation, None)
        return HIDDEN if operation.f == CAS and operation.outcome == FAIL else REFUSED

    def _matters(self, value: bytes) -> bool:
        if self._exact or not self._grows:
            return self._exact or value in self._seen
        place = bisect_left(self._sorted, value)
        return place < len(self._sorted) and self._sorted[place].startswith(value)
