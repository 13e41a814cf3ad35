"""A progress line on stderr, shown only if that is a terminal."""

from __future__ import annotations

import sys

import click

from paxoskv.cli.output import print_message


class ProgressLine:
    """A line that is written again and again, and is empty in the end."""

    def __init__(self) -> None:
        self._shows = sys.stderr.isatty()

    def show(self, text: str) -> None:
        """Replace what the line says."""
        if self._shows:
            click.echo(f"\r\033[K{text}", nl=False, err=True)

    def end(self) -> None:
        """Leave an empty line."""
        self.show("")

    def tell(self, text: str) -> None:
        """Print a line that stays, also where stderr is no terminal."""
        self.end()
        print_message(text)
