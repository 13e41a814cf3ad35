"""Messages that know which of their parts are advised commands.

The command line adds the user's options to those parts. It never searches a finished message for commands, because a
key or a file name in it may look like one.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from itertools import cycle
from typing import LiteralString


class Command(str):
    """A command that a message advises."""

    __slots__ = ()


class Advice(str):
    """The text of its parts, some of which are commands. An f-string or + makes plain text of it, so use `advice`."""

    parts: tuple[str, ...]

    def __new__(cls, *parts: str) -> Advice:
        """Join text, commands and other advice."""
        joined = super().__new__(cls, "".join(parts))
        joined.parts = tuple(one for part in parts for one in (part.parts if isinstance(part, Advice) else (part,)))
        return joined

    def __str__(self) -> str:
        """Keep the parts in `str(error)`."""
        return self


def advice(template: LiteralString, *values: object) -> Advice:
    """Return a message with a value in place of each {}. Only what the template has in backticks is a command.

    A value in backticks is a whole command from `command_line`. Any other value stays text, unless it is advice itself.
    """
    assert template.count("{}") == len(values), template
    remaining = map(str, values)
    parts: list[str] = []
    for is_quoted, span in zip(cycle((False, True)), re.split("`([^`]*)`", template)):
        pieces = [next(remaining) if piece == "{}" else piece for piece in re.split(r"(\{\}| \| )", span)]
        parts += ["`", *map(Command, pieces), "`"] if is_quoted else pieces
    return Advice(*parts)


def with_commands(message: str, change: Callable[[str], str]) -> str:
    """Return a message in which `change` has replaced each advised command."""
    if not isinstance(message, Advice):
        return message
    return Advice(*(Command(change(part)) if isinstance(part, Command) else part for part in message.parts))
