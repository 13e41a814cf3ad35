"""Splits a value into one written value followed by appended texts."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from paxoskv.proof.checker.events import APPEND
from paxoskv.proof.checker.operations import Operation
from paxoskv.proof.checker.unknowns import product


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
