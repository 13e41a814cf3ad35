"""The files in deploy/: their headers, and a record of the texts that have passed with their real tools."""

from __future__ import annotations

import hashlib
import json
import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
DEPLOY = ROOT / "deploy"
BUILD = ROOT / "build" / "deploy"
RECORD = Path(__file__).with_name("passed.json")
_PROSE = re.compile(r"^ *#(?!   ).*\n", re.MULTILINE)
"""Comments do not count, except for the indented commands and examples in a header."""


def record(name: str, text: str) -> None:
    """Note that this text of a file has passed."""
    digests = json.loads(RECORD.read_text()) | {name: _digest(text)}
    RECORD.write_text(json.dumps(digests, indent=2, sort_keys=True) + "\n")


def has_passed(name: str) -> bool:
    """Whether the present text of a file has passed."""
    return bool(json.loads(RECORD.read_text()).get(name) == _digest((DEPLOY / name).read_text()))


def header_blocks(text: str) -> list[str]:
    """Return the indented blocks in the comments of a file, without their comment signs."""
    blocks = re.findall(r"(?:^#   .*\n)+", text, re.MULTILINE)
    return [re.sub(r"^#   ", "", block, flags=re.MULTILINE) for block in blocks]


def _digest(text: str) -> str:
    return hashlib.sha256(_PROSE.sub("", text).encode()).hexdigest()
