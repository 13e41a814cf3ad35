"""Turns a report into one self-contained HTML page."""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Iterator, Sequence
from importlib.resources import files
from itertools import groupby

from msgspec import to_builtins

from paxoskv.verification.report.document import (
    Block,
    Chart,
    Element,
    Legend,
    Picture,
    Plot,
    Report,
    Section,
    Slides,
    Span,
    Table,
    Text,
    element,
    fitted,
    group,
    label,
    line,
    markup,
    rect,
)

_COLOURS = {True: "green", False: "red", None: "amber"}

LEFT_PX, RIGHT_PX, TOP_PX = 92, 24, 26
LANE_PX = 24
PLOT_PX = 120
TITLE_PX = 36
AXIS_PX_MIN, AXIS_PX_MAX = 1030, 8000
LABELLED_SPAN_PX = 70
"""The time axis grows by this much for each label in its busiest lane."""
TICK_PX_MIN = 90
TICKS_S = (1, 2, 5, 10, 20, 30, 60, 120, 300, 600, 1800, 3600, 14_400, 86_400)
DECADES = (0.1, 1.0, 10.0, 100.0, 1_000.0, 10_000.0)

Scale = Callable[[float], float]


def render(report: Report) -> str:
    """Return the page."""
    title, subtitle = element("h1", report.title), element("p", report.subtitle, style="grey")
    facts = (element("div", element("b", value), caption) for caption, value in report.facts.items())
    body = element(
        "main",
        element("header", title, subtitle, style=_COLOURS[report.passed]),
        element("section", *facts, style="facts") if report.facts else "",
        *map(_section, report.sections),
    )
    # Without "<", no text in the document can end its script element.
    document = json.dumps(to_builtins(report), separators=(",", ":")).replace("<", "\\u003c")
    return f"""<!doctype html>
<html lang="en"><head><meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{markup(f"{report.title}: {report.subtitle}")}</title>
<style>{_file("viewer.css")}</style></head><body>
{markup(body)}
<script type="application/json" id="report">{document}</script>
<script>{_file("viewer.js")}</script>
</body></html>
"""


def _file(name: str) -> str:
    return (files("paxoskv.verification.report") / name).read_text(encoding="utf-8")


def _section(section: Section) -> Element:
    heading = element("summary" if section.is_folded else "h2", section.title, " ", element("small", section.remark))
    return element("details" if section.is_folded else "section", heading, *map(_block, section.blocks))


def _block(block: Block) -> Element:
    match block:
        case Text():
            return element("p", block.text, style=block.style)
        case Table():
            return _table(block)
        case Legend():
            items = (
                element("span", element("svg", rect(1, 1, 22, 12), style=style, width=24, height=14), meaning)
                for style, meaning in block.meanings.items()
            )
            return element("p", *items, style="legend")
        case Chart():
            return _picture(chart_picture(block))
        case Picture():
            return _picture(block)
        case Slides():
            buttons = element("button", "Back"), element("button", "Next"), element("small", "or press ← and →")
            slides = element("div", *block.slides, aria_live="polite")
            return element("div", element("nav", *buttons, hidden=""), slides, style="slides")


def _table(table: Table) -> Element:
    styles = ["numeric" if head in table.numeric else "" for head in table.heads]

    def row(name: str, texts: Sequence[str], is_marked: bool = False) -> Element:
        cells = (element(name, text, style=style) for text, style in zip(texts, styles, strict=True))
        return element("tr", *cells, style="red strong" if is_marked else "")

    rows = (row("td", texts, number in table.marked) for number, texts in enumerate(table.rows))
    return element("div", element("table", row("th", table.heads), *rows), style="scroll")


def _picture(picture: Picture) -> Element:
    svg = element(
        "svg", *picture.shapes, width=picture.width, height=picture.height, role="group", aria_label=picture.description
    )
    scrolling = element("div", svg, style="scroll")
    if not picture.prompt:
        return scrolling
    return element("div", element("p", picture.prompt, style="explanation", aria_live="polite"), scrolling)


