"""Draws the ratios of throughput as an SVG picture: one bar for each row, on a logarithmic axis."""

from __future__ import annotations

import math
from collections.abc import Mapping
from html import escape

from scripts.measure.results import Spread, Table, two_digits
from scripts.measure.rigs import Work

WIDTH, ROW_HEIGHT, TOP = 900, 22, 58
AXIS_LEFT, AXIS_RIGHT = 400, 840
TICKS = (0.25, 0.5, 1, 2, 4, 8)
FASTER, SLOWER, INK, GRID = "#2b7bba", "#d9822b", "#222", "#ddd"
TITLE = "Throughput of paxoskv over that of its rival: median, and range of the rounds"


def chart(tables: Mapping[str, Table]) -> str:
    """Return the picture. tables: by their headings. Each has one rival."""
    marks, y = [], TOP
    for heading, table in tables.items():
        (rival,) = table.rivals
        marks.append(_text(10, y + 8, f"{heading} ({table.labels[rival]})", 'font-weight="bold"'))
        y += ROW_HEIGHT + 8
        for row in table.rows:
            ratio = table.ratio(row, rival, "ops_per_s")
            assert ratio is not None, "both sides have a rate in every row"
            marks += [_text(AXIS_LEFT - 10, y, Work.parse(row).title(), 'text-anchor="end"'), *_bar(ratio, y)]
            y += ROW_HEIGHT
    axis = []
    for tick in TICKS:
        axis.append(f'<path d="M{_x(tick)} {TOP - 4}V{y - 8}" stroke="{INK if tick == 1 else GRID}"/>')
        axis.append(_text(_x(tick), TOP - 14, f"{tick:g}", 'text-anchor="middle"'))
    style = f'font-family="sans-serif" font-size="13" fill="{INK}"'
    head = [f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {y}" width="{WIDTH}" {style}>']
    head += [f"<title>{TITLE}</title>", f'<rect width="{WIDTH}" height="{y}" fill="white"/>']
    return "\n".join([*head, _text(10, 18, TITLE, 'font-size="15"'), *axis, *marks, "</svg>\n"])


def _bar(ratio: Spread, y: int) -> list[str]:
    color = FASTER if ratio.median >= 1 else SLOWER
    return [
        f'<path d="M{_x(1)} {y}H{_x(ratio.median)}" stroke="{color}" stroke-width="14"/>',
        f'<path d="M{_x(ratio.least)} {y}H{_x(ratio.most)}" stroke="{INK}"/>',
        _text(_x(max(ratio.most, 1)) + 6, y, two_digits(ratio.median)),
    ]


def _x(ratio: float) -> int:
    """Return the position of a ratio. One beyond the axis is drawn at its end."""
    share = math.log(ratio / TICKS[0]) / math.log(TICKS[-1] / TICKS[0])
    return round(AXIS_LEFT + (AXIS_RIGHT - AXIS_LEFT) * min(1, max(0, share)))


def _text(x: int, y: int, text: str, attributes: str = "") -> str:
    return f'<text x="{x}" y="{y + 4}" {attributes}>{escape(text)}</text>'
