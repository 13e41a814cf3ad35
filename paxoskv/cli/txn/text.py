"""Parses the text syntax of transactions: three sections, with one comparison or operation per line."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from paxoskv.cli.txn import fields
from paxoskv.cli.txn.fields import Plan, Step
from paxoskv.client import ops
from paxoskv.errors import BadRequest
from paxoskv.textfiles import check_quotes
from paxoskv.untrusted import shown

_ESCAPES = {b"n": b"\n", b"t": b"\t", b"r": b"\r", b"0": b"\0", b"\\": b"\\", b'"': b'"', b"'": b"'"}
_ESCAPE = re.compile(rb"\\(x[0-9a-fA-F]{2}|.|$)", re.DOTALL)
_WORD = re.compile(
    rb"""\s* (?:
        "(?P<double>(?:[^"\\]|\\.)*)" |
        '(?P<single>[^']*)' |
        (?P<open>["']) |
        (?P<bare>[^\s"']+)
    )""",
    re.VERBOSE | re.DOTALL,
)
_PUNCTUATION = re.compile(rb"(!=|[()=<>])")


@dataclass(frozen=True, slots=True)
class Word:
    """A word. A quoted word is never an option, a comment or punctuation."""

    text: bytes
    is_quoted: bool

    def means(self, *texts: bytes) -> bool:
        """Whether this word is unquoted and equal to one of `texts`."""
        return not self.is_quoted and self.text in texts


def split(line: bytes, *, punctuated: bool = False) -> list[Word]:
    """Return the words of a line; with `punctuated`, ( ) = != < > are words of their own. Raises: BadRequest.

    Between double quotes a backslash escapes: \\n \\t \\r \\0 \\\\ \\" and \\xHH. Single quotes keep everything as
    it is. A # at the beginning of a word begins a comment.
    """
    words: list[Word] = []
    place, end = 0, len(line.rstrip())
    while place < end:
        found = _WORD.match(line, place, end)
        assert found is not None, f"every rest of a line is a word: {line!r} from {place}"
        if found["open"]:
            raise BadRequest("a quote is opened and never closed")
        if found["bare"] is None:
            words.append(Word(_unescape(found["double"]) if found["single"] is None else found["single"], True))
        elif found["bare"].startswith(b"#"):
            break
        else:
            words += _bare(found["bare"], punctuated)
        place = found.end()
    return words


def _bare(text: bytes, punctuated: bool) -> list[Word]:
    parts = _PUNCTUATION.split(text) if punctuated else [text]
    try:
        for part in parts:
            check_quotes(part.decode(errors="replace"))
    except ValueError as error:
        raise BadRequest(str(error)) from None
    return [Word(part, False) for part in parts if part]


def _unescape(text: bytes) -> bytes:
    return _ESCAPE.sub(_unescaped, text)


def _unescaped(found: re.Match[bytes]) -> bytes:
    name = found[1]
    if name.startswith(b"x") and len(name) == 3:
        return bytes([int(name[1:], 16)])
    if name not in _ESCAPES:
        raise BadRequest(
            f'\\{name.decode(errors="replace")} is not a valid escape: write \\n \\t \\r \\0 \\\\ \\" or \\xHH'
        )
    return _ESCAPES[name]


SECTIONS = ("if", "then", "else")

_SHORT = {"val": "value", "ver": "version", "c": "created", "create": "created", "m": "modified", "mod": "modified"}
_SHORT_OPTIONS = {"range": "end", "ttl": "ttl_s"}
_SHORT_OPERATIONS = {"del": "delete"}
"""The abbreviations of etcdctl."""


def parse(text: bytes) -> Plan:
    """Return the transaction that a text describes. Raises: BadRequest, with the number of the line."""
    lines = text.splitlines()
    plan = Plan()
    has_headings = any(_heading(line) is not None for line in lines)
    section = 0
    for number, line in enumerate(lines, start=1):
        with _line(number):
            heading = _heading(line)
            if heading is not None:
                section = _next_section(section, heading)
            elif not line.strip():
                section += not has_headings
            else:
                add(plan, section, line)
    return plan


def add(plan: Plan, section: int, line: bytes) -> None:
    """Add a line to a section of a plan: 0 compares, 1 then, 2 else. Raises: BadRequest."""
    if section == 0:
        words = split(line, punctuated=True)
        if words:
            plan.compare.append(_compare(words))
        return
    words = split(line)
    if words and section >= len(SECTIONS):
        raise BadRequest("a transaction has three sections, and this is a fourth: an empty line ends a section")
    if words:
        (plan.then if section == 1 else plan.otherwise).append(_step(words))


def _heading(line: bytes) -> str | None:
    """Return which section a line begins, if it is a heading."""
    word = line.strip().removesuffix(b":").decode(errors="replace")
    return word if word in SECTIONS else None


def _next_section(section: int, heading: str) -> int:
    following = SECTIONS.index(heading)
    if following < section or following == section > 0:
        raise BadRequest("the sections are if, then, else, in this order, each at most once")
    return following


def _compare(words: Sequence[Word]) -> ops.Compare:
    """Parse a comparison: TARGET(KEY) RELATION OPERAND. Raises: BadRequest."""
    target = words[0].text.decode(errors="replace")
    target = _SHORT.get(target, target)
    close = next((place for place, word in enumerate(words) if word.means(b")")), 0)
    if target not in fields.TARGETS or close < 3 or not words[1].means(b"("):
        raise BadRequest('a compare looks like version("key") = 0; see paxoskv txn --help')
    given = _arguments(words[2:close], {"key": bytes}, {"prefix": bool, "end": bytes})
    rest = words[close + 1 :]
    if len(rest) not in (0, 2):
        raise BadRequest("a compare must end with a relation and an operand")
    relation = rest[0].text.decode(errors="replace") if rest else None
    operand = _operand(target, rest[1]) if rest else None
    return fields.compare(target, _span(given, "key"), relation, operand)


def _operand(target: str, word: Word) -> bytes | int:
    return _number(word) if target in fields.NUMBERS else word.text


def _step(words: Sequence[Word]) -> Step:
    """Parse an operation: its name, arguments and options. Raises: BadRequest."""
    op = words[0].text.decode(errors="replace")
    op = _SHORT_OPERATIONS.get(op, op)
    if op not in fields.OPERATIONS:
        raise BadRequest(f"there is no operation {shown(op)}: choose {', '.join(fields.OPERATIONS)}")
    form = fields.OPERATIONS[op]
    kinds = list(form.fields.items())
    positions, options = dict(kinds[: form.unnamed]), dict(kinds[form.unnamed :])
    options.pop("start", None)  # that is the first argument, where there is an end
    if "prefix" in options:
        options["prefix"] = bool
    given = _arguments(words[1:], positions, options)
    return fields.step(op, _span(given, next(iter(positions))))


def _span(given: dict[str, Any], first: str) -> dict[str, Any]:
    """Turn the first argument into `prefix` or `start` if --prefix or --end was given. Raises: BadRequest."""
    is_prefix = first != "prefix" and given.pop("prefix", False)
    if is_prefix and "end" in given:
        raise BadRequest("--prefix or --end, not both")
    if first in given and is_prefix:
        given["prefix"] = given.pop(first)
    elif first in given and "end" in given:
        given["start"] = given.pop(first)
    return given


def _arguments(words: Sequence[Word], positions: dict[str, type], options: dict[str, type]) -> dict[str, Any]:
    """Return arguments and options by name. Raises: BadRequest for any that is not known, or comes twice."""
    given: dict[str, Any] = {}
    left, free, are_options_over = iter(words), list(positions), False
    for word in left:
        if word.means(b"--") and not are_options_over:
            are_options_over = True
        elif word.text.startswith(b"--") and not word.is_quoted and not are_options_over:
            name, value = _option(word, left, options)
            given[name] = value
        elif free:
            name = free.pop(0)
            given[name] = _value(word, positions[name])
        else:
            raise BadRequest(f"unexpected {_shown(word)}")
    return given


def _option(word: Word, following: Iterator[Word], options: dict[str, type]) -> tuple[str, Any]:
    """Return name and value of an option, the value taken from what follows. Raises: BadRequest."""
    name = word.text[2:].decode(errors="replace").replace("-", "_")
    name = _SHORT_OPTIONS.get(name, name)
    if name not in options:
        raise BadRequest(f"there is no option {_shown(word)} here")
    if options[name] is bool:
        return name, True
    value = next(following, None)
    if value is None:
        raise BadRequest(f"{_shown(word)} needs a value")
    return name, _value(value, options[name])


def _value(word: Word, kind: type) -> Any:
    return _number(word, kind) if kind in (int, float) else word.text


def _number(word: Word, kind: type = int) -> Any:
    try:
        return kind(word.text)
    except ValueError:
        raise BadRequest(f"{_shown(word)} is not a number") from None


def _shown(word: Word) -> str:
    return shown(word.text.decode(errors="backslashreplace"))


@contextmanager
def _line(number: int) -> Iterator[None]:
    """Prefix errors with their line number."""
    try:
        yield
    except BadRequest as error:
        raise type(error)(f"line {number}: {error}") from None
