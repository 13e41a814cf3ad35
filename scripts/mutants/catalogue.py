"""Reads the mutants out of the text files beside this one, one for each package of the product.

    lost-attempt-called-unavailable P25: an attempt without an answer leaves the outcome open
    by tests/client/transport/test_exactly_once.py
    in client/transport/request.py
    - self.uncertain |= self.in_flight and self.is_write
    + pass

A name, the code of the rule in docs/rules.md and what the code does right; the tests that should notice, the likeliest
first; the file, below the package; then lines to take out of it (-), to put in (+), and to find the place by (two
spaces), which has to be the only one of its kind in that file. A second place begins with another `in`. Outside the
simulated world, the code is marked: P25*. An empty line ends a mutant, and # begins a comment.

Only a mutant that breaks a rule of safety belongs here. `generate` makes all others when they are needed.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from itertools import groupby, pairwise, zip_longest
from pathlib import Path

from scripts.mutants.mutant import Edit, Mutant

HEAD = re.compile(r"(?P<name>[a-z0-9-]+) (?P<rule_code>[PSRH]\d+)(?P<outside>\*?): (?P<rule>.*[^.\s])")
TESTS = re.compile(r"by (?P<tests>\S+(?: \S+)*)")
FILE = "in "


class Unreadable(ValueError):
    """A text is no list of mutants."""


@cache
def catalogue() -> tuple[Mutant, ...]:
    """Return all mutants. Raises: Unreadable."""
    files = sorted(Path(__file__).parent.glob("*.txt"))
    return tuple(mutant for file in files for mutant in mutants_in(file.read_text(encoding="utf-8")))


def matching(words: tuple[str, ...]) -> tuple[Mutant, ...]:
    """Return the mutants whose name holds one of `words` or whose rule code is one; all for no words."""
    every = catalogue()
    return tuple(one for one in every if not words or any(word in one.name or word == one.rule_code for word in words))


def of_files(mutants: Sequence[Mutant], files: Iterable[str]) -> tuple[Mutant, ...]:
    """Return the mutants of these files: one of each file in turn, so that a short run reaches many files."""
    by_file = [[one for one in mutants if one.edits[0].file == file] for file in dict.fromkeys(files)]
    return tuple(one for turn in zip_longest(*by_file) for one in turn if one is not None)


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
    starts = [index for index, line in enumerate(lines) if line.startswith(FILE)]
    if starts[:1] != [2]:
        raise Unreadable(f"{head['name']} does not name its file in its third line, as in 'in kv/state/store.py'")
    edits = tuple(
        _edit(head["name"], lines[start].removeprefix(FILE), lines[start + 1 : end])
        for start, end in pairwise((*starts, len(lines)))
    )
    return Mutant(
        head["name"], head["rule_code"], head["rule"], edits, tuple(tests["tests"].split()), not head["outside"]
    )


def _edit(name: str, file: str, lines: Iterable[str]) -> Edit:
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
    return Edit(file, tuple(old), tuple(new))
