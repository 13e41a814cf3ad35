"""The sequential specification against which histories are checked: of one key, and of a group of keys."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Mapping, Sequence
from enum import Enum
from typing import Any, Final, Literal, Protocol

from paxoskv.verification.checker.events import APPEND, CAS, DELETE, FAIL, GET, INCR, OK, PUT, TXN, execute, number_of
from paxoskv.verification.checker.history import Operation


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


# Keys that transactions link are checked as one group. Their combined values are the state of a search.


Group = tuple[Held, ...]
"""The values of a group's keys, in the order of the keys."""


def split(operations: Iterable[Operation]) -> dict[bytes, list[Operation]]:
    """Return the operations of each group, indexed by one of its keys. A key without transactions is its own group.

    Groups are in the order in which their keys first appear. Operations keep their order.
    """
    operations = list(operations)
    leader: dict[bytes, bytes] = {}
    for operation in operations:
        first, *others = (_find(leader, key) for key in operation.keys)
        leader.update(dict.fromkeys(others, first))
    groups: dict[bytes, list[Operation]] = {}
    for operation in operations:
        groups.setdefault(_find(leader, operation.key), []).append(operation)
    return groups


def _find(leader: dict[bytes, bytes], key: bytes) -> bytes:
    """Return the key that represents the group of `key`."""
    while (above := leader.setdefault(key, key)) != key:
        leader[key] = key = leader[above]
    return key


class GroupModel:
    """The model of a group of keys, in which transactions are atomic. It distinguishes all states."""

    is_one_key = False

    def __init__(self, operations: Iterable[Operation]) -> None:
        keys = sorted({key for operation in operations for key in operation.keys})
        self._places = {key: place for place, key in enumerate(keys)}
        self.initial: Group = (None,) * len(keys)

    def step(self, operation: Operation, state: Group) -> Group | Literal[Mark.REFUSED]:
        """Return the state after `operation`, or REFUSED. A transaction of unknown outcome counts as executed."""
        if operation.txn is None:
            place = self._places[operation.key]
            after = step(operation, state[place])
            return REFUSED if isinstance(after, Mark) else (*state[:place], after, *state[place + 1 :])
        executed = execute(operation.txn, dict(zip(self._places, state, strict=True)))
        if executed is None or operation.told not in (None, executed[1]):
            return REFUSED
        held: Mapping[bytes, Held] = executed[0]
        return tuple(held[key] for key in self._places)

    def spend(self, operation: Operation, state: Group) -> Group | Literal[Mark.REFUSED]:
        """Return the state after an optional operation, or REFUSED, also if the operation changes nothing."""
        after = self.step(operation, state)
        return REFUSED if after == state else after


class AnyModel(Protocol):
    """The interface of a model. Its states are opaque to the searches.

    is_one_key: a put or delete replaces the whole state.
    """

    is_one_key: bool

    @property
    def initial(self) -> Any:
        """The starting state."""

    def step(self, operation: Operation, state: Any) -> Any:
        """Return the state after an operation, or REFUSED."""

    def spend(self, operation: Operation, state: Any) -> Any:
        """Return the state after an optional operation, or REFUSED, also if the operation serves no purpose."""


def model_for(operations: Sequence[Operation], exact: bool = False) -> AnyModel:
    """Return the model for the operations of a key, or of a group of keys that transactions link."""
    return GroupModel(operations) if any(op.f == TXN for op in operations) else Model(operations, exact)


# Verifies a linearization, without any search


def flaw(operations: Iterable[Operation], order: Sequence[Operation]) -> str | None:
    """Return why `order` is not a linearization of the operations of one key or group, or None if it is."""
    counting = {op.began: op for op in operations if op.counts}
    places = [op.began for op in order]
    placed = set(places)
    if len(placed) != len(places):
        return "an operation appears twice in the order"
    if not placed <= counting.keys():
        return "an operation appears in the order, but not in the history"
    missing = [op for began, op in counting.items() if op.ended is not None and began not in placed]
    if missing:
        return f"an operation is missing from the order: {missing[0]}"
    model = model_for(list(counting.values()), exact=True)
    held = model.initial
    latest = -1
    for operation in (counting[place] for place in places):
        after = model.step(operation, held)
        if after is REFUSED:
            return f"the stored value is {held!r}, which does not agree with {operation}"
        held = after
        if operation.ended is not None and operation.ended < latest:
            return f"a later operation of the order was invoked only after the completion of {operation}"
        latest = max(latest, operation.began)
    return None
