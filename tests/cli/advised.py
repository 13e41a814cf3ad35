"""Finds the commands that a message advises."""

from __future__ import annotations

import re

from tests.cli.conftest import Outcome
from tests.shells import pasted


def advised(message: object) -> list[list[str]]:
    """Return the words of each command in a message, after the name of the program."""
    text = message.out.decode() + message.err if isinstance(message, Outcome) else str(message)
    found = re.findall(r"`(paxoskv [^`\n]*)`|: (paxoskv .*)", text)
    return [words[1:] for lines in found for words in pasted("".join(lines))]
