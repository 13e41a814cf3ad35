"""Turns the project's docstrings into Markdown, as an extension of Griffe, which reads the source for mkdocstrings."""

from __future__ import annotations

import re
from typing import Any

import griffe

_TERM = re.compile(r"^((?:[a-z_]\w*, )*[a-z_]\w*): ")
"""The start of a line about arguments or fields, such as `if_absent, if_present: conditions`."""


def as_markdown(docstring: str) -> str:
    """Return a docstring with a list item for each line about arguments, and without its guide to the source."""
    lines: list[str] = []
    is_in_list = False
    for line in docstring.partition("\n\nWhere to start reading")[0].splitlines():
        # A wrapped sentence can also have a word and a colon at the start of a line.
        begins_sentence = not lines or not lines[-1] or lines[-1].endswith((".", ".)"))
        term = _TERM.match(line) if begins_sentence else None
        if term:
            names = ", ".join(f"`{name}`" for name in term[1].split(", "))
            lines += [*([] if is_in_list else [""]), f"- {names}: {line[term.end() :]}"]
        else:
            lines.append(line.strip() if is_in_list else line)
        is_in_list = bool(term) or (is_in_list and bool(line))
    return re.sub(r"\s+Raises: ", "\n\n**Raises:** ", "\n".join(lines))


class Markdown(griffe.Extension):
    """Rewrites each docstring as Griffe finds it."""

    def on_instance(self, *, obj: griffe.Object, **_: Any) -> None:
        if obj.docstring is not None:
            obj.docstring.value = as_markdown(obj.docstring.value)
