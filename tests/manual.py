"""The manual as its tests read it: README.md, CHANGELOG.md, the pages under docs/, and the fenced blocks in them."""

from __future__ import annotations

import os
import re
import subprocess
import tomllib
from pathlib import Path
from typing import NamedTuple

from paxoskv.kv.validation import PREVIOUS_VERSION

ROOT = Path(__file__).parents[1]
_COMMITS = tomllib.loads((ROOT / "tests/released/commits.toml").read_text(encoding="utf-8"))
_RELEASE = os.environ.get("MANUAL_OF_PREVIOUS_RELEASE") and _COMMITS[PREVIOUS_VERSION]
"""The commit whose manual is read instead of this checkout's. Programs that follow it have to keep working."""


def _git(*words: str) -> str:
    return subprocess.check_output(["git", *words], cwd=ROOT, encoding="utf-8")


_FILES = (
    _git("ls-tree", "--name-only", f"{_RELEASE}:docs").split()
    if _RELEASE
    else [path.name for path in (ROOT / "docs").iterdir()]
)
PAGES = ("README.md", "CHANGELOG.md", *(f"docs/{name}" for name in sorted(_FILES) if name.endswith(".md")))
_OPERATORS_GUIDE = ("deployment", "security", "backup", "operations", "monitoring", "troubleshooting")
ON_THREE_MACHINES = tuple(f"docs/{name}.md" for name in (*_OPERATORS_GUIDE, "rare-cases", "repairs"))
"""The pages whose examples build on each other, in their order. `tests/cluster/test_three_machines.py` runs them."""


class Block(NamedTuple):
    """A fenced block; `output` is the text of the block of that language right after it, if there is one."""

    language: str
    text: str
    output: str | None


def read(page: str) -> str:
    return _git("show", f"{_RELEASE}:{page}") if _RELEASE else (ROOT / page).read_text(encoding="utf-8")


def blocks(page: str) -> list[Block]:
    """Return the fenced blocks of a page, in their order."""
    fence = r"^```{}\n(.*?)^```\n"
    found = re.finditer(fence.format(r"(\w*)") + f"(?:{fence.format('output')})?", read(page), re.DOTALL | re.MULTILINE)
    return [Block(*match.groups()) for match in found]


def shown(page: str, word: str) -> str:
    """Return the one block of a page that contains a word."""
    (text,) = (block.text for block in blocks(page) if word in block.text)
    return text
