"""Builds the commands that messages advise, so that a user can paste them into a shell whatever the names are."""

from __future__ import annotations

import os
import re
import shlex
import sys
from itertools import groupby
from typing import LiteralString

from paxoskv.internal.systems import IS_WINDOWS

Word = str | bytes | int | float | os.PathLike[str]

_CODEC = sys.getfilesystemencoding(), "surrogateescape"
"""That of `os.fsdecode` on Unix. On Windows, that function refuses a key that is not UTF-8."""
_PLAIN_ON_WINDOWS = re.compile(r"[\w+=:./-]+", re.ASCII)
_UNSAFE_ON_WINDOWS = re.compile(r"[\u201c-\u201e]|\$(?=[({])|%(?=\w+:)|(?<= ) ")
"""What double quotes do not protect. PowerShell ends them at a typographic quote, and evaluates $( and ${. cmd.exe can
cut a quote out of a variable with %NAME:. Error lines merge adjacent spaces."""


def command_line(start: LiteralString | tuple[str, ...], /, *operands: Word, **options: Word | None) -> str:
    """Return a command on one printable line. A shell passes each operand and each option's value on as one word.

    start: the fixed words, such as "paxoskv user password" or "rm -r". They are quoted only if they are a tuple.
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
    program = [start] if isinstance(start, str) else map(_quoted, start)
    return " ".join([*program, *map(_quoted, ordered)])


def _text(word: Word) -> str:
    if isinstance(word, os.PathLike):
        path = os.fspath(word)
        return os.path.join(os.curdir, path) if path.startswith("-") else path
    return word.decode(*_CODEC) if isinstance(word, bytes) else str(word)


def _quoted(word: str) -> str:
    """Quote a word. What a message cannot show is written as $'\\ooo', which bash, zsh and POSIX.1-2024 read.

    Only digits and backslashes stand inside $'...', so an older shell gets a wrong name, but runs no part of it.
    """
    if IS_WINDOWS:
        return _double_quoted(word)
    runs = ((is_shown, "".join(run)) for is_shown, run in groupby(word, _is_shown))
    return "".join(_printable(run) if is_shown else f"$'{_octal(run)}'" for is_shown, run in runs) or "''"


def _double_quoted(word: str) -> str:
    """Quote a word for cmd.exe and PowerShell, which have no escapes in common.

    What cannot stand between their quotes is written as \\ooo, so they get a wrong name, but run no part of it.
    """
    if _PLAIN_ON_WINDOWS.fullmatch(word):
        return word
    text = "".join(character if _is_shown(character) else _octal(character) for character in word)
    text = _UNSAFE_ON_WINDOWS.sub(lambda found: _octal(found[0]), text)
    # The program itself splits its line, and halves the backslashes before a quote. It reads "" as one quote. Unlike
    # \", that keeps the rest of the word quoted for both shells.
    text = re.sub(r'(?<!\\)(\\++)(?="|\Z)', r"\1\1", text).replace('"', '""')
    return f'"{text}"'


def _is_shown(character: str) -> bool:
    return character.isprintable() and character != "`"  # In a message, a backtick ends the command.


def _printable(text: str) -> str:
    quoted = re.sub("(?<= )(?= )", "''", shlex.quote(text))  # Error lines and web pages merge adjacent spaces.
    return f"'{text}'" if quoted.startswith("=") else quoted  # zsh replaces =ls with the path of ls


def _octal(text: str) -> str:
    try:
        data = text.encode(*_CODEC)
    except UnicodeEncodeError:  # No argument can hold this text, but the message must still be built.
        data = text.encode(errors="surrogatepass")
    return "".join(f"\\{byte:03o}" for byte in data)
