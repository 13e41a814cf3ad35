"""The parts of a report. Every string is plain text. A `style` names CSS classes of viewer.css."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from paxoskv.proof.report.markup import Element

Point = tuple[float, float | None]
"""A time in seconds and a value. None interrupts the line."""


class Text(Struct, tag=True):
    """A paragraph."""

    text: str
    style: str = ""


class Table(Struct, tag=True):
    """numeric: the heads of the columns that are aligned right. marked: the numbers of the rows to highlight."""

    heads: Sequence[str]
    rows: Sequence[Sequence[str]]
    numeric: Sequence[str] = ()
    marked: Sequence[int] = ()


class Legend(Struct, tag=True):
    """The meaning of each style in a picture or a chart."""

    meanings: dict[str, str]


class Picture(Struct, tag=True):
    """Shapes at fixed positions. prompt: if given, a box shows it, and then explains the shape that is pointed at."""

    description: str
    width: float
    height: float
    shapes: Sequence[Element]
    prompt: str = ""


class Span(Struct):
    """An interval in a lane."""

    from_s: float
    to_s: float
    style: str
    tooltip: str
    label: str = ""


class Plot(Struct):
    """Lines that share a vertical axis, by style."""

    title: str
    lines: dict[str, Sequence[Point]]
    is_logarithmic: bool = False


class Chart(Struct, tag=True):
    """Named lanes of intervals, and plots below them, on one time axis."""

    seconds: float
    lanes: dict[str, list[Span]]
    plots: Sequence[Plot]


Block = Text | Table | Legend | Picture | Chart


class Section(Struct):
    """remark: shown beside the title. is_folded: the blocks are hidden until the reader clicks on the title."""

    title: str
    blocks: Sequence[Block]
    remark: str = ""
    is_folded: bool = False


class Report(Struct):
    """passed: None if undecided. facts: the key figures, by caption."""

    title: str
    subtitle: str
    passed: bool | None
    facts: dict[str, str]
    sections: Sequence[Section]
