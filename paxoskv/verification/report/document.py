"""The parts of a report, as data. A string is always text, never markup. A `style` names CSS classes of viewer.css."""

from __future__ import annotations

from collections.abc import Sequence
from html import escape

from msgspec import Struct

CHARACTER_PX = 6.7
"""The width of a character in a picture, rounded up."""

Point = tuple[float, float | None]
"""A time in seconds and a value. None interrupts the line."""


class Element(Struct, array_like=True):
    """An HTML or SVG element."""

    name: str
    attributes: dict[str, str]
    children: tuple[Element | str, ...]


def element(name: str, *children: Element | str, style: str = "", **attributes: str | float) -> Element:
    """Return an element. style: its CSS classes. An underscore in an attribute's name becomes a hyphen."""
    named = {
        key.replace("_", "-"): value if isinstance(value, str) else str(round(value, 1))
        for key, value in attributes.items()
    }
    return Element(name, {"class": style, **named} if style else named, children)


def rect(x: float, y: float, width: float, height: float, radius: float = 3) -> Element:
    """Return a rectangle with round corners."""
    return element("rect", x=x, y=y, width=width, height=height, rx=radius)


def line(x1: float, y1: float, x2: float, y2: float, style: str = "") -> Element:
    """Return a straight line."""
    return element("line", style=style, x1=x1, y1=y1, x2=x2, y2=y2)


def label(text: str, x: float, y: float, style: str = "") -> Element:
    """Return a text whose middle is at the height `y`."""
    return element("text", text, style=style, x=x, y=y + 4)


def group(style: str, tooltip: str, *shapes: Element, **attributes: str) -> Element:
    """Return shapes that share a style and a tooltip."""
    return element("g", element("title", tooltip), *shapes, style=style, **attributes)


def fitted(text: str, width_px: float) -> str:
    """Shorten a text to fit the width. Return "" if too little of it would remain."""
    room = int(width_px / CHARACTER_PX + 0.01)
    if len(text) <= room:
        return text
    return f"{text[: room - 1]}…" if room >= 4 else ""


def markup(node: Element | str) -> str:
    """Serialize an element or a text. Unprintable characters are shown as escape sequences."""
    if isinstance(node, str):
        return escape("".join(char if char.isprintable() or char == "\n" else ascii(char)[1:-1] for char in node))
    attributes = "".join(f' {name}="{markup(value)}"' for name, value in node.attributes.items())
    return f"<{node.name}{attributes}>{''.join(map(markup, node.children))}</{node.name}>"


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


class Slides(Struct, tag=True):
    """Elements that the reader steps through. Without JavaScript, they are shown one below the other."""

    slides: Sequence[Element]


Block = Text | Table | Legend | Picture | Chart | Slides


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
