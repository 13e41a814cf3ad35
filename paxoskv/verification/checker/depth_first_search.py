"""A depth-first search for a linearization. It finds one quickly, but is slow to prove that there is none.

Source: Wing and Gong's search, with Lowe's cache of configurations. It builds an order from the front. An operation may
come next if no remaining one completed before it was invoked. A configuration that failed is never entered again. A
read that agrees with the state is taken at once, because delaying it cannot help.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from paxoskv.verification.checker.events import DELETE, PUT
from paxoskv.verification.checker.history import Operation, end_of
from paxoskv.verification.checker.model import REFUSED, AnyModel, Group, State, model_for
from paxoskv.verification.checker.unknown_outcomes import Frontier, KeyHistory


class Found(NamedTuple):
    """linearizable: None if the budget ran out. order: a linearization, if there is one. steps: the cost."""

    linearizable: bool | None
    order: tuple[Operation, ...]
    steps: int


class _Node(NamedTuple):
    """A prefix of an order: all required operations before `first`, and those in `mask`, counted from `first`.

    spent: the optional operations in it. is_loose: it ends with an optional operation.
    """

    first: int
    mask: int
    spent: int
    state: State | Group
    is_loose: bool = False


def search(history: KeyHistory, budget: int) -> Found:
    """Look for an order of the operations that agrees with their outcomes and times, for at most `budget` steps."""
    if not history.required:
        return Found(True, (), 0)
    walk = _Walk(history)
    met: Frontier[tuple[int, int, State | Group]] = Frontier()
    order: list[Operation] = []
    levels = [walk.successors(_Node(0, 0, 0, walk.model.initial))]
    steps = 0
    while levels:
        for operation, node in levels[-1]:
            steps += 1
            if node.first == len(history.required):
                return Found(True, (*order, operation), steps)
            if met.add((node.first, node.mask, node.state), node.spent):
                order.append(operation)
                levels.append(walk.successors(node))
                break
        else:
            levels.pop()
            if order:
                order.pop()
        if steps >= budget:
            return Found(None, (), steps)
    return Found(False, (), steps)


class _Walk:
    """Generates the ways to extend a prefix of an order.

    alive: for each required operation, the optional ones that may still be observed when it is the first one left.
    """

    def __init__(self, history: KeyHistory) -> None:
        self._required = history.required
        self._optional = history.optional
        self._twins = history.twins
        self._began = [op.began for op in history.required]
        self._ended = [end_of(op) for op in history.required]
        self._alive = _alive(history)
        self.model: AnyModel = model_for((*history.required, *history.optional))
        self._step, self._spend = self.model.step, self.model.spend
        self._overwriting = (PUT, DELETE) if self.model.is_one_key else ()

    def successors(self, node: _Node) -> Iterator[tuple[Operation, _Node]]:
        """Yield (operation, node after it). The operation with the earliest completion is tried first."""
        candidates, bound = self._candidates(node)
        fitting: list[tuple[Operation, _Node]] = []
        for place in candidates:
            operation = self._required[place]
            state = self._step(operation, node.state)
            if state is REFUSED:
                continue
            after = operation, self._advance(node, place, state)
            if operation.is_observer:
                yield after
                return
            fitting.append(after)
        yield from fitting
        yield from self._optional_ones(node, bound)

    def _optional_ones(self, node: _Node, bound: int) -> Iterator[tuple[Operation, _Node]]:
        """Yield the same for optional operations invoked before `bound`.

        An optional operation is never followed by an optional overwrite, because the overwrite alone has the same
        effect.
        """
        left = self._alive[node.first] & ~node.spent
        while left:
            bit = left & -left
            left ^= bit
            number = bit.bit_length() - 1
            operation = self._optional[number]
            if operation.began > bound:
                return
            if self._twins[number] & ~node.spent or (node.is_loose and operation.f in self._overwriting):
                continue
            state = self._spend(operation, node.state)
            if state is not REFUSED:
                yield operation, node._replace(spent=node.spent | bit, state=state, is_loose=True)

    def _candidates(self, node: _Node) -> tuple[list[int], int]:
        """Return the required operations that may come next, sorted by completion, and the earliest completion."""
        began, ended = self._began, self._ended
        place, mask, bound = node.first, node.mask, ended[node.first]
        found = []
        while place < len(began) and began[place] < bound:
            if not mask & 1:
                found.append(place)
                bound = min(bound, ended[place])
            mask >>= 1
            place += 1
        found.sort(key=ended.__getitem__)
        return found, bound

    def _advance(self, node: _Node, place: int, state: State | Group) -> _Node:
        """Return the node after a required operation was placed."""
        first, mask = node.first, node.mask | 1 << (place - node.first)
        while mask & 1:
            mask >>= 1
            first += 1
        return _Node(first, mask, node.spent & self._alive[first], state)


def _alive(history: KeyHistory) -> list[int]:
    """Return for each required operation, and for the end, a set of bits: see `_Walk`."""
    expiring = sorted(enumerate(history.expires), key=lambda pair: pair[1], reverse=True)
    left = (1 << len(expiring)) - 1
    alive = []
    for operation in history.required:
        while expiring and expiring[-1][1] <= operation.began:
            left ^= 1 << expiring.pop()[0]
        alive.append(left)
    return [*alive, 0]
