"""Builds the commands that messages advise, so that a user can paste them into a shell whatever the names are."""

from __future__ import annotations

import os
import shlex
from itertools import groupby
from typing import LiteralString

Word = str | bytes | int | float | os.PathLike[str]


def command_line(start: LiteralString, /, *operands: Word, **options: Word | None) -> str:
    """Return a command on one printable line. A shell passes each operand and each option's value on as one word.

    start: the fixed words, such as "paxoskv user password" or "rm -r". They are not quoted.
    operands: give a file as a path, so that no program takes its name for an option or for standard input.
    options: `from_line=7` adds `--from-line 7`, and `drop_old=True` adds `--drop-old`. None and False add nothing.
    """
    flags = []
    for name, value in options.items():
        if value is not None and value is not False:
            flags += ["--" + name.replace("_", "-"), *([] if value is True else [_text(value)])]
    words = [_text(operand) for operand in operands]
    looks_like_option = any(word.startswith("-") and word != "-" for word in words)
    ordered = [*flags, "--", *words] if looks_like_option else [*words, *flags]
    return " ".join([start, *map(_quoted, ordered)])


def _text(word: Word) -> str:
    if isinstance(word, os.PathLike):
        path = os.fspath(word)
        return os.path.join(os.curdir, path) if path.startswith("-") else path
    return os.fsdecode(word) if isinstance(word, bytes) else str(word)


def _quoted(word: str) -> str:
    """Quote a word. What a terminal would not show is written as $'\\ooo', which bash, zsh and POSIX.1-2024 read.

    Only digits and backslashes stand inside $'...', so an older shell gets a wrong name, but runs no part of it.
    """
    runs = ((is_printable, "".join(run)) for is_printable, run in groupby(word, str.isprintable))
    return "".join(_printable(run) if is_printable else _octal(run) for is_printable, run in runs) or "''"


def _printable(text: str) -> str:
    quoted = shlex.quote(text)
    return f"'{text}'" if quoted.startswith("=") else quoted  # zsh replaces =ls with the path of ls


def _octal(text: str) -> str:
    try:
        data = os.fsencode(text)
    except UnicodeEncodeError:  # No argument can hold this text, but the message must still be built.
        data = text.encode(errors="surrogatepass")
    return "$'" + "".join(f"\\{byte:03o}" for byte in data) + "'"
