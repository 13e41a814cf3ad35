"""Reads the pages of reports."""

from __future__ import annotations

import re
from xml.etree import ElementTree


def body(page):
    """Return the visible part of a page. Assert that it is well formed, and that the page loads no other file."""
    assert not re.search(r'(src|href)="|url\(|@import', page)
    assert page.count("<script") == page.count("</script") == 2, "the document and the viewer"
    return ElementTree.fromstring(re.search("<main>.*</main>", page, re.DOTALL)[0])


def text_in(page):
    """Return the text of a page, tooltips included."""
    return "\n".join(body(page).itertext())
