"""The files in deploy/: where they are, and the commands in their headers and in the manual."""

from __future__ import annotations

import re
from pathlib import Path

from scripts.etcd.tools import output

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


def manual_block(page: str, words: str, commit: str | None = None) -> str:
    """Return the one fenced block of a page that has these words, as it is now or as it was in a commit."""
    path = f"docs/{page}"
    text = (ROOT / path).read_text() if commit is None else output("git", "-C", ROOT, "show", f"{commit}:{path}")
    blocks: list[str] = re.findall(r"^```\w*\n(.*?)^```", text, re.DOTALL | re.MULTILINE)
    (found,) = (block for block in blocks if words in block)
    return found


def copy_sources(directory: Path) -> None:
    """Copy the present files of the repository into a folder, which is made if necessary."""
    files = output("git", "-C", ROOT, "ls-files", "--cached", "--others", "--exclude-standard").splitlines()
    directory.mkdir(exist_ok=True)
    output("env", "-C", ROOT, "cp", "--parents", *files, directory)
