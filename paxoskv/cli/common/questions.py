"""Asks the user before a command does what cannot be undone."""

import sys

import click

from paxoskv.cli.common.failures import NOT_MET, Failure


def confirm(question: str, if_declined: str) -> None:
    """Raises: UsageError if nobody can be asked; Failure with the text `if_declined` unless the answer is yes."""
    if sys.stdin is None or not sys.stdin.isatty():
        raise click.UsageError("Nobody can be asked, because the input is not a terminal: add --yes.")
    while True:  # `click.confirm` would read the terminal past sys.stdin, and give up if it is non-blocking
        click.echo(f"{question} [y/N]: ", nl=False, err=True)
        if not (typed := sys.stdin.readline()):
            raise click.Abort
        answer = typed.strip().lower()
        if answer in ("y", "yes"):
            return
        if answer in ("", "n", "no"):
            raise Failure(NOT_MET, "declined", if_declined)
