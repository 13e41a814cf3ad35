"""What a mutant is: the production code with one rule of it broken, on purpose."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

PACKAGE = "paxoskv"


class DoesNotApply(ValueError):
    """The code has moved away from under a mutant: its lines are not there, or more than once."""


@dataclass(frozen=True, slots=True)
class Edit:
    """Replace the lines `old` by `new`. Both are indented as in the code, less what all of them have in common."""

    file: str  # below the package, such as kv/state/store.py
    old: tuple[str, ...]
    new: tuple[str, ...]

    def index_in(self, lines: list[str]) -> int:
        """Return the index at which `old` begins, however far it is indented.

        Raises: DoesNotApply, unless it stands in exactly one place.
        """
        wanted, stripped = [line.strip() for line in self.old], [line.strip() for line in lines]
        starts = (first for first, line in enumerate(stripped) if line == wanted[0])
        places = [first for first in starts if stripped[first : first + len(wanted)] == wanted]
        if len(places) != 1:
            raise DoesNotApply(f"{self.file} has this in {len(places)} places, not in one: {' / '.join(wanted)}")
        return places[0]


@dataclass(frozen=True, slots=True)
class Mutant:
    """One rule broken, and the tests that should see it first.

    rule_code: as in docs/rules.md: P*, S*, R*, H*.
    rule:    what the code does right and the mutant does wrong, in one line.
    edits:   usually one; more where a second line of defence would hide the loss of the first.
    tests:   paths of tests, the likeliest first. Whatever survives them meets all the others.
    simulated: whether the code runs in the simulated world, so that seeds may kill it too.
    """

    name: str
    rule_code: str
    rule: str
    edits: tuple[Edit, ...]
    tests: tuple[str, ...]
    simulated: bool = True

    def applied_to(self, root: Path) -> dict[Path, str]:
        """Return the mutated text of each of its files in the repository `root`. Raises: DoesNotApply, SyntaxError."""
        return {root / PACKAGE / file: self._mutated(root, file) for file in {edit.file for edit in self.edits}}

    def _mutated(self, root: Path, file: str) -> str:
        try:
            lines = (root / PACKAGE / file).read_text(encoding="utf-8").split("\n")
        except FileNotFoundError:
            raise DoesNotApply(f"there is no file {PACKAGE}/{file}") from None
        places = {edit.index_in(lines): edit for edit in self.edits if edit.file == file}
        for first in sorted(places, reverse=True):  # keeps earlier lines in place
            edit = places[first]
            indentation = " " * (_indentation(lines[first]) - _indentation(edit.old[0]))
            lines[first : first + len(edit.old)] = [indentation + line if line else "" for line in edit.new]
        text = "\n".join(lines)
        compile(text, file, "exec")
        return text


def _indentation(line: str) -> int:
    return len(line) - len(line.lstrip())
