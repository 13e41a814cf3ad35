"""Reads the mutants out of the text files beside this one, one for each package of the product.

    lost-attempt-called-unavailable P25: an attempt without an answer leaves the outcome open
    by tests/client/transport/test_exactly_once.py
    - self.uncertain |= self.in_flight and self.is_write
    + pass

A name, the code of the rule in docs/rules.md and what the code does right; the tests that should notice, the likeliest
first; then lines to take out of the code (-), to put in (+), and to find the place by (two spaces), which has to be
the only one of its kind. A second place follows after @@. Outside the simulated world, the code is marked: P25*. An
empty line ends a mutant, and # begins a comment.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from functools import cache
from itertools import groupby
from pathlib import Path

from scripts.mutants.mutant import Edit, Mutant

HEAD = re.compile(r"(?P<name>[a-z0-9-]+) (?P<pitfall>[PSRH]\d+)(?P<outside>\*?): (?P<rule>.*[^.\s])")
TESTS = re.compile(r"by (?P<tests>\S+(?: \S+)*)")
NEXT_PLACE = "@@"


class Unreadable(ValueError):
    """A text is no list of mutants."""


@cache
def catalogue() -> tuple[Mutant, ...]:
    """Return all mutants. Raises: Unreadable."""
    files = sorted(Path(__file__).parent.glob("*.txt"))
    return tuple(mutant for file in files for mutant in mutants_in(file.read_text(encoding="utf-8")))


def matching(words: tuple[str, ...]) -> tuple[Mutant, ...]:
    """Return the mutants whose name holds one of `words` or whose pitfall is one; all of them for no words."""
    every = catalogue()
    return tuple(one for one in every if not words or any(word in one.name or word == one.pitfall for word in words))


def mutants_in(text: str) -> Iterator[Mutant]:
    """Yield the mutants of one file. Raises: Unreadable."""
    lines = (line for line in text.splitlines() if not line.startswith("#"))
    for is_empty, paragraph in groupby(lines, key=lambda line: not line.strip()):
        if not is_empty:
            yield _mutant(list(paragraph))


def _mutant(lines: list[str]) -> Mutant:
    head, tests = HEAD.fullmatch(lines[0]), TESTS.fullmatch(lines[1]) if len(lines) > 1 else None
    if head is None or tests is None:
        raise Unreadable(f"a mutant begins with 'name P25: rule' and 'by tests/...', not with {lines[:2]}")
    places = [list(part) for between, part in groupby(lines[2:], key=NEXT_PLACE.__eq__) if not between]
    edits = tuple(_edit(head["name"], place) for place in places)
    if not edits:
        raise Unreadable(f"{head['name']} changes nothing")
    return Mutant(
        head["name"], head["pitfall"], head["rule"], edits, tuple(tests["tests"].split()), not head["outside"]
    )


def _edit(name: str, lines: Iterable[str]) -> Edit:
    old, new = [], []
    for line in lines:
        mark, text = line[:2].ljust(2), line[2:]
        if mark not in {"- ", "+ ", "  "}:
            raise Unreadable(f"{name}: a line begins with '- ', '+ ' or two spaces, not with {line!r}")
        if mark != "+ ":
            old.append(text)
        if mark != "- ":
            new.append(text)
    if not old or old == new:
        raise Unreadable(f"{name} has a place without a line to find it by, or one where nothing changes")
    return Edit(tuple(old), tuple(new))
