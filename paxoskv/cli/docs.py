"""`docs`: print the manual, from a checkout or from the wheel."""

from __future__ import annotations

import re
from pathlib import Path
from typing import NamedTuple

import click

import paxoskv
from paxoskv.cli.common.failures import DONE
from paxoskv.cli.common.options import output_option
from paxoskv.cli.common.output import print_document, table

_PACKAGE = Path(paxoskv.__file__).resolve().parent
_IN_WHEEL = _PACKAGE / "manual"
"""The wheel's copy of the README and of the files that it links to; see pyproject.toml."""

_OTHERS_MAX = 5
_ABBREVIATION_MIN = 3


class Page(NamedTuple):
    """A page of the manual, with a short summary. With a heading, it is only that section of the file."""

    path: Path
    summary: str
    heading: str | None = None

    @property
    def topic(self) -> str:
        """The name of the file, or the first word of the section's heading."""
        return (re.split(r"\W", self.heading)[0] if self.heading else self.path.name.removesuffix(".md")).lower()

    def read(self) -> str:
        text = self.path.read_bytes().decode()
        if self.heading is None:
            return text
        start = f"## {self.heading}\n"
        return start + text.partition(f"\n{start}")[2].partition("\n## ")[0]


def pages() -> dict[str, Page]:
    """Return the pages by their topics: the README, the index and all that it lists, and the files in deploy/."""
    root = _IN_WHEEL if _IN_WHEEL.is_dir() else _PACKAGE.parent
    index = root / "docs/index.md"
    first = Page(root / "README.md", "overview and quick start"), Page(index, "the list of all pages")
    return {page.topic: page for page in (*first, *_listed_in(index), *_listed_in(root / "docs/deployment.md"))}


def _listed_in(index: Path) -> list[Page]:
    """Return the files and sections that the first column of a page's tables links to."""
    rows = re.findall(r"^\| \[(.+?)\]\((.+?)(#.+?)?\) \| (.+) \|$", index.read_text(encoding="utf-8"), re.MULTILINE)
    found = (Page(index.parent / file, summary, title if anchor else None) for title, file, anchor, summary in rows)
    return [page for page in found if page.path.is_file()]


@click.command("docs")
@click.argument("topic", required=False)
@output_option
def docs_command(topic: str | None, as_json: bool) -> int:
    """Print the manual page for TOPIC, or list the topics.

    Any other word prints the page that says most about it.

    \b
      paxoskv docs
      paxoskv docs cron
      paxoskv docs client | less
      paxoskv docs rules | grep P29
      paxoskv docs node.example.toml > node.toml
    """
    manual = pages()
    if topic is None:
        _show_topics(manual, as_json)
        return DONE
    found = _find(manual, topic.lower())
    if not found:
        raise click.UsageError(f"The manual has no page about {topic!r}. Topics: {', '.join(manual)}.")
    name, *others = found
    text = manual[name].read()
    if as_json:
        print_document({"topic": name, "text": text})
    else:
        click.echo(text.encode(), nl=False)
        if others:
            click.echo(f"\nThis is the page {name!r}. See also: {', '.join(others[:_OTHERS_MAX])}.", err=True)
    return DONE


def _find(manual: dict[str, Page], word: str) -> list[str]:
    """Return the topic of that name, or else the topics of the pages that have the word, the best first."""
    if word in manual:
        return [word]
    matches = {topic: _match(page, word) for topic, page in manual.items() if word.strip()}
    return sorted((topic for topic in matches if any(matches[topic])), key=matches.__getitem__, reverse=True)


class Match(NamedTuple):
    """Where a page has a word. The fields are in the order of their weight."""

    begins_summary: bool
    is_in_summary: bool
    is_abbreviated: bool  # a word of the summary begins with it, as "authentication" does with "auth"
    is_in_heading: bool
    mentions: int


def _match(page: Page, typed: str) -> Match:
    word = re.compile(rf"(?<!\w){re.escape(typed)}(?:e?s)?(?!\w)", re.IGNORECASE)
    is_abbreviated = any(one.startswith(typed) for one in page.summary.lower().split())
    text = page.read()
    headings = re.findall(r"^#+ .+$", text, re.MULTILINE) if page.path.suffix == ".md" else []
    return Match(
        begins_summary=word.match(page.summary) is not None,
        is_in_summary=word.search(page.summary) is not None,
        is_abbreviated=is_abbreviated and len(typed) >= _ABBREVIATION_MIN,
        is_in_heading=any(map(word.search, headings)),
        mentions=len(word.findall(text)),
    )


def _show_topics(manual: dict[str, Page], as_json: bool) -> None:
    if as_json:
        print_document({"topics": [{"topic": topic, "summary": page.summary} for topic, page in manual.items()]})
    else:
        click.echo(table([["TOPIC", "CONTENTS"], *([topic, page.summary] for topic, page in manual.items())]))
