"""Shrinks an invalid history to the few operations that contradict each other.

An operation is removed by weakening it, so that its possible effect is kept. A read is dropped. A write may have
happened once at any time, or never. If the history is still invalid, the remaining operations are the cause.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from paxoskv.verification.checker import state_set_search
from paxoskv.verification.checker.events import APPEND, CAS, GET, INFO, OK, PUT
from paxoskv.verification.checker.history import Operation
from paxoskv.verification.checker.model import Held
from paxoskv.verification.checker.unknown_outcomes import LATER, adds_up, product, settle

FIRST_SIZE = 8
"""The number of most relevant operations that is tried first. It is doubled until they contradict each other."""
ATTEMPT_STEPS = 50_000
"""The budget of one attempt to remove operations. An undecided attempt counts as failed."""
SHRINK_STEPS = 1_000_000
"""The budget of all attempts together. Shrinking stops when it runs out."""
WILD = -1
"""A position before every event."""


class Core(NamedTuple):
    """Operations that contradict each other. is_minimal: every one of them is needed."""

    operations: tuple[Operation, ...]
    is_minimal: bool


def known_at(operations: Iterable[Operation], place: int) -> list[Operation]:
    """Return the operations of one key as known at an event. Those that were open then have an unknown outcome."""
    known = []
    for op in operations:
        if not op.counts or op.began > place:
            continue
        if op.ended is None or op.ended <= place:
            known.append(op)
        elif not op.is_observer:
            known.append(op._replace(ended=None, outcome=INFO, told=None))
    return sorted(known, key=lambda op: op.began)


def shrink(known: Sequence[Operation], culprit: Operation) -> Core:
    """Return operations of `known` that contradict each other, in their order.

    known: an invalid history. culprit: the operation that revealed it. Among several contradictions, one is preferred
    that has the writes of the value that the culprit saw, and the operations shortly before it.
    """
    if _stands_alone(known, culprit):
        return Core((culprit,), is_minimal=True)
    attempts = _Attempts(sorted(known, key=_relevance(culprit), reverse=True))
    size = FIRST_SIZE
    while size < len(known) and not attempts.is_wrong(range(size)):
        size *= 2
    needed = attempts.needed([], list(range(min(size, len(known)))), is_new=False)
    core = sorted((attempts.operations[number] for number in needed), key=lambda op: op.began)
    return Core(tuple(core), is_minimal=not attempts.gave_up)


def seen_by(operation: Operation) -> Held:
    """Return the value that a get read or a cas expected."""
    return operation.value[0] if isinstance(operation.value, tuple) else operation.result


def weaken(operation: Operation) -> Operation | None:
    """Return the weakened form of a removed operation, or None if nothing remains.

    A cas becomes a put, which can happen whatever the key holds.
    """
    if operation.is_observer:
        return None
    weaker = operation._replace(began=WILD, ended=None, outcome=INFO, told=None)
    return weaker._replace(f=PUT, value=product(operation)) if operation.f == CAS else weaker


def _stands_alone(known: Iterable[Operation], culprit: Operation) -> bool:
    """Return whether the culprit saw a value that no known operations can produce in any order."""
    seen = seen_by(culprit)
    if adds_up(known):
        return False
    if culprit.f not in (GET, CAS) or culprit.outcome != OK or seen is None:
        return False
    writes = [op for op in known if not op.is_observer and op.began != culprit.began]
    return not Pieces(seen, writes).possible


class _Attempts:
    """Tests which subsets of the operations, given by number, contradict each other.

    operations: the most relevant first. gave_up: an attempt was undecided.
    """

    def __init__(self, operations: Sequence[Operation]) -> None:
        self.operations = operations
        self.gave_up = False
        self._steps_left = SHRINK_STEPS

    def is_wrong(self, numbers: Iterable[int]) -> bool:
        """Return whether the history is still invalid when all operations but these are weakened."""
        budget = min(ATTEMPT_STEPS, self._steps_left)
        strict = set(numbers)
        weaker = (op if number in strict else weaken(op) for number, op in enumerate(self.operations))
        judged = state_set_search.search(settle(op for op in weaker if op is not None), budget)
        self._steps_left = max(0, self._steps_left - judged.steps)
        self.gave_up |= judged.linearizable is None
        return judged.linearizable is False

    def needed(self, given: list[int], candidates: list[int], is_new: bool) -> list[int]:
        """Return a minimal subset of `candidates` that makes the history invalid together with `given`.

        Earlier candidates are preferred. is_new: `given` has grown since it was last tried.
        Source: Junker's QuickXplain, which removes halves instead of single operations.
        """
        if is_new and self.is_wrong(given):
            return []
        if len(candidates) == 1:
            return candidates
        half = len(candidates) // 2
        left, right = candidates[:half], candidates[half:]
        from_right = self.needed(given + left, right, is_new=bool(left))
        from_left = self.needed(given + from_right, left, is_new=bool(from_right))
        return from_left + from_right


def _relevance(culprit: Operation) -> Callable[[Operation], tuple[int, int]]:
    """Return a sort key that is higher for operations that are more relevant to the culprit, and for later ones.

    The most relevant are the writes of the value that it saw. Next come the writes that completed before it began, then
    the other operations that did, and last the concurrent ones.
    """
    looked = culprit.f in (GET, CAS)

    def relevance(op: Operation) -> tuple[int, int]:
        ended = LATER if op.ended is None else op.ended
        if op.began == culprit.began:
            return 4, ended
        if looked and not op.is_observer and product(op) == seen_by(culprit):
            return 3, ended
        return (2 - op.is_observer if ended < culprit.began else 0), ended

    return relevance


# Splits a value into one written value followed by appended texts


class Counts(NamedTuple):
    """The fewest and the most occurrences of a text as a piece, over all ways to split the value."""

    fewest: int
    most: int


class Pieces:
    """The ways to split `value` into pieces. steps: for each reachable offset, the pieces that can come next."""

    def __init__(self, value: bytes, makers: Iterable[Operation]) -> None:
        wholes, texts = set(), set()
        for op in makers:
            made = product(op)
            if op.f == APPEND and made:
                texts.add(made)
            elif made is not None:
                wholes.add(made)
        self._length = len(value)
        self._starts = {len(whole) for whole in wholes if value.startswith(whole)}
        self._steps: dict[int, list[bytes]] = {}
        reached = self._starts | {0}
        for at in range(len(value)):
            if at in reached:
                self._steps[at] = [text for text in texts if value.startswith(text, at)]
                reached |= {at + len(text) for text in self._steps[at]}
        self.possible = len(value) in (reached if value else self._starts)

    def counts(self, text: bytes) -> Counts:
        """Return how often `text` occurs as a piece. The value must be `possible`."""
        counts = {start: Counts(0, 0) for start in self._starts | {0}}
        for at, following in self._steps.items():
            for piece in following:
                fewest, most = counts[at].fewest + (piece == text), counts[at].most + (piece == text)
                end = at + len(piece)
                known = counts.get(end, Counts(fewest, most))
                counts[end] = Counts(min(fewest, known.fewest), max(most, known.most))
        return counts[self._length]
