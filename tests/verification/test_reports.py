"""The viewer that all reports share."""

from __future__ import annotations

import re

import msgspec
import pytest

from paxoskv.verification.report.document import Chart, Legend, Picture, Plot, Report, Section, Span, Table, Text, group
from paxoskv.verification.report.viewer import chart_picture, render
from tests.reports import body, text_in


def report_with(text):
    """Return a report that has `text` in every place for a string."""
    blocks = [
        Text(text, text),
        Table([text], [[text]], [text], [0]),
        Legend({text: text}),
        Picture(text, 9.0, 9.0, [group(text, text)], text),
        Chart(1.0, {text: [Span(0.0, 1.0, text, text, text)]}, [Plot(text, {text: []})]),
    ]
    return Report(text, text, None, {text: text}, [Section(text, blocks, text)])


def test_text_stays_text():
    markup = "\"'></title></script><script>alert(1)</script><!--&amp;"
    assert text_in(render(report_with(markup))) == text_in(render(report_with("@"))).replace("@", markup)


def test_unprintable_characters_are_spelled_out():
    page = render(report_with("\x00\x1b\udcff")).encode().decode()
    assert body(page).findtext("header/h1") == r"\x00\x1b\udcff"


def test_the_page_contains_its_document():
    report = report_with("</script>")
    assert msgspec.json.decode(re.search('id="report">(.*?)</script>', render(report))[1], type=Report) == report


@pytest.mark.parametrize(("is_logarithmic", "value"), [(False, 10), (True, 100)])
def test_a_line_matches_its_axis_and_has_gaps(is_logarithmic, value):
    plot = Plot("", {"blue": [(0, 0), (1, 17), (2, None), (3, value)]}, is_logarithmic)
    *shapes, path = chart_picture(Chart(4, {}, [plot])).shapes
    labels = {shape.children[0]: shape.attributes for shape in shapes if shape.name == "text"}
    _, after_gap = path.attributes["d"].split(" M")
    assert after_gap == f"{labels['3 s']['x']},{float(labels[str(value)]['y']) - 4}"
