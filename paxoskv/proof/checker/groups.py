"""Keys that transactions link are checked as one group. Their combined values are the state of a search."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Literal, Protocol

from paxoskv.proof.checker.events import TXN
from paxoskv.proof.checker.model import REFUSED, Held, Mark, Model, step
from paxoskv.proof.checker.operations import Operation
from paxoskv.proof.checker.txns import execute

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


def has_txns(operations: Iterable[Operation]) -> bool:
    """Whether any operation is a transaction."""
    return any(operation.f == TXN for operation in operations)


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
    return GroupModel(operations) if has_txns(operations) else Model(operations, exact)
