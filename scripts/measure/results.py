"""What a measurement yields: the figures of every turn. Medians and ratios are derived from them."""

from __future__ import annotations

import math
import statistics
from collections.abc import Sequence
from typing import Any, NamedTuple

import msgspec

OURS = "paxoskv"
OWN_FACTS = ("commit", "version", "processor", "software")
"""The facts about a run in which the tables of one page may differ."""
Figures = dict[str, float]
Turns = dict[str, list[Figures]]
"""The figures of each round, by who was measured."""


class Spread(NamedTuple):
    """The median and the range of several rounds."""

    median: float
    least: float
    most: float

    @classmethod
    def of(cls, numbers: Sequence[float]) -> Spread:
        """Summarize rounds."""
        return cls(statistics.median(numbers), min(numbers), max(numbers))


class Table(msgspec.Struct):
    """One table of the page. labels: what to call each side in a heading. rows: by their names.

    title: what all rows have in common, for the corner.
    commit, version, processor, software: the table's, if it is from an earlier run than `Results.machine` describes.
    """

    labels: dict[str, str]
    rows: dict[str, Turns] = {}
    counts_instructions: bool = False
    title: str = ""
    commit: str = ""
    version: str = ""
    processor: str = ""
    software: str = ""

    @property
    def rivals(self) -> list[str]:
        """The sides that paxoskv is compared with."""
        return [side for side in self.labels if side != OURS]

    def spread(self, row: str, side: str, figure: str) -> Spread:
        """Return a figure of one side."""
        return Spread.of([turn[figure] for turn in self.rows[row][side]])

    def ratio(self, row: str, rival: str, figure: str) -> Spread | None:
        """Return paxoskv's figure over a rival's, round by round. None if the rival lacks it in any round."""
        pairs = list(zip(self.rows[row][OURS], self.rows[row].get(rival, ()), strict=False))
        if not pairs or not all(theirs[figure] for _, theirs in pairs):
            return None
        return Spread.of([ours[figure] / theirs[figure] for ours, theirs in pairs])

    def document(self) -> dict[str, Any]:
        """Return the table for programs: each row has its spreads by side, its ratios by rival, and its turns."""
        rows = {}
        for row, turns in self.rows.items():
            figures = turns[OURS][0]
            spreads = {side: {one: self.spread(row, side, one)._asdict() for one in figures} for side in turns}
            ratios = {
                rival: {one: ratio._asdict() for one in figures if (ratio := self.ratio(row, rival, one))}
                for rival in self.rivals
            }
            rows[row] = {**spreads, "ratio": ratios, "turns": turns}
        return {"labels": self.labels, "counts_instructions": self.counts_instructions, "rows": rows}


class Results(msgspec.Struct):
    """All that the page shows. machine: facts about the run, by their names. tables: by their commands."""

    machine: dict[str, str] = {}
    tables: dict[str, Table] = {}

    def fact(self, table: str, name: str) -> str:
        """Return one of the OWN_FACTS of the run that has measured a table."""
        return getattr(self.tables[table], name) or self.machine[name]


def shortened(figures: Figures) -> Figures:
    """Return the figures of a turn with five digits, which keeps the stored results readable."""
    return {name: float(f"{value:.5g}") for name, value in figures.items()}


def rounded(number: float, digits: int = 3) -> str:
    """Return a number with this many significant digits, and with commas."""
    places = digits - 1 - math.floor(math.log10(number)) if number > 0 else 0
    return f"{round(number, places):,.{max(0, places)}f}"


def two_digits(ratio: float) -> str:
    """Return a ratio as the manual shows it. Short turns on a shared machine support no third digit."""
    return rounded(float(f"{ratio:.2g}"), digits=2)
