"""`shell`: run commands from a prompt or a script."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterator

import click

from paxoskv.cli import app, failures
from paxoskv.cli.failures import DONE
from paxoskv.cli.options import ClientOptions, client_options, standard_input
from paxoskv.cli.output import print_message
from paxoskv.textfiles import TYPOGRAPHIC_QUOTES, NotText, check_quotes, utf8_lines

_LEAVING = ("exit", "quit")
_PROMPTS = ("$", "paxoskv>", "paxoskv")
"""Prefixes of lines that were copied from a terminal or from the manual."""

_QUOTED = re.compile(r"""\\.|'[^']*'|"(?:\\.|[^"\\])*\"""")
_COMMENT = re.compile(r"(?<!\S)#")
_TYPOGRAPHIC = re.compile(rf"(?<!\S)[{TYPOGRAPHIC_QUOTES}]\S*")


@click.command("shell")
@client_options()
def shell_command(client: ClientOptions) -> int:
    """Read and run paxoskv commands, one per line.

    On a terminal, the prompt has history and Tab completion. Ctrl-C stops the current command. Ctrl-D or `exit` leaves
    the shell. `help` and `help VERB` show help. The shell's options are the defaults for every command.

    Without a terminal, the shell runs the lines of standard input. It stops at the first command that fails, and exits
    with its code. # starts a comment.

    \b
      paxoskv shell
      paxoskv> put config/color blue
      paxoskv> range config/ -o json
      printf 'put a 1\\nincr a\\nget a\\n' | paxoskv shell
    """

    if not standard_input().isatty():
        return _run_script(client)
    from paxoskv.cli.prompt import lines  # imported late: it takes a second, and scripts do not need it

    for line in lines():
        if _run(client, line) is None:
            break
    return DONE


def _run_script(client: ClientOptions) -> int:
    """Run the lines of standard input until one fails; return its exit code."""
    for number, line in enumerate(_script(), start=1):
        code = _run(client, line)
        if code is None:
            break
        if code:
            print_message(f"line {number} ended with exit code {code}: nothing after it was run")
            return code
    return DONE


def _script() -> Iterator[str]:
    try:
        for line in utf8_lines(standard_input().buffer):
            yield os.fsdecode(line)
    except NotText as error:
        raise click.UsageError(f"{error}; use --base64 for binary data.") from None


def _run(client: ClientOptions, line: str) -> int | None:
    """Run one line and return its exit code, or None if it ends the shell."""
    try:
        words = _words(line)
    except ValueError as error:
        return failures.report(click.UsageError(f"This line cannot be read: {error}."), client.as_json)
    while words and words[0] in _PROMPTS:
        words = words[1:]
    if not words:
        return DONE
    if words[0] in _LEAVING:
        return None
    if words[0] == "shell":
        return failures.report(click.UsageError("You are in the shell already."), client.as_json)
    if words[0] == "help":
        return app.run([*words[1:], "--help"])
    return app.run([*_options(client), *words])


def _words(line: str) -> list[str]:
    """Split a line into words. As in any shell, a # inside a word does not start a comment. Raises: ValueError."""
    outside = _QUOTED.sub(lambda quoted: "_" * len(quoted[0]), line)
    comment = _COMMENT.search(outside)
    end = comment.start() if comment else len(line)
    if typographic := _TYPOGRAPHIC.search(outside, 0, end):
        check_quotes(line[typographic.start() : typographic.end()])
    return shlex.split(line[:end])


def _options(client: ClientOptions) -> list[str]:
    form = "json" if client.as_json else "text"
    options = ["--endpoints", client.endpoints, "--timeout", str(client.timeout_s), "--output", form]
    return [*options, *client.access.flags()]
