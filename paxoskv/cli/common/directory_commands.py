"""Advised commands that act on a directory. Without the user's --dir, they would act on another one."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping

from paxoskv.client_config.choices import DEFAULT_DIRECTORY
from paxoskv.internal.advice import with_commands
from paxoskv.internal.command_lines import Word, command_line

CERTS_DIRECTORY = "certs"
"""The default of `certs`."""

_Directory = str | os.PathLike[str]
_DIAGNOSTIC = re.compile(r"paxoskv (doctor|top|sysdump FILE)")
_OF_CLIENT = re.compile(r"paxoskv (delete|jobs|limit|ls|member|queues|status|upgrade)\b")


def cluster_line(directory: _Directory, verb: str, *operands: Word, **options: Word) -> str:
    """Return a command for the local cluster in `directory`."""
    return command_line(("paxoskv", "cluster", verb), *operands, **options, dir=_unless(DEFAULT_DIRECTORY, directory))


def certs_line(directory: _Directory, verb: str, *operands: Word, **options: Word) -> str:
    """Return a command for the CA in `directory`."""
    return command_line(("paxoskv", "certs", verb), *operands, **options, dir=_unless(CERTS_DIRECTORY, directory))


def for_cluster(advice: str, directory: _Directory, client_options: Mapping[str, str]) -> str:
    """Point the commands in a diagnosis at the local cluster in `directory`, of which the diagnosis does not know.

    client_options: they lead a command that has no --dir to this cluster.
    """

    def point(command: str) -> str:
        if _DIAGNOSTIC.fullmatch(command):
            return f"{command} {command_line((), dir=directory)}"
        return f"{command} {command_line((), **client_options)}" if _OF_CLIENT.match(command) else command

    return with_commands(advice, point)


def _unless(default: str, directory: _Directory) -> _Directory | None:
    return None if os.fspath(directory) == default else directory
