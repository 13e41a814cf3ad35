"""Which steps of a release read which files. A step's pass counts only while those files stay the same."""

from __future__ import annotations

from fnmatch import fnmatchcase

VERSION_NUMBER = "the version number"
"""Stands for paxoskv/version.py if nothing else in that file has changed."""

_PYTEST = frozenset({"tests", "long", "root", "crowd", "hosts", "hosts-newest"})
_MANUAL = frozenset({"lint", "tests", "long", "previous"})
_READERS = {
    VERSION_NUMBER: {"lint", "tests", "long", "upgrade", "previous"},
    "docs/example/*": _MANUAL | {"hosts", "hosts-newest"},
    "docs/frameworks.md": _MANUAL | {"hosts", "hosts-newest"},
    "docs/*": _MANUAL | {"root"},
    "README.md": _MANUAL,
    "CHANGELOG.md": _MANUAL,
    "*.md": {"lint", "tests"},
    "tests/released/commits.toml": _PYTEST | {"upgrade", "previous"},
    "tests/*": _PYTEST | {"lint", "mutants", "progress"},
    "scripts/release/previous.*": {"lint", "tests", "previous"},
}
"""The first pattern that matches a file names the steps that read it. Every step reads all other files."""


def is_read(name: str, step: str) -> bool:
    """Return whether a step reads a file. name: the path in the repository, or VERSION_NUMBER."""
    return next((step in steps for pattern, steps in _READERS.items() if fnmatchcase(name, pattern)), True)
