"""The files in deploy/: where they are, and the commands in their headers and in the manual."""

from __future__ import annotations

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
DEPLOY = ROOT / "deploy"
BUILD = ROOT / "build" / "deploy"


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
