"""Detects stray characters from environment files: Windows line endings, quotes, comments and byte-order marks."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping

import click

from paxoskv.cli.common.output import print_message
from paxoskv.client_config.access import SECRET_VARIABLE
from paxoskv.net.addresses import may_hold_password
lazy from paxoskv.node.config import settings
lazy from paxoskv.storage.startup_checks import JOURNAL_NAME

_PREFIX = "PAXOSKV_"
_TOLD = (f"{_PREFIX}LOCK_", f"{_PREFIX}WATCH_")
"""Variables that paxoskv sets for child commands. They contain arbitrary keys."""
_MARK = "\ufeff"
_COMMENT = re.compile(r"\s#|^#\s")


def check_variables(environ: Mapping[str, str], directory: os.PathLike[str] | None = None) -> None:
    """Reject a variable with stray characters, which would create a directory such as `data\\r`.

    Only warn if a node already uses that directory, because it would not find its journal under the corrected name.
    Also only warn for a password, which may contain anything.

    directory: that of the node, which a flag or a file may name instead of the environment.
    Raises: UsageError.
    """
    for name, value in environ.items():
        if name.endswith("PASSWORD") and name.startswith(_PREFIX) and value != value.rstrip("\r\n"):
            _warn(f"the password in {name} ends with a line break, which is treated as part of it")
    for problem in _problems(environ):
        if not _has_run(directory or environ.get(f"{_PREFIX}DIR", "")):
            raise click.UsageError(f"{problem} Correct the file.")
        _warn(f"{problem} It is used unchanged, because a node has already run with it.")


def _problems(environ: Mapping[str, str]) -> Iterator[str]:
    for name, value in environ.items():
        if name.startswith(_MARK + _PREFIX):
            yield f"{name[1:]} is not set: its file begins with a byte-order mark."
        if not name.startswith(_PREFIX) or name.startswith(_TOLD) or name.endswith("PASSWORD"):
            continue
        # With old Mac line endings, one value holds all the following variables.
        is_secret = may_hold_password(value) or SECRET_VARIABLE in name + value
        quoted, bare = ("", "") if is_secret else (f": {value!r}", f": {value}")
        if _COMMENT.search(value) and not os.path.isfile(value):
            yield f"The value of {name} ends with a comment, which Docker and systemd do not remove{quoted}."
        elif value != value.strip() and not _ignores_space(name):
            what = "a carriage return, as in files with Windows line endings" if value.endswith("\r") else "white space"
            yield f"The value of {name} begins or ends with {what}{quoted}."
        elif f"\r{_PREFIX}" in value:
            yield f"The value of {name} has a carriage return, as in files with old Mac line endings{quoted}."
        elif len(value) > 1 and value[0] == value[-1] and value[0] in "\"'":
            yield f"The value of {name} is in quotes, which Docker and other tools do not remove{bare}."


def _ignores_space(name: str) -> bool:
    """Whether white space around the value never counted: in numbers, and lists of nodes."""
    kinds = {setting.variable: setting.kind for setting in settings().values()}
    return name == f"{_PREFIX}ENDPOINTS" or kinds.get(name) in (int, float, dict)


def _has_run(directory: os.PathLike[str] | str) -> bool:
    return os.path.exists(os.path.join(directory, JOURNAL_NAME))


def _warn(problem: str) -> None:
    print_message(f"warning: {problem}")
