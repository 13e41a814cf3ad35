"""Verifies a linearization, without any search."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from paxoskv.proof.checker.groups import model_for
from paxoskv.proof.checker.model import REFUSED
from paxoskv.proof.checker.operations import Operation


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
    return _replay([counting[place] for place in places], list(counting.values()))


def _replay(order: Sequence[Operation], operations: Sequence[Operation]) -> str | None:
    model = model_for(operations, exact=True)
    held = model.initial
    latest = -1
    for operation in order:
        after = model.step(operation, held)
        if after is REFUSED:
            return f"the stored value is {held!r}, which does not agree with {operation}"
        held = after
        if operation.ended is not None and operation.ended < latest:
            return f"a later operation of the order was invoked only after the completion of {operation}"
        latest = max(latest, operation.began)
    return None
