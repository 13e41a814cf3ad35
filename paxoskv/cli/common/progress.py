"""A progress line on stderr, shown only if that is a terminal."""

from __future__ import annotations

import sys

import click

from paxoskv.cli.common.output import print_message


class ProgressLine:
    """A line that is overwritten repeatedly, and cleared at the end."""

    def __init__(self) -> None:
        self._shows = sys.stderr.isatty()

    def show(self, text: str) -> None:
        """Replace the text of the line."""
        if self._shows:
            click.echo(f"\r\033[K{text}", nl=False, err=True)

    def end(self) -> None:
        """Clear the line."""
        self.show("")

    def print(self, text: str) -> None:
        """Print a permanent message, even if stderr is not a terminal."""
        self.end()
        print_message(text)
