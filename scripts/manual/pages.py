"""The pages of the site that the repository has as files: the README, the changelog, docs/ and deploy/."""

from __future__ import annotations

import posixpath
import re
import shutil
from pathlib import Path

from paxoskv.cli.docs import pages

ROOT = Path(__file__).parents[2]

Section = dict[str, list[dict[str, str]]]
"""A part of the navigation: its title, and the title and the path of each page."""

_LANGUAGES = {
    ".toml": "toml",
    ".yml": "yaml",
    ".yaml": "yaml",
    ".json": "json",
    ".sh": "sh",
    ".service": "ini",
    ".timer": "ini",
    ".py": "python",
}
_ATTACHMENTS = {".svg", ".png", ".py", ".sh"}


def copy(root: Path, source: Path) -> None:
    """Copy the manual to `source`. Other files become pages too, because a browser would only download them.

    Trying the examples leaves secrets and data in docs/ and deploy/, so only the manual's own files are taken.
    """
    for file in (root / "docs").rglob("*"):
        if file.suffix in _ATTACHMENTS:
            target = source / file.relative_to(root)
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(file, target)
    for page in (root / "README.md", root / "CHANGELOG.md", *(root / "docs").glob("*.md")):
        (source / page.relative_to(root)).write_text(_with_links_to_pages(page.read_text("utf-8")), "utf-8")
    (source / "deploy").mkdir()
    listed = {page.path.name for page in pages().values()}
    files = sorted(file for file in (root / "deploy").iterdir() if file.name in listed)
    for file in (root / "LICENSE", *files):
        text = f"# {file.name}\n\n````{_LANGUAGES.get(file.suffix, 'text')}\n{file.read_text('utf-8')}````\n"
        (source / f"{file.relative_to(root)}.md").write_text(f"---\nsearch:\n  boost: 0.3\n---\n{text}", "utf-8")
    links = "".join(f"- [{file.name}]({file.name}.md)\n" for file in files)
    (source / "deploy" / "index.md").write_text(f"# Files for deployments\n\n{links}", "utf-8")


def _with_links_to_pages(text: str) -> str:
    # The site has no source code.
    text = re.sub(r"\[([^]]+)\]\((?:\.\./)?(?:paxoskv|scripts|tests)/[^)]+\)", r"`\1`", text)
    text = re.sub(r"\]\(((?:\.\./)?(?:deploy/[^)]+|LICENSE))\)", r"](\1.md)", text)
    return re.sub(r"\]\(((?:\.\./)?deploy)/?\)", r"](\1/index.md)", text)


def navigation(root: Path) -> list[Section]:
    """Return a section for each table of pages in the index, which is the manual's one list of contents."""
    index = _with_links_to_pages((root / "docs/index.md").read_text("utf-8"))
    tables = re.findall(r"^\| (.+?) \|.*\n\|[-|]+\n((?:\| \[.+\n)+)", index, re.MULTILINE)
    whole_page = re.compile(r"^\| \[(.+?)\]\(([^#)]+)\)", re.MULTILINE)
    return [
        {title: [{name: posixpath.normpath(f"docs/{link}")} for name, link in whole_page.findall(rows)]}
        for title, rows in tables
    ]