# Lays out a chart: a time axis at the top, then the lanes, then the plots


def chart_picture(chart: Chart) -> Picture:
    """Return the shapes of a chart."""
    labels = max((sum(bool(span.label) for span in spans) for spans in chart.lanes.values()), default=0)
    axis_px = max(AXIS_PX_MIN, min(AXIS_PX_MAX, labels * LABELLED_SPAN_PX))
    seconds = chart.seconds or 1.0
    x = _scale(0, seconds, LEFT_PX, LEFT_PX + axis_px)
    y = TOP_PX
    shapes: list[Element] = []
    for name, spans in chart.lanes.items():
        shapes += _lane(name, spans, x, y)
        y += LANE_PX
    for plot in chart.plots:
        shapes += _plot(plot, x, y + TITLE_PX)
        y += TITLE_PX + PLOT_PX
    description = ", ".join([*chart.lanes, *(plot.title for plot in chart.plots)]) + " over time"
    return Picture(description, x(seconds) + RIGHT_PX, y + 12, [*_time_axis(seconds, x, y), *shapes])


def _scale(low: float, high: float, low_px: float, high_px: float) -> Scale:
    """Return a linear map from values to pixels. Values outside the range are drawn at its edge."""
    return lambda value: low_px + (high_px - low_px) * (min(max(value, low), high) - low) / (high - low)


def _time_axis(seconds: float, x: Scale, bottom: float) -> Iterator[Element]:
    step = next((step for step in TICKS_S if x(step) - LEFT_PX >= TICK_PX_MIN), TICKS_S[-1])
    for at_s in range(0, int(seconds) + 1, step):
        yield line(x(at_s), TOP_PX - 8, x(at_s), bottom, "grid")
        yield label(f"{at_s // 60} min" if step >= 60 else f"{at_s} s", x(at_s), 8, "grey middle")


def _lane(name: str, spans: Sequence[Span], x: Scale, top: float) -> Iterator[Element]:
    height = LANE_PX - 4
    yield label(name, LEFT_PX - 10, top + height / 2, "strong end")
    for span in spans:
        left, width = x(span.from_s), max(x(span.to_s) - x(span.from_s), 1.5)
        text = label(fitted(span.label, width - 6), left + 4, top + height / 2)
        yield group(span.style, span.tooltip, rect(left, top, width, height), text)


def _plot(plot: Plot, x: Scale, top: float) -> Iterator[Element]:
    highest = _round_up(max((value or 0.0 for points in plot.lines.values() for _, value in points), default=0.0))
    levels = DECADES if plot.is_logarithmic else (0.0, highest / 2, highest)

    def magnitude(value: float) -> float:
        return math.log10(max(value, levels[0])) if plot.is_logarithmic else value

    y = _scale(magnitude(levels[0]), magnitude(levels[-1]), top + PLOT_PX, top)
    yield label(plot.title, LEFT_PX + 4, top - 12, "strong")
    for level in levels:
        at = y(magnitude(level))
        yield line(LEFT_PX, at, x(math.inf), at, "grid")
        yield label(f"{level:,g}", LEFT_PX - 10, at, "grey end")
    for style, points in plot.lines.items():
        places = ("" if value is None else f"{x(at_s):.1f},{y(magnitude(value)):.1f}" for at_s, value in points)
        pieces = ("M" + " ".join(piece) for is_drawn, piece in groupby(places, key=bool) if is_drawn)
        yield element("path", style=style, d=" ".join(pieces))


def _round_up(value: float) -> float:
    """Return the next of 1, 2, 5, 10, 20, 50, ..."""
    magnitude: float = 10.0 ** math.floor(math.log10(max(value, 1.0)))
    return next(factor * magnitude for factor in (1, 2, 5, 10) if factor * magnitude >= value)
