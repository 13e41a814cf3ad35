"""Which model judges some operations: that of one key, or that of a group of keys."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol

from paxoskv.proof.checker.groups import GroupModel, has_txns
from paxoskv.proof.checker.model import Model
from paxoskv.proof.checker.operations import Operation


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
