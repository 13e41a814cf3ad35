"""Turns a report into one self-contained HTML page."""

from __future__ import annotations

import json
from collections.abc import Sequence
from importlib.resources import files

from msgspec import to_builtins

from paxoskv.proof.report.chart import chart_picture
from paxoskv.proof.report.document import Block, Chart, Legend, Picture, Report, Section, Table, Text
from paxoskv.proof.report.markup import Element, element, markup, rect

_COLOURS = {True: "green", False: "red", None: "amber"}


def render(report: Report) -> str:
    """Return the page."""
    title, subtitle = element("h1", report.title), element("p", report.subtitle, style="grey")
    facts = (element("div", element("b", value), caption) for caption, value in report.facts.items())
    body = element(
        "main",
        element("header", title, subtitle, style=_COLOURS[report.passed]),
        element("section", *facts, style="facts"),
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
    return (files("paxoskv.proof.report") / name).read_text(encoding="utf-8")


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
