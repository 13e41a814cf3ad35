"""Splits a line of the shell into words, as `shlex.split` does, whose time grows with the square of a word's length."""

from __future__ import annotations

import re

from paxoskv.internal.input_hints import TYPOGRAPHIC_QUOTES, check_quotes
from paxoskv.internal.text_encoding import CR_ALONE

_QUOTED = re.compile(r"""\\.|'[^']*+'|"[^"\\]*+(?:\\.[^"\\]*+)*+\"""", re.DOTALL)
"""The repetitions are possessive, because any other would keep some memory for each escaped character."""
_ESCAPED_IN_QUOTES = re.compile(r'\\(["\\])')
_UNPAIRED = re.compile(r"""['"\\]""")
_WORD = re.compile(r"[^ \t\r\n]+")
_COMMENT = re.compile(r"(?<!\S)#")
_TYPOGRAPHIC = re.compile(rf"(?<!\S)[{TYPOGRAPHIC_QUOTES}]\S*")


def split_words(line: str) -> list[str]:
    """Return the words of a line. As in any shell, a # inside a word does not start a comment. Raises: ValueError."""
    outside = _QUOTED.sub(lambda quoted: "_" * len(quoted[0]), line)
    comment = _COMMENT.search(outside)
    end = comment.start() if comment else len(line)
    _refuse_further_lines(outside[:end] + line[end:])
    if typographic := _TYPOGRAPHIC.search(outside, 0, end):
        check_quotes(line[typographic.start() : typographic.end()])
    if unpaired := _UNPAIRED.search(outside, 0, end):
        raise ValueError("No escaped character" if unpaired[0] == "\\" else "No closing quotation")
    return [_QUOTED.sub(_unquoted, line[word.start() : word.end()]) for word in _WORD.finditer(outside, 0, end)]


def _refuse_further_lines(unquoted: str) -> None:
    """A comment would hide the further lines, and a command would take them for its arguments. Raises: ValueError."""
    inner = unquoted.strip(" \t\r\n")
    if "\n" in inner:  # Only text that is pasted at the prompt can have that.
        raise ValueError("it holds several lines: paste one at a time, or give them to the shell on standard input")
    if "\r" in inner:
        raise ValueError(CR_ALONE)


def _unquoted(quoted: re.Match[str]) -> str:
    text = quoted[0]
    if text[0] == "\\":
        return text[1]
    return text[1:-1] if text[0] == "'" else _ESCAPED_IN_QUOTES.sub(r"\1", text[1:-1])
