"""Advised commands that act on a directory. Without the user's --dir, they would act on another one."""

from __future__ import annotations

import os
import re

from paxoskv.client_config.choices import DEFAULT_DIRECTORY
from paxoskv.internal.command_lines import Word, command_line

CERTS_DIRECTORY = "certs"
"""The default of `certs`."""

_Directory = str | os.PathLike[str]
_DIAGNOSTIC = re.compile(r"(?<=`)paxoskv (doctor|top|sysdump FILE)(?=`)")


def cluster_line(directory: _Directory, verb: str, *operands: Word, **options: Word) -> str:
    """Return a command for the local cluster in `directory`."""
    return command_line(("paxoskv", "cluster", verb), *operands, **options, dir=_unless(DEFAULT_DIRECTORY, directory))


def certs_line(directory: _Directory, verb: str, *operands: Word, **options: Word) -> str:
    """Return a command for the CA in `directory`."""
    return command_line(("paxoskv", "certs", verb), *operands, **options, dir=_unless(CERTS_DIRECTORY, directory))


def with_directory(remedy: str, directory: _Directory) -> str:
    """Add --dir to the commands in a remedy that take it in place of --endpoints. A diagnosis does not know of it."""
    kept = _unless(DEFAULT_DIRECTORY, directory)
    return _DIAGNOSTIC.sub(lambda found: command_line(tuple(found[0].split()), dir=kept), remedy)


def _unless(default: str, directory: _Directory) -> _Directory | None:
    return None if os.fspath(directory) == default else directory
