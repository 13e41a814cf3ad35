"""Which steps of a release read which files. A step's pass counts only while those files stay the same."""

from __future__ import annotations

from fnmatch import fnmatchcase

VERSION_NUMBER = "the version number"
"""Stands for paxoskv/version.py if nothing else in that file has changed."""

_SHORT_TESTS = frozenset({"readme", "tests"})
_PYTEST = _SHORT_TESTS | {"long", "root", "crowd", "hosts", "windows", "previous"}
_MANUAL = _SHORT_TESTS | {"lint", "long", "windows"}
_TESTS_OF_SIMULATOR = _SHORT_TESTS | {"lint", "long", "mutants"}
_SIMULATOR = _TESTS_OF_SIMULATOR | {"seeds", "slowness", "overload", "deploys", "progress", "fuzz", "previous"}
"""The fuzzer runs simulated nodes, `progress` uses the invariants, and the manual's examples run `simulate`."""
_READERS = {
    VERSION_NUMBER: _MANUAL | {"upgrade", "previous"},
    "docs/proof.md": {"lint"},
    "docs/example/*": _MANUAL | {"hosts"},
    "docs/frameworks.md": _MANUAL | {"hosts"},
    "docs/*": _MANUAL | {"root"},
    "README.md": _MANUAL,
    "CHANGELOG.md": _MANUAL,
    "*.md": _SHORT_TESTS | {"lint"},
    "paxoskv/verification/simulator/*": _SIMULATOR,
    "tests/verification/simulator/*": _TESTS_OF_SIMULATOR,
    "tests/released/commits.toml": _PYTEST | {"upgrade"},
    "tests/*": _PYTEST | {"lint", "mutants", "progress"},
    "scripts/deploy/passed/*": set(),
    "scripts/measure/results.json": _SHORT_TESTS,
    "scripts/release/readme.sh": _SHORT_TESTS,
    "scripts/release/steps.py": {"lint", "tests"},  # A step whose command has changed is out of date anyway.
}
"""The first pattern that matches a file names the steps that read it. Every step reads all other files."""


def is_read(name: str, step: str) -> bool:
    """Return whether a step reads a file. name: the path in the repository, or VERSION_NUMBER."""
    return next((step in steps for pattern, steps in _READERS.items() if fnmatchcase(name, pattern)), True)
