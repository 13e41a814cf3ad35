"""The files in deploy/: their headers, and a record of the texts that have passed with their real tools."""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

ROOT = Path(__file__).parents[2]
DEPLOY = ROOT / "deploy"
BUILD = ROOT / "build" / "deploy"
RECORD = Path(__file__).with_name("passed.json")
_PROSE = re.compile(r"^ *#(?!   ).*\n", re.MULTILINE)
"""Comments do not count, except for the indented commands and examples in a header."""


@contextmanager
def recording(*names: str) -> Iterator[None]:
    """If the block succeeds, note that these files have passed, with the texts that they had when it began."""
    digests = {name: _digest((DEPLOY / name).read_text()) for name in names}
    yield
    RECORD.write_text(json.dumps(json.loads(RECORD.read_text()) | digests, indent=2, sort_keys=True) + "\n")


def has_passed(name: str) -> bool:
    """Whether the present text of a file has passed."""
    return bool(json.loads(RECORD.read_text()).get(name) == _digest((DEPLOY / name).read_text()))


def header_blocks(text: str) -> list[str]:
    """Return the indented blocks in the comments of a file, without their comment signs."""
    blocks = re.findall(r"(?:^#   .*\n)+", text, re.MULTILINE)
    return [re.sub(r"^#   ", "", block, flags=re.MULTILINE) for block in blocks]


def save_header(name: str, directory: Path, files: str) -> None:
    """Save each block in the header of a file of deploy/. files: a name for each block, separated by spaces."""
    for file, block in zip(files.split(), header_blocks((DEPLOY / name).read_text()), strict=True):
        (directory / file).write_text(block)


def manual_block(page: str, words: str) -> str:
    """Return the one fenced block of a page that has these words."""
    blocks: list[str] = re.findall(r"^```\w*\n(.*?)^```", (ROOT / "docs" / page).read_text(), re.DOTALL | re.MULTILINE)
    (found,) = (block for block in blocks if words in block)
    return found


def _digest(text: str) -> str:
    return hashlib.sha256(_PROSE.sub("", text).encode()).hexdigest()
